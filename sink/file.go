package sink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/pool"
	"github.com/drm-cluster/drm/resources"
)

// fileSpec is {"type": "file", …}.
type fileSpec struct {
	common

	Path   string `json:"path"` // below the directory that the operator allows; may hold {kind} and {id}
	Rotate rotate `json:"rotate"`
	Sync   bool   `json:"sync"` // wait until the disk has what was written
}

// rotate says when a file is put aside and a new one begun.
type rotate struct {
	Size  resources.Size   `json:"size" min:"0B" max:"1024GiB"` // before it grows beyond; 0: any size
	Every cluster.Duration `json:"every" min:"0s" max:"8760h"`  // at the multiples of it since 1970, UTC; 0: never
	Keep  int              `json:"keep" min:"0" max:"10000"`    // how many that were put aside stay; 0: all
}

func defaultFile() *fileSpec {
	return &fileSpec{common: defaultCommon(resources.SinkFile, 1000), Rotate: rotate{Size: 100 << 20, Keep: 7}}
}

func (f *fileSpec) check() error {
	example := fill(f.Path, Message{Source: "drm/kind/id"})
	return errors.Join(
		resources.WrongIf(f.Path == "", "path", "is missing; it is below the directory of --sink-dir"),
		resources.WrongIf(f.Path != "" && (!filepath.IsLocal(example) || filepath.Clean(example) != example || example == "."), "path",
			fmt.Sprintf("is %q; it must be relative to the directory of --sink-dir, and not leave it", f.Path)),
		resources.WrongIf(f.Rotate.Every > 0 && f.Rotate.Every < cluster.Duration(time.Second), "rotate.every", "is below 1s"),
		checkFill("path", f.Path),
	)
}

func (f *fileSpec) open(set *Set) target { return &toFile{set: set, spec: f} }

var errNoDir = errors.New("write to file: this node writes none; start it with --sink-dir DIR")

// toFile writes each message as a line to a file that all on the node who name it share. What rotates it are the
// settings of the first.
type toFile struct {
	set  *Set
	spec *fileSpec
	path string // "": not open
	file *pool.Share[string, *file]
}

func (t *toFile) send(ctx context.Context, batch []Message) error {
	if t.set.dir == "" {
		return errNoDir
	}
	lines, err := t.spec.appendLines(nil, batch)
	if err != nil {
		return err
	}
	if t.path == "" { // all messages of a sink are of one resource, and so of one file
		t.path = fill(t.spec.Path, batch[0])
		t.file = t.set.files.Open(t.path, func() *file { return newFile(t.set.dir, t.path, t.spec) })
	}
	if err := t.file.Value.write(ctx, lines); err != nil {
		return fmt.Errorf("write to file %s: %w", t.path, err)
	}
	return nil
}

func (t *toFile) close() {
	if t.path != "" {
		t.set.files.Close(t.file, (*file).end)
	}
}

// file is a file that lines are added to, one caller at a time.
type file struct {
	*writer
	log *logFile
}

func newFile(dir, path string, spec *fileSpec) *file {
	log := &logFile{dir: dir, path: path, rotate: spec.Rotate, sync: spec.Sync}
	return &file{newWriter(log), log}
}

// end closes the file, unless a write hangs: then whatever ends that does, or the end of the process.
func (f *file) end() {
	select {
	case f.turn <- struct{}{}: // and keeps it: nobody writes any more
		f.log.close()
	default:
	}
}

// logFile is a file that is begun anew as its spec says, and when somebody else has put it aside or deleted it. It is
// for one goroutine at a time. Nothing outside dir is touched, wherever symbolic links below it lead.
type logFile struct {
	dir, path string
	rotate    rotate
	sync      bool

	current *os.File // nil: not open
	size    int64
	written time.Time // when the last line was
}

// Write implements io.Writer. What was written in part is taken back, if the disk lets us.
func (l *logFile) Write(lines []byte) (int, error) {
	if err := l.ready(int64(len(lines)), time.Now()); err != nil {
		return 0, err
	}
	n, err := l.current.Write(lines)
	if err != nil {
		if l.current.Truncate(l.size) == nil {
			n = 0
		}
		l.close()
		return n, err
	}
	l.size += int64(n)
	l.written = time.Now()
	if l.sync {
		if err := l.current.Sync(); err != nil {
			l.close()
			return n, err
		}
	}
	return n, nil
}

// ready opens the file, and begins it anew if it is to be before so many more bytes are added.
func (l *logFile) ready(more int64, now time.Time) error {
	if l.current != nil && l.gone() {
		l.close()
	}
	if l.current == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	if l.size == 0 || !l.full(more) && !l.old(now) {
		return nil
	}
	if err := l.setAside(now); err != nil {
		return err
	}
	l.close()
	return l.open()
}

func (l *logFile) full(more int64) bool {
	return l.rotate.Size > 0 && l.size+more > int64(l.rotate.Size)
}

// old tells whether the last line belongs to a period that is over.
func (l *logFile) old(now time.Time) bool {
	every := time.Duration(l.rotate.Every)
	return every > 0 && !now.Truncate(every).Equal(l.written.Truncate(every))
}

// gone tells whether the path leads to another file by now, or to none. If not, it looks how large the file is: others
// may write to it, too.
func (l *logFile) gone() bool {
	here, err := l.current.Stat()
	if err != nil {
		return true
	}
	there, err := os.Stat(filepath.Join(l.dir, l.path))
	l.size = here.Size()
	return err != nil || !os.SameFile(here, there)
}

// root opens the directory. That is not kept: somebody may put another in its place.
func (l *logFile) root() (*os.Root, error) {
	root, err := os.OpenRoot(l.dir)
	if err != nil {
		return nil, fmt.Errorf("open the directory of --sink-dir: %w", err)
	}
	return root, nil
}

func (l *logFile) open() (err error) {
	root, err := l.root()
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(filepath.Dir(l.path), 0o755); err != nil {
		return err
	}
	if l.current, err = root.OpenFile(l.path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o640); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			l.close()
		}
	}()
	info, err := l.current.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return errors.New("it is no regular file")
	}
	l.size, l.written = info.Size(), info.ModTime()
	return l.finishLine()
}

// finishLine ends the line in whose middle somebody was ended.
func (l *logFile) finishLine() error {
	if l.size == 0 {
		return nil
	}
	last := []byte{0}
	if _, err := l.current.ReadAt(last, l.size-1); err != nil || last[0] == '\n' {
		return err
	}
	n, err := l.current.Write([]byte{'\n'})
	l.size += int64(n)
	return err
}

// setAside renames the file by the time, and removes those that are too many. Names sort by age.
func (l *logFile) setAside(now time.Time) error {
	root, err := l.root()
	if err != nil {
		return err
	}
	defer root.Close()
	aside := l.path + "." + now.UTC().Format("20060102T150405.000000000Z")
	if err := root.Rename(l.path, aside); err != nil {
		return err
	}
	if l.rotate.Keep == 0 {
		return nil
	}
	old, err := l.aside(root)
	if err != nil {
		return err
	}
	for len(old) > l.rotate.Keep {
		if err := root.Remove(old[0]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		old = old[1:]
	}
	return nil
}

// aside lists what was put aside, the oldest first.
func (l *logFile) aside(root *os.Root) ([]string, error) {
	dir, err := root.Open(filepath.Dir(l.path))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	var old []string
	for _, name := range names {
		stamp, ours := strings.CutPrefix(name, filepath.Base(l.path)+".")
		if _, err := time.Parse("20060102T150405.000000000Z", stamp); ours && err == nil {
			old = append(old, filepath.Join(filepath.Dir(l.path), name))
		}
	}
	slices.Sort(old)
	return old, nil
}

func (l *logFile) close() {
	if l.current != nil {
		_ = l.current.Close()
	}
	l.current = nil
}
