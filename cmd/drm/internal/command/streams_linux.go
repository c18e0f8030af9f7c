package command

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/times"
)

// pipe carries output from a command to the worker. Its reader gets EOF only through finish, because the write end may
// stay open in a process that is not a descendant, such as a shared ssh connection.
type pipe struct{ reader, writer *os.File }

func openPipe() (*pipe, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("open a pipe: %w", err)
	}
	return &pipe{reader, writer}, nil
}

// path returns a file name for the write end. Unlike /dev/fd/N, it also works in a descendant that has closed or reused
// its descriptors. Unlike a FIFO, it needs no writable directory and no cleanup.
func (p *pipe) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), p.writer.Fd()) }

// isFull reports whether a write would block.
func (p *pipe) isFull() bool {
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(p.writer.Fd()), Events: unix.POLLOUT}}, 0)
	return ready == 0 && err == nil
}

// finish makes Read return io.EOF as soon as the pipe is empty.
func (p *pipe) finish() {
	_ = p.reader.SetReadDeadline(time.Unix(1, 0)) // fails only after close
}

// Read implements io.Reader.
func (p *pipe) Read(b []byte) (int, error) {
	n, err := p.reader.Read(b)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	raw, err := p.reader.SyscallConn()
	if err != nil {
		return 0, err
	}
	_ = raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), b) }) // the descriptor is non-blocking
	if n <= 0 {
		return 0, io.EOF
	}
	return n, nil
}

func (p *pipe) close() {
	p.reader.Close()
	p.writer.Close()
}

const (
	// cursorName is the name under which Resource.Save stores the value from $DRM_SAVE.
	cursorName     = "cursor"
	maxCursorBytes = 1 << 20
	saveTimeout    = 10 * time.Second

	// Rate limits, so that a command that floods $DRM_SAVE exhausts neither the worker's CPU nor etcd's space.
	readBytesPerSecond = 2 << 20
	saveBytesPerSecond = 64 << 10
	minReadInterval    = time.Millisecond
	minSaveInterval    = 100 * time.Millisecond
)

var (
	errCursorTooLarge = errors.New("a value is larger than 1 MiB")
	errNotAnObject    = errors.New("a value is not an object")
)

// saveCursors saves the JSON objects that it reads from from. Only one write is in flight, and older unsaved values are
// skipped. It returns when the input has ended and the last object is saved, or when held ends with the claim. It calls
// stop after invalid input.
func saveCursors(held context.Context, w *cursorWriter, from io.Reader, stop func()) error {
	newest := make(chan json.RawMessage, 1)
	reading, endReading := context.WithCancel(held)
	var readErr error
	go func() {
		defer endReading()
		defer close(newest)
		readErr = readCursors(pacedReader{held, from}, func(value json.RawMessage) {
			select {
			case <-newest:
			default:
			}
			newest <- value
		})
		if readErr != nil {
			stop()
		}
	}()
	for value := range newest {
		pause := computeSaveInterval(value)
		w.save(held, value)
		for times.Sleep(reading, pause) == nil && w.err != nil && len(newest) == 0 {
			w.save(held, value)
		}
	}
	if held.Err() != nil {
		return nil // the next holder loads an older value, as after a crash
	}
	return cmp.Or(w.err, readErr)
}

// computeSaveInterval returns the time from a write of cursor to the next write: 0.1 s for a small one, 16 s for 1 MiB.
func computeSaveInterval(cursor json.RawMessage) time.Duration {
	return max(minSaveInterval, time.Duration(len(cursor))*time.Second/saveBytesPerSecond)
}

// cursorWriter saves cursors, and skips a value that equals the last one saved.
type cursorWriter struct {
	resource *drm.Resource
	onSave   func(error)
	value    json.RawMessage // value of the last attempt, or else the loaded cursor
	err      error
}

// save writes value and passes the result to onSave, unless the write was fenced.
func (w *cursorWriter) save(ctx context.Context, value json.RawMessage) {
	if w.err == nil && bytes.Equal(value, w.value) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	err := w.resource.Save(ctx, cursorName, value)
	if !errors.Is(err, drm.ErrFenced) {
		w.onSave(err)
	}
	w.value, w.err = value, err
}

// readCursors calls each for every JSON object in from. It returns an error at any other value, or at one larger than
// maxCursorBytes.
func readCursors(from io.Reader, each func(json.RawMessage)) error {
	limited := &io.LimitedReader{R: from, N: maxCursorBytes}
	decoder := json.NewDecoder(limited)
	for {
		var value json.RawMessage
		start := decoder.InputOffset()
		err := errNotAnObject // checked first, because numbers without a separator never end
		if !decoder.More() || beginsObject(decoder.Buffered()) {
			err = decoder.Decode(&value)
		}
		switch {
		case err == nil:
			limited.N += decoder.InputOffset() - start
			each(value)
			continue
		case limited.N == 0 && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)):
			err = errCursorTooLarge
		case errors.Is(err, io.EOF):
			return nil
		}
		return fmt.Errorf("read $DRM_SAVE: %w; write only JSON objects to it, such as {\"offset\": 17}", err)
	}
}

// beginsObject reports whether the first byte of text that is not white space is an opening brace.
func beginsObject(text io.Reader) bool {
	for b := make([]byte, 1); ; {
		if _, err := text.Read(b); err != nil || b[0] > ' ' {
			return b[0] == '{'
		}
	}
}

// pausedReaders counts the pacedReaders that are pausing. They share readBytesPerSecond.
var pausedReaders atomic.Int64

// pacedReader limits the rate of reading until ctx ends. A faster writer blocks on the full pipe.
type pacedReader struct {
	ctx  context.Context
	from io.Reader
}

func (r pacedReader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	if n > 0 {
		rate := time.Duration(readBytesPerSecond / pausedReaders.Add(1))
		defer pausedReaders.Add(-1)
		_ = times.Sleep(r.ctx, max(minReadInterval, time.Duration(n)*time.Second/rate))
	}
	return n, err
}

const (
	// maxLineBytes is how much of a line is retained. The start is kept, because masking needs it to recognise a
	// secret.
	maxLineBytes = 4096
	// shownLineLength is how much of the masked line goes into the status.
	shownLineLength = 300
	// stderrTimeout is how long a finished run waits for a blocked standard error.
	stderrTimeout = time.Second
)

var (
	colourCode = regexp.MustCompile("\x1b\\[[0-9;]*[A-Za-z]")
	anyURL     = regexp.MustCompile(`[A-Za-z][\w+.-]*://[^\s"]*[^\s"'),.:]`)
)

// stderrRelay copies a command's standard error, and remembers the last line that is not blank.
type stderrRelay struct {
	to   io.Writer
	done chan struct{}

	mu            sync.Mutex
	last, partial []byte
	exception     []byte // the last line that begins with a name such as TypeError
}

// relayStderr starts a goroutine that copies from to to, and closes from at EOF. It uses copyLines unless prefix is
// empty.
func relayStderr(from *pipe, to io.Writer, prefix string) *stderrRelay {
	r := &stderrRelay{to: to, done: make(chan struct{})}
	go func() {
		defer close(r.done)
		defer from.close()
		if prefix != "" {
			r.to = io.Discard
			copyLines(to, io.TeeReader(from, r), prefix)
			return
		}
		_, _ = io.Copy(r, from) // Write doesn't fail, and a failed read ends the output
	}()
	return r
}

// Write implements io.Writer. It ignores write errors, because a closed log must not terminate the command.
func (r *stderrRelay) Write(b []byte) (int, error) {
	r.mu.Lock()
	for line := range bytes.Lines(b) {
		r.partial = append(r.partial, line[:min(len(line), maxLineBytes-len(r.partial))]...)
		if len(bytes.TrimSpace(r.partial)) > 0 {
			r.last = append(r.last[:0], r.partial...)
		}
		if line[len(line)-1] == '\n' {
			if name, _, _ := bytes.Cut(r.partial, []byte(" ")); bytes.Contains(name, []byte("Error")) {
				r.exception = append(r.exception[:0], r.partial...)
			}
			r.partial = r.partial[:0]
		}
	}
	r.mu.Unlock()
	_, _ = r.to.Write(b)
	return len(b), nil
}

// awaitLastLine waits up to stderrTimeout for the end of the output, and returns its last line with secrets masked.
// The line goes to etcd, whose readers must not get the node's own secrets, such as the URL of a database. savePath is
// the value of $DRM_SAVE, which would otherwise be masked too.
func (r *stderrRelay) awaitLastLine(ctx context.Context, savePath string) string {
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-time.After(stderrTimeout):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	line := string(r.last)
	// Node.js prints its version after every uncaught exception
	if strings.HasPrefix(line, "Node.js v") && r.exception != nil {
		line = string(r.exception)
	}
	line = colourCode.ReplaceAllString(strings.ToValidUTF8(line, ""), "")
	line = strings.ReplaceAll(line, savePath, "$DRM_SAVE")
	return terminal.Truncate(strings.TrimSpace(mask.Text(anyURL.ReplaceAllStringFunc(line, mask.URL))), shownLineLength)
}
