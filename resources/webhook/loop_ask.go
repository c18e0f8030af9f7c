package webhook

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/state"
)

// The events of a replay are looked up first, so that its result can say which are gone or withheld. Safety doesn't
// depend on the lookup, because each attempt checks its event again.
const (
	// lookupTimeout limits a lookup. The remaining events are replayed unchecked.
	lookupTimeout = 3 * time.Second
	// lookupWorkers is the number of events that one lookup reads at a time.
	lookupWorkers = 8
)

// checkedReplay is an operator request, with the lookup of its events.
type checkedReplay struct {
	ask *state.Ask // nil for the lookup of loop.reviewDoubts
	lookup
}

// startLookup starts to look up the events of a replay. It returns false if ask needs no lookup.
func (lp *loop) startLookup(ask state.Ask) bool {
	var a Ask
	if json.Unmarshal(ask.Value, &a) != nil || a.Do != Replay {
		return false
	}
	all := lp.lane.listCandidates(a)
	if lp.spec.Source.jetstream == nil || a.All == Waiting { // otherwise only a read shows whether an event is gone
		all = slices.DeleteFunc(all, lp.spec.hasSelected)
	}
	return lp.lookUpInBackground(&ask, all)
}

// lookUpInBackground looks up candidates on another goroutine, and sends the result to lp.replays. It returns false if
// there are none.
func (lp *loop) lookUpInBackground(ask *state.Ask, all []candidate) bool {
	if len(all) == 0 {
		return false
	}
	lp.group.Go(func() {
		select {
		case lp.replays <- checkedReplay{ask, lp.spec.lookUp(lp.ctx, lp.source.Get, all)}:
		case <-lp.ctx.Done(): // the request stays for the next holder
		case <-lp.abandoned:
		}
	})
	return true
}

// finishLookup records the events that are gone or withheld, and carries out the replay of the others.
func (lp *loop) finishLookup(r checkedReplay) {
	now := time.Now()
	for _, ref := range r.gone {
		lp.lane.noteGone(ref, now)
	}
	lp.lane.withholdAll(r.withheld, now)
	if r.ask == nil {
		lp.status.doubts.isLookingUp = false
		return
	}
	lp.answerAsk(*r.ask, r.lookup, now)
}

// handleAsks carries out new operator requests.
func (lp *loop) handleAsks() {
	now := time.Now()
	for _, a := range lp.runState.Pending() {
		if a.Rev <= lp.lastAskRev {
			continue // already handled; the answer is pending or was just written
		}
		lp.lastAskRev = a.Rev
		if t := (testAsk{}); json.Unmarshal(a.Value, &t) == nil && t.Do == actionTest {
			lp.startTest(a, t)
			continue
		}
		if r := (lossReport{}); a.Name == TrimmedName && json.Unmarshal(a.Value, &r) == nil && r.Trimmed != nil {
			lp.lane.losses.adoptTrimmed(parseTrimmed(r.Trimmed, a.Rev))
			lp.status.lossCheckAt = earlier(lp.status.lossCheckAt, now.Add(deletionDelay))
			lp.writer.addAnswer(a)
			continue
		}
		if !lp.startLookup(a) {
			lp.answerAsk(a, lookup{}, now)
		}
	}
}

// answerAsk passes an operator request to the lane, and logs a failure. It is answered once its result is stored.
func (lp *loop) answerAsk(a state.Ask, found lookup, now time.Time) {
	if err := lp.lane.handleAsk(a, found, now); err != nil {
		lp.runLogger().Warn("an operator request failed", "ask", string(a.Value), "err", err)
	}
	lp.writer.addAnswer(a)
}

// testEvents tracks the test events of a run.
type testEvents struct {
	results  chan finishedTest
	finished int // selects the ledger entry for the next result
}

// finishedTest is the result of a test event, with the operator request that caused it.
type finishedTest struct {
	ask    state.Ask
	result TestResult
}

// startTest sends a test event on another goroutine.
func (lp *loop) startTest(ask state.Ask, t testAsk) {
	e := events.Event{
		Topic: "drm.test", ID: t.ID, Type: cmp.Or(t.Type, "drm.test"), Source: "drm/" + lp.claim.Key.String(), Time: time.Now().UTC(),
		ContentType: cloudevent.ContentJSON, Data: t.Data,
	}
	if e.Data == nil {
		e.Data = []byte(`{"test":true}`)
	}
	timeout, denied := time.Duration(cmp.Or(t.Timeout, lp.spec.Timeout)), lp.admission.admitTest()
	lp.group.Go(func() {
		ctx, cancel := limit.WithTimeout(lp.ctx, timeout, fmt.Errorf("no answer within %s", timeout)).FixDeadline()
		defer cancel()
		o := outcome{err: denied}
		if denied == nil {
			o = lp.sender.attempt(ctx, e, 0, lp.claim.Epoch, nil)
		}
		result := TestResult{ID: e.ID, Delivered: o.verdict == delivered, Took: o.duration.Round(time.Millisecond).String(), Status: o.status, Response: o.body}
		if o.err != nil {
			result.Error = o.err.Error()
		}
		select {
		case lp.tests.results <- finishedTest{ask, result}:
		case <-lp.abandoned:
		}
	})
}

// finishTest queues the write of a test event's result, and then the answer to its operator request.
func (lp *loop) finishTest(t finishedTest) {
	name := testsDir + strconv.Itoa(lp.tests.finished%maxTestResults)
	lp.tests.finished++
	lp.lane.changes[name] = append(lp.lane.changes[name], state.Change{Name: name, Value: mustMarshal(t.result)})
	lp.writer.addAnswer(t.ask)
}
