package webhook

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// A holder that loses its claim during a request can't write the outcome. It reports the outcome and any unsent intent,
// so that under the next holder each event arrives once and none stays in doubt.
func TestFencedHolderReportsItsOutcomes(t *testing.T) {
	for _, policy := range []string{doubtHold, doubtDrop} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			endpoints := etcdtest.Start(t).Endpoints()
			r := newRig(t, endpoints)
			rec, arrived, answer := newHangingReceiver(t)
			more := `, "concurrency": 1, "in_doubt": "` + policy + `"`
			before := r.hold("w", rec.URL, more)
			r.publish(0, 3)
			<-arrived
			newRig(t, endpoints).hold("w", rec.URL, more)
			r.awaitSettled("w", 2)
			close(answer)
			if err := before.wait(); !errors.Is(err, state.ErrFenced) {
				t.Errorf("ended with %v", err)
			}
			r.awaitLedger("w", "nothing is in doubt or dropped", func(found map[string]string, _ cursor) bool {
				return len(idsIn(found, doubtDir))+len(idsIn(found, notesDir)) == 0
			})
			if n := rec.counts(); n[eventID(0)] != 1 || n[eventID(1)] != 1 || n[eventID(2)] != 1 {
				t.Errorf("came %v; want each once", n)
			}
		})
	}
}

// A report settles only what the reporting run left in doubt, and a second copy changes nothing.
func TestApplyReport(t *testing.T) {
	for _, test := range []struct {
		name    string
		outcome reportedOutcome
		older   bool // the report is from an earlier run
		decided bool // an operator has replayed the event
		dir     string
		sends   int
	}{
		{name: "delivered", outcome: reportedOutcome{Result: "delivered", Status: 200}},
		{name: "unsent", outcome: reportedOutcome{Result: resultUnsent}, dir: waitingDir, sends: 1},
		{name: "refused", outcome: reportedOutcome{Result: "refused", Status: http.StatusGone, Reason: "gone"}, dir: deadDir},
		{name: "cut off", outcome: reportedOutcome{Result: "in_doubt", Reason: "cut off"}, dir: doubtDir},
		{name: "unknown word", outcome: reportedOutcome{Result: "newer"}, dir: doubtDir},
		{name: "earlier run", outcome: reportedOutcome{Result: resultUnsent}, older: true, dir: doubtDir},
		{name: "decided", outcome: reportedOutcome{Result: "delivered"}, decided: true, dir: waitingDir, sends: 1},
	} {
		b := newLaneFixture(t, sequential)
		b.failOver()
		b.lane.enqueue(b.log[0], "", b.now)
		ref := b.startReady()[0]
		test.outcome.Event = ref
		r := outcomeReport{actionReport, b.epoch, []reportedOutcome{test.outcome}}
		if test.older {
			r.Epoch--
		}
		for range 2 { // the doubt outlives another takeover
			b.failOver()
			b.commit()
		}
		if test.decided {
			_, _ = b.lane.applyAsk(Ask{Do: Replay, Event: ref}, nil, b.now)
		}
		for rev := range int64(2) {
			if err := b.lane.handleAsk(state.Ask{Value: mustMarshal(r), Rev: rev}, lookup{}, b.now); err != nil {
				t.Fatal(err)
			}
		}
		b.commit()
		dir, e := b.entry(ref)
		if begun, _ := b.admit(); dir != test.dir || len(begun) != test.sends || !strings.Contains(e.Reason, test.outcome.Reason) {
			t.Errorf("%s: it is in %q (%s), and %d are sent; want %q and %d", test.name, dir, e.Reason, len(begun), test.dir, test.sends)
		}
	}
}

// An intent that was stored while the holder lost its claim is reported as never sent.
func TestUnsentIntentIsReported(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	k := cluster.Key{Kind: Kind, ID: "w"}
	r.publish(0, 1)
	e, err := r.runner.env.Topics.Subscribe([]string{"t"}, cursor{}.At).Next(r.ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	ref := e[0].Ref()
	r.put(cluster.StatePath(k, cursorName), string(mustMarshal(cursor{Topics: []string{"t"}, At: e[0].At, Epoch: 7, Flight: []intent{{Event: ref, Attempt: 1}}})))
	h := r.hold("w", rec.URL, "")
	_ = h.awaitState(stateInDoubt)
	claim := cluster.Claim{Key: k, Epoch: 7}
	w := &writer{scope: &scope{claim: claim, runState: r.runner.env.Batcher.Open(claim)}}
	w.addResult(attemptResult{delivery: &delivery{ref: ref, maySend: true}, unsentErr: errStopped})
	w.reportToNextHolder()
	r.awaitLedger("w", "the event is delivered", func(_ map[string]string, c cursor) bool { return len(c.Taken) > 0 })
	if last, _ := rec.last(t); rec.counts()[eventID(0)] != 1 || last.Header.Get(headerAttempt) != "1" {
		t.Errorf("came %v, as attempt %s", rec.counts(), last.Header.Get(headerAttempt))
	}
}

// aheadFields make a webhook send the rig's events ahead of the ledger. Those have no time, which "raw" doesn't need.
const aheadFields = `, "delivery": "at_least_once", "payload": "raw", "retry": {"schedule": ["0s"]}`

// A holder whose writes fail sends a limited number of events without an intent, and the next holder repeats them.
func TestEventsSentAheadAreRepeated(t *testing.T) {
	t.Parallel()
	const n = 2 * maxAhead
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	before := r.hold("w", rec.URL, aheadFields)
	r.publish(0, 1)
	r.awaitSettled("w", 0)
	r.put(cluster.ClaimPath(before.claim.Key), `{"node":"other"}`)
	r.publish(1, n)
	if err := before.wait(); !errors.Is(err, state.ErrFenced) {
		t.Errorf("ended with %v; want %v", err, state.ErrFenced)
	}
	sent := rec.counts()
	if ahead := len(sent) - 1; ahead < 1 || ahead > maxAhead {
		t.Errorf("%d events were sent ahead; want 1 to %d", ahead, maxAhead)
	}
	r.hold("w", rec.URL, aheadFields)
	r.awaitSettled("w", n)
	all := rec.counts()
	for i := 1; i <= n; i++ {
		if id := eventID(i); all[id]-sent[id] != 1 {
			t.Errorf("the next holder sent %s %d times; want 1", id, all[id]-sent[id])
		}
	}
}

// A request that was sent ahead and stays open gets an intent. A stop stores all outcomes, so an edit to another mode
// repeats nothing.
func TestEventsSentAheadAreRecorded(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	last, answer := context.WithCancel(t.Context())
	rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		switch q.Header.Get("Webhook-Id") {
		case eventID(1), eventID(2):
			<-last.Done()
		case eventID(3):
			answer()
		}
	})
	h := r.hold("w", rec.URL, aheadFields)
	r.publish(0, 1)
	r.awaitSettled("w", 0)
	for open := 1; open <= 2; open++ { // twice, because the timer of the run's start may cause one write
		r.publish(open, 1)
		r.awaitLedger("w", "each open request has an intent", func(found map[string]string, c cursor) bool {
			return len(c.Flight) == open && len(idsIn(found, attemptsDir)) == 0
		})
	}
	r.publish(3, 1)
	<-last.Done()
	h.stop()
	_ = h.wait()
	r.hold("w", rec.URL, `, "delivery": "once"`)
	r.publish(4, 1)
	r.awaitSettled("w", 4)
	found, _ := r.ledger("w")
	if n := rec.counts(); n[eventID(1)] != 1 || n[eventID(2)] != 1 || n[eventID(3)] != 1 || len(idsIn(found, doubtDir)) > 0 {
		t.Errorf("came %v, and %v are in doubt; want each once, and no doubt", n, idsIn(found, doubtDir))
	}
}
