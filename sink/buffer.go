package sink

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/feed/sample"
	"github.com/drm-cluster/drm/resources"
)

// BufferSpec is the "buffer" field of a resource's spec.
type BufferSpec struct {
	MaxMessages int            `json:"max_messages" min:"1" max:"1000000"`
	MaxBytes    resources.Size `json:"max_bytes" min:"1B" max:"1GiB"`
	OnFull      string         `json:"on_full" oneof:"block drop_oldest drop_newest disconnect"`
}

// Values of BufferSpec.OnFull, the policy for a message that arrives while the buffer is full.
const (
	FullBlock      = "block"       // Push blocks until there is room, so its caller stops reading
	FullDropOldest = "drop_oldest" // drop the oldest queued message
	FullDropNewest = "drop_newest" // drop the new message
	FullDisconnect = "disconnect"  // drop the new message; the caller disconnects and reconnects later
)

// Owner is the interface through which a Buffer calls back into its resource. No method may call Push, and a method
// that is called with the Buffer locked must not block.
type Owner[T any] interface {
	Size(*T) int                       // returns the bytes that a queued item occupies
	Origin() Message                   // returns the Source, Epoch and Node common to all messages
	Fill(*Message, *T) bool            // completes the message from the item; false skips the item
	Missed(resources.Gap) bool         // is notified of a gap; false hides the gap from the sink
	Dropped(reason string, number int) // must not block: the Buffer may be locked
	Refused(*RefusedError)             // logs messages that the sink refused; calls are rate limited
	Report(cluster.Condition)          // must only publish the resource's condition: the Buffer is locked
	Sent(seq uint64)                   // is notified that all messages up to seq are delivered or abandoned
}

// accountant is an Owner that accounts for every message, as the pipeline of the built-in kinds does.
type accountant[T any] interface {
	// Since returns the earliest time at which the source may have sent an item, or the zero time if that is unknown.
	Since(*T) time.Time
	// Lost receives the sequence numbers of messages that the buffer dropped or the sink abandoned. It is called before
	// Sent covers those numbers.
	Lost(first, last uint64)
	// Abandoned is called for all messages that the sink abandons, unlike Owner.Refused.
	Abandoned(*RefusedError)
	// DeadLettered is called with the reason when messages have become dead letters.
	DeadLettered(error)
	// MayBlock reports whether Owner.Sent may block. If not, Origin, Fill and Sent may be called with the Buffer locked,
	// and Fill more than once for an item, which it must not skip.
	MayBlock() bool
	// CanReplay reports whether the source sends undelivered messages again to the next run. It must not block.
	CanReplay() bool
}

// Buffer queues messages between a connection and the sink of one resource, so that reading continues while the sink is
// slow. A Buffer outlives reconnects. A message counts against the limits until the sink has accepted or rejected it.
// The delivery goroutine runs only while there is something to deliver, because most resources are idle. A single
// message may need none (lone.go).
//
// A message that the sink rejects is dropped only once the sink has accepted a later one. Until then it waits, because
// a sink that rejects everything is broken, and the messages are not.
//
// When the run ends, Close flushes the queue while the claim is still held, for at most half a second. If messages
// remain undelivered, the next run learns the time at which they begin.
//
// Messages get their sequence numbers on delivery. Dropped messages and gaps consume numbers too, so a receiver can
// detect a loss. A gap has the last of the numbers that it stands for.
type Buffer[T any] struct {
	Sink  Sink        // the destination; valid from Open to Close
	spec  *BufferSpec // nil: there is no limit, and only Flush starts a delivery
	owner Owner[T]
	held  context.Context // ends with the claim; nothing may be sent afterwards

	// Used only by the delivery goroutine or, for a lone message, under mu.
	seq             uint64     // last sequence number
	refusalLoggedAt *time.Time // last call of Owner.Refused, or nil

	exprDrops dropStreak // see Judge

	mu            sync.Mutex
	queue         []element[T]
	heldBytes     int64 // total size of the messages in heldCount
	heldCount     int32 // messages queued or being sent, excluding gaps
	closed        bool
	delivering    bool              // the delivery goroutine is running
	full          bool              // a message did not fit, and usage has stayed above half since
	lagging       bool              // the messages being sent have waited for longer than MaxWait
	wantsMore     bool              // delivery waits for a later message, by which to judge rejected ones
	roomFreed     chan struct{}     // closed when room is freed; nil if no Push is blocked
	batchReady    chan struct{}     // closed to end the linger; nil if delivery is not lingering
	arrived       chan struct{}     // closed to end the delay after a rejection; nil outside that delay
	flushed       chan struct{}     // closed when Flush can return; nil if none is waiting
	lone          *loneMessage[T]   // precedes the queue; nil if there is none
	sendCtx       context.Context   // ends with held, or when Close gives up; nil until the first message
	cancelSends   func()            // ends sendCtx
	lostSince     *time.Time        // start of the messages dropped at the end of the run, or nil
	sendErr       error             // error of the last send attempt, or nil
	rejectionErr  error             // why rejected messages are waiting, or nil
	outage        *outage           // nil unless the sink has had an error within outageCheckInterval
	blockedAt     *time.Time        // when a Push last waited for room, or nil
	connCondition cluster.Condition // condition of the connection, as set by Show
	deliveryWG    sync.WaitGroup
}

// element is an entry of the queue: an item, or a gap that stands for missing items.
type element[T any] struct {
	item T
	at   time.Time // when the item arrived
	gap  *gap
	seq  uint64 // set on delivery; 0 for an item that the owner has skipped
}

// ErrFull is returned by Push when it drops the new message because the buffer is full.
var ErrFull = errors.New("the sink is too slow: the buffer is full (buffer.on_full)")

var errClosed = errors.New("the run has ended")

// Open opens the sink described by to. It must be called before any other method. An error inherited from the previous
// run stays in the condition until the first send attempt.
//
// spec is nil for a resource whose source can wait. Its Push never blocks, and it calls Flush after each batch.
func (b *Buffer[T]) Open(set *Set, to Spec, spec *BufferSpec, c cluster.Claim, owner Owner[T]) {
	b.spec, b.owner, b.held = spec, owner, c.Held
	b.exprDrops.since = &streakOrigin
	if c.Past != nil && c.Past.Attempts > 0 {
		b.connCondition.Err, b.connCondition.Attempts = c.Past.Err, c.Past.Attempts
	}
	if run := sample.From(c.Held); run != nil {
		to = Spec{&sampleSpec{targetSpec: to.resolved(), run: run}}
	}
	b.Sink = set.Open(to, b.recordAttempt)
}

// Push queues an item. If the buffer is full, Push applies buffer.on_full, and may block. Once ctx, the run's context,
// has ended, the item is queued even beyond the limits, because few more can follow.
//
// Push returns an error if the item was not queued: ErrFull, or an error that the Buffer is closed.
func (b *Buffer[T]) Push(ctx context.Context, item T) error {
	e := element[T]{item: item, at: time.Now()}
	for {
		room, err := b.tryPush(ctx, &e)
		if room == nil {
			return err
		}
		select {
		case <-room:
		case <-ctx.Done():
		}
		b.mu.Lock()
		b.blockedAt = new(time.Now())
		b.mu.Unlock()
	}
}

// Note queues a gap. A gap always fits, because adjacent gaps are merged.
func (b *Buffer[T]) Note(g resources.Gap) {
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
func (b *Buffer[T]) Flush() error {
	b.mu.Lock()
	b.startDelivery()
	if b.delivering && (len(b.queue) > 0 || !b.wantsMore) {
		flushed := make(chan struct{})
		b.flushed = flushed
		if b.findSinkError() != nil {
			b.reportCondition()
		}
		b.mu.Unlock()
		<-flushed
		b.mu.Lock()
	}
	defer b.mu.Unlock()
	if !b.closed {
		return nil
	}
	if err := resources.Cause(b.held); err != nil {
		return err
	}
	return errClosed
}

// Waited returns the last time that Push had to wait for room, or the zero time if it never had to.
func (b *Buffer[T]) Waited() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.blockedAt == nil {
		return time.Time{}
	}
	return *b.blockedAt
}

// Close flushes the queue and closes the sink. Items pushed afterwards are dropped and counted as "stopped".
//
// completeUntil is the time up to which everything that the server sent has been pushed, or the zero time if that is
// unknown. The next run starts its gap at that time, or earlier if this Buffer dropped messages on closing. Pass nil if
// the next run detects missing messages by itself.
func (b *Buffer[T]) Close(completeUntil *time.Time) {
	b.mu.Lock()
	b.startDelivery()
	b.closed = true
	wakeWaiters(&b.batchReady)
	wakeWaiters(&b.arrived)
	if b.cancelSends != nil {
		defer b.cancelSends()
	}
	if b.delivering {
		timeout := timeouts.SinkFlush.Duration()
		if b.sendErr != nil {
			timeout = 0 // the last attempt failed, so do not keep the next holder waiting
		}
		defer time.AfterFunc(timeout, b.cancelSends).Stop()
	}
	b.mu.Unlock()
	b.deliveryWG.Wait()
	b.Sink.Close()
	if completeUntil == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.lostSince != nil && b.lostSince.Before(*completeUntil) {
		completeUntil = b.lostSince
	}
	b.connCondition.Complete = completeUntil
	b.reportCondition()
}

// tryPush queues e or drops a message according to buffer.on_full. If the caller must block instead, tryPush returns a
// channel that is closed when room is freed.
func (b *Buffer[T]) tryPush(ctx context.Context, e *element[T]) (room chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size := b.measureItem(e)
	for !b.closed && !b.hasRoom(size) && ctx.Err() == nil {
		b.setFlag(&b.full, true)
		switch {
		case b.spec.OnFull == FullBlock:
			if b.roomFreed == nil {
				b.roomFreed = make(chan struct{})
			}
			return b.roomFreed, nil
		case b.spec.OnFull == FullDropOldest && b.dropOldest():
		default:
			b.dropNewest(e)
			return nil, ErrFull
		}
	}
	if b.closed {
		b.owner.Dropped(resources.DropStopped, 1)
		return nil, errClosed
	}
	b.heldCount++
	b.heldBytes += size
	if group := b.findGroup(); group != nil {
		b.sendLone(group, e)
		return nil, nil
	}
	b.enqueue(e)
	if b.spec != nil {
		b.startDelivery()
	}
	return nil, nil
}

// measureItem returns the size of the item of e. Owner.Size would make e escape to the heap, so it gets a copy in the
// queue's next slot. The caller holds b.mu.
func (b *Buffer[T]) measureItem(e *element[T]) int64 {
	b.queue = slices.Grow(b.queue, 1)
	spare := &b.queue[:len(b.queue)+1][len(b.queue)]
	spare.item = e.item
	size := b.owner.Size(&spare.item)
	*spare = element[T]{}
	return int64(size)
}

// hasRoom reports whether a message of the given size fits. An empty buffer accepts any size, because an oversized
// message would otherwise block forever.
func (b *Buffer[T]) hasRoom(size int64) bool {
	return b.spec == nil || b.heldCount == 0 || int(b.heldCount) < b.spec.MaxMessages && b.heldBytes+size <= int64(b.spec.MaxBytes)
}

// isOverHalfFull reports whether more than half of the message or byte limit is in use.
func (b *Buffer[T]) isOverHalfFull() bool {
	return b.spec != nil && (2*int(b.heldCount) > b.spec.MaxMessages || 2*b.heldBytes > int64(b.spec.MaxBytes))
}

// enqueue appends e to the queue, and ends the linger if a batch is complete or the buffer is over half full.
func (b *Buffer[T]) enqueue(e *element[T]) {
	b.queue = append(b.queue, *e)
	if len(b.queue) >= b.Sink.spec.Batch.Max || b.isOverHalfFull() {
		wakeWaiters(&b.batchReady)
	}
}

// startDelivery starts the delivery goroutine if a message is undelivered, or wakes one that waits for a message. The
// caller holds b.mu.
func (b *Buffer[T]) startDelivery() {
	switch {
	case len(b.queue) == 0 && b.lone == nil || b.closed:
	case b.wantsMore:
		wakeWaiters(&b.arrived)
	case !b.delivering:
		b.delivering = true
		ctx := b.openSendContext()
		b.deliveryWG.Go(func() {
			footprint.GrowStack()
			d := delivery[T]{Buffer: b}
			d.run(ctx)
		})
	}
}

// openSendContext returns b.sendCtx. It is created on first use, because many resources never have a message. The
// caller holds b.mu.
func (b *Buffer[T]) openSendContext() context.Context {
	if b.sendCtx == nil {
		b.sendCtx, b.cancelSends = resources.WithCancel(b.held)
	}
	return b.sendCtx
}

// enqueueGap queues g, or merges it into the last element if that is a gap.
func (b *Buffer[T]) enqueueGap(g *gap) {
	if last := len(b.queue) - 1; last >= 0 && b.queue[last].gap != nil {
		b.queue[last].gap.merge(g)
		return
	}
	b.enqueue(&element[T]{gap: g})
}

// findStart returns when the source may have sent the item of e or, for a gap, the first missing message. It returns
// the zero time if that is unknown.
func (b *Buffer[T]) findStart(e *element[T]) time.Time {
	if e.gap != nil {
		return e.gap.From
	}
	if a, ok := b.owner.(accountant[T]); ok {
		return a.Since(&e.item)
	}
	return e.at
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer[T]) dropItem(e *element[T]) *gap {
	b.owner.Dropped(resources.DropBufferFull, 1)
	return &gap{Gap: resources.Gap{From: b.findStart(e), To: e.at}, dropped: 1, seqCount: 1}
}

// dropNewest queues a gap in place of e. It passes on a copy, so that e does not escape to the heap.
func (b *Buffer[T]) dropNewest(e *element[T]) { b.enqueueGap(b.dropItem(new(*e))) }

// dropOldest replaces the oldest queued item and the gaps before it with a single gap. It returns false if no item is
// queued.
func (b *Buffer[T]) dropOldest() bool {
	var merged *gap
	for i := range b.queue {
		e := &b.queue[i]
		g, found := e.gap, e.gap == nil
		if found {
			g = b.dropItem(e)
			b.heldCount--
			b.heldBytes -= int64(b.owner.Size(&e.item))
		}
		if merged != nil {
			merged.merge(g)
			g = merged
		}
		if merged = g; found {
			clear(b.queue[:i+1]) // release the data to the garbage collector
			b.queue[i].gap = g
			b.queue = b.queue[i:]
			return true
		}
	}
	return false
}

// takeBatch waits up to batch.linger for more messages, and dequeues the next batch. An empty result means that the
// queue is empty and the delivery goroutine must exit.
func (b *Buffer[T]) takeBatch(ctx context.Context) []element[T] {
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
	n := min(len(b.queue), b.Sink.spec.Batch.Max) // one batch at a time, so that the owner is notified after each
	batch := b.queue[:n:n]
	b.queue = b.queue[n:]
	if n == 0 {
		b.endDelivery()
	}
	return batch
}

// endDelivery records that the delivery goroutine exits. The caller holds b.mu.
func (b *Buffer[T]) endDelivery() {
	b.queue, b.delivering = nil, false
	b.setFlag(&b.lagging, false)
	wakeWaiters(&b.flushed)
}

// releaseBatch frees the room of a batch that was sent.
func (b *Buffer[T]) releaseBatch(batch []element[T]) {
	b.mu.Lock()
	defer b.mu.Unlock()
	count, size := 0, 0
	for i := range batch {
		if e := &batch[i]; e.gap == nil {
			count, size = count+1, size+b.owner.Size(&e.item)
		}
	}
	clear(batch) // release the data to the garbage collector
	b.freeRoom(count, size)
}

// freeRoom subtracts count messages of the given total size from the buffer's usage. The caller holds b.mu.
func (b *Buffer[T]) freeRoom(count, size int) {
	b.heldCount -= int32(count)
	b.heldBytes -= int64(size)
	b.setFlag(&b.full, b.full && b.isOverHalfFull())
	wakeWaiters(&b.roomFreed)
}

// dropRemaining drops batch and the queue, and marks the Buffer closed. It is called when the claim is lost or
// timeouts.SinkFlush has expired. extra is the number of undelivered messages minus b.heldCount, and since is the start
// of those that are neither in batch nor queued.
func (b *Buffer[T]) dropRemaining(batch []element[T], extra int, since time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, elements := range [][]element[T]{batch, b.queue} {
		for i := range elements { // a gap may begin before the messages that precede it
			since = times.Earlier(since, b.findStart(&elements[i]))
		}
	}
	b.lostSince = &since
	b.owner.Dropped(resources.DropStopped, extra+int(b.heldCount))
	b.heldCount, b.heldBytes, b.closed = 0, 0, true
	b.endDelivery()
	wakeWaiters(&b.roomFreed)
}

// wakeWaiters closes the channel at c, if there is one, and clears it.
func wakeWaiters(c *chan struct{}) {
	if *c != nil {
		close(*c)
		*c = nil
	}
}
