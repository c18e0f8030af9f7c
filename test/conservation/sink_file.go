//go:build linux

package conservation

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// fileSink is the nodes' --sink-dir, with one file for each feed.
type fileSink struct {
	t       *testing.T
	dir     string
	offsets map[string]int // the bytes already read, by path
}

func startFileSink(s *stage) sink {
	return &fileSink{t: s.t, dir: s.sinkDir, offsets: map[string]int{}}
}

func (f *fileSink) makeSpec(id string) object {
	f.offsets[filepath.Join(f.dir, id)] = 0
	return object{"type": "file", "path": id}
}

func (f *fileSink) readEvents() (events []rawEvent) {
	for path, offset := range f.offsets {
		text, err := os.ReadFile(path)
		if !errors.Is(err, fs.ErrNotExist) {
			must(f.t, err)
		}
		text = text[:bytes.LastIndexByte(text, '\n')+1] // the last line may be incomplete
		for line := range bytes.Lines(text[offset:]) {
			if bytes.HasSuffix(line, []byte("}\n")) { // a killed worker may leave part of a line
				events = append(events, rawEvent{filepath.Base(path), line})
			}
		}
		f.offsets[path] = len(text)
	}
	return events
}

// rejectAll puts a directory in each file's place. The exchange is atomic, because drm would recreate a missing file.
func (f *fileSink) rejectAll() func() {
	exchange := func() {
		for path := range f.offsets {
			must(f.t, unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, path+".aside", unix.RENAME_EXCHANGE))
		}
	}
	for path := range f.offsets {
		must(f.t, os.Mkdir(path+".aside", 0o755))
	}
	exchange()
	return exchange
}

// goDown takes the directory away, like an unmounted volume.
func (f *fileSink) goDown() func() {
	must(f.t, os.Rename(f.dir, f.dir+".away"))
	return func() { must(f.t, os.Rename(f.dir+".away", f.dir)) }
}

// hang is goDown, the nearest equivalent: drm writes only to regular files, and a local one doesn't block.
func (f *fileSink) hang() func() { return f.goDown() }
