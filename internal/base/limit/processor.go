package limit

import (
	"context"
	"math"
	"net"
	"runtime"
	"sync"
)

// For each core, a Processor has slotsPerCore slots, of which new work may take the first newSlotsPerCore. Work that
// has begun then rarely waits.
const slotsPerCore, newSlotsPerCore = 4, 1

// Processor limits how many starts of resources and connections use the CPU at a time. Any number may wait for the
// network. Go's scheduler has no priorities, so thousands of runnable starts would delay everything else by seconds,
// even lease renewals. A node has one, which all kinds and sinks share; see FindProcessor.
//
// Work that has begun goes before new work, so that it finishes in time, and before further work allocates memory.
// While the node's Brake is applied there is only one slot, because the node's loop gets no more of the CPU than each
// holder of a slot. A caller whose context has ended doesn't wait.
//
// The holder of a slot must not ask for another, or wait for work that does, except in Yield.
type Processor struct {
	cores   int
	brake   *Brake
	cpu     *CPU            // nil outside a node
	nodeCtx context.Context // the result of WithBrake, or nil

	mu           sync.Mutex
	used         int // exceeds the slots if canceled callers have continued without one
	begun, fresh Queue[struct{}]
}

type processorKey struct{}

// FindProcessor returns the Processor of the node on which the work of ctx runs; see WithBrake. Outside a node, it
// returns one without a limit.
func FindProcessor(ctx context.Context) *Processor {
	if p, ok := ctx.Value(processorKey{}).(*Processor); ok {
		return p
	}
	return unlimited
}

var unlimited = &Processor{cores: math.MaxInt / slotsPerCore, brake: &Brake{}}

// Admit waits until new work may begin, or returns the cause of ctx. The work must then do its CPU-bound steps in Run.
// Admit needs little stack, so that thousands can wait here before they allocate any memory.
func (p *Processor) Admit(ctx context.Context) error {
	p.acquire(ctx, &p.fresh)
	p.release()
	return context.Cause(ctx)
}

// Continue is like Admit for work that has begun. Call it when a connection has ended, because thousands may end
// together.
func (p *Processor) Continue(ctx context.Context) {
	p.acquire(ctx, &p.begun)
	p.release()
	PaceStep(ctx)
}

// Run calls the CPU-bound function f, a step of admitted work, in a slot.
func (p *Processor) Run(ctx context.Context, f func()) {
	p.acquire(ctx, &p.begun)
	defer p.release()
	f()
}

// Yield releases the caller's slot while it calls f, which waits for I/O. It must be called from within Run.
func (p *Processor) Yield(ctx context.Context, f func()) {
	p.release()
	defer p.acquire(ctx, &p.begun)
	f()
}

// Handshake is Run for a function that makes a TLS handshake. f must use the connection that it is given in place
// of conn. That connection yields the slot during each read until f has returned, and is an ordinary one afterwards.
func (p *Processor) Handshake(ctx context.Context, conn net.Conn, f func(net.Conn)) {
	c := &yieldingConn{Conn: conn, processor: p, ctx: ctx}
	p.Run(ctx, func() { f(c) })
	c.ctx = nil
}

type yieldingConn struct {
	net.Conn
	processor *Processor
	ctx       context.Context // nil after the handshake
}

// NetConn returns the wrapped connection.
func (c *yieldingConn) NetConn() net.Conn { return c.Conn }

// Read implements io.Reader.
func (c *yieldingConn) Read(b []byte) (n int, err error) {
	if c.ctx == nil {
		return c.Conn.Read(b)
	}
	c.processor.Yield(c.ctx, func() { n, err = c.Conn.Read(b) })
	return n, err
}

// acquire waits in queue for a slot, or until ctx ends. A canceled caller takes a slot on credit, so that its release
// balances.
//
// New work, and work that has waited, then lets all runnable goroutines go first. The scheduler prefers a goroutine
// that another has just woken, so the holders of the slots would otherwise pass the CPU among themselves, while
// goroutines that the network has woken wait.
func (p *Processor) acquire(ctx context.Context, queue *Queue[struct{}]) {
	w := p.enqueue(queue)
	if w == nil && queue == &p.begun {
		return
	}
	defer Pause(ctx)()
	defer runtime.Gosched()
	if w == nil {
		return
	}
	select {
	case <-w.Ready():
	case <-ctx.Done():
		p.mu.Lock()
		defer p.mu.Unlock()
		if queue.Remove(w) {
			p.used++
		}
	}
}

// enqueue takes a free slot and returns nil, or else adds a waiter to queue.
func (p *Processor) enqueue(queue *Queue[struct{}]) *Waiter[struct{}] {
	p.mu.Lock()
	defer p.mu.Unlock()
	if queue.Len() == 0 && p.hasSlot(queue) {
		p.used++
		return nil
	}
	w := NewWaiter(struct{}{})
	queue.Push(w)
	return w
}

// hasSlot reports whether a slot is free for the waiters of queue. The caller holds p.mu.
func (p *Processor) hasSlot(queue *Queue[struct{}]) bool {
	if p.brake.isApplied() {
		return p.used < 1
	}
	return p.used < p.cores*newSlotsPerCore || queue == &p.begun && p.used < p.cores*slotsPerCore
}

// release frees a slot, and grants the free ones.
func (p *Processor) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used--
	for _, queue := range [...]*Queue[struct{}]{&p.begun, &p.fresh} {
		for ; queue.Len() > 0 && p.hasSlot(queue); p.used++ {
			queue.Grant()
		}
	}
}
