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
	"sync/atomic"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/pool"
)

// fileSpec is the spec of a sink of type "file".
type fileSpec struct {
	commonSpec

	Path   string     `json:"path"` // relative to --sink-dir; may contain {kind} and {id}
	Rotate rotateSpec `json:"rotate"`
	Sync   bool       `json:"sync"` // fsync each batch, even of a feed without a position
}

// rotateSpec configures file rotation.
type rotateSpec struct {
	Size specs.Size `json:"size" min:"0B" max:"1024GiB"` // rotate before exceeding this size; 0 means no limit
	// rotate at multiples of this interval since 1970 UTC; 0 means never
	Every cluster.Duration `json:"every" min:"0s" max:"8760h"`
	Keep  int              `json:"keep" min:"0" max:"10000"` // rotated files to retain; 0 means all
}

func defaultFile() *fileSpec {
	return &fileSpec{commonSpec: defaultCommon(metrics.SinkFile, 1000), Rotate: rotateSpec{Size: 100 << 20}}
}

func (f *fileSpec) check() error {
	example := exampleResource.Replace(f.Path)
	return errors.Join(
		specs.InvalidIf(f.Path == "", "path", "is missing; set a path relative to --sink-dir"),
		specs.InvalidIf(f.Path != "" && (!filepath.IsLocal(example) || filepath.Clean(example) != example || example == "."), "path",
			fmt.Sprintf("is %q; it must be relative to --sink-dir and stay inside that directory", f.Path)),
		specs.InvalidIf(f.Rotate.Every > 0 && f.Rotate.Every < cluster.Duration(time.Second), "rotate.every", "is below 1s"),
		specs.InvalidIf(strings.ContainsAny(example, "{}"), "path", "has braces; the only placeholders are {kind} and {id}"),
	)
}

// pathSyntax escapes nothing: an id has no slash, and is neither "." nor "..".
var pathSyntax = &nameSyntax{escape: func(text string, _ bool) string { return text }}

// expandPath returns the path for m's resource. check has refused expressions, which alone can fail.
func (f *fileSpec) expandPath(m Message) string {
	name, _ := parseName(f.Path, pathSyntax)
	path, _ := name.expand(m)
	return path
}

func (f *fileSpec) open(to Sink) target { return &fileTarget{set: to.set, spec: f} }

var errNoDir = errors.New("write to file: file sinks are disabled on this node; start it with --sink-dir DIR")

// fileTarget writes each message as one line of a file. All sinks on a node that name the same path share the file, and
// the first sink's rotation settings apply.
type fileTarget struct {
	set  *Set
	spec *fileSpec
	path string // empty until the file is opened
	file atomic.Pointer[pool.Share[string, *sharedFile]]

	hasPosition *atomic.Bool              // nil without SyncWhile
	writtenAt   atomic.Pointer[time.Time] // of the batch that waits for its sync, or nil
}

// send implements target. It opens the shared file on first use and appends the batch with one write.
func (t *fileTarget) send(ctx context.Context, batch []Message) error {
	if t.set.Dir == "" {
		return errNoDir
	}
	lines, err := t.spec.appendLines(nil, batch)
	if err != nil {
		return err
	}
	if t.path == "" { // all messages of a sink belong to one resource, so the path never changes
		t.path = t.spec.expandPath(batch[0])
		t.file.Store(t.set.files.Open(t.path, func() *sharedFile { return newSharedFile(t.set.Dir, t.path, t.spec) }))
	}
	if err := t.writeLines(ctx, lines); err != nil {
		return fmt.Errorf("write to file %s: %w", t.path, explainFileError(err))
	}
	return nil
}

// writeLines appends lines to the open file, and waits for their sync if they need one.
func (t *fileTarget) writeLines(ctx context.Context, lines []byte) error {
	file := t.file.Load().Value
	if !t.spec.Sync && (t.hasPosition == nil || !t.hasPosition.Load()) {
		return file.write(ctx, lines)
	}
	var round *syncRound
	if err := file.writeThen(ctx, lines, func() { round = file.log.current.requestSync() }); err != nil {
		return err
	}
	t.writtenAt.Store(new(time.Now()))
	defer t.writtenAt.Store(nil)
	return round.await(ctx)
}

// explainFileError adds the remedy to an error that says that the node can't write to its directory.
func explainFileError(err error) error {
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; --sink-dir must be writable: under drm.service use /var/lib/drm or add ReadWritePaths=, and in a container mount a volume", err)
	}
	return err
}

// checkWrite implements localTarget.
func (t *fileTarget) checkWrite() error {
	if file := t.file.Load(); file != nil && file.Value.isBlocked() || isOverdue(t.writtenAt.Load()) {
		return errors.New("write to file: the write is blocked; check the file system of --sink-dir")
	}
	return nil
}

func (t *fileTarget) close() {
	if t.path != "" {
		t.set.files.Close(t.file.Load(), (*sharedFile).closeIfIdle)
	}
}

// sharedFile is a logFile whose writes are serialized, so that several sinks can share it.
type sharedFile struct {
	*lineWriter
	log *logFile
}

func newSharedFile(dir, path string, spec *fileSpec) *sharedFile {
	log := &logFile{dir: dir, path: path, rotate: spec.Rotate}
	return &sharedFile{newLineWriter(log), log}
}

// closeIfIdle closes the file unless a write is still blocked. In that case the file is left to be closed later, at the
// latest when the process exits.
func (f *sharedFile) closeIfIdle() {
	select {
	case f.lock <- struct{}{}: // never released, so no write can follow
		f.log.close()
	default:
	}
}

// logFile is an append-only file. It is rotated according to its spec, and reopened if another process renames or
// deletes it. It never touches anything outside dir, even through symbolic links. It is not safe for concurrent use.
type logFile struct {
	dir, path string
	rotate    rotateSpec

	current   *syncedFile // nil if not open
	size      int64
	writtenAt time.Time // time of the last write
}

// Write implements io.Writer. It tries to undo a partial write by truncating the file.
func (l *logFile) Write(lines []byte) (int, error) {
	if err := l.prepareWrite(int64(len(lines)), time.Now()); err != nil {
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
	l.writtenAt = time.Now()
	return n, nil
}

// prepareWrite opens or reopens the file, and rotates it if that is due before more bytes are appended.
func (l *logFile) prepareWrite(more int64, now time.Time) error {
	if l.current != nil && (l.wasReplaced() || l.current.hasFailed()) {
		l.close()
	}
	if l.current == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	if l.size == 0 || !l.exceedsSize(more) && !l.periodEnded(now) {
		return nil
	}
	if err := l.rotateFile(now); err != nil {
		return err
	}
	l.close()
	return l.open()
}

// exceedsSize reports whether appending more bytes would exceed rotate.size.
func (l *logFile) exceedsSize(more int64) bool {
	return l.rotate.Size > 0 && l.size+more > int64(l.rotate.Size)
}

// periodEnded reports whether the last write lies in an earlier rotate.every period than now.
func (l *logFile) periodEnded(now time.Time) bool {
	every := time.Duration(l.rotate.Every)
	return every > 0 && !now.Truncate(every).Equal(l.writtenAt.Truncate(every))
}

// wasReplaced reports whether the path now refers to another file or to none. It also refreshes l.size, because other
// processes may append to the file.
func (l *logFile) wasReplaced() bool {
	opened, err := l.current.Stat()
	if err != nil {
		return true
	}
	onDisk, err := os.Stat(filepath.Join(l.dir, l.path))
	l.size = opened.Size()
	return err != nil || !os.SameFile(opened, onDisk)
}

// openRoot opens l.dir. The handle is not cached, because the directory may be replaced.
func (l *logFile) openRoot() (*os.Root, error) {
	root, err := os.OpenRoot(l.dir)
	if err != nil {
		return nil, fmt.Errorf("open the directory of --sink-dir: %w", err)
	}
	return root, nil
}

// open opens the file for appending, creating it and its directories if necessary.
func (l *logFile) open() (err error) {
	root, err := l.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(filepath.Dir(l.path), 0o755); err != nil {
		return err
	}
	file, err := root.OpenFile(l.path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	l.current = &syncedFile{File: file, dir: l.dir, path: l.path}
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
		return errors.New("not a regular file")
	}
	l.size, l.writtenAt = info.Size(), info.ModTime()
	return l.finishLine()
}

// finishLine appends a newline if a previous writer was interrupted in the middle of a line.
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

// rotateFile renames the file with a timestamp suffix, and deletes the oldest rotated files beyond rotate.keep. The
// names sort by age.
func (l *logFile) rotateFile(now time.Time) error {
	root, err := l.openRoot()
	if err != nil {
		return err
	}
	defer root.Close()
	rotated := l.path + "." + now.UTC().Format("20060102T150405.000000000Z")
	if err := root.Rename(l.path, rotated); err != nil {
		return err
	}
	if l.rotate.Keep == 0 {
		return nil
	}
	old, err := l.listRotated(root)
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

// listRotated returns the paths of the rotated files, oldest first.
func (l *logFile) listRotated(root *os.Root) ([]string, error) {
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
		l.current.close()
	}
	l.current = nil
}
