package sink

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// openFile opens a file sink whose failed attempts fail the test.
func openFile(t *testing.T, set *Set, fields string) Sink {
	t.Helper()
	s := set.open(readSpec(t, `{"type": "file", `+fields+`}`), func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(s.Close)
	return s
}

func send(t *testing.T, s Sink, messages []Message) {
	t.Helper()
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Error(err)
	}
}

// readIDs returns the event IDs in a file, which must consist of whole lines.
func readIDs(t *testing.T, path string) (found []string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(text) {
		var e received
		if err := json.Unmarshal(line, &e); err != nil || line[len(line)-1] != '\n' {
			t.Errorf("%s: half a line: %q", path, line)
		}
		found = append(found, e.ID)
	}
	return found
}

// Resources that name the same file share it. Lines are whole, none is lost, and each resource's lines are in order.
func TestFileIsShared(t *testing.T) {
	dir := t.TempDir()
	set := NewSet(Options{Dir: dir})
	var senders sync.WaitGroup
	for range 10 {
		s := openFile(t, set, `"path": "sub/{kind}.jsonl", "rotate": {"size": "8KiB", "keep": 0}`)
		senders.Go(func() {
			for i := range 20 {
				send(t, s, sampleMessages(20)[i:i+1])
			}
		})
	}
	senders.Wait()
	files, err := filepath.Glob(filepath.Join(dir, "sub", "websocket.jsonl*"))
	if err != nil || len(files) < 3 {
		t.Fatalf("files %v (%v)", files, err)
	}
	count := map[string]int{}
	for _, f := range files {
		if info, err := os.Stat(f); err != nil || info.Size() > 8<<10 {
			t.Errorf("%s: %v (%v)", f, info.Size(), err)
		}
		for _, id := range readIDs(t, f) {
			count[id]++
		}
	}
	if len(count) != 20 || count["7-1"] != 10 || count["7-20"] != 10 {
		t.Errorf("found %v", count)
	}
}

// Only the newest rotate.keep rotated files are retained.
func TestFileKeeps(t *testing.T) {
	dir := t.TempDir()
	s := openFile(t, NewSet(Options{Dir: dir}), `"path": "a", "rotate": {"size": "1KiB", "keep": 2}`)
	if err := os.WriteFile(filepath.Join(dir, "a.note"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 60 {
		send(t, s, sampleMessages(60)[i:i+1])
	}
	files, _ := filepath.Glob(filepath.Join(dir, "a.2*"))
	if len(files) != 2 {
		t.Fatalf("kept %v", files)
	}
	slices.Sort(files)
	all := slices.Concat(readIDs(t, files[0]), readIDs(t, files[1]), readIDs(t, filepath.Join(dir, "a")))
	for i, id := range all {
		if want := fmt.Sprint("7-", 61-len(all)+i); id != want {
			t.Errorf("line %d is %s, want %s", i, id, want)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "a.note")); err != nil {
		t.Errorf("a foreign file: %v", err)
	}
}

// A renamed or deleted file is recreated. If a file ends in the middle of a line, writing continues on a new line.
func TestRemovedFileIsRecreated(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "a")
	if err := os.WriteFile(path, []byte(`{"id":"half`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := openFile(t, NewSet(Options{Dir: dir}), `"path": "a", "sync": true`)
	send(t, s, sampleMessages(1))
	if err := os.Rename(path, path+".old"); err != nil {
		t.Fatal(err)
	}
	send(t, s, sampleMessages(2)[1:])
	if got := readIDs(t, path); fmt.Sprint(got) != "[7-2]" {
		t.Errorf("after it was renamed: %v", got)
	}
	old, _ := os.ReadFile(path + ".old")
	if !strings.HasPrefix(string(old), "{\"id\":\"half\n{\"specversion\"") || strings.Count(string(old), "\n") != 2 {
		t.Errorf("the first is %q", old)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	send(t, s, sampleMessages(3)[2:])
	if got := readIDs(t, path); fmt.Sprint(got) != "[7-3]" {
		t.Errorf("after it was deleted: %v", got)
	}
}

// After the directory is renamed or deleted, the sink writes to the directory that now has its name.
func TestReplacedDirectoryIsReopened(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "sink")
	var s Sink
	for i, away := range []func() error{
		func() error { return nil },
		func() error { return os.Rename(dir, dir+".old") },
		func() error { return os.RemoveAll(dir) },
	} {
		if err := errors.Join(away(), os.MkdirAll(dir, 0o755)); err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			s = openFile(t, NewSet(Options{Dir: dir}), `"path": "sub/a"`)
		}
		send(t, s, sampleMessages(3)[i:i+1])
		if got := readIDs(t, filepath.Join(dir, "sub", "a")); fmt.Sprint(got) != fmt.Sprintf("[7-%d]", i+1) {
			t.Errorf("the directory %d has %v", i, got)
		}
	}
}

// A partial write to a full disk is undone and retried later. Data that other processes wrote is preserved.
func TestFileOnAFullDisk(t *testing.T) {
	signal.Ignore(syscall.SIGXFSZ)
	defer signal.Reset(syscall.SIGXFSZ)
	var usual syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &usual); err != nil {
		t.Fatal(err)
	}
	limit := func(l syscall.Rlimit) {
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &l); err != nil {
			t.Fatal(err)
		}
	}
	defer limit(usual)
	dir := t.TempDir()
	path := filepath.Join(dir, "a")
	var reported []error
	s := NewSet(Options{Dir: dir}).open(readSpec(t, `{"type": "file", "path": "a", "retry": {"initial": "10ms"}}`), func(err error) {
		reported = append(reported, err)
		limit(usual)
	})
	defer s.Close()
	send(t, s, sampleMessages(1))
	other, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	const long = 1 << 20 // longer than any other file that this process writes meanwhile, such as the log of go test
	if _, err := fmt.Fprintf(other, "{\"id\":\"other\",\"data\":%q}\n", strings.Repeat("x", long)); err != nil || other.Close() != nil {
		t.Fatal(err)
	}
	limit(syscall.Rlimit{Cur: long + 2000, Max: usual.Max}) // the file size limit simulates a full disk
	send(t, s, sampleMessages(21)[1:])
	if got := readIDs(t, path); len(got) != 22 || got[1] != "other" || got[2] != "7-2" || got[21] != "7-21" {
		t.Errorf("the file has %v", got)
	}
	if len(reported) != 3 || reported[1] == nil || reported[2] != nil {
		t.Errorf("told %v", reported)
	}
}

// A symbolic link cannot redirect writes out of the directory.
func TestFileStaysBelow(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	if err := os.Symlink(outside, filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	l := &logFile{dir: dir, path: "link/a"}
	defer l.close()
	if _, err := l.Write([]byte("x\n")); err == nil {
		t.Error("it was written")
	}
	if _, err := os.Stat(filepath.Join(outside, "a")); err == nil {
		t.Error("there is a file outside")
	}
}

// A file is rotated when the period of its last write has ended, even across a restart.
func TestFileIsRotatedByTime(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) { // the fake clock starts on 2000-01-01
		open := func() *logFile {
			return &logFile{dir: dir, path: "a", rotate: rotateSpec{Every: 3_600_000_000_000}}
		}
		write := func(l *logFile) {
			t.Helper()
			if _, err := l.Write([]byte("x\n")); err != nil {
				t.Fatal(err)
			}
			// the kernel does not use the fake clock
			if err := os.Chtimes(filepath.Join(dir, "a"), time.Now(), time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		count := func() int {
			files, _ := filepath.Glob(filepath.Join(dir, "a*"))
			return len(files)
		}
		l := open()
		write(l)
		time.Sleep(59 * time.Minute)
		write(l)
		if n := count(); n != 1 {
			t.Errorf("%d files within the hour", n)
		}
		l.close()
		time.Sleep(2 * time.Minute)
		l = open()
		write(l)
		l.close()
		if n := count(); n != 2 {
			t.Errorf("%d files after the hour", n)
		}
	})
}

func TestFileErrorSaysWhereToWrite(t *testing.T) {
	spec := defaultFile()
	spec.Path = "a.jsonl"
	target := spec.open(Sink{set: &Set{Dir: filepath.Join(t.TempDir(), "missing")}})
	defer target.close()
	for err, want := range map[error]bool{
		target.send(t.Context(), []Message{{ID: "1"}}):       true,
		explainFileError(&os.PathError{Err: syscall.EROFS}):  true,
		explainFileError(&os.PathError{Err: syscall.EACCES}): true,
		explainFileError(&os.PathError{Err: syscall.ENOSPC}): false,
	} {
		if got := strings.Contains(fmt.Sprint(err), "/var/lib/drm"); got != want {
			t.Errorf("%v: names the directory: %t, want %t", err, got, want)
		}
	}
}
