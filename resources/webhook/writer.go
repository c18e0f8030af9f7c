package webhook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

const (
	// writeRetryDelay is the delay before a write that etcd has refused is repeated.
	writeRetryDelay = time.Second
	// maxBatchDelay is the longest time that an outcome waits for others before it is written.
	maxBatchDelay = 250 * time.Millisecond
	// connectDelay is how long a write waits for requests that are connecting, so that it stores their intents too.
	// While none has connected, the write waits longer by the last transaction's duration, at most maxBatchDelay.
	connectDelay = 20 * time.Millisecond
	// idleAfter is the time since its last transaction from which a webhook counts as idle.
	idleAfter = 100 * time.Millisecond
)

// writer stores the lane's changes in the ledger, one transaction at a time on another goroutine. Changes made
// meanwhile go into the next transaction. The writer holds back each request until its intent is stored, with the
// exception in writer_ahead.go. Only the loop's goroutine may call its methods.
type writer struct {
	*scope
	lane     *lane
	results  chan error // the result of each transaction
	refusals chan error // why etcd refuses the transaction, while it is retried

	connected     chan *intentGate // requests that wait for their intents; unbuffered, so each precedes its result
	gateCtx       context.Context  // of the gates
	closeGates    context.CancelFunc
	numConnecting int // requests with a gate that have neither connected nor ended

	pending      batch       // to be stored with the next cursor
	answers      []state.Ask // handled operator requests, answered once the lane's changes are stored
	hasNewResult bool        // a request has ended since the last transaction started

	hasStoredIntent bool // a transaction of this run has stored an intent

	busy         bool     // a transaction is in progress
	isLazy       bool     // that transaction may wait to share a request to etcd, so lastDuration ignores it
	writing      batch    // stored by that transaction
	settled      []string // refs of the events to acknowledge after it
	refusal      error    // the last value from refusals
	startedAt    time.Time
	lastDuration time.Duration // of the previous transaction
}

// batch holds the intents and outcomes that one write of the cursor stores.
type batch struct {
	intents   []*intentGate
	outcomes  []attemptResult
	numAhead  int       // attempts that were started without an intent
	dueAt     time.Time // when to write, if there are such attempts
	connectBy time.Time // until when to wait for requests that are connecting
	// isLate means that one of the intents belongs to a request that was admitted before the previous write began. The
	// batch then doesn't wait for requests that are still connecting. A receiver that serves one connection at a time
	// would accept those only after it has served the late request.
	isLate bool
}

func newWriter(sc *scope, l *lane) *writer {
	w := &writer{scope: sc, lane: l, results: make(chan error, 1), refusals: make(chan error, 1), connected: make(chan *intentGate)}
	w.gateCtx, w.closeGates = context.WithCancel(sc.ctx)
	return w
}

// newGate returns the gate for the request of an admitted delivery. The caller passes it to addIntent when it arrives
// on w.connected.
func (w *writer) newGate(d *delivery, now time.Time) *intentGate {
	w.numConnecting++
	if w.pending.connectBy.IsZero() {
		w.pending.connectBy = now.Add(connectDelay)
	}
	return &intentGate{delivery: d, ctx: w.gateCtx, slots: w.intents, connected: w.connected, stored: make(chan struct{}), admittedAt: now}
}

// addIntent adds the intent of a connected request to the next transaction. finish opens the gate.
func (w *writer) addIntent(g *intentGate) {
	w.numConnecting--
	w.lane.addIntent(g.delivery)
	w.pending.intents = append(w.pending.intents, g)
	w.pending.isLate = w.pending.isLate || g.admittedAt.Before(w.startedAt)
}

// countUnsent returns the number of requests that are connecting, or waiting for their intents.
func (w *writer) countUnsent() int {
	return w.numConnecting + len(w.pending.intents) + len(w.writing.intents)
}

// recordRefusal records why etcd refuses the transaction, and releases the run's intent slots, because the refusal may
// last and concern this webhook alone.
func (w *writer) recordRefusal(err error) {
	w.refusal = err
	for _, g := range slices.Concat(w.writing.intents, w.pending.intents) {
		g.releaseSlot()
	}
}

// addResult records that a request has ended. The outcome of an attempt is retained for reportToNextHolder until it is
// stored.
func (w *writer) addResult(r attemptResult) {
	w.hasNewResult = true
	if r.isProbe {
		return
	}
	w.pending.outcomes = append(w.pending.outcomes, r)
	if !r.delivery.maySend {
		w.numConnecting--
	}
}

// addAnswer queues a handled operator request, to be answered once all of the lane's changes are stored.
func (w *writer) addAnswer(a state.Ask) { w.answers = append(w.answers, a) }

// batchDelay returns how long a new result may wait to share a transaction: the last transaction's duration, at most
// maxBatchDelay. ok is false if there is no new result, or if a transaction is in progress or deferred anyway.
func (w *writer) batchDelay() (delay time.Duration, ok bool) {
	return min(w.lastDuration, maxBatchDelay), w.hasNewResult && !w.busy && w.pending.numAhead == 0
}

// prepareStop makes the cursor due if filtered events have moved it, because no timer runs while the run stops.
func (w *writer) prepareStop() {
	w.lane.cursorDirty = w.lane.cursorDirty || w.lane.numSkipped > 0
}

// flush starts the next transaction, unless one is in progress or there is nothing to write. The caller passes the
// value from w.results to finish.
func (w *writer) flush(now time.Time) {
	if w.busy {
		return
	}
	txn := w.lane.nextTransaction(now)
	if len(txn.changes) == 0 && len(w.answers) == 0 {
		w.acknowledge(txn.settled)
		return
	}
	write := w.runState.Write
	if w.isLazy = w.mayWaitForOthers(now); w.isLazy {
		write = w.runState.WriteLazily
	}
	w.busy, w.settled, w.hasNewResult, w.startedAt = true, txn.settled, false, now
	if txn.hasCursor {
		w.writing, w.pending = w.pending, batch{}
	}
	var answers []state.Ask
	if len(w.lane.changes) == 0 {
		answers, w.answers = w.answers, nil
	}
	w.group.Go(func() {
		err := w.retryWhileRefused(func() error { return write(w.claim.Held, txn.changes...) })
		for _, a := range answers {
			if err == nil {
				err = w.retryWhileRefused(func() error { return w.runState.CompleteAsk(w.claim.Held, a) })
			}
		}
		w.results <- err
	})
}

// mayWaitForOthers reports whether the next transaction may wait to share another resource's request to etcd. It may if
// it has only the intents of an idle webhook. Nothing is sent meanwhile, so the wait leaves no more events in doubt.
func (w *writer) mayWaitForOthers(now time.Time) bool {
	hasOnlyIntents := len(w.pending.intents) > 0 && len(w.pending.intents) == len(w.lane.active) && len(w.pending.outcomes)+len(w.answers) == 0
	return hasOnlyIntents && w.lane.numQueued() == 0 && now.Sub(w.startedAt) >= idleAfter
}

// retryWhileRefused repeats a write that etcd refuses, as it does while it is full. Nothing is sent meanwhile. Only
// this run knows the outcomes of the requests already sent, and they would be in doubt if it ended. It therefore gives
// up only when the run has to stop. It runs on the transaction's goroutine.
func (w *writer) retryWhileRefused(write func() error) error {
	for {
		err := write()
		if !errors.Is(err, cluster.ErrRefused) {
			return err
		}
		select {
		case w.refusals <- err:
		default: // the loop has not received the previous refusal yet
		}
		if fence.Wait(w.ctx, writeRetryDelay) != nil {
			return err
		}
	}
}

// finish handles the result of a transaction, and opens the gates of the requests whose intents it has stored.
func (w *writer) finish(err error) error {
	if err != nil {
		return fmt.Errorf("store the delivery state: %w", err)
	}
	for _, g := range w.writing.intents {
		w.hasStoredIntent = true
		close(g.stored)
	}
	w.acknowledge(w.settled)
	w.busy, w.writing, w.settled, w.refusal = false, batch{}, nil, nil
	if len(w.refusals) > 0 {
		<-w.refusals // from an earlier try of this transaction
	}
	if !w.isLazy {
		w.lastDuration = time.Since(w.startedAt)
	}
	return nil
}

// acknowledge notifies the source, if it needs that, of the events that it need not retain for this webhook any more.
func (w *writer) acknowledge(refs []string) {
	source, ok := w.source.(acker)
	if !ok {
		return
	}
	if refs := w.lane.checkpoints.releaseAcks(refs); len(refs) > 0 {
		w.group.Go(func() { source.Settled(refs) })
	}
}

// err returns why etcd refuses the transaction in progress, or nil.
func (w *writer) err() error {
	if w.refusal == nil {
		return nil
	}
	return fmt.Errorf("deliver: nothing is sent while etcd refuses writes: %w", w.refusal)
}

// reportToNextHolder sends an outcomeReport with the outcomes that may not be stored, if there are any.
func (w *writer) reportToNextHolder() {
	latest := map[string]reportedOutcome{}
	for _, r := range slices.Concat(w.writing.outcomes, w.pending.outcomes) {
		latest[r.delivery.ref] = newReportedOutcome(r)
	}
	if len(latest) > 0 {
		w.runState.AskNextHolder(mustMarshal(outcomeReport{actionReport, w.claim.Epoch, slices.Collect(maps.Values(latest))}))
	}
}
