package webhook

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// newSilentServer returns a server that reads nothing, and a channel that receives once for each connection.
func newSilentServer(t *testing.T) (*rawServer, <-chan struct{}) {
	accepted := make(chan struct{}, 100)
	return newRawServer(t, func(r *rawServer, _ net.Conn) {
		accepted <- struct{}{}
		<-r.closing
	}), accepted
}

// A request whose TLS handshake has not ended can't have left, whether or not the cursor has passed its event.
func TestRequestWithoutConnectionIsNotInDoubt(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	server, accepted := newSilentServer(t)
	r.publish(0, 4)
	r.hold("w", strings.Replace(server.url, "http", "https", 1), `, "connect_timeout": "5m", "timeout": "10m"`)
	for range 4 {
		<-accepted
	}
	r.put("asks/webhook/w/1", `{"do": "drop", "all": "dead"}`) // its answer is stored in the cursor
	r.awaitLedger("w", "the cursor passes all events", func(_ map[string]string, c cursor) bool { return len(c.Flight) == 4 })
	rec := newReceiver(t, respondStatus(http.StatusOK))
	next := r.hold("w", rec.URL, "")
	r.awaitLedger("w", "the takeover", func(_ map[string]string, c cursor) bool { return c.Epoch == next.claim.Epoch })
	r.awaitSettled("w", 3)
	if last, _ := rec.last(t); len(rec.counts()) != 4 || last.Header.Get(headerAttempt) != "1" {
		t.Errorf("came %v, the last as attempt %s; want four first attempts", rec.counts(), last.Header.Get(headerAttempt))
	}
}

// A connected request stores no intent without one of the node's slots, and a stop leaves it to the next holder.
func TestIntentNeedsASlot(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	r.runner.intents = limit.NewSlots(0)
	received := make(chan int, 9)
	server := newRawServer(t, func(_ *rawServer, conn net.Conn) {
		n, _ := conn.Read(make([]byte, 1))
		received <- n
	})
	r.publish(0, 1)
	h := r.hold("w", server.url, `, "timeout": "1s"`)
	if <-received > 0 { // the connection is closed after maxIntentWait
		t.Fatal("a request was written; want none without a slot")
	}
	h.stop()
	_ = h.wait()
	found, c := r.ledger("w")
	if len(idsIn(found, waitingDir)) != 1 || len(c.Flight)+len(idsIn(found, attemptsDir)) > 0 {
		t.Errorf("on record is %v; want a waiting event, and no failed attempt", found)
	}
}

// Receivers that hang in the handshake or before the response leave the slots to others.
func TestHangingReceiversKeepNoIntentSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	r.runner.intents = limit.NewSlots(1)
	server, accepted := newSilentServer(t)
	r.publish(0, 2)
	for i, to := range []string{server.url, strings.Replace(server.url, "http", "https", 1)} {
		r.hold(fmt.Sprint("hanging", i), to, `, "connect_timeout": "5m", "timeout": "10m"`)
		<-accepted
		<-accepted
	}
	r.hold("w", newReceiver(t, respondStatus(http.StatusOK)).URL, "")
	r.awaitSettled("w", 1)
}

// The slot is released before the receiver can see the request, so a receiver that doesn't read can't keep it.
func TestSlotIsReleasedByTheWrite(t *testing.T) {
	for _, mode := range []string{"fresh", "reuse", "expect_continue"} {
		released := make(chan struct{}, 1)
		rec := newReceiver(t, func(http.ResponseWriter, *http.Request) {
			if len(released) == 0 {
				t.Errorf("%s: the request has arrived, and still has its slot", mode)
			}
		})
		hook := func() (func(), error) { return func() { released <- struct{}{} }, nil }
		senderTo(t, rec.URL, `, "connection": "`+mode+`"`).attempt(t.Context(), orderEvent(), 1, 41, hook).expect(t, delivered, "")
	}
}

// A slow etcd costs a request its connection, but neither an attempt nor a second intent.
func TestSlowIntentGetsANewRequest(t *testing.T) {
	for name, test := range map[string]struct {
		write, idle time.Duration // how long etcd takes, and how long the server keeps an idle connection
		requests    int
		want        effect
	}{
		"prompt":             {time.Millisecond, time.Hour, 1, delivered},
		"slow":               {3 * time.Second, time.Hour, 1, delivered},
		"impatient server":   {3 * time.Second, 2 * time.Second, 2, delivered},
		"outdated signature": {10 * time.Minute, time.Hour, 2, delivered},
		"server hangs up":    {time.Millisecond, 0, 1, notSent},
	} {
		synctest.Test(t, func(t *testing.T) {
			connected, requests := make(chan *intentGate, 2), 0
			g := &intentGate{ctx: t.Context(), slots: limit.NewSlots(1), connected: connected, stored: make(chan struct{})}
			time.AfterFunc(test.write, func() { close(g.stored) })
			o, err := g.runAttempt(func(beforeWrite writeHook) outcome {
				requests++
				began := time.Now()
				if _, err := beforeWrite(); err != nil || time.Since(began) > test.idle {
					return outcome{effect: notSent, err: errTest}
				}
				return outcome{effect: delivered}
			})
			if err != nil || o.effect != test.want || requests != test.requests || len(connected) != 1 || len(g.slots) != 0 {
				t.Errorf("%s: verdict %d, %v after %d requests and %d intents, with %d slots kept; want %d after %d and 1, with none",
					name, o.effect, err, requests, len(connected), len(g.slots), test.want, test.requests)
			}
		})
	}
}

// A webhook whose writes etcd refuses, such as for their size, keeps none of the node's slots.
func TestRefusedWriteReleasesItsSlots(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	w := newWriter(&scope{ctx: ctx, Runner: New(kindenv.New(kindenv.Offline()))}, newLaneFixture(t, sequential).lane)
	ended := make(chan error)
	for range 2 { // one intent in the refused write, and one that waits for the next
		w.writing, w.pending = w.pending, batch{}
		g := w.newGate(&delivery{}, time.Now())
		go func() { ended <- g.awaitIntent(ctx) }()
		w.addIntent(<-w.connected)
	}
	if w.recordRefusal(cluster.ErrRefused); len(w.intents) != 0 {
		t.Errorf("%d slots are in use; want none", len(w.intents))
	}
	stop()
	for range 2 {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("a gate has ended with %v; want that it stays closed until the stop", err)
		}
	}
}

// On a busy node, connecting takes longer than connectDelay. An outcome then waits for the next intents, as it does for
// other outcomes. An intent doesn't wait longer, because it has a slot.
func TestOnlyOutcomesWaitLongerForConnectingRequests(t *testing.T) {
	now, last := time.Now(), 100*time.Millisecond
	w := &writer{scope: &scope{Runner: &Runner{}}, lane: &lane{}, lastDuration: last}
	first := w.newGate(&delivery{}, now)
	w.newGate(&delivery{}, now)
	if got, want := w.deferredUntil().Sub(now), connectDelay+last; got != want {
		t.Errorf("without an intent, the write waits for %v, want %v", got, want)
	}
	w.addIntent(first)
	if got := w.deferredUntil().Sub(now); got != connectDelay {
		t.Errorf("with an intent, the write waits for %v, want %v", got, connectDelay)
	}
}

// A receiver that serves one connection at a time lets a request connect only when the one before it has ended.
func TestLateIntentWaitsForNoNewerRequest(t *testing.T) {
	now := time.Now()
	w := &writer{scope: &scope{Runner: &Runner{}}, lane: &lane{}}
	late := w.newGate(&delivery{}, now)
	w.startedAt, w.pending = now.Add(time.Millisecond), batch{} // the write for the request before it
	w.newGate(&delivery{}, now.Add(2*time.Millisecond))
	if w.addIntent(late); !w.deferredUntil().IsZero() {
		t.Errorf("the write waits for %v, want no wait", w.deferredUntil().Sub(now))
	}
}
