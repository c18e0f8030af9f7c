package webhook

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
)

// loop is the event loop of one run of a webhook. Its goroutine owns the lane and the other components. They do their
// I/O on other goroutines, and return the results on channels. No goroutine blocks on a loop that has exited: either
// its channel can buffer all outstanding results, or it gives up the send when the run ends.
type loop struct {
	*scope
	lane      *lane
	reader    *reader
	writer    *writer
	admission *admission
	status    *statusReporter

	inFlight    int                // attempts and probes whose results are not handled yet
	results     chan attemptResult // of attempts and probes
	tests       testEvents
	prepared    chan preparedAsk
	asked       <-chan struct{} // receives when there is a new operator request
	lastAskRev  int64           // the revision of the last operator request that was handled, or is being prepared
	isPreparing bool            // later requests wait until that one arrives on prepared
}

// newLoop returns a loop with an empty lane. The run uses the connection slots conns.
func newLoop(sc *scope, conns *httpclient.ReservedSlots) *loop {
	sc.copied, sc.abandoned = make(chan string), make(chan struct{})
	lp := &loop{
		scope: sc, admission: newAdmission(sc, conns), status: &statusReporter{scope: sc},
		prepared: make(chan preparedAsk),
		results:  make(chan attemptResult, sc.spec.Concurrency),
		tests:    testEvents{results: make(chan finishedTest)},
	}
	lp.lane = newLane(sc.spec, &lp.admission.throttle, sc.claim.SpecRev, sc.claim.Epoch, lp.status.recordFate)
	if topics, ok := sc.source.(*topicSource); ok {
		lp.lane.hasLeftLog = topics.IsGone
	}
	lp.status.lane = lp.lane
	lp.reader = newReader(sc, lp.lane, lp.status.recordLoss)
	lp.writer = newWriter(sc, lp.lane)
	return lp
}

// attemptResult is the result of an attempt or a probe.
type attemptResult struct {
	delivery    *delivery
	isProbe     bool
	probeResult probeResult
	outcome     outcome
	unsentErr   error     // why no request was made, usually because the event can't be read
	eventTime   time.Time // the time that the publisher gave the event, or zero
	eventSize   int64     // the result of measureEvent, or 0
}

// firstWriteDelay is how long a new run delays its first write until events have been read. One transaction then stores
// both the deliveries that an earlier holder left in doubt and the first new intents.
const firstWriteDelay = 100 * time.Millisecond

// run delivers events until ctx ends. It then waits for the requests in flight and stores their outcomes, for as long
// as the claim is held.
func (lp *loop) run() error {
	defer lp.reportUnrecorded()
	defer lp.status.setGauges(gauges{})
	defer lp.admission.describeHostLimit().Join(lp.env.ConnectLimiter)()
	defer lp.admission.close()
	defer lp.reader.adoptSkips() // removes the run from lazyCursors
	defer lp.group.Wait()
	defer close(lp.abandoned)
	defer lp.writer.closeGates()
	lp.asked, lp.status.lossCheckAt = lp.runState.WatchAsks(), time.Now()
	lp.reader.seek()
	defer lp.reader.stop()
	firstWriteAt := time.Now().Add(firstWriteDelay)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		lp.batchResults()
		now := time.Now()
		if fence.Ended(lp.claim.Held) { // no clock is needed here: etcd fences writes, and package httpclient fences requests
			return fence.Cause(lp.claim.Held)
		}
		var stopping error
		if fence.Ended(lp.ctx) {
			stopping = context.Cause(lp.ctx)
		}
		var wake time.Time
		if stopping == nil {
			wake = lp.advance(now)
		} else {
			lp.reader.finishSkips()
			lp.writer.prepareStop()
		}
		writeAt := lp.writer.deferredUntil()
		if !lp.reader.hasRead {
			writeAt = firstWriteAt
		}
		if stopping == nil && now.Before(writeAt) {
			wake = earlier(wake, writeAt)
		} else {
			lp.writer.flush(now)
		}
		if stopping != nil && lp.reader.prepareStop() && lp.lane.isIdle() && !lp.writer.busy {
			return stopping
		}
		lp.status.report(cmp.Or(lp.writer.err(), lp.admission.validationErr(), lp.reader.err()), lp.admission.isHostDelayed(), lp.describeStall())
		if !wake.IsZero() {
			timer.Reset(wake.Sub(now))
		}
		if err := lp.awaitInput(timer.C, stopping != nil); err != nil {
			return err
		}
	}
}

// describeStall returns the run's streak of requests, or of JetStream reads, that got no answer. If the streak lasts,
// the node lets another node try the webhook. Requests in flight put that move off (Pinned): it would wait for them, so
// that no event is left in doubt, and an unanswered request lasts until its timeout.
func (lp *loop) describeStall() stall.Error {
	unanswered := cmp.Or(lp.reader.unanswered, lp.lane.throttle.unanswered)
	if !unanswered.HasBegun() || lp.lane.disabled != nil {
		return stall.Error{}
	}
	return stall.Error{Unanswered: unanswered, Pinned: lp.inFlight > 0}
}

// awaitInput blocks until a result, a grant, an operator request or the timeout arrives, and handles it.
func (lp *loop) awaitInput(timeout <-chan time.Time, stopping bool) error {
	done := lp.ctx.Done() // ends with claim.Held at the latest
	if stopping {
		done = lp.claim.Held.Done()
	}
	select {
	case r := <-lp.reader.results:
		return lp.reader.handleResult(r)
	case <-lp.reader.cursorDue:
		lp.reader.flushSkips()
	case name := <-lp.reader.consumers.removed:
		lp.lane.queueDelete(name, "")
	case ref := <-lp.copied:
		if lp.lane.isDead(ref) { // otherwise an operator has replayed or dropped it
			lp.lane.settled = append(lp.lane.settled, ref)
		}
	case err := <-lp.writer.results:
		return lp.writer.finish(err)
	case err := <-lp.writer.refusals:
		lp.writer.recordRefusal(err)
	case g := <-lp.writer.connected:
		lp.writer.addIntent(g)
	case r := <-lp.results:
		lp.handleResult(r)
		for len(lp.results) > 0 {
			lp.handleResult(<-lp.results)
		}
	case g := <-lp.admission.granted():
		lp.admission.accept(g)
	case <-lp.admission.connsGranted():
		lp.admission.acceptConns()
	case <-lp.admission.gateOpened():
		lp.admission.stopYielding()
	case t := <-lp.tests.results:
		lp.finishTest(t)
	case r := <-lp.prepared:
		lp.finishPreparation(r)
	case <-lp.asked:
		lp.reader.adoptSkips()
		lp.handleAsks()
	case <-timeout:
	case <-done:
	}
	return nil
}

// advance admits deliveries, reads ahead in the log, and does the work that is due by now. It returns when to call it
// again if nothing else happens, or zero for never.
func (lp *loop) advance(now time.Time) (wake time.Time) {
	lp.reader.limitRequests(now)
	admitted, wake := lp.admission.admit(lp.lane, now)
	lp.reader.chargeRequests(len(lp.lane.active))
	lp.reader.readAhead(lp.admission.isYielding(), now)
	wake = earlier(wake, lp.admission.checkStartup(lp.lane, lp.reader.hasBacklog, now))
	for _, d := range admitted {
		switch {
		case d.needsProbe():
			lp.probe(d)
		case lp.writer.admitAhead(d, now):
			lp.send(d, nil)
		default:
			lp.send(d, lp.writer.newGate(d, now))
			lp.admission.finishStartup()
		}
	}
	for _, at := range []time.Time{lp.lane.cursorFlushAt(), lp.lane.expireDeadLetters(now), lp.reader.wakeAt(), lp.status.notifyFailing(now)} {
		wake = earlier(wake, at)
	}
	wake = earlier(wake, lp.status.notifyLosses(now))
	wake = earlier(wake, lp.reviewDoubts(now))
	lp.status.recordEvictions()
	if lp.spec.Source.jetstream == nil {
		lp.lane.expireNotes(lp.env.Topics.IsGone)
	}
	return wake
}

// startRequest calls request on a new goroutine. request must send one value to lp.results.
func (lp *loop) startRequest(request func()) {
	lp.inFlight++
	lp.group.Go(func() {
		footprint.GrowStackForRequest()
		request()
	})
}

// send makes one attempt on another goroutine. gate is nil if admitAhead has accepted d.
func (lp *loop) send(d *delivery, gate *intentGate) {
	lp.startRequest(func() {
		e, err := lp.loadEvent(d)
		eventTime := e.Time
		switch {
		case err != nil:
			lp.results <- attemptResult{delivery: d, unsentErr: err}
			return
		case lp.spec.lacksTime(&e):
			e.Time = d.firstAttemptAt
		}
		o, err := lp.makeAttempt(d, e, gate)
		if err != nil {
			lp.results <- attemptResult{delivery: d, unsentErr: err}
			return
		}
		lp.env.Meter.Attempt(o.metricLabel(), o.duration)
		if o.effect != delivered {
			lp.env.Meter.Rates.Count(lp.claim.Key, rates.Errors, 1)
		} else {
			lp.env.Meter.Rates.Record(lp.claim.Key, lp.claim.Epoch, time.Now(), e.ID, e.Data)
		}
		lp.results <- attemptResult{delivery: d, outcome: o, eventTime: eventTime, eventSize: measureEvent(&e)}
	})
}

// probe queries the receiver, on another goroutine, whether it has the event of d.
func (lp *loop) probe(d *delivery) {
	lp.startRequest(func() {
		e, err := lp.loadEvent(d)
		result := probeUnknown
		switch {
		case err == nil:
			result, err = lp.sender.probe(lp.claim.Held, e, lp.claim.Epoch)
		case !errors.Is(err, eventlog.ErrGone):
			lp.results <- attemptResult{delivery: d, isProbe: true, unsentErr: err}
			return
		}
		lp.results <- attemptResult{delivery: d, isProbe: true, probeResult: result, outcome: outcome{err: lp.tokens.Secrets.HideError(err)}}
	})
}

// handleResult passes the result of an attempt or a probe to the lane, and releases the request's permits.
func (lp *loop) handleResult(r attemptResult) {
	now := time.Now()
	lp.inFlight--
	lp.writer.addResult(r)
	if r.eventSize > lp.reader.use.eventSize { // the reader has not seen the events of retries
		lp.reader.use.recordSize(r.eventSize)
	}
	if r.unsentErr == nil && r.outcome.effect != unsendable {
		lp.lane.throttle.recordAnswer(r.outcome.err, now)
	}
	wasFailing, failingSince := lp.lane.throttle.failures > 0, lp.lane.throttle.failingSince
	switch {
	case fence.Ended(lp.claim.Held):
		// The outcome can't be written to the ledger; reportUnrecorded passes it on.
	case errors.Is(r.unsentErr, errStopped):
		lp.lane.withdraw(r.delivery, now)
	case errors.Is(r.unsentErr, eventlog.ErrGone):
		lp.handleGone(r.delivery, now)
	case errors.Is(r.unsentErr, errWithheld):
		lp.lane.withhold(r.delivery, r.unsentErr, now)
	case r.unsentErr != nil:
		lp.lane.postpone(r.delivery, r.unsentErr, now)
	case r.isProbe:
		lp.lane.finishProbe(r.delivery, r.probeResult, r.outcome.err, now)
		if r.probeResult == probeSeen {
			lp.status.notifyTransition(wasFailing, failingSince, outcome{effect: delivered}, now)
		}
	default:
		if r.outcome.effect == delivered {
			lp.status.recordDelivery(r.eventTime, now)
		}
		lp.lane.finishAttempt(r.delivery, r.outcome, now)
		lp.status.notifyTransition(wasFailing, failingSince, r.outcome, now)
	}
	lp.admission.release(lp.lane)
}

// batchResults waits briefly for the requests in flight after one has ended, so that one transaction stores their
// outcomes together with the next intents. A transaction costs as much as a request. It doesn't wait while a request
// needs the loop for its intent.
func (lp *loop) batchResults() {
	delay, ok := lp.writer.batchDelay()
	if !ok || lp.inFlight == 0 || lp.writer.countUnsent() > 0 {
		return
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for lp.inFlight > 0 {
		select {
		case r := <-lp.results:
			lp.handleResult(r)
		case <-timer.C:
			return
		case <-lp.claim.Held.Done():
			return
		}
	}
}

// reportUnrecorded passes the outcomes that are not in the ledger on to the next holder. All requests must have ended.
func (lp *loop) reportUnrecorded() {
	for len(lp.results) > 0 {
		lp.writer.addResult(<-lp.results)
	}
	lp.writer.reportToNextHolder()
}

// handleGone handles an attempt whose event is gone, and counts a gap unless trim has done so.
func (lp *loop) handleGone(d *delivery, now time.Time) {
	before := lp.lane.sumLosses().Unsettled
	lp.lane.abandonGone(d, now)
	if lp.lane.sumLosses().Unsettled > before {
		lp.env.Meter.Gap()
	}
	lp.status.lossCheckAt = now
}

// reviewDoubts sends the notices about events in doubt, and returns when to call it again, or zero for never. Its first
// call starts a lookup, after which those that the spec no longer selects are withheld and get no notice. An attempt
// would withhold them too, but an event in doubt may never get one, and might block its ordering key.
func (lp *loop) reviewDoubts(now time.Time) time.Time {
	r := &lp.status.doubts
	if !r.hasStarted {
		unknown := slices.DeleteFunc(lp.lane.listCandidates(Ask{All: InDoubt}), lp.spec.hasSelected)
		r.hasStarted, r.isLookingUp = true, len(unknown) > 0
		if r.isLookingUp {
			lp.prepareInBackground(nil, unknown)
		}
	}
	if r.isLookingUp {
		return time.Time{}
	}
	lp.status.notifyBlocked()
	return lp.status.notifyDoubts(now)
}

// earlier returns the earlier of two times. A zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
