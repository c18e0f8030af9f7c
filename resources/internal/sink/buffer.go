package sink

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// BufferSpec is the "buffer" field of a resource's spec. A limit of 0 is not set, which leaves the node's budget.
type BufferSpec struct {
	MaxMessages int        `json:"max_messages" min:"1" max:"1000000"`
	MaxBytes    specs.Size `json:"max_bytes" min:"1B" max:"1GiB"`
	OnFull      string     `json:"on_full" oneof:"block drop_oldest drop_newest disconnect"`
}

// admits reports whether count messages of the given total size are within the limits.
func (s *BufferSpec) admits(count int, bytes int64) bool {
	return (s.MaxMessages == 0 || count <= s.MaxMessages) && (s.MaxBytes == 0 || bytes <= int64(s.MaxBytes))
}

// Values of BufferSpec.OnFull, the policy for a message that arrives while the buffer is full.
const (
	FullBlock      = "block"       // Push blocks until there is room, so its caller stops reading
	FullDropOldest = "drop_oldest" // drop the oldest queued message
	FullDropNewest = "drop_newest" // drop the new message
	FullDisconnect = "disconnect"  // drop the new message; the caller disconnects and reconnects later
)

// Owner is the resource of a Buffer, which accounts for every message. Package pipeline implements it. No method may
// call Push, and a method that is called with the Buffer locked must not block.
type Owner interface {
	Origin() Message // returns the Source, Epoch and Node common to all messages
	Missed(Gap) bool // is notified of a gap; false hides the gap from the sink
	Sent(seq uint64) // is notified that all messages up to seq are delivered or abandoned

	// Lost receives the sequence numbers of messages that the buffer dropped or the sink abandoned. It is called before
	// Sent covers those numbers.
	Lost(first, last uint64)
	// Abandoned is called for n messages that the sink has given up on, with the reason for the last.
	Abandoned(n int, reason error)
	// DeadLettered is called with the reason when messages have become dead letters.
	DeadLettered(error)
	// Overtaken is called when the sink has accepted a message that it had rejected, after a later one.
	Overtaken()
	// MayBlock reports whether Sent may block. If it can't, Sent may be called with the Buffer locked. Origin, MayBlock
	// and all methods below may be called with the Buffer locked in either case.
	MayBlock() bool
	// Overhead returns the bytes on the heap that the owner keeps for each item until it is settled.
	Overhead() int
	// Overflowed is called for each message that the full buffer drops. cause names the remedy.
	Overflowed(cause error)
	// Discarded is called for n messages that the end of the run has left undelivered. n may be 0.
	Discarded(n int)
	// Stalled is called about once a second while the source waits for a blocked sink or for memory.
	Stalled()
	// Report publishes the resource's condition.
	Report(cluster.Condition)
	// DescribeBacklog returns how far the sink is behind, and whether the source could replay the queue.
	DescribeBacklog() stall.Backlog
}

// Buffer queues messages between a connection and the sink of one resource, so that reading continues while the sink is
// slow. A Buffer outlives reconnects. A message counts against the limits until the sink has accepted or rejected it.
// The delivery goroutine runs only while there is something to deliver, because most resources are idle. A single
// message may need none (lone.go).
//
// A message that the sink rejects is dropped only once the sink has accepted a later one. Until then it waits, because
// a sink that rejects everything is broken, and the messages are not.
//
// When the run ends, Close delivers the queue while the claim is still held (stop.go), or passes it on to the next run
// (leftover.go). If messages remain undelivered, the next run learns the time at which they begin.
//
// Messages get their sequence numbers on delivery. Dropped messages and gaps consume numbers too, so a receiver can
// detect a loss. A gap has the last of the numbers that it stands for.
type Buffer struct {
	Sink  Sink         // the destination; valid until Close
	Hooks *stall.Hooks // of the run
	spec  *BufferSpec  // nil: Push never blocks, and only Flush starts a delivery
	owner Owner
	held  context.Context // ends with the claim; nothing may be sent afterwards

	seq uint64 // the last sequence number; used only by the delivery goroutine or, for a lone message, under mu

	mu            sync.Mutex
	queue         []element
	usage         // see room.go
	closed        bool
	delivering    bool              // the delivery goroutine is running
	lagging       bool              // the messages being sent have waited for longer than MaxWait
	wantsMore     bool              // delivery waits for a later message, by which to judge rejected ones
	batchReady    chan struct{}     // closed to end the linger; nil if delivery is not lingering
	arrived       chan struct{}     // closed to end the delay after a rejection; nil outside that delay
	flushed       chan struct{}     // closed when Flush can return; nil if none is waiting
	lone          *loneMessage      // precedes the queue; nil if there is none
	sendCtx       context.Context   // ends with held, or when Close gives up; nil until the first message
	cancelSends   func()            // ends sendCtx
	undelivered   *Leftover         // what the end of the run has cut off, or nil
	sendErr       error             // error of the last send attempt, or nil
	rejectionErr  error             // why rejected messages are waiting, or nil
	pastErr       error             // the sink's error in the previous run; see inheritError
	outage        *outage           // nil unless the sink has had an error within outageCheckInterval
	sinkTest      *sinkTest         // see judgeMove; usually nil
	connCondition cluster.Condition // condition of the connection, as set by Show
	deliveryWG    sync.WaitGroup
}

// Item is a message on its way to the sink.
type Item struct {
	ID          string // empty: <epoch>-<position>
	Type        string
	Subject     string
	Data        []byte
	ContentType string // detected from Data if empty
	IsChange    bool   // see Message
	// Since is a time before which the source has provably not sent the message, or zero. If the message is lost, its
	// gap begins then. See pipeline.Watermark.
	Since time.Time
}

// element is an entry of the queue: an item, or a gap that stands for missing items.
type element struct {
	item Item
	at   time.Time // when the item arrived
	gap  *gap
	seq  uint64 // set on delivery
}

// ErrFull is returned by Push when it drops the new message because the buffer is full.
var ErrFull = errors.New("the sink is too slow: the buffer is full (buffer.on_full)")

var errClosed = errors.New("the run has ended")

// Open opens the sink described by to. It must be called before any other method. The Buffer also judges the run's
// optional moves (move.go).
//
// spec is nil for a resource whose source can wait. Its Push never blocks, and it calls Flush after each batch.
func (b *Buffer) Open(set *Set, to Spec, spec *BufferSpec, c cluster.Claim, cache *tokens.Cache, owner Owner) {
	b.spec, b.owner, b.held, b.Hooks = spec, owner, c.Held, c.Hooks
	b.holding = footprint.Holding{Budget: set.budget, Sink: to.name, Server: to.server}
	b.inheritError(c.Past)
	b.Sink = set.Open(to, cache, b.recordAttempt)
	if b.Hooks == nil { // no node asks this run anything
		b.Hooks = &stall.Hooks{}
	}
	b.Hooks.SetJudge(b.judgeMove)
}

// Note queues a gap. A gap always fits, because adjacent gaps are merged.
func (b *Buffer) Note(g Gap) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.enqueueGap(&gap{Gap: g, seqCount: 1})
	if b.spec != nil {
		b.startDelivery()
	}
}

// Flush delivers the queue. It returns when all messages are delivered or abandoned, or when the sink has rejected the
// last ones and a later message is needed to judge them. Owner.Sent shows which it is. Flush returns an error if the
// claim ends first. It must not be called concurrently.
func (b *Buffer) Flush() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.lone != nil && len(b.queue) == 0 && !b.delivering { // it usually needs no delivery
		b.awaitFlushed(b.sendCtx.Done())
	}
	b.startDelivery()
	if b.delivering && (len(b.queue) > 0 || !b.wantsMore) {
		b.awaitFlushed(nil)
	}
	if !b.closed {
		return nil
	}
	if err := fence.Cause(b.held); err != nil {
		return err
	}
	return errClosed
}

// awaitFlushed waits until b.flushed or ended is closed. The caller holds b.mu, which is released meanwhile.
func (b *Buffer) awaitFlushed(ended <-chan struct{}) {
	flushed := make(chan struct{})
	b.flushed = flushed
	if b.findSinkError() != nil {
		b.reportCondition()
	}
	b.mu.Unlock()
	defer b.mu.Lock()
	select {
	case <-flushed:
	case <-ended:
	}
}

// enqueue appends e to the queue, and ends the linger if a batch is complete or the buffer is over half full.
func (b *Buffer) enqueue(e *element) {
	b.queue = append(b.queue, *e)
	if len(b.queue) >= b.Sink.spec.Batch.Max || b.isOverHalfFull() {
		wakeWaiters(&b.batchReady)
	}
}

// startDelivery starts the delivery goroutine if a message is undelivered, or wakes one that waits for a message. The
// caller holds b.mu.
func (b *Buffer) startDelivery() {
	switch {
	case len(b.queue) == 0 && b.lone == nil || b.closed:
	case b.wantsMore:
		wakeWaiters(&b.arrived)
	case !b.delivering:
		b.delivering = true
		ctx := b.openSendContext()
		b.deliveryWG.Go(func() {
			footprint.GrowStack()
			d := delivery{Buffer: b}
			d.run(ctx)
		})
	}
}

// openSendContext returns b.sendCtx. It is created on first use, because many resources never have a message. The
// caller holds b.mu.
func (b *Buffer) openSendContext() context.Context {
	if b.sendCtx == nil {
		b.sendCtx, b.cancelSends = fence.WithCancel(b.held)
	}
	return b.sendCtx
}

// enqueueGap queues g, or merges it into the last element if that is a gap.
func (b *Buffer) enqueueGap(g *gap) {
	if last := len(b.queue) - 1; last >= 0 && b.queue[last].gap != nil {
		b.queue[last].gap.merge(g)
		return
	}
	b.enqueue(&element{gap: g})
}

// findStart returns when the source may have sent the item of e or, for a gap, the first missing message. It returns
// the zero time if that is unknown.
func (e *element) findStart() time.Time {
	if e.gap != nil {
		return e.gap.From
	}
	return e.item.Since
}

// takeBatch waits up to batch.linger for more messages, and dequeues the next batch. An empty result means that the
// queue is empty and the delivery goroutine must exit.
func (b *Buffer) takeBatch(ctx context.Context) []element {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.spec != nil && b.Sink.spec.Batch.Linger > 0 && !b.isOverHalfFull() && !b.closed {
		waiting, enough := len(b.queue), make(chan struct{})
		b.batchReady = enough
		b.mu.Unlock()
		b.Sink.Linger(ctx, waiting, enough)
		b.mu.Lock()
		b.batchReady = nil
	}
	if b.closed && b.keepsQueue() { // the rest is for the new sink
		b.cancelSends()
	}
	n := min(len(b.queue), b.Sink.spec.Batch.Max) // one batch at a time, so that the owner is notified after each
	batch := b.queue[:n:n]
	b.queue = b.queue[n:]
	if n == 0 {
		b.endDelivery()
	}
	return batch
}

// endDelivery records that the delivery goroutine exits. The caller holds b.mu.
func (b *Buffer) endDelivery() {
	b.queue, b.delivering = nil, false
	b.setFlag(&b.lagging, false)
	wakeWaiters(&b.flushed)
}

// wakeWaiters closes the channel at c, if there is one, and clears it.
func wakeWaiters(c *chan struct{}) {
	if *c != nil {
		close(*c)
		*c = nil
	}
}
