package natsconn

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/resources/internal/fence"
)

// This file finds out which of a publisher's subjects a NATS server has denied.
//
// The server drops a forbidden message without a reply, and reports the violation on the connection, which many
// resources share. The client keeps only the last such error, and passes each to a callback some time later. So
// neither of the two is enough alone.

// DenialWatch collects the violations of some subjects.
type DenialWatch struct {
	Stop func() // ends the watch

	client *nats.Conn

	mu       sync.Mutex
	denied   map[string]error // has a key for each watched subject
	lastSeen error            // the connection's latest error that needs no waiting for
	awaited  error            // closes caughtUp when it is seen
	caughtUp chan struct{}
}

// WatchDenials returns a watch for messages that are about to be published with client, which comes from conn. The
// caller must call Stop.
func WatchDenials(conn *Conn, client *nats.Conn, subjects ...string) *DenialWatch {
	w := &DenialWatch{client: client, denied: map[string]error{}, caughtUp: make(chan struct{})}
	for _, subject := range subjects {
		w.denied[subject] = nil
	}
	w.Stop = conn.OnRefused(w.recordViolation)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastSeen = client.LastError()
	return w
}

func (w *DenialWatch) recordViolation(subject string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, watched := w.denied[subject]; watched {
		w.denied[subject] = err
	}
	w.lastSeen = err
	if errors.Is(err, w.awaited) { // each violation is a distinct value
		w.awaited = nil
		close(w.caughtUp)
	}
}

// Flush returns nil once the server has read the published messages and FindViolation knows its verdict on them. After
// an error their fate is unknown. Flush may be called once.
func (w *DenialWatch) Flush(ctx context.Context) error {
	if err := w.client.FlushWithContext(ctx); err != nil {
		return err
	}
	w.mu.Lock()
	last := w.client.LastError() // read under the lock, so that the callback can't pass it unnoticed
	known := last == nil || errors.Is(last, w.lastSeen)
	w.awaited = last
	w.mu.Unlock()
	switch {
	case known:
		return nil
	case !errors.Is(last, nats.ErrPermissionViolation): // it may have replaced a violation
		return fmt.Errorf("the connection reported an error: %w", last)
	}
	select {
	case <-w.caughtUp:
		return nil
	case <-ctx.Done():
		return fence.Cause(ctx)
	}
}

// FindViolation returns the error with which the server has denied a watched subject, or nil.
func (w *DenialWatch) FindViolation(subject string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.denied[subject]
}
