package footprint

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// Handling a response takes a few times its size, so large responses take turns, however many polls start together.
//
// A response that has waited for its server or its sink for maxPatience is stalled, and no longer delays all others. It
// still has its memory, so stalled responses hold back those that would wait for the same peer: during an outage of a
// sink, two tables of 10 MiB are in memory, and not all.
const (
	// LargeBody is the size from which a response needs a Reservation.
	LargeBody = 1 << 20
	// bodyBudget is the size of the responses that are handled at a time. A larger one is handled alone.
	bodyBudget  = 12 << 20
	maxPatience = 5 * time.Second
)

// ErrStalled is the error of a Reservation that is held back by stalled ones.
var ErrStalled = errors.New("there is no memory for another large response while earlier ones wait for the same sink or server")

// Bodies admits large responses. The zero value is ready to use.
type Bodies struct {
	mu               sync.Mutex
	holders, waiters []*Reservation // in order of arrival
	admitted         chan struct{}  // wakes the GCTuner; may be nil
}

// ProcessBodies admits the responses of all polls of this process.
var ProcessBodies = Bodies{admitted: make(chan struct{}, 1)}

// Reservation is one resource's claim to memory for a response. Its methods must not be called concurrently. Acquire
// does nothing while it is acquired, and the others do nothing while it is not.
type Reservation struct {
	Bodies       *Bodies
	Server, Sink string // the peers for which the response may have to wait

	granted chan struct{} // nil unless it is acquired or waits
	waited  time.Duration // for its peers
	// Bodies.mu guards these.
	size      int
	stalledBy string // Server, Sink or ""
}

type reservationKey struct{}

// Bind returns a child of ctx in which FindReservation finds r.
func (r *Reservation) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, reservationKey{}, r)
}

// FindReservation returns the Reservation that is bound to ctx, or nil.
func FindReservation(ctx context.Context) *Reservation {
	r, _ := ctx.Value(reservationKey{}).(*Reservation)
	return r
}

// Acquire waits until a response of the given size may be handled, and calls onWait first if that is not now. It returns
// the cause of ctx, or ErrStalled if it finds itself held back when it checks, once in each interval.
func (r *Reservation) Acquire(ctx context.Context, size int, interval time.Duration, onWait func()) (err error) {
	if r.granted != nil {
		return nil
	}
	b := r.Bodies
	r.granted, r.waited = make(chan struct{}), 0
	b.update(func() { r.size, b.waiters = size, append(b.waiters, r) })
	select {
	case <-r.granted:
	default:
		onWait()
	}
	for err == nil {
		select {
		case <-r.granted:
			return nil
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-time.After(interval):
			b.update(func() {
				if b.isHeldBack(r) {
					err = ErrStalled
				}
			})
		}
	}
	r.Release()
	return err
}

// Resize replaces the estimated size with the real one, without waiting.
func (r *Reservation) Resize(size int) {
	if r.granted != nil {
		r.Bodies.update(func() { r.size = size })
	}
}

// Await calls wait, which waits for peer. That is r.Server or r.Sink.
func (r *Reservation) Await(peer string, wait func() error) error {
	if r.granted == nil {
		return wait()
	}
	began, stalledBy := time.Now(), peer
	timer := time.AfterFunc(maxPatience-r.waited, func() { r.Bodies.update(func() { r.stalledBy = stalledBy }) })
	err := wait()
	timer.Stop()
	r.waited += time.Since(began)
	r.Bodies.update(func() { r.stalledBy, stalledBy = "", "" }) // the timer may have fired just now
	return err
}

// Release says that the response is no longer in memory.
func (r *Reservation) Release() {
	if r.granted == nil {
		return
	}
	b, isOwn := r.Bodies, func(other *Reservation) bool { return other == r }
	b.update(func() {
		b.holders, b.waiters = slices.DeleteFunc(b.holders, isOwn), slices.DeleteFunc(b.waiters, isOwn)
	})
	r.granted = nil
}

// update calls change with b.mu held, and then admits the waiters that are not held back, until one does not fit.
func (b *Bodies) update(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	for {
		i := slices.IndexFunc(b.waiters, func(r *Reservation) bool { return !b.isHeldBack(r) })
		if active := b.sumSizes(""); i < 0 || active > 0 && active+b.waiters[i].size > bodyBudget {
			return
		}
		r := b.waiters[i]
		b.holders, b.waiters = append(b.holders, r), slices.Delete(b.waiters, i, i+1)
		close(r.granted)
		select {
		case b.admitted <- struct{}{}:
		default:
		}
	}
}

// isHeldBack reports whether the responses that r's peers have stalled exceed the budget. The caller holds b.mu.
func (b *Bodies) isHeldBack(r *Reservation) bool {
	return b.sumSizes(r.Server) > bodyBudget || r.Sink != "" && b.sumSizes(r.Sink) > bodyBudget
}

// sumSizes returns the size of the responses that a peer has stalled, or for "", of those that are not stalled. No
// single response exceeds the budget. The caller holds b.mu.
func (b *Bodies) sumSizes(stalledBy string) (sum int) {
	for _, r := range b.holders {
		if r.stalledBy == stalledBy {
			sum += min(r.size, bodyBudget)
		}
	}
	return sum
}

// isInUse reports whether a large response is being handled.
func (b *Bodies) isInUse() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sumSizes("") > 0
}
