package limit

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"sync"
	"time"
)

const (
	// initialSize is the size of the Window of an unknown server. Three nodes that start together then offer a server
	// with 15 handshakes a second less than ten seconds of work.
	initialSize = 32
	// defaultMaxSize is the default of Servers.MaxSize.
	defaultMaxSize = 4096
	// continuousSize is the size for Attempt.Continuous: the most that host_limit.concurrency can allow.
	continuousSize = 10_000
	// lastRank is the rank of the waiters that go last.
	lastRank = 7
)

// ErrSkipped is the error of an attempt that was not made, because the server has answered none while it waited for
// twice its timeout. A dead server would otherwise be reported for only a few resources in each timeout.
var ErrSkipped = errors.New("not attempted, because this node's other attempts at the server time out or fail")

// ErrSlow matches the errors of a condition in which nothing has failed, and work only waits.
var ErrSlow = errors.New("slow")

// Servers queues the attempts of one sort that a node makes, such as its logins. Each server has its own Window, so
// that a slow or dead server delays no other. It has a second one for retries, in which the resources with the fewest
// unanswered attempts go first. The zero value is ready to use.
type Servers struct {
	// MaxSize limits each Window; 0 means the default.
	MaxSize int

	mu    sync.Mutex
	gates map[gateKey]*gate
}

type gateKey struct {
	server                string
	isRetry, isContinuous bool
}

// gate is a Window with its waiters. Servers.mu guards it.
type gate struct {
	key     gateKey
	window  *Window
	granted int                              // turns that have not ended
	queues  [lastRank + 1]Queue[turnRequest] // by rank
}

type turnRequest struct {
	timeout  time.Duration
	queuedAt time.Time
	refusal  error // set instead of a grant
}

// Await waits for a Turn at a server, such as host:port. The timeouts of ctx stand still meanwhile, and its wait
// observer is called. The error is the cause of ctx, or ErrSkipped.
func (s *Servers) Await(ctx context.Context, server string, a Attempt) (*Turn, error) {
	rank := min(bits.Len(uint(a.History.CountUnanswered())), lastRank)
	s.mu.Lock()
	g := s.ensureGate(gateKey{server, rank > 0, rank == 0 && a.Continuous})
	t := &Turn{Attempt: a, window: g.window, onEnd: func(unanswered bool) { s.release(g, unanswered) }}
	if g.findQueue() == nil && g.granted < g.window.Size() {
		g.granted++
		s.mu.Unlock()
		return t, nil
	}
	if a.Deferred {
		rank = lastRank
	}
	w := NewWaiter(turnRequest{timeout: a.Timeout, queuedAt: time.Now()})
	g.queues[rank].Push(w)
	g.window.ScheduleReview()
	s.mu.Unlock()

	defer beginWait(ctx)()
	select {
	case <-w.Ready():
		if w.Value.refusal != nil {
			a.History.setUnanswered(a.History.CountUnanswered() + 1)
			PaceStep(ctx) // the whole queue is refused together
			return nil, w.Value.refusal
		}
		return t, nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	isGranted := !g.queues[rank].Remove(w) && w.Value.refusal == nil
	s.mu.Unlock()
	if isGranted {
		t.Cancel()
	}
	return nil, context.Cause(ctx)
}

type observerKey struct{}

// WithWaitObserver returns a child of ctx. Work under it calls observe when it begins and ends a wait for a server.
func WithWaitObserver(ctx context.Context, observe func(waiting bool)) context.Context {
	//nolint:forbidigo // it belongs to one request, and passes through its login
	return context.WithValue(ctx, observerKey{}, observe)
}

// beginWait pauses the timeouts of ctx, and tells its wait observer.
func beginWait(ctx context.Context) (end func()) {
	resume := Pause(ctx)
	observe, ok := ctx.Value(observerKey{}).(func(bool))
	if !ok {
		return resume
	}
	observe(true)
	return func() {
		observe(false)
		resume()
	}
}

// ensureGate returns the gate for key, which it creates if necessary. The caller holds s.mu.
func (s *Servers) ensureGate(key gateKey) *gate {
	if g := s.gates[key]; g != nil {
		return g
	}
	g, maximum := &gate{key: key}, cmp.Or(s.MaxSize, defaultMaxSize)
	choose := (*Queue[turnRequest]).Back
	onReview := func(probe bool) {
		s.mu.Lock()
		defer s.mu.Unlock()
		g.grantTurns(choose, probe)
	}
	switch {
	case key.isRetry: // all of them have hung, so the newest is no better than the oldest
		g.window, choose = NewRetryWindow(maximum, onReview), (*Queue[turnRequest]).Front
	case key.isContinuous:
		g.window = NewWindow(continuousSize, continuousSize, onReview)
	default:
		g.window = NewWindow(initialSize, maximum, onReview)
	}
	if s.gates == nil {
		s.gates = map[gateKey]*gate{}
	}
	s.gates[key] = g
	return g
}

// release passes the place of an ended turn on, and forgets most gates that have become idle.
func (s *Servers) release(g *gate, unanswered bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g.granted--
	g.grantTurns((*Queue[turnRequest]).Front, false)
	if unanswered {
		g.skipWaiters()
	}
	if g.granted == 0 && !g.window.retire() {
		delete(s.gates, g.key)
	}
}

// findQueue returns the first queue that has waiters, or nil.
func (g *gate) findQueue() *Queue[turnRequest] {
	for i := range g.queues {
		if g.queues[i].Len() > 0 {
			return &g.queues[i]
		}
	}
	return nil
}

// grantTurns gives the free places to the waiters that choose returns. With probe, it admits at least one.
func (g *gate) grantTurns(choose func(*Queue[turnRequest]) *Waiter[turnRequest], probe bool) {
	for queue := g.findQueue(); queue != nil; queue, probe = g.findQueue(), false {
		if !probe && g.granted >= g.window.Size() {
			g.window.ScheduleReview()
			return
		}
		g.granted++
		queue.GrantTo(choose(queue))
	}
}

// skipWaiters fails the waiters for which ErrSkipped is due.
func (g *gate) skipWaiters() {
	silence := g.window.measureSilence()
	for i := range g.queues {
		queue := &g.queues[i]
		for w := queue.Front(); w != nil && min(silence, time.Since(w.Value.queuedAt)) >= 2*w.Value.timeout; w = queue.Front() {
			w.Value.refusal = ErrSkipped
			queue.Grant()
		}
	}
}
