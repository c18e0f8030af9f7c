package drmtest

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/base/times"
)

// process is the node.Sandbox of one node. Go can't kill a goroutine, so a killed process abandons the user's
// functions: their contexts stay open, and they are parked at their next use of a context or of drm. When the test
// ends, they are cancelled and resumed, because a bubble must not leave goroutines behind.
type process struct {
	output     io.Writer
	killed     chan struct{}
	testEnded  chan struct{}
	goroutines atomic.Int64 // started by spawn, and still running
}

// Killed implements node.Sandbox.
func (p *process) Killed() bool { return times.IsClosed(p.killed) }

// isFrozen reports whether the process was killed and the test is still running.
func (p *process) isFrozen() bool { return p.Killed() && !times.IsClosed(p.testEnded) }

// spawn runs f on a goroutine that awaitExit waits for.
func (p *process) spawn(f func()) {
	p.goroutines.Add(1)
	go func() {
		defer p.goroutines.Add(-1)
		f()
	}()
}

// awaitExit waits for the spawned goroutines, for at least timeout, and reports whether all have returned.
func (p *process) awaitExit(timeout time.Duration) bool {
	for pause := time.Millisecond; p.goroutines.Load() > 0 && pause < 2*timeout; pause *= 2 {
		time.Sleep(pause)
	}
	return p.goroutines.Load() == 0
}

// Call implements node.Sandbox. A panic or runtime.Goexit in f is repeated on the caller's goroutine.
func (p *process) Call(ctx context.Context, f func(context.Context) error) error {
	if p.Killed() {
		return drm.ErrFenced
	}
	finished := make(chan func() error, 1)
	p.spawn(func() {
		outcome := func() error { runtime.Goexit(); return nil }
		defer func() {
			if v := recover(); v != nil {
				fmt.Fprintf(p.output, "panic: %v\n%s", v, debug.Stack()) // the second panic has another stack
				outcome = func() error { panic(v) }
			}
			finished <- outcome
		}()
		err := f(p.newContext(ctx))
		outcome = func() error { return err }
	})
	select {
	case outcome := <-finished:
		return outcome()
	case <-p.killed:
		return drm.ErrFenced
	}
}

// Checkpoint implements node.Sandbox. It also delays the other callers of a killed node: a loop that retries Lock at
// once would otherwise never block, which stops the bubble's clock.
func (p *process) Checkpoint(ctx context.Context) {
	if p.parkIfAbandoned(ctx); p.isFrozen() {
		time.Sleep(100 * time.Millisecond)
	}
}

// parkIfAbandoned parks the caller if ctx derives from the context of an abandoned function.
func (p *process) parkIfAbandoned(ctx context.Context) {
	// The test's own goroutine may inspect a context or Resource that it has captured. Parking it would hang the test.
	if p.isFrozen() && ctx.Value(p) != nil && !bytes.Contains(debug.Stack(), []byte("\ntesting.tRunner(")) {
		<-p.testEnded
	}
}

// functionContext is the context of a user's function. It ends with its parent, but not while the process is frozen.
type functionContext struct {
	context.Context
	process *process
	done    chan struct{}
	end     func() // closes done
}

// newContext returns a functionContext that ends with parent.
func (p *process) newContext(parent context.Context) context.Context {
	c := &functionContext{Context: parent, process: p, done: make(chan struct{})}
	c.end = sync.OnceFunc(func() { close(c.done) })
	context.AfterFunc(parent, func() {
		p.parkIfAbandoned(c)
		c.end()
	})
	return c
}

// Done implements context.Context.
func (c *functionContext) Done() <-chan struct{} {
	ended := times.IsClosed(c.Context.Done())
	if c.process.parkIfAbandoned(c); ended && !c.process.isFrozen() {
		c.end()
	}
	return c.done
}

// Err implements context.Context.
func (c *functionContext) Err() error {
	_ = c.Context.Err() // checks the lease against the clock, which may end the parent
	if !times.IsClosed(c.Done()) {
		return nil
	}
	return c.Context.Err()
}

// Value implements context.Context. The process is the key by which it recognises derived contexts.
func (c *functionContext) Value(key any) any {
	if key == c.process {
		return c
	}
	return c.Context.Value(key)
}

// processLog is a log handler that is disabled once its process is killed.
type processLog struct {
	slog.Handler
	process *process
}

// Enabled implements slog.Handler.
func (l processLog) Enabled(ctx context.Context, level slog.Level) bool {
	return !l.process.Killed() && l.Handler.Enabled(ctx, level)
}

// WithAttrs implements slog.Handler.
func (l processLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return processLog{l.Handler.WithAttrs(attrs), l.process}
}
