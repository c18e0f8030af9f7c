package state

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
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
	store  Store
	o      Options
	writes chan *write
	begun  chan struct{} // closed when Run was called
	ended  chan struct{} // closed when it has returned
	asks   asks
	outbox outbox
}

// Errors of writes that were not made because the Book doesn't run.
var (
	// ErrClosed: the Book's end has cut the write off.
	ErrClosed = errors.New("the node's book is closed")
	// ErrNotRun: nobody has called Run.
	ErrNotRun = errors.New("nothing is written before the book's Run was called: call it beside the node's loop")
)

// patience is how long a write waits for Run to be called: those who start both may start the loop first.
const patience = 5 * time.Second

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
		store: store, o: o, writes: make(chan *write), begun: make(chan struct{}), ended: make(chan struct{}),
		asks: newAsks(), outbox: outbox{filled: make(chan struct{}, 1)},
	}
}

// Run commits what is written and follows what operators ask, until ctx ends; then it returns nil. Call it once.
func (b *Book) Run(ctx context.Context) error {
	close(b.begun)
	defer close(b.ended)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { b.followAsks(ctx) })
	following.Go(func() { b.sendOutbox(ctx) })
	d := &desk{b: b, done: make(chan struct{}, maxFlying), turn: time.NewTimer(0)}
	defer d.turn.Stop()
	d.run(ctx)
	return nil
}

// submit hands a write over and waits for what becomes of it.
func (b *Book) submit(ctx context.Context, w *write) (fence int64, err error) {
	w.ctx = ctx
	if err := b.awaitRun(ctx); err != nil {
		return 0, err
	}
	select {
	case b.writes <- w:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-b.ended:
		return 0, ErrClosed
	}
	select {
	case v := <-w.answered:
		return v.fence, v.err
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnknownOutcome)
	}
}

// awaitRun returns once Run was called, or says that it wasn't.
func (b *Book) awaitRun(ctx context.Context) error {
	select {
	case <-b.begun:
		return nil
	default:
	}
	late := time.NewTimer(patience)
	defer late.Stop()
	select {
	case <-b.begun:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-late.C:
		return ErrNotRun
	}
}

func (b *Book) wrote(took time.Duration, err error) {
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
