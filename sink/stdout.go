package sink

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/resources"
)

// stdoutSpec is {"type": "stdout", …}.
type stdoutSpec struct{ common }

func defaultStdout() *stdoutSpec { return &stdoutSpec{defaultCommon(resources.SinkStdout, 1000)} }

func (s *stdoutSpec) check() error { return nil }

func (s *stdoutSpec) open(set *Set) target {
	if set.receive != nil {
		return receiveTarget(set.receive)
	}
	return &stdout{s, set.stdout}
}

// stdout writes each message as a line; lines of different resources never mix.
type stdout struct {
	spec   *stdoutSpec
	writer *writer
}

func (s *stdout) send(ctx context.Context, batch []Message) error {
	buffer := bodies.Get().(*[]byte)
	lines, err := s.spec.appendLines((*buffer)[:0], batch)
	if err != nil {
		return err
	}
	if err := s.writer.write(ctx, lines); err != nil {
		return fmt.Errorf("write to standard output: %w", err)
	}
	*buffer = lines
	bodies.Put(buffer) // not after an error: an abandoned write may still read it
	return nil
}

func (s *stdout) close() {}

// writer lets one caller at a time write. A turn outlives the caller that gives up, when the write itself hangs (a pipe
// that nobody reads): so no more than one goroutine ever hangs, and who takes the turn joins it.
type writer struct {
	w    io.Writer
	turn chan struct{} // holds one token while somebody writes
	cut  bool          // the last write ended within a line; owned by whose turn it is
}

func newWriter(w io.Writer) *writer { return &writer{w: w, turn: make(chan struct{}, 1)} }

func (w *writer) acquire(ctx context.Context) error {
	select {
	case w.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return resources.Cause(ctx)
	}
}

func (w *writer) release() { <-w.turn }

// write writes whole lines in one call and returns when that is done, or ctx ends.
func (w *writer) write(ctx context.Context, lines []byte) error {
	if err := w.acquire(ctx); err != nil {
		return err
	}
	if over := resources.Cause(ctx); over != nil { // its turn came when ctx had ended already
		w.release()
		return over
	}
	done := make(chan error, 1)
	go func() {
		defer w.release()
		if w.cut {
			lines = append([]byte("\n"), lines...)
		}
		done <- callback.Call("Stdout", func() error {
			n, err := w.w.Write(lines)
			if n > 0 {
				w.cut = lines[n-1] != '\n'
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

// receiveSpec is {"type": "receive", …}. Package cluster places such a resource only on nodes that have
// cluster.ReceiveLabel.
type receiveSpec struct{ common }

func defaultReceive() *receiveSpec { return &receiveSpec{defaultCommon(resources.SinkReceive, 1000)} }

func (s *receiveSpec) check() error {
	if s.Format != formatCloudEvents {
		return resources.Wrong("format", "has no effect on this sink: Receive gets the data as it came, and its metadata beside it")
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

// receiveTarget passes messages to a callback of the program, one after the other. An error or a panic has the message sent
// again; a permanent error refuses it.
type receiveTarget func(context.Context, Message) error

func (f receiveTarget) send(ctx context.Context, batch []Message) error {
	for i, m := range batch {
		err := resources.Cause(ctx)
		if err == nil {
			err = callback.Call("Receive", func() error { return f(ctx, m) })
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("receive %s of %s: %w", m.ID, m.Source, err)
		if cluster.IsPermanent(err) {
			return &refusal{messages: batch[i : i+1 : i+1], untried: batch[i+1:], err: err}
		}
		return &rest{messages: batch[i:], err: err}
	}
	return nil
}

func (receiveTarget) close() {}
