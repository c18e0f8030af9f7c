package callback

import (
	"errors"
	"time"
)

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
