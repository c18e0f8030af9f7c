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
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/lease"
)

// Options says whom a Book tells. Nothing is required.
type Options struct {
	// Wrote is told every write when it is over: how long it took, with waiting, and what became of it, one of Results.
	// It must not block.
	Wrote func(result string, took time.Duration)
	// Opened is told of each page, before anything is kept there. It must not block.
	Opened func()
	// Restart receives each ask {"do":"restart"} and its revision, possibly more than once. No Page sees these asks.
	Restart func(ctx context.Context, key cluster.Key, rev int64)
	Log     *slog.Logger // default: none
}

// Fenced is the one of Results that says that the claim was at another epoch.
const Fenced = "fenced"

// Results returns what can become of a write.
func Results() []string { return []string{"done", Fenced, "refused", "unknown"} }

// Store is what a Book needs of the store: a *lease.Store has it, and so has the memory of package drmtest.
type Store interface {
	Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error)
	Read(ctx context.Context, paths ...string) ([]cluster.Record, error)
	List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error
	FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error
}

// Book commits the writes of all resources that a node holds. All methods may be called concurrently.
type Book struct {
	store   Store
	o       Options
	writes  chan *pendingWrite
	started chan struct{} // closed when Run was called
	stopped chan struct{} // closed when it has returned
	asks    askRegistry
	outbox  outbox
}

// Errors of writes that were not made because the Book doesn't run.
var (
	// ErrClosed: the Book's end has cut the write off.
	ErrClosed = errors.New("the node's book is closed")
	// ErrNotRun: nobody has called Run.
	ErrNotRun = errors.New("nothing is written before the book's Run was called: call it beside the node's loop")
)

// runStartTimeout is how long a write waits for Run to be called: those who start both may start the loop first.
const runStartTimeout = 5 * time.Second

// Open is New on etcd.
//
// Deprecated: Use New.
func Open(store *lease.Store, o Options) *Book { return New(store, o) }

// New returns a book that writes as soon as Run does.
func New(store Store, o Options) *Book {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Wrote == nil {
		o.Wrote = func(string, time.Duration) {}
	}
	if o.Opened == nil {
		o.Opened = func() {}
	}
	return &Book{
		store: store, o: o, writes: make(chan *pendingWrite), started: make(chan struct{}), stopped: make(chan struct{}),
		asks: newAskRegistry(), outbox: outbox{wake: make(chan struct{}, 1)},
	}
}

// Run commits what is written and follows what operators ask, until ctx ends; then it returns nil. Call it once.
func (b *Book) Run(ctx context.Context) error {
	close(b.started)
	defer close(b.stopped)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { b.followAsks(ctx) })
	following.Go(func() { b.sendOutbox(ctx) })
	d := &batcher{b: b, done: make(chan struct{}, maxInFlight), timer: time.NewTimer(0)}
	defer d.timer.Stop()
	d.run(ctx)
	return nil
}

// submit hands a write over and waits for what becomes of it.
func (b *Book) submit(ctx context.Context, w *pendingWrite) (fence int64, err error) {
	w.ctx = ctx
	if err := b.awaitRun(ctx); err != nil {
		return 0, err
	}
	select {
	case b.writes <- w:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-b.stopped:
		return 0, ErrClosed
	}
	select {
	case v := <-w.result:
		return v.fence, v.err
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnknownOutcome)
	}
}

// awaitRun returns once Run was called, or says that it wasn't.
func (b *Book) awaitRun(ctx context.Context) error {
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

func (b *Book) observeWrite(took time.Duration, err error) {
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

const (
	// maxInFlight is how many requests a Book has under way: more than one, so that a slow one doesn't hold up everybody.
	maxInFlight = 4
	// batchDelay is how long a write waits for others while requests are under way.
	batchDelay = 10 * time.Millisecond
	// maxOps is how many ops one request carries, unless a single write has more. Each has two guards, and with no more
	// guards than that the store can send a plain transaction, which costs etcd less than nested ones.
	maxOps = cluster.MaxCommit / 2
	// maxBytes is how much one request carries, unless a single write is larger: etcd takes 1.5 MiB.
	maxBytes = 1 << 20
	// minRetryDelay and maxPause bound how long to wait before a request whose outcome is unknown is sent again.
	minRetryDelay, maxRetryDelay = 50 * time.Millisecond, time.Second
)

// batcher is where writes wait for their request. It belongs to the goroutine of Run.
type batcher struct {
	b            *Book
	queue        []*pendingWrite // oldest first
	ops          int             // in queue
	waitingSince time.Time
	inFlight     int
	done         chan struct{} // one for each request that is over
	timer        *time.Timer   // the oldest has waited long enough
	sending      sync.WaitGroup
}

func (d *batcher) run(ctx context.Context) {
	defer d.close()
	for {
		select {
		case w := <-d.b.writes:
			d.add(w)
		case <-d.done:
			d.inFlight--
		case <-d.timer.C:
		case <-ctx.Done():
			return
		}
		for d.isDue() {
			d.sendBatch(ctx)
		}
	}
}

func (d *batcher) close() {
	d.sending.Wait()
	for _, w := range d.queue {
		w.result <- writeResult{err: ErrClosed}
	}
}

func (d *batcher) add(w *pendingWrite) {
	if len(d.queue) == 0 {
		d.startBatchTimer()
	}
	d.queue = append(d.queue, w)
	d.ops += len(w.ops)
}

// startBatchTimer starts the timer that ends the first write's wait for others.
func (d *batcher) startBatchTimer() {
	d.waitingSince = time.Now()
	d.timer.Reset(batchDelay)
}

// isDue tells whether a request is to be sent now.
func (d *batcher) isDue() bool {
	if len(d.queue) == 0 || d.inFlight == maxInFlight {
		return false
	}
	return d.inFlight == 0 || d.ops >= maxOps || time.Since(d.waitingSince) >= batchDelay
}

// sendBatch takes from the queue what fits into one request, and sends it.
func (d *batcher) sendBatch(ctx context.Context) {
	n := countFitting(d.queue)
	group := d.queue[:n:n]
	d.queue = d.queue[n:]
	if len(d.queue) > 0 {
		d.startBatchTimer()
	}
	for _, w := range group {
		d.ops -= len(w.ops)
	}
	d.inFlight++
	d.sending.Go(func() {
		d.b.commitWithRetries(ctx, group)
		d.done <- struct{}{}
	})
}

// countFitting returns how many of the first writes go into one request; at least one.
func countFitting(writes []*pendingWrite) int {
	ops, size := 0, 0
	for i, w := range writes {
		o, s := w.size()
		if ops, size = ops+o, size+s; i > 0 && (ops > maxOps || size > maxBytes) {
			return i
		}
	}
	return len(writes)
}

// commitWithRetries sends a group of writes again and again, until each is answered or its caller has gone.
func (b *Book) commitWithRetries(ctx context.Context, group []*pendingWrite) {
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
			_ = times.Pause(ctx, wait)
		}
	}
	for _, w := range group {
		w.result <- w.failure(ErrClosed)
	}
}

// commitOnce sends writes once and returns those that are to be sent again; the error says that their outcome is unknown.
func (b *Book) commitOnce(ctx context.Context, group []*pendingWrite) (left []*pendingWrite, err error) {
	var ops []cluster.Op
	var waited []*pendingWrite
	var first []int // index of each one's first op
	for _, w := range group {
		if w.ctx.Err() == nil {
			waited, first = append(waited, w), append(first, len(ops))
			ops = append(ops, w.buildOps()...)
		}
	}
	if len(waited) == 0 {
		return nil, nil
	}
	answer, err := b.store.Commit(ctx, ops)
	switch {
	case errors.Is(err, cluster.ErrRefused) && len(waited) > 1:
		// etcd refuses a request as a whole. One bad write must not spoil the others.
		var failed error
		for _, w := range waited {
			again, err := b.commitOnce(ctx, []*pendingWrite{w})
			left, failed = append(left, again...), errors.Join(failed, err)
		}
		return left, failed
	case errors.Is(err, cluster.ErrRefused) && !waited[0].retried:
		waited[0].result <- writeResult{err: err}
		return nil, nil
	case err != nil:
		for _, w := range waited {
			w.retried = true
		}
		return waited, fmt.Errorf("commit %d writes: %w", len(waited), err)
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

// pendingWrite is one Write that waits, or is under way. It belongs to the Book from submit until it is answered.
type pendingWrite struct {
	ctx     context.Context // of the caller: a write is not tried again once it has ended
	claim   cluster.Guard
	fence   cluster.Guard
	number  int              // of its page's
	ops     []cluster.Op     // without the guards that all have
	retried bool             // it was sent before, with an unknown outcome
	result  chan writeResult // takes one
}

// writeResult is what became of a write.
type writeResult struct {
	fence int64 // its revision from now on
	err   error
}

// buildOps returns what is to be sent: the ops with the guards that all have. A repeated write also changes the fence,
// so that its other copies fail from then on.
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

// isOwnFence reports whether the write is guarded by the revision of the key that it changes, and so needs no mark.
func (w *pendingWrite) isOwnFence() bool { return w.ops[0].Path == w.fence.Path }

// fenceMarker is what it writes to the fence if it has to.
func (w *pendingWrite) fenceMarker() []byte { return fmt.Appendf(nil, "%d.%d", w.claim.Rev, w.number) }

// size is how many ops and about how many bytes it takes of a request.
func (w *pendingWrite) size() (ops, bytes int) {
	for _, op := range w.ops {
		bytes += len(op.Value) + 4*len(op.Path) + 64
	}
	if w.retried {
		return len(w.ops) + 1, bytes + 256
	}
	return len(w.ops), bytes
}

// interpretResult says what an answer means for a write, by the result of its first op; ok is false when it is to be sent again.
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
	case fence.Rev == w.fence.Rev:
		return writeResult{fence: fence.Rev}, true // only an ask stands first, and it was taken back
	case w.retried && bytes.Equal(fence.Value, w.fenceMarker()):
		return writeResult{fence: fence.Rev}, true // it was made before, without our hearing of it
	}
	// Somebody has changed the fence by hand, or an earlier write that is its own fence has arrived.
	w.fence.Rev = fence.Rev
	return writeResult{}, false
}

// failure returns the verdict on a write that is given up because of err. If it was sent before without an answer, that
// request may have made it.
func (w *pendingWrite) failure(err error) writeResult {
	if w.retried {
		err = fmt.Errorf("%w: %w", err, ErrUnknownOutcome)
	}
	return writeResult{err: err}
}
