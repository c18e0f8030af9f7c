package sink

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// eventLog is an event log on a real etcd, with helpers to read it back.
type eventLog struct {
	t     *testing.T
	store *lease.Store
}

func openEventLog(t *testing.T) *eventLog {
	t.Helper()
	store, err := lease.Open(lease.Config{Endpoints: etcdtest.Start(t).Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	return &eventLog{t, store}
}

// all reads n events of a topic, in order.
func (l *eventLog) all(topic string, n int) []events.Event {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), testTimeout)
	defer cancel()
	log := eventlog.Open(l.store, eventlog.Options{})
	ended := make(chan error, 1)
	go func() { ended <- log.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil && ctx.Err() == nil {
			l.t.Errorf("follow the log: %v", err)
		}
	}()
	sub := log.Subscribe([]string{topic}, events.Position{})
	defer sub.Close()
	var found []events.Event
	for len(found) < n {
		es, err := sub.Next(ctx, n-len(found))
		if err != nil {
			l.t.Fatalf("%d of %d events of %s, then %v", len(found), n, topic, err)
		}
		found = append(found, es...)
	}
	return found
}

// Messages become events in order, with their attributes, and once each however often they are sent. Two resources may
// feed one topic.
func TestEvents(t *testing.T) {
	log := openEventLog(t)
	set := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish})
	s := set.open(readSpec(t, `{"type": "event", "topic": "all.{kind}"}`), func(err error) {
		if err != nil {
			t.Error(err)
		}
	})
	defer s.Close()
	messages, others := sampleMessages(12), sampleMessages(1)
	others[0].Source = "drm/websocket/other"
	for _, batch := range [][]Message{messages, messages[3:], others} {
		if err := deliver(t.Context(), s, batch); err != nil {
			t.Fatal(err)
		}
	}
	found := log.all("all.websocket", 13)
	for i, e := range found[:12] {
		m := messages[i]
		if string(e.Data) != string(m.Data) || e.Source != m.Source || e.Type != m.Type || !e.Time.Equal(m.Time) ||
			e.Extensions["drmepoch"] != "7" || !strings.HasSuffix(e.ID, "-"+m.ID) {
			t.Errorf("event %d is %+v", i, e)
		}
	}
	if found[12].Source != "drm/websocket/other" {
		t.Errorf("the last is %+v", found[12])
	}
}

// A message that the next holder resends, such as a stream entry whose cursor was not saved, is deduplicated as an
// event and as a dead letter. A different message with the same ID becomes a dead letter.
func TestEventSentAgainByTheNextHolder(t *testing.T) {
	log := openEventLog(t)
	set := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish})
	s := set.open(readSpec(t, `{"type": "event", "topic": "all", "on_error": "dead_letter", "dead_letter": {"topic": "lost"}}`), ignore)
	defer s.Close()
	first := Message{
		ID: "1700000000000-0", Source: "drm/redis/orders", Type: "drm.redis.entry", Time: time.Unix(1, 0), Data: []byte(" {\"n\": 1}\n"), Epoch: 7, Seq: 9, Node: "n1",
	}
	again := first
	again.Time, again.Epoch, again.Seq, again.Node = time.Unix(2, 0), 8, 1, "n2"
	other, otherAgain := first, again
	other.Data, otherAgain.Data = []byte(`{"n": 2}`), []byte(`{"n": 2}`)
	for _, m := range []Message{first, again, other, otherAgain} {
		if err := deliver(t.Context(), s, []Message{m}); err != nil {
			t.Errorf("epoch %d, %s: %v", m.Epoch, m.Data, err)
		}
	}
	if found := log.all("lost", 1); string(found[0].Data) != `{"n": 2}` || found[0].Extensions["drmepoch"] != "7" {
		t.Errorf("the dead letter is %+v", found[0])
	}
}

// An event that is too large for etcd is abandoned. The rest of its batch is published.
func TestTooLargeForAnEvent(t *testing.T) {
	log := openEventLog(t)
	s := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish}).open(readSpec(t, `{"type": "event", "topic": "big"}`), ignore)
	defer s.Close()
	messages := sampleMessages(3)
	messages[1].Data = []byte(strings.Repeat("x", eventlog.MaxBytes))
	var refused *RefusedError
	if err := deliver(t.Context(), s, messages); !errors.As(err, &refused) || refused.Messages != 1 || !errors.Is(err, events.ErrTooLarge) {
		t.Fatalf("deliver returned %v", err)
	}
	if found := log.all("big", 2); string(found[1].Data) != "m2" {
		t.Errorf("found %s", found[1].Data)
	}
}

// A message that is nested too deeply for an event becomes a dead letter, as text.
func TestTooDeepForAnEvent(t *testing.T) {
	log := openEventLog(t)
	spec := readSpec(t, `{"type": "event", "topic": "all", "on_error": "dead_letter", "dead_letter": {"topic": "lost"}}`)
	s := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish}).open(spec, ignore)
	defer s.Close()
	messages := sampleMessages(1)
	messages[0].Data, messages[0].ContentType = []byte(strings.Repeat("[", 300)+strings.Repeat("]", 300)), ""
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Fatalf("deliver returned %v, want a dead letter", err)
	}
	if found := log.all("lost", 1)[0]; string(found.Data) != string(messages[0].Data) || !strings.Contains(found.Extensions["drmerror"], "300 levels") {
		t.Errorf("found %.20s… with the reason %q, want the message and its depth", found.Data, found.Extensions["drmerror"])
	}
}

// Every valid resource name expands to a valid topic.
func TestTopicOfAnyResource(t *testing.T) {
	log := openEventLog(t)
	s := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish}).open(readSpec(t, `{"type": "event", "topic": "feed.{id}"}`), ignore)
	defer s.Close()
	messages := sampleMessages(1)
	messages[0].Source = "drm/websocket/~BTC:USD@x+y=z"
	if err := deliver(t.Context(), s, messages); err != nil {
		t.Fatal(err)
	}
	if found := log.all("feed._x7EBTC_x3AUSD_x40x_x2By_x3Dz", 1); found[0].Source != messages[0].Source {
		t.Errorf("found %+v", found[0])
	}
}

// Only the events of a sink that obeys backpressure count as admitted, which keeps them from the log's budget.
func TestEventsAreAdmittedByBackpressure(t *testing.T) {
	for want, full := range map[bool]func(context.Context, string) error{true: func(context.Context, string) error { return nil }, false: nil} {
		got := !want
		s := NewSet(Options{Full: full, Publish: func(_ context.Context, all []events.Event, isAdmitted bool) []events.Receipt {
			got = isAdmitted
			return make([]events.Receipt, len(all))
		}}).open(readSpec(t, `{"type": "event", "topic": "all"}`), ignore)
		if err := deliver(t.Context(), s, sampleMessages(1)); err != nil || got != want {
			t.Errorf("want admitted %t, got %t, %v", want, got, err)
		}
		s.Close()
	}
}
