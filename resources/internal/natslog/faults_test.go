//go:build e2e

package natslog

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// awaitError returns the first error of Next that is not a timeout.
func awaitError(t *testing.T, s *Stream) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	es, err := s.Next(ctx, 1)
	if err == nil || ctx.Err() != nil {
		t.Fatalf("it gives %v, %v", es, err)
	}
	return err
}

// A server restart loses nothing, and acknowledged events are not repeated.
func TestServerRestarts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open("")
	s.Seek(events.Position{})
	r.publish("orders.eu", 0, 3)
	es := r.expectEvents(s, 0, 3)
	s.Settled(refs(es[:2]))
	lost := make(chan error, 1)
	go func() { lost <- awaitError(t, s) }()
	r.Stop()
	if err := <-lost; errors.Is(err, eventlog.ErrGap) {
		t.Fatal(err)
	}
	r.Start(t)
	r.publish("orders.eu", 3, 5)
	es = append(es, r.expectEvents(s, 3, 5)...)
	s.Settled(refs(es)) // the acks of the first two may have been lost
	r.awaitAcked(s)
}

// A missing stream is reported with advice, and is read as soon as it exists.
func TestNoStream(t *testing.T) {
	t.Parallel()
	srv := natstest.Start(t)
	r := newRigOn(t, srv)
	s := r.open("")
	s.Seek(events.Position{})
	if err := awaitError(t, s); !strings.Contains(err.Error(), "create it (nats stream add)") {
		t.Fatal(err)
	}
	natstest.CreateStream(t, r.js, "ORDERS", "orders.>")
	r.publish("orders.eu", 0, 1)
	r.expectEvents(s, 0, 1)
}

// A recreated stream is reported as a different log and read from its start. A running reader detects it by the
// creation time, a returning reader by a position beyond the end.
func TestRecreatedStream(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]int{"comes back": 3, "reads all the time": 1} {
		r := newRig(t)
		s := r.open("")
		s.Seek(events.Position{})
		r.publish("orders.eu", 0, read)
		es := r.expectEvents(s, 0, read)
		r.recreateStream()
		r.publish("orders.eu", 0, 2)
		if name == "comes back" {
			s.Close()
			s = r.open("")
			s.Seek(es[read-1].At)
		}
		delete(r.positions, s)
		var err error
		for !errors.Is(err, eventlog.ErrAnother) {
			if err = awaitError(t, s); errors.Is(err, eventlog.ErrGap) {
				t.Fatalf("%s: %v", name, err)
			}
		}
		s.Seek(events.Position{})
		r.expectEvents(s, 0, 2)
		s.Close()
	}
}

// A deleted consumer is recreated at the current position.
func TestConsumerIsDeleted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open("")
	s.Seek(events.Position{})
	r.publish("orders.eu", 0, 2)
	es := r.expectEvents(s, 0, 2)
	if err := r.js.DeleteConsumer(t.Context(), "ORDERS", "drm-webhook-shop"); err != nil {
		t.Fatal(err)
	}
	s.Settled(refs(es)) // no consumer exists to receive the acks
	r.publish("orders.eu", 2, 4)
	es = r.expectEvents(s, 2, 4)
	s.Settled(refs(es))
	r.awaitAcked(s)
	if c := r.consumer(); c.Delivered.Consumer != 2 {
		t.Errorf("the new consumer has delivered %d; 2 are new", c.Delivered.Consumer)
	}
}

// Messages deleted before they were read are reported once, whether the reader reaches them, resumes at them or filters
// by subject. Later messages are delivered.
func TestTrimmed(t *testing.T) {
	t.Parallel()
	for name, fields := range map[string]string{"all": "", "subjects": `, "subjects": ["orders.eu"]`} {
		r := newRig(t)
		r.publish("orders.eu", 0, 1)
		s := r.open(fields)
		s.Seek(events.Position{})
		es := r.expectEvents(s, 0, 1)
		s.Close()
		r.publish("orders.eu", 1, 8)
		stream, err := r.js.Stream(t.Context(), "ORDERS")
		if err == nil {
			config := stream.CachedInfo().Config
			config.MaxMsgs = 3
			stream, err = r.js.UpdateStream(t.Context(), config)
		}
		if err != nil {
			t.Fatal(err)
		}
		s = r.open(fields)
		s.Seek(es[0].At)
		var gap *eventlog.GapError
		if err := awaitError(t, s); !errors.As(err, &gap) || gap.From.Rev != 2 || gap.To.Rev != 5 {
			t.Fatalf("%s: %v; want a gap from 2 to 5", name, err)
		}
		r.expectEvents(s, 5, 8)
		if name == "all" {
			r.publish("orders.eu", 8, 10)
			if err := stream.DeleteMsg(t.Context(), 9); err != nil {
				t.Fatal(err)
			}
			r.readPastDeleted(s)
		}
		s.Close()
	}
}

// readPastDeleted reads past message 9, which was deleted, possibly after it was read.
func (r *rig) readPastDeleted(s *Stream) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testTimeout)
	defer cancel()
	reported := false
	for {
		es, err := s.Next(ctx, 10)
		switch {
		case errors.Is(err, eventlog.ErrGap):
			reported = true
		case err != nil:
			r.t.Fatal(err)
		case es[0].ID == "e8":
			reported = true
		}
		if n := len(es); n > 0 && es[n-1].ID == "e9" {
			if !reported {
				r.t.Error("message 9 was neither read nor missed")
			}
			return
		}
	}
}

// A stream without a quorum is retried with a backoff. Acknowledged publishes are read once the quorum is back.
func TestNoQuorum(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	servers := natstest.StartCluster(t, 3)
	r := newRigOn(t, servers[0])
	natstest.CreateReplicatedStream(t, r.js, 3, "ORDERS", "orders.>")
	s := r.open("")
	s.Seek(events.Position{})
	r.publish("orders.eu", 0, 3)
	es := r.expectEvents(s, 0, 3)
	servers[1].Stop()
	servers[2].Stop()
	s.Settled(refs(es))
	other := r.open("")
	other.Seek(es[2].At)
	ctx, cancel := context.WithTimeout(t.Context(), requestTimeout+time.Second)
	defer cancel()
	if got, err := other.Next(ctx, 1); err == nil || errors.Is(err, eventlog.ErrGap) || errors.Is(err, eventlog.ErrAnother) {
		t.Fatalf("without a majority it gives %v, %v", got, err)
	}
	other.Close()
	servers[1].Start(t)
	servers[2].Start(t)
	natstest.AwaitStreamLeader(t, r.js, "ORDERS")
	r.publish("orders.eu", 3, 5)
	es = append(es, r.expectEvents(s, 3, 5)...)
	s.Settled(refs(es))
	r.awaitAcked(s)
}
