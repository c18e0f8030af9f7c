//go:build e2e

package natslog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
)

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// rig is a server with a stream ORDERS for the subjects orders.>, and its readers.
type rig struct {
	*natstest.Server
	t  *testing.T
	js jetstream.JetStream
	// positions holds the last sequence that each reader has returned.
	positions map[*Stream]int64
	// ackWait is the Options.AckWait of the readers that open returns.
	ackWait time.Duration
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := newRigOn(t, natstest.Start(t))
	natstest.CreateStream(t, r.js, "ORDERS", "orders.>")
	return r
}

func newRigOn(t *testing.T, srv *natstest.Server) *rig {
	return &rig{Server: srv, t: t, js: srv.JetStream(t), positions: map[*Stream]int64{}, ackWait: time.Second}
}

// recreateStream replaces the stream with an empty one. It adds a second stream first: once an account has none, the
// server removes its directory in the background, which can fail the creation of the next.
func (r *rig) recreateStream() {
	r.t.Helper()
	natstest.CreateStream(r.t, r.js, "OTHER", "other.>")
	if err := r.js.DeleteStream(r.t.Context(), "ORDERS"); err != nil {
		r.t.Fatal(err)
	}
	natstest.CreateStream(r.t, r.js, "ORDERS", "orders.>")
}

// open returns a reader configured as on a node, with additional spec fields.
func (r *rig) open(fields string) *Stream {
	r.t.Helper()
	spec := &Spec{}
	raw := fmt.Sprintf(`{"type": "jetstream", "url": %q, "stream": "ORDERS"%s}`, r.URL, fields)
	if err := specs.Decode([]byte(raw), spec); err != nil {
		r.t.Fatal(err)
	}
	if err := spec.Check(); err != nil {
		r.t.Fatal(err)
	}
	conns := natsconn.New(&egress.Guard{AllowLoopback: true}, "", slog.New(slog.DiscardHandler))
	s := Open(spec, Options{Conns: conns, Consumer: "drm-webhook-shop", Room: 1000, AckWait: r.ackWait})
	r.t.Cleanup(s.Close)
	return s
}

// seek makes a reader continue after a position. Earlier events that another reader did not acknowledge may be
// redelivered.
func (r *rig) seek(s *Stream, after events.Position) {
	s.Seek(after)
	r.positions[s] = after.Rev
}

// publish publishes messages with the IDs from to to-1.
func (r *rig) publish(subject string, from, to int) {
	r.t.Helper()
	for i := from; i < to; i++ {
		var err error
		for range 9 { // a server that has just started may lose a message; it deduplicates retries by ID
			_, err = r.js.Publish(r.t.Context(), subject, []byte(`{"n":1}`), jetstream.WithMsgID(fmt.Sprint("e", i)), jetstream.WithRetryAttempts(100))
			if !errors.Is(err, context.DeadlineExceeded) {
				break
			}
		}
		if err != nil {
			r.t.Fatal(err)
		}
	}
}

// next reads n new events, retrying after errors, and returns their IDs.
func (r *rig) next(s *Stream, n int) (ids []string, es []events.Event) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testTimeout)
	defer cancel()
	for len(ids) < n {
		got, err := s.Next(ctx, n-len(ids))
		if err != nil {
			if ctx.Err() != nil {
				r.t.Fatalf("after %v nothing comes: %v", ids, err)
			}
			r.t.Logf("in between: %v", err)
			if fence.Wait(ctx, 20*time.Millisecond) != nil {
				r.t.Fatalf("after %v: %v", ids, err)
			}
			continue
		}
		for _, e := range got {
			if e.At.Rev <= r.positions[s] {
				continue // redelivered because it was not acknowledged
			}
			r.positions[s] = e.At.Rev
			ids, es = append(ids, e.ID), append(es, e)
		}
	}
	return ids, es
}

// expectEvents reads the next events and checks that their IDs are from to to-1.
func (r *rig) expectEvents(s *Stream, from, to int) []events.Event {
	r.t.Helper()
	ids, es := r.next(s, to-from)
	for i, id := range ids {
		if id != fmt.Sprint("e", from+i) {
			r.t.Fatalf("read %v; want e%d to e%d", ids, from, to-1)
		}
	}
	return es
}

// consumer returns the server's info about the consumer.
func (r *rig) consumer() *jetstream.ConsumerInfo {
	r.t.Helper()
	c, err := r.js.Consumer(r.t.Context(), "ORDERS", "drm-webhook-shop")
	if err != nil {
		r.t.Fatal(err)
	}
	return c.CachedInfo()
}

// awaitAcked keeps reading s until the consumer has no unacknowledged messages.
func (r *rig) awaitAcked(s *Stream) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testTimeout)
	defer cancel()
	for r.consumer().NumAckPending > 0 {
		step, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		es, _ := s.Next(step, 100)
		cancel()
		s.Settled(refs(es))
		if ctx.Err() != nil {
			r.t.Fatalf("%d events are not acknowledged", r.consumer().NumAckPending)
		}
	}
}

func refs(es []events.Event) (refs []string) {
	for _, e := range es {
		refs = append(refs, e.Ref())
	}
	return refs
}
