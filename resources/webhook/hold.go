package webhook

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/state"
)

// heldHook is one webhook for one run. One goroutine owns the lane. Others read the log, write the ledger and
// call the receiver.
type heldHook struct {
	*Runner
	ctx    context.Context // while it lasts, something new may be begun
	claim  cluster.Claim   // while claim.Held lasts, what was begun may go on
	spec   *spec
	sender *sender
	lane   *lane
	page   *state.Page
	tokens *tokens.Cache

	source      source
	reading     context.Context
	stopReading context.CancelFunc
	unread      error // why the log can't be read for now
	unreadAgain time.Time
	patience    resources.Backoff

	// Results of those other goroutines come back here. There is room for all that can be under way, so that none waits
	// for a run that has ended.
	group   sync.WaitGroup
	fetched chan readResult
	written chan error
	refused chan error // why etcd does not take what is being written
	ended   chan attemptResult
	tested  chan finishedTest
	done    chan struct{} // closed when nothing reads those any more

	unrecorded []attemptResult // ended since the last cursor was begun
	recording  []attemptResult // ended before it, while it is being written
	tests      int             // test events answered
	testing    int             // test events under way

	fetching   bool
	fetchedAny bool        // this run has begun to read the log
	begun      []*delivery // whose intent is not on record
	asked      []state.Ask // done, but not written down yet, so not answered
	askedTo    int64       // the revision of the last of these
	writing    bool        // a transaction is under way
	awaiting   []*delivery // to be sent when it is done
	settling   []string    // these are done with when it is done
	shown      string
	doubt      int // the meter was told these three
	off        bool
	breaker    string
	missed     error // why events were missed; set until the next delivery
	fallen     int   // dead letters deleted because there were too many, while there are

	notices              *notice.Outbox
	toldFailing, toldOff bool // others were told so
	unauthorized         bool // the last attempt was answered with 401 or 403, or its login was refused

	places *post.Places // for what is under way
	turns  turns        // by host_limit

	hands   *workerPool
	fresh   bool // nothing was read yet, nor written
	started bool // a delivery was begun

	starting   bool            // Runner.gate counts this run
	gateOpens  <-chan struct{} // nil: the run is not waiting for the gate
	yieldUntil time.Time

	stirred bool          // an attempt has ended since the last transaction was begun
	wroteAt time.Time     // when it was begun
	wroteIn time.Duration // how long the one before took

	unwritten error // why the transaction that is under way takes so long

	leaves  chan leave
	allowed bool // by the receiver
	asking  bool
	askNext time.Time
	refusal error
}

// attemptResult is how an attempt, or a probe, ended.
type attemptResult struct {
	delivery    *delivery
	isProbe     bool
	probeResult probeResult // by a probe
	outcome     outcome
	unsentErr   error     // why the attempt never began, usually because the event can't be read
	eventTime   time.Time // the event, as its publisher says; zero if nobody did
}

// run delivers until ctx ends. Then it waits for the answers to what was sent, as long as the webhook is held.
func (h *heldHook) run() error {
	defer h.reportUnrecorded()
	defer h.count(0, false, "")
	defer h.giveBack()
	defer h.places.Close()
	defer h.group.Wait()
	defer h.hands.close()
	defer close(h.done)
	h.begin()
	first := time.Now().Add(firstWriteDelay)
	h.fresh = true
	defer func() { h.stopReading() }()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		h.gather()
		now := time.Now()
		if resources.Ended(h.claim.Held) { // no clock is needed here: etcd fences writes, and package post fences requests
			return resources.Cause(h.claim.Held)
		}
		var stopping error
		if resources.Ended(h.ctx) {
			stopping = context.Cause(h.ctx)
		}
		var wake time.Time
		if stopping == nil {
			wake = h.advance(now)
		} else {
			h.retreat(now)
		}
		if h.fresh && stopping == nil && now.Before(first) {
			wake = earlier(wake, first)
		} else {
			h.write(now)
		}
		if stopping != nil && h.lane.isIdle() && !h.writing {
			return stopping
		}
		if h.hands.busy == 0 && !h.writing {
			h.hands.stopIdle()
		}
		h.show()
		if !wake.IsZero() {
			timer.Reset(wake.Sub(now))
		}
		if err := h.awaitInput(enableIf(!wake.IsZero(), timer.C), stopping != nil); err != nil {
			return err
		}
	}
}

// awaitInput blocks until there is a result, an ask or a timeout, and takes it in.
func (h *heldHook) awaitInput(timeout <-chan time.Time, stopping bool) error {
	end := h.ctx.Done() // it ends with h.claim.Held at the latest
	if stopping {
		end = h.claim.Held.Done()
	}
	select {
	case f := <-h.fetched:
		return h.take(f)
	case err := <-enableIf(h.writing, h.written):
		return h.wrote(err)
	case h.unwritten = <-enableIf(h.writing, h.refused):
	case e := <-enableIf(h.hands.busy > 0, h.ended):
		h.end(e)
		for len(h.ended) > 0 {
			h.end(<-h.ended)
		}
	case <-h.places.Come():
		h.places.Came()
	case t := <-enableIf(h.turns.asking, h.turns.come):
		h.granted(t)
	case l := <-enableIf(h.asking, h.leaves):
		h.answered(l)
	case t := <-enableIf(h.testing > 0, h.tested):
		h.finishTest(t)
	case <-h.page.Asked():
		h.ask()
	case <-h.gateOpens:
		h.gateOpens = nil
	case <-timeout:
	case <-end:
	}
	return nil
}

// advance begins the deliveries that may begin, and returns when to call it again if nothing happens before.
func (h *heldHook) advance(now time.Time) (wake time.Time) {
	ok, wake := h.mayBegin(now)
	var begun []*delivery
	if !h.yieldToStarting(now) && ok {
		begun, wake = h.start(now)
		h.lineUp()
		h.yieldToStarting(now) // that may have been its first delivery
	}
	if h.gateOpens != nil {
		h.places.Keep(len(h.lane.active))
		wake = earlier(wake, h.yieldUntil)
	}
	h.read(now)
	if h.starting {
		wake = earlier(wake, h.checkStart(now))
	}
	for _, d := range begun {
		if d.dir == doubtDir {
			h.probe(d)
			continue
		}
		h.begun = append(h.begun, d)
	}
	for _, at := range []time.Time{h.lane.cursorFlushAt(), h.lane.expireDeadLetters(now), h.unreadAgain, h.tellFailing(now)} {
		wake = earlier(wake, at)
	}
	h.tellFallen()
	if h.spec.Source.jetstream == nil {
		h.lane.expireNotes(h.log.IsGone)
	}
	return wake
}

// earlier returns the earlier of two times, of which either may be zero for never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// firstWriteDelay is how long deliveries that an earlier holder left in doubt wait for the first new events: one
// transaction then does for both.
const firstWriteDelay = 100 * time.Millisecond

// retreat takes back deliveries that were not sent yet, so that the next holder sends them at once instead of finding
// them in doubt. It also makes the cursor due if filtered events have moved it: no timer runs while the run stops.
func (h *heldHook) retreat(now time.Time) {
	h.lane.cursorDirty = h.lane.cursorDirty || h.lane.numSkipped > 0
	for _, d := range h.begun {
		h.lane.withdraw(d, now)
		h.unrecorded = append(h.unrecorded, attemptResult{delivery: d, unsentErr: context.Canceled})
	}
	h.begun = nil
}

// write stores what has changed, one transaction at a time; what comes meanwhile goes into the next.
func (h *heldHook) write(now time.Time) {
	if h.writing {
		return
	}
	r := h.lane.nextTransaction(now)
	if len(r.changes) == 0 && len(h.asked) == 0 {
		h.settled(r.settled)
		return
	}
	h.writing, h.settling, h.fresh, h.stirred, h.wroteAt = true, r.settled, false, false, now
	var asked []state.Ask
	if r.hasCursor {
		h.awaiting, h.begun = h.begun, nil
		h.recording, h.unrecorded = h.unrecorded, nil
	}
	if len(h.lane.changes) == 0 {
		asked, h.asked = h.asked, nil
	}
	h.group.Go(func() {
		err := h.insist(func() error { return h.page.Write(h.claim.Held, r.changes...) })
		for _, a := range asked {
			if err == nil {
				err = h.insist(func() error { return h.page.Answer(h.claim.Held, a) })
			}
		}
		h.written <- err
	})
}

// writeRetryDelay is how long to wait before a refused write is repeated.
const writeRetryDelay = time.Second

// insist repeats a write that etcd refuses, as it does while it is full. Nothing is sent meanwhile, but only this run
// knows the outcomes of what was sent. If it ended, these would be in doubt, so it ends only when the webhook is to go.
func (h *heldHook) insist(write func() error) error {
	for {
		err := write()
		if !errors.Is(err, cluster.ErrRefused) {
			return err
		}
		select {
		case h.refused <- err:
		default: // the one before is not taken in yet
		}
		if resources.Wait(h.ctx, writeRetryDelay) != nil {
			return err
		}
	}
}

// wrote sends what is on record now.
func (h *heldHook) wrote(err error) error {
	if err != nil {
		return fmt.Errorf("write down what is delivered: %w", err)
	}
	awaiting := h.awaiting
	h.settled(h.settling)
	h.writing, h.awaiting, h.settling, h.recording, h.unwritten = false, nil, nil, nil, nil
	if len(h.refused) > 0 {
		<-h.refused // from before it was taken
	}
	h.wroteIn = time.Since(h.wroteAt)
	if resources.Ended(h.ctx) {
		h.begun = append(h.begun, awaiting...) // for retreat
		return nil
	}
	for _, d := range awaiting {
		h.send(d)
		h.finishStart()
	}
	return nil
}

// enableIf returns c if a value is expected on it, and otherwise nil. A select pays for each channel that is not nil, and
// with all of them it cost more than the rest of the loop.
func enableIf[T any](expected bool, c <-chan T) <-chan T {
	if !expected {
		return nil
	}
	return c
}
