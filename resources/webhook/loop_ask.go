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

// preparedAsk is an operator request that the run has tried to take, with the lookup of its events.
type preparedAsk struct {
	ask     *state.Ask // nil for the lookup of loop.reviewDoubts
	isTaken bool       // otherwise the operator has withdrawn it
	lookup
}

// handleAsks carries out new operator requests, one at a time and in their order.
func (lp *loop) handleAsks() {
	now := time.Now()
	for _, a := range lp.runState.Pending() {
		if a.Rev <= lp.lastAskRev || lp.isPreparing {
			continue
		}
		lp.lastAskRev = a.Rev
		var ask Ask
		err := json.Unmarshal(a.Value, &ask)
		if r := (lossReport{}); a.Name == TrimmedName && json.Unmarshal(a.Value, &r) == nil && r.Trimmed != nil {
			lp.lane.losses.adoptTrimmed(parseTrimmed(r.Trimmed, a.Rev))
			lp.status.lossCheckAt = earlier(lp.status.lossCheckAt, now.Add(deletionDelay))
			lp.writer.addAnswer(a)
		} else if err != nil || ask.Do == actionReport { // no operator waits for it
			lp.answerAsk(a, lookup{}, now)
		} else {
			lp.isPreparing = true
			lp.prepareInBackground(&a, lp.listLookups(ask))
		}
	}
}

// listLookups returns the events that must be looked up before a is carried out.
func (lp *loop) listLookups(a Ask) []candidate {
	if a.Do != Replay {
		return nil
	}
	return slices.DeleteFunc(lp.lane.listCandidates(a), func(c candidate) bool {
		d := lp.lane.unsettled[c.ref]
		isRetry := d != nil && d.dir == waitingDir && a.Event == "" && !a.Named
		return (lp.spec.Source.jetstream == nil || isRetry) && lp.spec.hasSelected(c) // otherwise only a read shows whether it is gone
	})
}

// prepareInBackground takes ask unless it is nil, and looks up candidates. It does so on another goroutine, which sends
// the result to lp.prepared.
func (lp *loop) prepareInBackground(ask *state.Ask, all []candidate) {
	lp.group.Go(func() {
		r := preparedAsk{ask: ask, lookup: lp.spec.lookUp(lp.ctx, lp.source.Get, all)}
		r.isTaken = ask != nil && lp.takeAsk(*ask) // last, so that the operator can withdraw it during the lookup
		select {
		case lp.prepared <- r:
		case <-lp.ctx.Done(): // the request stays for the next holder
		case <-lp.abandoned:
		}
	})
}

// takeAsk repeats state.RunState.Take until etcd answers. It returns false if the run ends first.
func (lp *loop) takeAsk(ask state.Ask) bool {
	for lp.ctx.Err() == nil {
		if isTaken, err := lp.runState.Take(lp.ctx, ask); err == nil {
			return isTaken
		}
		select {
		case <-time.After(writeRetryDelay):
		case <-lp.ctx.Done():
		case <-lp.abandoned:
			return false
		}
	}
	return false
}

// finishPreparation records the events that are gone or withheld, carries out the request if it was taken, and turns to
// the next one.
func (lp *loop) finishPreparation(r preparedAsk) {
	now := time.Now()
	for _, ref := range r.gone {
		lp.lane.noteGone(ref, now)
	}
	lp.lane.withholdAll(r.withheld, now)
	if r.ask == nil {
		lp.status.doubts.isLookingUp = false
		return
	}
	lp.reader.adoptSkips()
	switch t := (testAsk{}); {
	case !r.isTaken:
	case json.Unmarshal(r.ask.Value, &t) == nil && t.Do == actionTest:
		lp.startTest(*r.ask, t)
	default:
		lp.answerAsk(*r.ask, r.lookup, now)
	}
	lp.isPreparing = false
	lp.handleAsks()
}

// answerAsk passes an operator request to the lane, and logs a failure. It is answered once its result is stored.
func (lp *loop) answerAsk(a state.Ask, found lookup, now time.Time) {
	if err := lp.lane.handleAsk(a, found, now); err != nil {
		lp.runLogger().Warn("an operator request failed", "ask", a.Name, "err", err)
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
		result := TestResult{ID: e.ID, Delivered: o.effect == delivered, Took: o.duration.Round(time.Millisecond).String(), Status: o.status, Response: o.body}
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
