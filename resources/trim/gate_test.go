package trim

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

// newGate returns a Gate on a log that has reached a revision, and a counter of its listings.
func (r *rig) newGate(most int, rev int64) (g *Gate, asked *atomic.Int32) {
	r.t.Helper()
	asked = new(atomic.Int32)
	store, err := lease.Open(lease.Config{Endpoints: r.e.Endpoints(), Observe: func(op string, _ time.Duration, _ error) {
		if op == "list" {
			asked.Add(1)
		}
	}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { store.Close() })
	log := eventlog.Open(r.store, eventlog.Options{})
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	r.t.Cleanup(func() { cancel(); running.Wait() })
	batches := make(chan cluster.Batch)
	running.Go(func() { defer close(batches); _ = r.store.Follow(ctx, batches) })
	<-batches
	running.Go(func() {
		for range batches {
		}
	})
	running.Go(func() { _ = log.Run(ctx) })
	g = NewGate(log, store, most, slog.New(slog.DiscardHandler))
	r.awaitFull(g, "topic-0", false) // makes the log start following etcd
	r.awaitRevision(g, rev)
	return g, asked
}

// awaitRevision waits until a Gate's log has reached a revision.
func (r *rig) awaitRevision(g *Gate, rev int64) {
	r.t.Helper()
	wait.UntilState(r.t, "the log has reached the revision", func() (bool, string) { // Get gives up on 450,000 events
		_, err := g.log.Get(r.ctx, events.Event{Topic: "none", ID: "none", At: events.Position{Rev: rev}}.Ref())
		return strings.Contains(err.Error(), eventlog.ErrGone.Error()), err.Error()
	})
}

// awaitFull waits until the Gate reports a topic as full, or as not full.
func (r *rig) awaitFull(g *Gate, topic string, full bool) {
	r.t.Helper()
	if !wait.Poll(r.ctx, func() bool { return (g.Full(r.ctx, topic) != nil) == full }) {
		r.t.Fatalf("topic %s has the wrong state: full: %v", topic, full)
	}
}

func TestATopicIsFullWhileNoWebhookKeepsUp(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"]}`, "resources/webhook/p", `{"url":"https://a.example","topics":["p*"],"start":"oldest","paused":true}`)
	r.publish("unread", 0, 20)
	r.publish("paused", 0, 11)
	r.put("resources/webhook/slow", `{"url":"https://a.example","topics":["slow"],"start":"oldest"}`)
	r.publish("slow", 0, 11)
	r.putCursor("removed", 1, "", "unread")
	r.put("resources/webhook/down", `{"url":"https://a.example","topics":["unread"]}`)
	r.putCursor("down", 1, `,"failing_since":"2026-01-01T00:00:00Z"`, "unread")
	r.publish("few", 0, 10)
	passed := r.publish("a", 0, 5)
	r.putCursor("w", passed, "", "a")
	g, asked := r.newGate(10, r.publish("a", 5, 10))
	for range 100 {
		if err := g.Full(r.ctx, "few"); err != nil || asked.Load() != 0 {
			t.Fatalf("of a topic with few events: %v, after %d listings", err, asked.Load())
		}
	}
	r.awaitFull(g, "slow", true)
	for range 100 {
		for _, topic := range []string{"a", "unread", "paused"} {
			if err := g.Full(r.ctx, topic); err != nil {
				t.Fatalf("%s: %v", topic, err)
			}
		}
		if err := g.Full(r.ctx, "slow"); err == nil || !strings.Contains(err.Error(), "no webhook keeps up with topic slow") {
			t.Fatalf("a topic whose only webhook is behind: %v", err)
		}
	}
	if n := asked.Load(); n > 2*3 { // each refresh lists two ranges
		t.Errorf("etcd was asked for %d listings in a moment", n)
	}
	last := r.publish("a", 15, 1)
	r.awaitRevision(g, last)
	r.awaitFull(g, "a", true)
	r.put("resources/webhook/quick", `{"url":"https://a.example","topics":["a*"]}`)
	r.putCursor("quick", last, "", "a*")
	r.awaitFull(g, "a", false)
}

// Publishers are refused before etcd is full, because it would then refuse claims too. They are accepted again when
// there is room.
func TestNothingIsPublishedWhileEtcdIsNearlyFull(t *testing.T) {
	const quota = 64 << 20
	r := newRig(t, fmt.Sprint("--quota-backend-bytes=", quota))
	g, _ := r.newGate(1000, r.publish("a", 0, 1))
	fresh := func() error {
		g.limits.expire()
		return g.judgeTopic(r.ctx, "a", true)
	}
	if err := fresh(); err != nil {
		t.Fatalf("an empty etcd: %v", err)
	}
	big, last := strings.Repeat("x", 1<<20), int64(0)
	for i := 0; fresh() == nil; i++ {
		if i > quota>>20 {
			t.Fatal("etcd is full, but publishing is still allowed")
		}
		last = r.put(fmt.Sprintf("big/%d", i), big)
	}
	if err := g.Full(r.ctx, "a"); err == nil || !strings.Contains(err.Error(), "etcd is nearly full") {
		t.Errorf("a nearly full etcd: %v", err)
	}
	client := etcdtest.Client(t, r.e.Endpoints())
	if _, err := client.Delete(r.ctx, "/drm/big/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Compact(r.ctx, last+1, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for fresh() != nil {
		r.put("other", "1") // etcd counts pages that a reader held as free only after a later write
		select {
		case <-tick.C:
		case <-r.ctx.Done():
			t.Fatalf("there is room, but publishing is refused: %v", g.Full(r.ctx, "a"))
		}
	}
}

// A new webhook is noticed soon, even if no webhook seemed to be behind.
func TestNewWebhookIsNoticed(t *testing.T) {
	r := newRig(t)
	g, _ := r.newGate(10, r.publish("a", 0, 11))
	r.awaitFull(g, "a", false)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"],"start":"oldest"}`)
	r.awaitFull(g, "a", true)
}

// A Gate that can't read the store blocks no publisher.
func TestGateStaysOpenWithoutTheStore(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"],"start":"oldest"}`)
	g, _ := r.newGate(10, r.publish("a", 0, 11))
	ctx, cancel := context.WithCancel(r.ctx)
	cancel()
	if err := g.Full(ctx, "a"); err != nil {
		t.Error(err)
	}
}
