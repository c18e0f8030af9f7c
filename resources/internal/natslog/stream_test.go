//go:build e2e

package natslog

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// Events arrive in order from the position, and are acknowledged only when settled. An unsettled event is not
// redelivered while it is in progress.
func TestReadsAndAcknowledges(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open("")
	origin, err := s.Origin(t.Context())
	if err != nil || origin != (events.Position{}) {
		t.Fatalf("an empty stream begins at %v, %v", origin, err)
	}
	r.seek(s, origin)
	r.publish("orders.eu", 0, 5)
	es := r.expectEvents(s, 0, 5)
	if c := r.consumer(); c.NumAckPending != 5 {
		t.Fatalf("%d of 5 events are not acknowledged, and none was settled", c.NumAckPending)
	}
	s.Settled(refs(es[1:]))
	for begin := time.Now(); time.Since(begin) < 3*s.ackWait; {
		ctx, cancel := context.WithTimeout(t.Context(), s.ackWait/2)
		again, err := s.Next(ctx, 5)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("it came again: %v, %v", again, err)
		}
	}
	if c := r.consumer(); c.NumAckPending != 1 || c.NumRedelivered != 0 {
		t.Fatalf("%d not acknowledged, %d delivered again; e0 alone is not settled", c.NumAckPending, c.NumRedelivered)
	}
	s.Settled(refs(es[:1]))
	r.awaitAcked(s)
	if now, err := s.Origin(t.Context()); err != nil || now.Rev != 5 {
		t.Fatalf("now is %v, %v", now, err)
	}
}

// The next holder immediately reads the messages delivered to its predecessor, although the consumer still waits for
// their acks. Events that the predecessor settled but could not acknowledge are acknowledged on redelivery.
func TestTakesOver(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.ackWait = time.Hour // a reader that waits for redelivery gets nothing
	first := r.open("")
	r.seek(first, events.Position{})
	r.publish("orders.eu", 0, 5)
	es := r.expectEvents(first, 0, 5)
	first.Close() // it had recorded e0 and e1 as delivered
	for began := time.Now(); r.consumer().NumWaiting > 0; {
		if time.Since(began) > testTimeout {
			t.Fatal("the server keeps the pull of a closed reader")
		}
	}
	r.publish("orders.us", 5, 7)
	second := r.open("")
	r.seek(second, es[1].At)
	second.Settled(refs(r.expectEvents(second, 2, 7)))

	config := r.consumer().Config
	config.AckWait = time.Second // starts the redelivery
	if _, err := r.js.UpdateConsumer(t.Context(), "ORDERS", config); err != nil {
		t.Fatal(err)
	}
	r.awaitAcked(second)
}

// A message delivered to another reader, such as a stale holder, is not missed, and the order is preserved.
func TestDeliveryToAnotherReader(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open("")
	r.seek(s, events.Position{})
	r.publish("orders.eu", 0, 1)
	r.expectEvents(s, 0, 1)
	s.session.cancelPull() // end the pull, so that the next message goes to whichever reader pulls first
	if s.session.batch != nil {
		for range s.session.batch.Messages() {
		}
	}
	s.session.batch = nil
	c, err := r.js.Consumer(t.Context(), "ORDERS", "drm-webhook-shop")
	if err != nil {
		t.Fatal(err)
	}
	r.publish("orders.eu", 1, 3)
	for range 2 {
		if _, err := c.Next(); err != nil {
			t.Fatal(err)
		}
	}
	r.publish("orders.eu", 3, 5)
	r.expectEvents(s, 1, 5)
}

// The subject filter applies both to pulls and to reads by sequence. Subjects can be added later.
func TestSubjects(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.publish("orders.eu", 0, 2)
	r.publish("orders.us", 100, 102)
	r.publish("orders.eu", 2, 4)
	subjects := `, "subjects": ["orders.eu", "orders.asia.*"]`
	s := r.open(subjects)
	r.seek(s, events.Position{})
	r.expectEvents(s, 0, 4)
	s.Close()
	s = r.open(subjects)
	r.seek(s, events.Position{Rev: 1})
	es := r.expectEvents(s, 1, 4)
	if es[0].Topic != "orders.eu" {
		t.Fatalf("the topic is %s", es[0].Topic)
	}
	s.Close()
	s = r.open(`, "subjects": ["orders.us", "orders.eu"]`)
	r.seek(s, es[2].At)
	r.publish("orders.us", 4, 6)
	r.expectEvents(s, 4, 6)
}

// An event can be read again by its ref while it is in the stream. A ref from another stream is reported as gone.
func TestGet(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.open("")
	r.seek(s, events.Position{})
	r.publish("orders.eu", 0, 2)
	es := r.expectEvents(s, 0, 2)
	if e, err := s.Get(t.Context(), es[1].Ref()); err != nil || e.Ref() != es[1].Ref() || string(e.Data) != `{"n":1}` {
		t.Fatalf("read again: %+v, %v", e, err)
	}
	for _, ref := range []string{"0000000000000002~orders.eu~other", "0000000000000009~orders.eu~e9"} {
		if _, err := s.Get(t.Context(), ref); !errors.Is(err, eventlog.ErrGone) {
			t.Errorf("%s: %v; want it gone", ref, err)
		}
	}
	stream, err := r.js.Stream(t.Context(), "ORDERS")
	if err == nil {
		err = stream.DeleteMsg(t.Context(), 2)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(t.Context(), es[1].Ref()); !errors.Is(err, eventlog.ErrGone) {
		t.Errorf("a message that was deleted: %v", err)
	}
}

// A consumer that is used for something else is not modified.
func TestForeignConsumerIsNotModified(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.js.CreateConsumer(t.Context(), "ORDERS", jetstream.ConsumerConfig{Durable: "theirs", AckPolicy: jetstream.AckNonePolicy})
	if err != nil {
		t.Fatal(err)
	}
	s := r.open(`, "consumer": "theirs"`)
	r.seek(s, events.Position{})
	if _, err := s.Next(t.Context(), 1); err == nil || !strings.Contains(err.Error(), "name another in source.consumer") {
		t.Fatal(err)
	}
}

// A consumer that drm did not create is used unchanged, or reported if it is unsuitable.
func TestConsumersOfOthersStayAsTheyAre(t *testing.T) {
	r := newRig(t)
	r.publish("orders.eu", 0, 3)
	consumer := func(name string, change func(*jetstream.ConsumerConfig)) jetstream.ConsumerConfig {
		c := jetstream.ConsumerConfig{
			Durable: name, AckPolicy: jetstream.AckExplicitPolicy, AckWait: 7 * time.Second, MaxAckPending: 17, FilterSubject: "orders.eu",
			MaxRequestBatch: 2, MaxRequestExpires: 3 * time.Second,
		}
		change(&c)
		made, err := r.js.CreateConsumer(t.Context(), "ORDERS", c)
		if err != nil {
			t.Fatal(err)
		}
		return made.CachedInfo().Config
	}
	before := consumer("theirs", func(*jetstream.ConsumerConfig) {})
	s := r.open(`, "consumer": "theirs"`)
	r.expectEvents(s, 0, 3)
	r.publish("orders.us", 90, 91)
	r.publish("orders.eu", 3, 6)
	r.expectEvents(s, 3, 6)
	c, err := r.js.Consumer(t.Context(), "ORDERS", "theirs")
	if err != nil {
		t.Fatal(err)
	}
	if after := c.CachedInfo().Config; !reflect.DeepEqual(after, before) {
		t.Errorf("it was\n%+v and is\n%+v", before, after)
	}
	for wantText, change := range map[string]func(*jetstream.ConsumerConfig){
		"headers_only":                func(c *jetstream.ConsumerConfig) { c.HeadersOnly = true },
		"backoff":                     func(c *jetstream.ConsumerConfig) { c.BackOff, c.MaxDeliver = []time.Duration{time.Second}, 5 },
		"require acks":                func(c *jetstream.ConsumerConfig) { c.AckPolicy, c.MaxAckPending = jetstream.AckNonePolicy, 0 },
		"differ from source.subjects": func(c *jetstream.ConsumerConfig) { c.FilterSubject = "orders.us" },
	} {
		name := strings.NewReplacer(" ", "_", ".", "_").Replace(wantText)
		consumer(name, change)
		s := r.open(`, "subjects": ["orders.eu"], "consumer": "` + name + `"`)
		if _, err := s.Next(t.Context(), 1); err == nil || !strings.Contains(err.Error(), wantText) || !strings.Contains(err.Error(), "source.consumer") {
			t.Errorf("%s: %v", wantText, err)
		}
	}
}

// An account may limit unacknowledged messages to less than Room, and may import JetStream under another prefix.
func TestBoundsAndNamesOfAnAccount(t *testing.T) {
	r := newRigOn(t, natstest.Start(t, func(o *server.Options) { o.JetStreamDomain = "leaf" }))
	natstest.CreateStream(t, r.js, "ORDERS", "orders.>")
	r.publish("orders.eu", 0, 3)
	for _, fields := range []string{`, "domain": "leaf", "max_ack_pending": 5`, `, "api_prefix": "$JS.leaf.API", "max_ack_pending": 5`} {
		s := r.open(fields)
		r.expectEvents(s, 0, 3)
		if got := r.consumer().Config.MaxAckPending; got != 5 {
			t.Errorf("%s: %d messages may be on their way", fields, got)
		}
		s.Close()
	}
}

// The ref of an earlier stream, such as that of a dropped dead letter, acknowledges no message with its sequence.
func TestRefOfAnotherStreamSettlesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.publish("orders.eu", 0, 1)
	s := r.open("")
	other := r.expectEvents(s, 0, 1)[0]
	eventlog.AssignID(&other, "other")
	if s.Settled([]string{other.Ref()}); len(s.unacked) != 1 {
		t.Error("the message was acknowledged; want it unsettled")
	}
}
