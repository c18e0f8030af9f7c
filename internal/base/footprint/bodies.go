package footprint

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// LargeBody is the size from which a response needs a Reservation.
	LargeBody = 64 << 10
	// bodyBudget is the size of the responses that are handled at a time. A larger one is handled alone.
	bodyBudget = 12 << 20
	// A turn lasts while its holder waits for a server or a sink for up to maxWait at a time, and maxPatience in all.
	maxWait, maxPatience = time.Second, 5 * time.Second
	// MaxRequestWait is how long a turn lasts for a request. It lets a slow server have many requests open.
	MaxRequestWait = 100 * time.Millisecond
	// delayPerMiB lets smaller responses overtake a waiting one for that long.
	delayPerMiB = 5 * time.Second
	// longWait is the time after which a wait is explained.
	longWait = 30 * time.Second
)

var errLongWait = errors.New("waiting for memory: other large responses are being handled")

// Bodies lets the large responses of a process take turns, because handling one takes a few times its size. The zero
// value is ready to use.
//
//	last response was large: wait ─▶ request ─▶ download, compressed if it has no turn (spool.go) ─▶ wait ─▶ handling
//
// A download waits only if others have used up Reservation.Spare, because its server may give up, and may not hand the
// same data out again.
//
// Turns bound the work in progress. A response that waits for its sink passes its turn on, and its feed's Holding bounds
// those.
type Bodies struct {
	measureBudget func() int // nil means bodyBudget

	mu       sync.Mutex
	holders  []*Reservation
	waiters  []*Reservation // by dueAt
	spooled  atomic.Int64   // the sum of Reservation.spooled
	admitted chan struct{}  // wakes the GCTuner; may be nil
}

// processBodies admits the responses of all polls of this process.
var processBodies = Bodies{admitted: make(chan struct{}, 1)}

// Reservation is one resource's claim to memory for a response. Its methods must not be called concurrently.
type Reservation struct {
	Bodies *Bodies
	Spare  int64 // the memory for all responses that wait for a turn, in bytes; 0 means unlimited

	lastSize   int           // of the last response, if that was large
	spooled    int64         // the memory of a response that Spool has read and that has had no turn since
	pausedAt   int           // the length so far of a download that waits for a turn, which then ranks it in place of its limit
	inUse      bool          // it may be among the holders or waiters
	stopExpiry func()        // not nil during a turn for a response that is not complete yet
	waited     time.Duration // for the sink

	// Bodies.mu guards these.
	granted chan struct{}
	size    int
	dueAt   time.Time
}

// AwaitRoom is called before a request. If the last response was large, it waits like Acquire for the turn of another
// such response. That turn ends unless the response arrives within MaxRequestWait.
func (r *Reservation) AwaitRoom(ctx context.Context, onWait func(reason error)) error {
	if r.lastSize == 0 {
		return nil
	}
	if err := r.Acquire(ctx, r.lastSize, onWait); err != nil {
		return err
	}
	r.lastSize, r.stopExpiry = 0, times.CallAfter(MaxRequestWait, r.leave)
	return nil
}

// Acquire waits until a response of the given size may be handled, or returns the cause of ctx. If that is not now, it
// calls onWait with nil, and after a long time with the reason.
func (r *Reservation) Acquire(ctx context.Context, size int, onWait func(reason error)) error {
	defer r.setSpooled(0)
	if r.lastSize = size; r.requestTurn(size) {
		return nil
	}
	onWait(nil)
	defer times.CallAfter(longWait, func() { onWait(errLongWait) })()
	select {
	case <-r.granted:
		return nil
	case <-ctx.Done():
		r.Release()
		return context.Cause(ctx)
	}
}

// requestTurn resizes the turn that r has, or queues r for one. It reports whether r has a turn then.
func (r *Reservation) requestTurn(size int) bool {
	r.cancelExpiry()
	b := r.Bodies
	r.inUse, r.waited = true, 0
	b.update(func() {
		if r.size = size; !slices.Contains(b.holders, r) {
			r.granted, r.dueAt = make(chan struct{}), time.Now().Add(time.Duration(cmp.Or(r.pausedAt, size)>>20)*delayPerMiB)
			b.waiters = append(b.waiters, r)
			slices.SortStableFunc(b.waiters, func(x, y *Reservation) int { return x.dueAt.Compare(y.dueAt) })
		}
	})
	return r.hasTurn()
}

func (r *Reservation) hasTurn() bool {
	r.Bodies.mu.Lock()
	defer r.Bodies.mu.Unlock()
	return slices.Contains(r.Bodies.holders, r)
}

func (r *Reservation) cancelExpiry() {
	if r.stopExpiry != nil {
		r.stopExpiry()
		r.stopExpiry = nil
	}
}

// AwaitSink calls wait, which waits for the sink. If that takes long, the turn passes on.
func (r *Reservation) AwaitSink(wait func() error) error {
	if r.inUse {
		defer func(began time.Time) { r.waited += time.Since(began) }(time.Now())
		defer times.CallAfter(min(maxWait, maxPatience-r.waited), r.leave)()
	}
	return wait()
}

// Release says that the response is no longer in memory. It may be called at any time.
func (r *Reservation) Release() {
	if r.setSpooled(0); r.inUse {
		r.cancelExpiry()
		r.leave()
		r.inUse = false
	}
}

// leave removes r from the holders and the waiters.
func (r *Reservation) leave() {
	b, isOwn := r.Bodies, func(other *Reservation) bool { return other == r }
	b.update(func() {
		b.holders, b.waiters = slices.DeleteFunc(b.holders, isOwn), slices.DeleteFunc(b.waiters, isOwn)
	})
}

// update calls change with b.mu held, and then admits waiters until one does not fit.
func (b *Bodies) update(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	for len(b.waiters) > 0 {
		r := b.waiters[0]
		if active := b.sumSizes(); active > 0 && active+r.size > b.budget() {
			return
		}
		b.holders, b.waiters = append(b.holders, r), slices.Delete(b.waiters, 0, 1)
		close(r.granted)
		select {
		case b.admitted <- struct{}{}:
		default:
		}
	}
}

func (b *Bodies) budget() int {
	if b.measureBudget == nil {
		return bodyBudget
	}
	return b.measureBudget()
}

// sumSizes returns the size of the holders. No single response exceeds the budget. The caller holds b.mu.
func (b *Bodies) sumSizes() (sum int) {
	for _, r := range b.holders {
		sum += min(r.size, b.budget())
	}
	return sum
}

// isInUse reports whether a large response is being handled.
func (b *Bodies) isInUse() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sumSizes() > 0
}
