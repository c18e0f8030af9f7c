package sink

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// lineWriter serializes writes to w. If a write blocks, as on a pipe without a reader, the lock stays held after the
// caller has abandoned it. So at most one goroutine is ever blocked, and acquiring the lock waits for that goroutine.
type lineWriter struct {
	w       io.Writer
	lock    chan struct{}             // holds one token during a write
	midLine bool                      // the last write stopped in the middle of a line; guarded by lock
	begunAt atomic.Pointer[time.Time] // of the write in progress, or nil
}

func newLineWriter(w io.Writer) *lineWriter { return &lineWriter{w: w, lock: make(chan struct{}, 1)} }

func (w *lineWriter) acquire(ctx context.Context) error {
	select {
	case w.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
}

func (w *lineWriter) release() { <-w.lock }

// write writes whole lines with a single Write call. It returns when that call returns or ctx ends.
func (w *lineWriter) write(ctx context.Context, lines []byte) error {
	return w.writeThen(ctx, lines, func() {})
}

// writeThen is write, and calls then after a successful write, before it releases the lock.
func (w *lineWriter) writeThen(ctx context.Context, lines []byte, then func()) error {
	if err := w.acquire(ctx); err != nil {
		return err
	}
	if cause := fence.Cause(ctx); cause != nil { // select may have taken the lock although ctx had ended
		w.release()
		return cause
	}
	done := make(chan error, 1)
	go func() {
		defer w.release()
		_, err := w.writeLocked(lines)
		if err == nil {
			then()
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
}

// writeLocked writes whole lines with a single Write call, after ending a line that has broken off. It returns how many
// bytes of lines were written. The caller holds the lock.
func (w *lineWriter) writeLocked(lines []byte) (written int, err error) {
	w.begunAt.Store(new(time.Now()))
	defer w.begunAt.Store(nil)
	all := lines
	if w.midLine {
		all = append([]byte("\n"), lines...)
	}
	err = callback.Call("Stdout", func() error {
		n, err := w.w.Write(all)
		if n > 0 {
			written, w.midLine = n-(len(all)-len(lines)), all[n-1] != '\n'
		}
		return err
	})
	return written, err
}

// blockedAfter is the time after which a write counts as blocked, and no longer as slow.
const blockedAfter = 10 * time.Second

// isBlocked reports whether the write in progress has lasted for blockedAfter.
func (w *lineWriter) isBlocked() bool { return isOverdue(w.begunAt.Load()) }

// isOverdue reports whether blockedAfter has passed since begun, which may be nil.
func isOverdue(begun *time.Time) bool { return begun != nil && time.Since(*begun) >= blockedAfter }
