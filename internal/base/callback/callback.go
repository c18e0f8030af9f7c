// Package callback calls user code so that a panic or a slow call fails only the operation that made the call.
package callback

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"
)

// Call runs f and returns its error. A panic in f becomes an error that holds name and the stack.
//
// The methods of the returned error are user code too, and an error that holds a nil pointer panics in them. Call runs
// them once, so that such a panic happens here and not where the error is logged.
func Call(name string, f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s: panic: %v\n%s", name, p, debug.Stack())
		}
	}()
	if err = f(); err != nil {
		_ = err.Error()
		_ = errors.Is(err, errExited) // visits every wrapped error
	}
	return err
}

var errExited = errors.New("its goroutine exited before it returned")

// Await runs f like Call, but on a new goroutine, and waits for its error. runtime.Goexit in f is an error too. If ctx
// ends first, Await returns the cause and f keeps running.
func Await(ctx context.Context, name string, f func() error) error {
	done := make(chan error, 1)
	go func() {
		err := fmt.Errorf("%s: %w", name, errExited)
		defer func() { done <- err }()
		err = Call(name, f)
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("wait for %s: %w", name, context.Cause(ctx))
	}
}

type delayedError struct {
	error
	delay time.Duration
}

func (e delayedError) Unwrap() error { return e.error }

// WithDelay returns err with the time to wait before the next call.
func WithDelay(err error, delay time.Duration) error { return delayedError{err, delay} }

// Delay returns the delay of an error that wraps one from WithDelay, else 0.
func Delay(err error) time.Duration {
	delayed, _ := errors.AsType[delayedError](err)
	return delayed.delay
}

type commandError struct {
	error
	lastLine string
}

func (e commandError) Unwrap() error { return e.error }

// WithLastLine returns err with the last line of a command's standard error. That line may quote a secret, so it is no
// part of the error's text.
func WithLastLine(err error, line string) error { return commandError{err, line} }

// LastLine returns the line of an error that wraps one from WithLastLine, else "".
func LastLine(err error) string {
	command, _ := errors.AsType[commandError](err)
	return command.lastLine
}
