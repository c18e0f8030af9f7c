package sink

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/resources"
)

// stdoutSpec is the spec of a sink of type "stdout".
type stdoutSpec struct{ commonSpec }

func defaultStdout() *stdoutSpec { return &stdoutSpec{defaultCommon(resources.SinkStdout, 1000)} }

func (s *stdoutSpec) check() error { return nil }

func (s *stdoutSpec) open(set *Set) target {
	if set.receive != nil {
		return receiveTarget(set.receive)
	}
	return &stdoutTarget{s, set.stdout}
}

// stdoutTarget writes each message as one line. Lines of different resources never interleave.
type stdoutTarget struct {
	spec   *stdoutSpec
	writer *lineWriter
}

// send implements target. It writes the batch with one write.
func (s *stdoutTarget) send(ctx context.Context, batch []Message) error {
	buffer := bodyPool.Get().(*[]byte)
	lines, err := s.spec.appendLines((*buffer)[:0], batch)
	if err != nil {
		return err
	}
	if err := s.writer.write(ctx, lines); err != nil {
		return fmt.Errorf("write to standard output: %w", err)
	}
	*buffer = lines
	bodyPool.Put(buffer) // only on success: an abandoned write may still read the buffer
	return nil
}

func (s *stdoutTarget) close() {}

// lineWriter serializes writes to w. If a write blocks, as on a pipe without a reader, the lock stays held after the
// caller has abandoned it. So at most one goroutine is ever blocked, and acquiring the lock waits for that goroutine.
type lineWriter struct {
	w       io.Writer
	lock    chan struct{} // holds one token during a write
	midLine bool          // the last write stopped in the middle of a line; guarded by lock
}

func newLineWriter(w io.Writer) *lineWriter { return &lineWriter{w: w, lock: make(chan struct{}, 1)} }

func (w *lineWriter) acquire(ctx context.Context) error {
	select {
	case w.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return resources.Cause(ctx)
	}
}

func (w *lineWriter) release() { <-w.lock }

// write writes whole lines with a single Write call. It returns when that call returns or ctx ends.
func (w *lineWriter) write(ctx context.Context, lines []byte) error {
	if err := w.acquire(ctx); err != nil {
		return err
	}
	if cause := resources.Cause(ctx); cause != nil { // select may have taken the lock although ctx had ended
		w.release()
		return cause
	}
	done := make(chan error, 1)
	go func() {
		defer w.release()
		if w.midLine {
			lines = append([]byte("\n"), lines...)
		}
		done <- callback.Call("Stdout", func() error {
			n, err := w.w.Write(lines)
			if n > 0 {
				w.midLine = lines[n-1] != '\n'
			}
			return err
		})
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return resources.Cause(ctx)
	}
}

// receiveSpec is the spec of a sink of type "receive". Package cluster places such a resource only on nodes that have
// cluster.ReceiveLabel.
type receiveSpec struct{ commonSpec }

func defaultReceive() *receiveSpec { return &receiveSpec{defaultCommon(resources.SinkReceive, 1000)} }

func (s *receiveSpec) check() error {
	if s.Format != formatCloudEvents {
		return resources.Wrong("format", "has no effect on this sink: Receive gets the unchanged data and its metadata")
	}
	return nil
}

func (s *receiveSpec) open(set *Set) target {
	if set.receive == nil {
		return receiveTarget(func(context.Context, Message) error { return errNoReceive })
	}
	return receiveTarget(set.receive)
}

var errNoReceive = errors.New("this node has no Receive callback; remove its label " + cluster.ReceiveLabel)

// receiveTarget passes messages to the program's callback, one at a time. After an error or a panic the message is
// retried. A permanent error refuses the message.
type receiveTarget func(context.Context, Message) error

// send implements target. It stops at the first message for which the callback fails.
func (t receiveTarget) send(ctx context.Context, batch []Message) error {
	for i, m := range batch {
		err := resources.Cause(ctx)
		if err == nil {
			err = callback.Call("Receive", func() error { return t(ctx, m) })
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("receive %s of %s: %w", m.ID, m.Source, err)
		if cluster.IsPermanent(err) {
			return &refusalError{messages: batch[i : i+1 : i+1], untried: batch[i+1:], err: err}
		}
		return &partialError{messages: batch[i:], err: err}
	}
	return nil
}

func (receiveTarget) close() {}
