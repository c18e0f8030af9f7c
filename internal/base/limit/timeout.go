package limit

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Timeout is a context that ends after a time limit, not counting the time for which its work waits for a turn. It has
// no deadline, because its end can move:
//
//   - The time stands still between Pause and the call of its result.
//   - During a Turn, the time doesn't run out while the server is still completing attempts that began earlier, or
//     at about the same time.
//
// Its Err also calls that of the parent, which may check a lease against the clock.
type Timeout struct {
	context.Context
	parent context.Context
	outer  *Timeout // the nearest one among the ancestors, or nil
	length time.Duration
	cause  error
	cancel context.CancelCauseFunc

	isForConnect bool // see WithConnectTimeout

	mu       sync.Mutex
	timer    *time.Timer // nil after Stop, and in the results of FixDeadline and Turn.Bind
	endsAt   time.Time
	lookups  int // the DNS lookups that Dial is making under this context
	pauses   int
	pausedAt time.Time
	turn     *Turn // the latest that began under this context or was bound to it, or nil
}

type timeoutKey struct{}

// WithTimeout returns a child of ctx that ends with cause after length. The caller must call Cancel. Kinds and sinks make
// every time limit with it, because a child from package context would neither check the lease nor exclude the waits.
func WithTimeout(ctx context.Context, length time.Duration, cause error) *Timeout {
	t := &Timeout{parent: ctx, outer: findTimeout(ctx), length: length, cause: cause, endsAt: time.Now().Add(length)}
	t.Context, t.cancel = context.WithCancelCause(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(length, t.expire)
	return t
}

// FixDeadline replaces t, which must be unused, with a context whose deadline no wait moves, and at which its Err becomes
// context.DeadlineExceeded. That is for a limit on etcd, on a stop or on an operator's wait, and for a library that reads
// the deadline.
func (t *Timeout) FixDeadline() (context.Context, context.CancelFunc) {
	t.Cancel()
	ctx, cancel := context.WithDeadlineCause(t.parent, t.endsAt, t.cause)
	return &Timeout{Context: ctx, parent: t.parent, outer: t.outer}, cancel
}

func findTimeout(ctx context.Context) *Timeout {
	t, _ := ctx.Value(timeoutKey{}).(*Timeout)
	return t
}

// Inherit returns a child of ctx whose waits for a turn also pause the Timeout of caller, although it doesn't end with
// that. It is for work that may outlive its caller.
func Inherit(ctx, caller context.Context) context.Context {
	//nolint:forbidigo // the timeouts of all callers stand still together
	return context.WithValue(ctx, timeoutKey{}, findTimeout(caller))
}

// Value implements context.Context.
func (t *Timeout) Value(key any) any {
	if key == (timeoutKey{}) {
		return t
	}
	return t.Context.Value(key)
}

// Err implements context.Context.
func (t *Timeout) Err() error { return cmp.Or(t.parent.Err(), t.Context.Err()) }

// Stop removes the time limit, and leaves the context open.
func (t *Timeout) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer, t.turn = nil, nil
	}
}

// Cancel ends the context.
func (t *Timeout) Cancel() {
	t.Stop()
	t.cancel(nil)
}

// expire is the timer's callback. It ends the context, unless the end has moved.
func (t *Timeout) expire() {
	extended := t.findTurn().extend(t.length)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch left := time.Until(times.Later(t.endsAt, extended)); {
	case t.timer == nil || t.pauses > 0:
	case left > 0:
		t.timer.Reset(left)
	case t.lookups > 0:
		t.cancel(fmt.Errorf("DNS lookup: %w", t.cause))
	default:
		t.cancel(t.cause)
	}
}

// findTurn returns the innermost Turn that is in flight under t or an ancestor, or nil. t may be nil.
func (t *Timeout) findTurn() *Turn {
	for ; t != nil; t = t.outer {
		t.mu.Lock()
		turn := t.turn
		t.mu.Unlock()
		for ; turn != nil; turn = turn.outer {
			if !turn.ended.Load() {
				return turn
			}
		}
	}
	return nil
}

// Pause stops the time of each Timeout that ctx derives from, until resume is called. Use it for a wait that is bounded
// in another way, and that says nothing about the server for which the time limit is meant.
func Pause(ctx context.Context) (resume func()) {
	innermost := findTimeout(ctx)
	innermost.addPauses(1)
	return func() { innermost.addPauses(-1) }
}

// addPauses begins or ends a pause of t and its ancestors. t may be nil.
func (t *Timeout) addPauses(n int) {
	for ; t != nil; t = t.outer {
		t.mu.Lock()
		t.addOwnPauses(n)
		t.mu.Unlock()
	}
}

// addOwnPauses begins or ends a pause of t alone. The caller holds t.mu.
func (t *Timeout) addOwnPauses(n int) {
	if t.pauses == 0 {
		t.pausedAt = time.Now()
	}
	t.pauses += n
	if t.pauses == 0 && t.timer != nil {
		t.endsAt = t.endsAt.Add(time.Since(t.pausedAt))
		t.timer.Reset(time.Until(t.endsAt))
	}
}
