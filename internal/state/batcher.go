package state

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// Options holds the callbacks and the logger of a Batcher. All fields are optional.
type Options struct {
	// Wrote is called after every write with its outcome, one of Results, and its duration including queueing. It must
	// not block.
	Wrote func(result string, took time.Duration)
	// Opened is called for each new RunState, before it stores anything. It must not block.
	Opened func()
	// Restart receives each operator request {"do":"restart"} and its revision, possibly more than once. No RunState
	// sees these requests.
	Restart func(ctx context.Context, key cluster.Key, rev int64)
	Log     *slog.Logger // default: none
}

// Fenced is the result of a write that was rejected because the claim was at another epoch.
const Fenced = "fenced"

// Results returns the possible outcomes of a write, as passed to Options.Wrote.
func Results() []string { return []string{"done", Fenced, "refused", "unknown"} }

// Store is the part of the store that a Batcher uses. *lease.Store and drmtest's in-memory store implement it.
type Store interface {
	Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error)
	Read(ctx context.Context, paths ...string) ([]cluster.Record, error)
	List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error
	FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error
}

// Batcher batches and commits the state writes of all resources that a node holds, and delivers operator requests to
// them. It is safe for concurrent use.
type Batcher struct {
	store   Store
	o       Options
	writes  chan *pendingWrite
	started chan struct{} // closed when Run is called
	stopped chan struct{} // closed when Run returns
	asks    askRegistry
	outbox  outbox
	probes  limit.Slots // bounds the queued probes, whose timeout begins with their slot
}

// Errors of writes while the Batcher is not running.
var (
	// ErrClosed means that Run has returned before the write completed.
	ErrClosed = errors.New("the node has stopped storing state")
	// ErrNotRun means that Run has not been called.
	ErrNotRun = errors.New("no state is stored: call Batcher.Run concurrently with the node's loop")
)

// runStartTimeout is how long a write waits for Run to be called, because a program may start the node's loop first.
const runStartTimeout = 5 * time.Second

// New returns a Batcher for store. It commits nothing until Run is called.
func New(store Store, o Options) *Batcher {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Wrote == nil {
		o.Wrote = func(string, time.Duration) {}
	}
	if o.Opened == nil {
		o.Opened = func() {}
	}
	return &Batcher{
		store: store, o: o, writes: make(chan *pendingWrite), started: make(chan struct{}), stopped: make(chan struct{}),
		asks: newAskRegistry(), outbox: outbox{wake: make(chan struct{}, 1)}, probes: limit.NewSlots(maxOps),
	}
}

// Store returns the store of the Batcher, for reading keys outside the state of a resource.
func (b *Batcher) Store() Store { return b.store }

// Logger returns Options.Log, or a logger that discards everything.
func (b *Batcher) Logger() *slog.Logger { return b.o.Log }

// Run commits writes and watches operator requests until ctx ends, and then returns nil. If etcd has not stored
// a rotated refresh token by then, Run keeps trying for up to 3 s. Call it once.
func (b *Batcher) Run(ctx context.Context) error {
	close(b.started)
	defer close(b.stopped)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { b.followAsks(ctx) })
	following.Go(func() { b.sendOutbox(ctx); b.flushTokens(ctx) })
	q := &writeQueue{b: b, done: make(chan time.Duration, maxInFlight), timer: time.NewTimer(0)}
	q.timer.Stop() // no batch is due yet
	defer q.timer.Stop()
	q.run(ctx)
	return nil
}

// read reads keys for a RunState, and repeats a request that has timed out.
func (b *Batcher) read(ctx context.Context, paths ...string) (found []cluster.Record, err error) {
	err = limit.RepeatIfLate(ctx, func() (err error) {
		found, err = b.store.Read(ctx, paths...)
		return err
	})
	return found, err
}

// submit queues w and waits for its result. It returns the new revision of the write's fence key.
//
// If an attempt got no response and etcd refuses the next one, submit doesn't return that error, because the first
// attempt may have been applied, or may still be. It queues the write again after 1 s. Waiting here, and not in the
// request, leaves all maxInFlight requests free for other writes.
func (b *Batcher) submit(ctx context.Context, w *pendingWrite) (fence int64, err error) {
	w.ctx = ctx
	if err := b.awaitRun(ctx); err != nil {
		return 0, err
	}
	for first := true; ; first = false {
		select {
		case b.writes <- w:
		case <-ctx.Done():
			return 0, w.failure(context.Cause(ctx)).err
		case <-b.stopped:
			return 0, w.failure(ErrClosed).err
		}
		select {
		case v := <-w.result:
			if !w.retried || !errors.Is(v.err, cluster.ErrRefused) {
				return v.fence, v.err
			}
			if first && !errors.Is(v.err, lease.ErrAlarm) { // the node logs an alarm
				b.o.Log.Warn("etcd refuses a write whose outcome is unknown; retrying", "key", w.ops[0].Path, "err", v.err)
			}
		case <-ctx.Done():
			return 0, fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnknownOutcome)
		}
		_ = times.Sleep(ctx, maxRetryDelay)
	}
}

// awaitRun waits until Run has been called. It returns ErrNotRun after runStartTimeout.
func (b *Batcher) awaitRun(ctx context.Context) error {
	select {
	case <-b.started:
		return nil
	default:
	}
	late := time.NewTimer(runStartTimeout)
	defer late.Stop()
	select {
	case <-b.started:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-late.C:
		return ErrNotRun
	}
}

// observeWrite classifies the outcome of a write and reports it to Options.Wrote.
func (b *Batcher) observeWrite(took time.Duration, err error) {
	result := "unknown"
	switch {
	case err == nil:
		result = "done"
	case errors.Is(err, ErrFenced):
		result = Fenced
	case errors.Is(err, cluster.ErrRefused):
		result = "refused"
	}
	b.o.Wrote(result, took)
}

// commitWithRetries commits a group of writes, with backoff, until each has a result or its caller has cancelled it.
// When ctx ends, the remaining writes fail with ErrClosed.
func (b *Batcher) commitWithRetries(ctx context.Context, group []*pendingWrite) {
	for wait := minRetryDelay; len(group) > 0; wait = min(2*wait, maxRetryDelay) {
		var left []*pendingWrite
		var failed error
		for len(group) > 0 {
			n := countFitting(group)
			again, err := b.commitOnce(ctx, group[:n])
			left, failed, group = append(left, again...), errors.Join(failed, err), group[n:]
		}
		if group = left; ctx.Err() != nil {
			break
		}
		if failed != nil {
			b.o.Log.Debug("writing state: the outcome is unknown; trying again", "resources", len(left), "err", failed)
			_ = times.Sleep(ctx, wait)
		}
	}
	for _, w := range group {
		w.result <- w.failure(ErrClosed)
	}
}

// commitOnce sends the writes of group in one request, delivers the final results, and returns the writes to retry. An
// error means that their outcome is unknown.
func (b *Batcher) commitOnce(ctx context.Context, group []*pendingWrite) (left []*pendingWrite, err error) {
	var ops []cluster.Op
	var waited []*pendingWrite
	var first []int // index of the first op of each
	hasProbe := false
	for _, w := range group {
		if w.ctx.Err() != nil {
			continue
		}
		waited, first = append(waited, w), append(first, len(ops))
		ops = append(ops, w.buildOps()...)
		if w.rank == rankProbe && !hasProbe { // one value for each request is enough
			ops[len(ops)-1].Value, hasProbe = make([]byte, probeSize), true
		}
	}
	if len(waited) == 0 {
		return nil, nil
	}
	answer, err := b.store.Commit(ctx, ops)
	switch {
	case errors.Is(err, cluster.ErrRefused) && len(waited) > 1:
		// etcd refuses a request as a whole. Send the writes separately, so that one bad write doesn't fail the others.
		var failed error
		for _, w := range waited {
			again, err := b.commitOnce(ctx, []*pendingWrite{w})
			left, failed = append(left, again...), errors.Join(failed, err)
		}
		return left, failed
	case errors.Is(err, cluster.ErrRefused):
		waited[0].result <- writeResult{err: err}
		return nil, nil
	case err != nil:
		for _, w := range waited {
			if w.rank == rankProbe {
				w.result <- writeResult{err: err}
			} else {
				w.retried, left = true, append(left, w)
			}
		}
		if left == nil {
			return nil, nil
		}
		return left, fmt.Errorf("commit %d writes: %w", len(waited), err)
	}
	for i, w := range waited {
		if v, ok := w.interpretResult(answer.Results[first[i]], answer.Rev); ok {
			w.result <- v
		} else {
			left = append(left, w)
		}
	}
	return left, nil
}

// pendingWrite is a write that is queued or in flight. The Batcher owns it from submit until its result is sent.
type pendingWrite struct {
	ctx     context.Context // the caller's context; the write is not retried after it ends
	rank    rank
	claim   cluster.Guard
	fence   cluster.Guard
	number  int              // sequence number within the RunState
	ops     []cluster.Op     // without the claim and fence guards
	retried bool             // it was sent before, with an unknown outcome
	result  chan writeResult // capacity 1
}

// writeResult is the outcome of a write.
type writeResult struct {
	fence int64 // the revision of the fence after the write
	err   error
}

// buildOps returns the ops to send, each with the claim and fence guards. A retry also writes the fence, so that other
// copies of the write fail afterwards.
func (w *pendingWrite) buildOps() []cluster.Op {
	ops := make([]cluster.Op, len(w.ops), len(w.ops)+1)
	for i, op := range w.ops {
		op.If = append([]cluster.Guard{w.claim, w.fence}, op.If...)
		ops[i] = op
	}
	if w.isOwnFence() {
		return ops
	}
	if w.retried {
		ops = append(ops, cluster.Op{If: []cluster.Guard{w.claim, w.fence}, Path: w.fence.Path, Value: w.fenceMarker()})
	}
	return ops
}

// isOwnFence reports whether the write is guarded by the revision of the key that it changes, and so needs no marker.
func (w *pendingWrite) isOwnFence() bool { return w.ops[0].Path == w.fence.Path }

// fenceMarker returns the value that a retry writes to the fence. It identifies the write by epoch and number.
func (w *pendingWrite) fenceMarker() []byte { return fmt.Appendf(nil, "%d.%d", w.claim.Rev, w.number) }

// size returns the number of ops and the approximate number of bytes that the write adds to a request.
func (w *pendingWrite) size() (ops, bytes int) {
	for _, op := range w.ops {
		bytes += len(op.Value) + 4*len(op.Path) + 64
	}
	if w.retried {
		return len(w.ops) + 1, bytes + 256
	}
	return len(w.ops), bytes
}

// interpretResult determines the outcome of a write from the result of its first op, committed at rev. ok is false if
// the write must be resent.
func (w *pendingWrite) interpretResult(result cluster.Result, rev int64) (v writeResult, ok bool) {
	if result.Done {
		v.fence = w.fence.Rev
		if w.retried || w.isOwnFence() {
			v.fence = rev
		}
		return v, true
	}
	claim, fence := result.Read[0], result.Read[1]
	if fence.Deleted {
		fence.Rev = 0
	}
	switch {
	case claim.Deleted || claim.Rev != w.claim.Rev:
		return w.failure(ErrFenced), true
	case w.rank == rankProbe:
		return writeResult{}, true
	case fence.Rev == w.fence.Rev:
		return writeResult{fence: fence.Rev}, true // the only op deletes a request, which was withdrawn
	case w.retried && bytes.Equal(fence.Value, w.fenceMarker()):
		return writeResult{fence: fence.Rev}, true // an earlier attempt was applied, but its response was lost
	}
	// The fence was changed by hand, or an earlier write that is its own fence has arrived.
	w.fence.Rev = fence.Rev
	return writeResult{}, false
}

// failure returns the result of a write that is abandoned because of err. It adds ErrUnknownOutcome if an earlier
// attempt got no response.
func (w *pendingWrite) failure(err error) writeResult {
	if w.retried {
		err = fmt.Errorf("%w: %w", err, ErrUnknownOutcome)
	}
	return writeResult{err: err}
}
