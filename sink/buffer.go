package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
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
	Dropped(reason string, number int) // must only count: the Buffer may be locked
	Refused(*RefusedError)             // logs messages that the sink refused; calls are rate limited
	Report(cluster.Condition)          // must only publish the resource's condition: the Buffer is locked
	Sent(seq uint64)                   // is notified that all messages up to seq are delivered or abandoned
}

// lossTracker is implemented by an Owner that acknowledges messages.
type lossTracker interface {
	// Lost receives the sequence numbers of messages that the buffer dropped or the sink abandoned. It is called before
	// Sent covers those numbers.
	Lost(first, last uint64)
}

// reportLost passes a range of lost sequence numbers to the owner, if the owner is a lossTracker.
func (b *Buffer[T]) reportLost(first, last uint64) {
	if tracker, ok := b.owner.(lossTracker); ok {
		tracker.Lost(first, last)
	}
}

// Buffer queues messages between a connection and the sink of one resource, so that reading continues while the sink is
// slow. A Buffer outlives reconnects. A message counts against the limits until the sink has accepted it. The delivery
// goroutine runs only while the queue is not empty, because most resources are idle.
//
// When the run ends, Close flushes the queue while the claim is still held, for at most half a second. If messages
// remain undelivered, the next run learns the time at which they begin.
//
// Messages get their sequence numbers on delivery. Dropped messages and gaps consume numbers too, so a receiver can
// detect a loss. The gap message gives the time range of the loss.
type Buffer[T any] struct {
	Sink    Sink // the destination; valid from Open to Close
	spec    *BufferSpec
	owner   Owner[T]
	sendCtx context.Context // ends with the claim; nothing may be sent afterwards
	seq     uint64          // last sequence number; used only by the delivery goroutine

	exprDrops       dropStreak // messages dropped by failing expressions
	sinkDrops       dropStreak // messages refused by the sink; used only by the delivery goroutine
	refusalLoggedAt *time.Time // last call of Owner.Refused, or nil; used only by the delivery goroutine

	mu             sync.Mutex
	queue          []element[T]
	heldBytes      int64 // total size of the messages in heldCount
	heldCount      int32 // messages queued or being sent, excluding gaps
	closed         bool
	full           bool              // a message did not fit, and usage has stayed above half since
	roomFreed      chan struct{}     // closed when room is freed; nil if no Push is blocked
	batchReady     chan struct{}     // closed to end the linger; nil if delivery is not lingering
	cancelDelivery func()            // cancels the delivery goroutine; nil if none is running
	lostSince      *time.Time        // start of the messages dropped at the end of the run, or nil
	sendErr        error             // error of the last send attempt, or nil
	blockedAt      *time.Time        // when a Push last waited for room, or nil
	connCondition  cluster.Condition // condition of the connection, as set by Show
	deliveryWG     sync.WaitGroup
}

// element is an entry of the queue: an item, or a gap that stands for missing items.
type element[T any] struct {
	item T
	at   time.Time
	gap  *gap
}

// startTime returns the arrival time of the item or, for a gap, of the first missing message. It returns the zero time
// if that is unknown.
func (e *element[T]) startTime() time.Time {
	if e.gap != nil {
		return e.gap.From
	}
	return e.at
}

// closeFlushTimeout limits how long Close waits for the sink to accept the queued messages. The next holder cannot
// start until then, and a runner has one second to stop.
const closeFlushTimeout = 500 * time.Millisecond

// ErrFull is returned by Push when it drops the new message because the buffer is full.
var ErrFull = errors.New("the sink is too slow: the buffer is full (buffer.on_full)")

var errClosed = errors.New("the run has ended")

// Open opens the sink described by to. It must be called before any other method. An error inherited from the previous
// run stays in the condition until the first send attempt.
func (b *Buffer[T]) Open(set *Set, to Spec, spec *BufferSpec, c cluster.Claim, owner Owner[T]) {
	b.spec, b.owner, b.sendCtx = spec, owner, c.Held
	b.exprDrops.since, b.sinkDrops.since = &streakOrigin, &streakOrigin
	if c.Past != nil && c.Past.Attempts > 0 {
		b.connCondition.Err, b.connCondition.Attempts = c.Past.Err, c.Past.Attempts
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
func (b *Buffer[T]) Note(g resources.Gap) { b.NoteWithin(g, 0) }

// NoteWithin is like Note, but delays delivery of the gap by up to wait, for a node that has more urgent work. The gap
// is delivered earlier if a message follows it or the Buffer is closed.
func (b *Buffer[T]) NoteWithin(g resources.Gap, wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.enqueueGap(&gap{Gap: g, seqCount: 1})
	if wait == 0 {
		b.startDelivery()
		return
	}
	time.AfterFunc(wait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.startDelivery()
	})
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
	b.endLinger()
	if b.cancelDelivery != nil {
		timeout := closeFlushTimeout
		if b.sendErr != nil {
			timeout = 0 // the last attempt failed, so do not keep the next holder waiting
		}
		defer time.AfterFunc(timeout, b.cancelDelivery).Stop()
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
	b.queue = slices.Grow(b.queue, 1)
	spare := append(b.queue, *e) //nolint:gocritic // Size makes its argument escape, and this slot is on the heap already
	size := int64(b.owner.Size(&spare[len(b.queue)].item))
	for !b.closed && !b.hasRoom(size) && ctx.Err() == nil {
		b.setFull(true)
		switch {
		case b.spec.OnFull == FullBlock:
			if b.roomFreed == nil {
				b.roomFreed = make(chan struct{})
			}
			return b.roomFreed, nil
		case b.spec.OnFull == FullDropOldest && b.dropOldest():
		default:
			b.enqueueGap(b.dropItem(e))
			return nil, ErrFull
		}
	}
	if b.closed {
		b.owner.Dropped(resources.DropStopped, 1)
		return nil, errClosed
	}
	b.heldCount++
	b.heldBytes += size
	b.enqueue(*e)
	b.startDelivery()
	return nil, nil
}

// hasRoom reports whether a message of the given size fits. An empty buffer accepts any size, because an oversized
// message would otherwise block forever.
func (b *Buffer[T]) hasRoom(size int64) bool {
	return b.heldCount == 0 || int(b.heldCount) < b.spec.MaxMessages && b.heldBytes+size <= int64(b.spec.MaxBytes)
}

// isOverHalfFull reports whether more than half of the message or byte limit is in use.
func (b *Buffer[T]) isOverHalfFull() bool {
	return 2*int(b.heldCount) > b.spec.MaxMessages || 2*b.heldBytes > int64(b.spec.MaxBytes)
}

// enqueue appends e to the queue, and ends the linger if a batch is complete or the buffer is over half full.
func (b *Buffer[T]) enqueue(e element[T]) {
	b.queue = append(b.queue, e)
	if len(b.queue) >= b.Sink.spec.Batch.Max || b.isOverHalfFull() {
		b.endLinger()
	}
}

// startDelivery starts the delivery goroutine if the queue is not empty and none is running. The caller holds b.mu.
func (b *Buffer[T]) startDelivery() {
	if b.cancelDelivery == nil && len(b.queue) > 0 && !b.closed {
		ctx, cancel := resources.WithCancel(b.sendCtx)
		b.cancelDelivery = cancel
		b.deliveryWG.Go(func() {
			defer cancel()
			footprint.GrowStack()
			b.deliver(ctx)
		})
	}
}

// enqueueGap queues g, or merges it into the last element if that is a gap.
func (b *Buffer[T]) enqueueGap(g *gap) {
	if last := len(b.queue) - 1; last >= 0 && b.queue[last].gap != nil {
		b.queue[last].gap.merge(g)
		return
	}
	b.enqueue(element[T]{gap: g})
}

// dropItem counts e as dropped because the buffer is full, and returns the gap that replaces it.
func (b *Buffer[T]) dropItem(e *element[T]) *gap {
	b.owner.Dropped(resources.DropBufferFull, 1)
	return &gap{Gap: resources.Gap{From: e.at, To: e.at}, dropped: 1, seqCount: 1}
}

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

// deliver sends the queue to the sink, in order, until the queue is empty or ctx ends.
func (b *Buffer[T]) deliver(ctx context.Context) {
	var messages []Message
	for batch := b.nextBatch(ctx, nil); len(batch) > 0; batch = b.nextBatch(ctx, batch) {
		messages = b.appendMessages(slices.Grow(messages[:0], len(batch)), batch)
		if err := b.send(ctx, messages); err != nil {
			b.dropRemaining(batch)
			return
		}
		clear(messages)
		b.owner.Sent(b.seq)
	}
}

// send passes messages to the sink. Messages that the sink abandons are not an error, because the sink has counted
// them.
func (b *Buffer[T]) send(ctx context.Context, messages []Message) error {
	if len(messages) == 0 {
		return resources.Cause(ctx)
	}
	err := b.Sink.Send(ctx, messages)
	refused := (*RefusedError)(nil)
	if err != nil && !errors.As(err, &refused) {
		return err
	}
	if refused != nil {
		for _, m := range *refused.lost {
			b.reportLost(m.Seq, m.Seq)
		}
	}
	b.recordRefusals(len(messages), refused)
	return nil
}

// appendMessages converts the items and gaps of batch into numbered messages and appends them to messages.
func (b *Buffer[T]) appendMessages(messages []Message, batch []element[T]) []Message {
	origin := b.owner.Origin()
	id := append(strconv.AppendInt(make([]byte, 0, 48), origin.Epoch, 10), '-')
	var m Message // escapes to the heap, so it is declared outside the loop
	for i := range batch {
		e := &batch[i]
		m = origin
		if e.gap != nil {
			b.reportLost(b.seq+1, b.seq+e.gap.seqCount)
			b.seq += e.gap.seqCount
			if g := e.gap.toReport(); b.owner.Missed(g) {
				fillGapMessage(&m, g, b.seq)
				messages = append(messages, m)
			}
			continue
		}
		m.Time = e.at
		if b.owner.Fill(&m, &e.item) {
			b.seq++
			m.Seq = b.seq
			if m.ID == "" {
				m.ID = string(strconv.AppendUint(id, m.Seq, 10))
			}
			messages = append(messages, m)
		}
	}
	return messages
}

// Pass sends the gap g, if not nil, and items directly to the sink. It returns when the sink has accepted them or ctx
// ends. Pass is for resources that can read undelivered messages again and so need no queue; they must not use Push or
// Note.
func (b *Buffer[T]) Pass(ctx context.Context, g *resources.Gap, items []T) error {
	batch := make([]element[T], 0, len(items)+1)
	if g != nil {
		batch = append(batch, element[T]{gap: &gap{Gap: *g, seqCount: 1}})
	}
	now := time.Now()
	for _, item := range items {
		batch = append(batch, element[T]{item: item, at: now})
	}
	return b.send(ctx, b.appendMessages(make([]Message, 0, len(batch)), batch))
}

// nextBatch releases the delivered batch, waits up to batch.linger for more messages, and dequeues the next batch. An
// empty result means that the queue is empty and the delivery goroutine must exit.
func (b *Buffer[T]) nextBatch(ctx context.Context, delivered []element[T]) []element[T] {
	if waiting, enough := b.releaseBatch(delivered); enough != nil {
		b.Sink.Linger(ctx, waiting, enough)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.batchReady = nil
	n := min(len(b.queue), b.Sink.spec.Batch.Max) // one batch at a time, so that the owner is notified after each
	batch := b.queue[:n:n]
	b.queue = b.queue[n:]
	if n == 0 {
		b.queue, b.cancelDelivery = nil, nil
	}
	return batch
}

// releaseBatch frees the room of the delivered elements. It returns the queue length and, if delivery should linger, a
// channel that is closed when a batch is complete or the buffer is over half full.
func (b *Buffer[T]) releaseBatch(delivered []element[T]) (waiting int, enough <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range delivered {
		if e := &delivered[i]; e.gap == nil {
			b.heldCount--
			b.heldBytes -= int64(b.owner.Size(&e.item))
		}
	}
	clear(delivered) // release the data to the garbage collector
	b.setFull(b.full && b.isOverHalfFull())
	b.wakePushers()
	if b.Sink.spec.Batch.Linger > 0 && !b.isOverHalfFull() && !b.closed {
		b.batchReady = make(chan struct{})
	}
	return len(b.queue), b.batchReady
}

// endLinger ends the wait for a full batch. The caller holds b.mu.
func (b *Buffer[T]) endLinger() {
	if b.batchReady != nil {
		close(b.batchReady)
		b.batchReady = nil
	}
}

// wakePushers wakes every Push that is blocked on a full buffer. The caller holds b.mu.
func (b *Buffer[T]) wakePushers() {
	if b.roomFreed != nil {
		close(b.roomFreed)
		b.roomFreed = nil
	}
}

// dropRemaining drops batch and the rest of the queue and marks the Buffer closed. It is called when the claim is lost
// or closeFlushTimeout has expired.
func (b *Buffer[T]) dropRemaining(batch []element[T]) {
	since := batch[0].startTime()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lostSince = &since
	b.owner.Dropped(resources.DropStopped, int(b.heldCount))
	b.queue, b.heldCount, b.heldBytes, b.cancelDelivery, b.closed = nil, 0, 0, nil, true
	b.wakePushers()
}

// gap marks the place of missing messages in a Buffer's queue.
type gap struct {
	resources.Gap // Reason is that of the first gap passed to Note, or empty

	dropped  int    // messages dropped because the buffer was full
	seqCount uint64 // sequence numbers consumed: one per dropped message and per call of Note
}

// merge extends g to cover next, the gap that directly follows it.
func (g *gap) merge(next *gap) {
	g.To = next.To
	g.Reason = cmp.Or(g.Reason, next.Reason)
	g.dropped += next.dropped
	g.seqCount += next.seqCount
}

// toReport returns the gap as the receiver sees it: in UTC, with the number of dropped messages in the reason.
func (g *gap) toReport() resources.Gap {
	t := g.Gap
	if g.dropped > 0 {
		t.Reason = fmt.Sprintf("the sink is too slow: %d dropped (buffer.on_full)", g.dropped)
		if g.Reason != "" {
			t.Reason = g.Reason + "; " + t.Reason
		}
	}
	t.From, t.To = t.From.UTC(), t.To.UTC()
	return t
}

// fillGapMessage turns m into the message that notifies a receiver of the gap g.
func fillGapMessage(m *Message, g resources.Gap, seq uint64) {
	m.ID = fmt.Sprintf("gap-%d-%d", m.Epoch, seq)
	m.Type = expandName("drm.{kind}.gap", *m)
	m.Time = g.To
	m.Seq = seq
	m.Data, _ = resources.EncodeJSON(g) // cannot fail for two times and a string
}

// Show sets the condition of the connection. Errors of the sink or of expressions are reported only while the state is
// connected.
func (b *Buffer[T]) Show(c cluster.Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.connCondition = c
	b.reportCondition()
}

// ShowTrying reports that a connection attempt is in progress. reason explains an attempt that is taking long. If
// reason is nil, the previous error stays visible until the attempt ends.
func (b *Buffer[T]) ShowTrying(state string, reason error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.connCondition.State, b.connCondition.NextTry = state, time.Time{}
	if reason != nil {
		b.connCondition.Err = reason
	}
	b.reportCondition()
}

// dropStreakDelay is how long every message must have been dropped before the status reports it. It is normal for
// expressions to fail on some messages, such as those of another type.
const dropStreakDelay = time.Minute

// dropStreak tracks an unbroken series of dropped messages. Only the delivery goroutine uses it, except for
// reportedErr, which Buffer.mu protects.
type dropStreak struct {
	since       *time.Time // start of the series; nil if the last message was not dropped
	reportedErr error      // error shown in the status, or nil
}

// streakOrigin is the initial dropStreak.since. It lies far in the past, so that a drop of the very first message is
// reported immediately.
var streakOrigin time.Time

// Judge records the result of evaluating the spec's expressions on one message. A non-nil err counts the message as
// dropped. If the expressions fail on every message, the resource's status reports the error until they succeed again.
// Judge must not be called concurrently.
func (b *Buffer[T]) Judge(err error) {
	if err != nil {
		b.owner.Dropped(resources.DropExpression, 1)
		err = fmt.Errorf("every message is dropped: %w", err)
	}
	b.updateStreak(&b.exprDrops, err)
}

// updateStreak extends streak if err is not nil and ends it otherwise. It puts err in the status once the streak has
// lasted dropStreakDelay, and clears it when the streak ends.
func (b *Buffer[T]) updateStreak(streak *dropStreak, err error) {
	switch {
	case err == nil && streak.since == nil:
		return
	case err == nil:
		streak.since = nil
	case streak.since == nil:
		streak.since = new(time.Now())
		return
	case time.Since(*streak.since) < dropStreakDelay:
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if (err == nil) != (streak.reportedErr == nil) {
		streak.reportedErr = err
		b.reportCondition()
	}
}

// refusalLogInterval is the minimum time between two log messages of a resource about refused messages.
const refusalLogInterval = 10 * time.Minute

// recordRefusals records the outcome of sending a batch of sent messages; refused is nil if the sink accepted all.
// Refused messages are lost, so the owner logs them, at most once per refusalLogInterval. If the sink refuses every
// message, the resource's status reports it.
func (b *Buffer[T]) recordRefusals(sent int, refused *RefusedError) {
	if refused != nil && (b.refusalLoggedAt == nil || time.Since(*b.refusalLoggedAt) >= refusalLogInterval) {
		b.refusalLoggedAt = new(time.Now())
		b.owner.Refused(refused)
	}
	if refused == nil || refused.Messages < sent {
		b.updateStreak(&b.sinkDrops, nil)
		return
	}
	b.updateStreak(&b.sinkDrops, fmt.Errorf("the sink refuses every message: %w", refused.Err))
}

// recordAttempt records the result of a send attempt and updates the condition.
func (b *Buffer[T]) recordAttempt(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || b.sendErr != nil {
		b.sendErr = err
		b.reportCondition()
	}
}

// setFull sets b.full and reports the condition if it changed. The caller holds b.mu.
func (b *Buffer[T]) setFull(full bool) {
	if b.full != full {
		b.full = full
		b.reportCondition()
	}
}

// reportCondition combines the connection's condition with errors of the sink, the buffer and the expressions, and
// passes the result to the owner. The caller holds b.mu.
func (b *Buffer[T]) reportCondition() {
	c := b.connCondition
	if c.State == resources.StateConnected {
		switch {
		case b.sendErr != nil:
			c.State, c.Err = resources.StateSinkBlocked, b.sendErr
		case b.full:
			c.State, c.Err = resources.StateSinkBlocked, ErrFull
		default:
			c.Err = cmp.Or(c.Err, b.exprDrops.reportedErr, b.sinkDrops.reportedErr)
		}
	}
	b.owner.Report(c)
}
