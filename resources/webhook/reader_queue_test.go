//go:build e2e

package webhook

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/natstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// newQueueFixture returns a fixture whose stream has the given retention, and a receiver. That rejects the events whose
// ids begin with "bad", and the copies of dead letters that are posted to /broken.
func newQueueFixture(t *testing.T, retention jetstream.RetentionPolicy) (*streamFixture, *receiver) {
	s := newStreamFixture(t)
	s.runner.ackWait = time.Hour                       // no test may depend on a timeout
	natstest.CreateStream(t, s.js, "OTHER", "other.>") // keeps the server from removing the account's directory
	err := s.js.DeleteStream(s.ctx, "ORDERS")
	if err == nil {
		_, err = s.js.CreateStream(s.ctx, jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}, Retention: retention})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		if strings.HasPrefix(q.Header.Get("Webhook-Id"), "bad") || q.URL.Path == "/broken" {
			abortMessage(w, q)
		}
	})
}

// runFromOldest is like run with "start": "oldest" and a new spec, and waits until the consumer exists.
func (s *streamFixture) runFromOldest(to, more string) (end func()) {
	s.t.Helper()
	s.specRev++
	end, _ = s.run(to, `, "start": "oldest"`+more)
	wait.Until(s.t, "the consumer exists", func() bool { return s.lookupStream("ORDERS").CachedInfo().State.Consumers == 1 })
	return end
}

// awaitKept waits until the ledger has dead dead letters, and the stream has kept messages that are unacknowledged.
func (s *streamFixture) awaitKept(position int64, dead, kept int) {
	s.t.Helper()
	s.awaitLedger(fmt.Sprintf("%d dead letters, of which the stream keeps %d", dead, kept), kept, func(l ledger) bool {
		return l.cursor.At.Rev == position && len(l.cursor.Flight)+len(l.entries[waitingDir]) == 0 && len(l.entries[deadDir]) == dead
	})
}

var numAsks atomic.Int64

// askForDead applies an action to all dead letters.
func (s *streamFixture) askForDead(do Action) {
	s.commit(cluster.Op{Path: cluster.AskPath(s.key, fmt.Sprint(numAsks.Add(1))), Value: mustMarshal(Ask{Do: do, All: Dead})})
}

// A stream that deletes acknowledged messages keeps the dead letters across restarts, until they are replayed or dropped.
func TestQueueKeepsDeadLetters(t *testing.T) {
	t.Parallel()
	const failing = `, "filter": "id != 'withheld' || data.n > 'x'"`
	for _, retention := range []jetstream.RetentionPolicy{jetstream.WorkQueuePolicy, jetstream.InterestPolicy} {
		s, rec := newQueueFixture(t, retention)
		end := s.runFromOldest(rec.URL, failing)
		s.publish("withheld", "bad", "e0")
		s.awaitKept(3, 2, 2)
		end()
		s.runFromOldest(rec.URL, "")
		s.publish("e1") // follows the redeliveries
		s.awaitKept(4, 2, 2)
		s.askForDead(Replay)
		s.awaitKept(4, 1, 1)
		s.askForDead(Drop)
		s.awaitKept(4, 0, 0)
		if got := fmt.Sprint(rec.counts()); got != "map[bad:2 e0:1 e1:1 withheld:1]" {
			t.Errorf("%v: the receiver has %s; want both dead letters replayed", retention, got)
		}
	}
}

// Of four dead letters, the first is withheld, and so has no copy.
func TestWhichDeadLettersAreAcknowledged(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		retention  jetstream.RetentionPolicy
		deadLetter string
		dead, kept int
	}{
		"the stream keeps them anyway": {jetstream.LimitsPolicy, `{}`, 4, 0},
		"copied":                       {jetstream.WorkQueuePolicy, `{"url": "URL/dead"}`, 4, 1},
		"the copies are refused":       {jetstream.WorkQueuePolicy, `{"url": "URL/broken"}`, 4, 4},
		"beyond the limit":             {jetstream.WorkQueuePolicy, `{"max": 2}`, 2, 2},
	} {
		t.Run(name, func(t *testing.T) {
			s, rec := newQueueFixture(t, test.retention)
			s.runFromOldest(rec.URL, `, "filter": "id != 'withheld' || data.n > 'x'", "dead_letter": `+strings.Replace(test.deadLetter, "URL", rec.URL, 1))
			s.publish("withheld", "bad1", "bad2", "bad3", "e0")
			s.awaitKept(5, test.dead, test.kept)
		})
	}
}

func TestFullConsumerShowsInTheStatus(t *testing.T) {
	t.Parallel()
	s, rec := newQueueFixture(t, jetstream.WorkQueuePolicy)
	s.setSource(s.nats.URL, `"stream": "ORDERS", "max_ack_pending": 2`)
	s.publish("e0", "e1", "next")
	s.runFromOldest(rec.URL, `, "filter": "id == 'next' || data.n > 'x'"`)
	if err := s.awaitState(stateFailing).Err; !strings.Contains(err.Error(), "max_ack_pending (2) is reached") {
		t.Errorf("the status is %q; want that it names the limit", err)
	}
	s.askForDead(Drop)
	s.awaitState(stateReady)
	s.awaitKept(3, 0, 0)
}

// An edit of the subjects destroys neither the event that waits nor the one that was only read ahead.
func TestQueueKeepsMessagesOfEarlierSubjects(t *testing.T) {
	t.Parallel()
	s, rec := newQueueFixture(t, jetstream.WorkQueuePolicy)
	s.setSource(s.nats.URL, `"stream": "ORDERS", "subjects": ["orders.eu"]`)
	s.publish("waiting", "queued")
	end := s.runFromOldest(newReceiver(t, respondStatus(http.StatusConflict)).URL, `, "ordering": "strict", "retry": {"schedule": ["1h"]}`)
	s.awaitLedger("one waits", 2, func(l ledger) bool { return len(l.entries[waitingDir]) == 1 })
	end()
	s.setSource(s.nats.URL, `"stream": "ORDERS", "subjects": ["orders.us"]`)
	s.runFromOldest(rec.URL, "")
	s.awaitKept(1, 2, 2)
	s.askForDead(Drop)
	s.awaitKept(1, 0, 0)
	if got := rec.counts(); len(got) > 0 {
		t.Errorf("the receiver has %v; want nothing", got)
	}
}

func TestDeadLetterIsAcknowledgedWhenDropped(t *testing.T) {
	b := newLaneFixture(t, sequential)
	ref := b.startReady()[0]
	b.finish(ref, refusal(http.StatusGone))
	if b.lane.isRedelivery(b.log[0]); b.acked[ref] || len(b.lane.settled) > 0 {
		t.Error("the dead letter is acknowledged; want it kept")
	}
	_, err := b.lane.applyAsk(Ask{Do: Drop, Event: ref}, nil, b.now)
	if b.commit(); err != nil || !b.acked[ref] {
		t.Errorf("the drop has ended with %v; want the event acknowledged", err)
	}
}
