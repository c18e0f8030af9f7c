package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"runtime/debug"

	"github.com/drm-cluster/drm"
)

type event struct{ ID, Data string }

// streamEvents runs in exactly one process for each tenant. After an error, drm calls it again with a backoff.
func (s *service) streamEvents(ctx context.Context, r *drm.Resource, t tenant) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := s.logIn(ctx, cancel, r, t)
	if err != nil {
		return err
	}
	defer stream.Close()
	r.Report("connected", nil)
	// The end of ctx breaks the stream. Waiting for the subscription ensures that no callback outlives the handler.
	return <-subscribe(stream, func(e event) error { return s.handleEvent(ctx, r, e) })
}

// handleEvent is the callback for one event. drm recovers only on the handler's own goroutine: a panic on any other
// would end the process, and then the process that takes the tenant over.
func (s *service) handleEvent(ctx context.Context, r *drm.Resource, e event) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("handle event %s: panic: %v\n%s", e.ID, p, debug.Stack())
		}
	}()
	if err := cmp.Or(r.Err(), ctx.Err()); err != nil {
		return err
	}
	if err := s.deliver(r.ID, e); err != nil {
		return err
	}
	// Save after the work, so that a crash repeats an event instead of losing it.
	return r.Save(ctx, "cursor", e.ID)
}

// subscribe stands for a provider's SDK: it calls onEvent on a goroutine of its own. The channel yields the first error
// of the stream or of onEvent, after which there are no more calls.
func subscribe(stream io.Reader, onEvent func(event) error) <-chan error {
	ended := make(chan error, 1)
	go func() {
		var err error
		for events := json.NewDecoder(stream); err == nil; {
			var e event
			if err = events.Decode(&e); err != nil {
				err = fmt.Errorf("read event: %w", err)
			} else {
				err = onEvent(e)
			}
		}
		ended <- err
	}()
	return ended
}
