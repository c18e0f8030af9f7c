package sink

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/resources"
)

// BufferSpec is the "buffer" field of a resource's spec.
type BufferSpec struct {
	MaxMessages int            `json:"max_messages" min:"1" max:"1000000"`
	MaxBytes    resources.Size `json:"max_bytes" min:"1B" max:"1GiB"`
	OnFull      string         `json:"on_full" oneof:"block drop_oldest drop_newest disconnect"`
}

// What to do with a message when the buffer is full.
const (
	FullBlock      = "block"       // wait until there is room: whoever pushes reads no more
	FullDropOldest = "drop_oldest" // make room
	FullDropNewest = "drop_newest" // leave it out
	FullDisconnect = "disconnect"  // leave it out; whoever has pushed it hangs up and connects again later
)

// Owner is a resource as its Buffer sees it. None of its methods may push, and none may block while the Buffer is
// locked.
type Owner[T any] interface {
	Size(*T) int                       // bytes that an item takes while it waits
	Origin() Message                   // Source, Epoch and Node, the same for all
	Fill(*Message, *T) bool            // completes the message; false: the sink doesn't get it
	Missed(resources.Gap) bool         // is told of a gap; false: the sink is not told of it
	Dropped(reason string, number int) // counts, and does nothing else: the Buffer may be locked
	Refused(*RefusedError)             // logs what the sink refuses; called now and then
	Report(cluster.Condition)          // tells people how the resource is, and does nothing else: the Buffer is locked
	Sent(seq uint64)                   // all messages up to this one are delivered or given up
}

// lossTracker is implemented by an Owner that acknowledges messages.
type lossTracker interface {
	// Lost receives the numbers of messages that the buffer dropped or the sink gave up, before Sent passes them.
	Lost(first, last uint64)
}

func (b *Buffer[T]) reportLost(first, last uint64) {
	if tracker, ok := b.owner.(lossTracker); ok {
		tracker.Lost(first, last)
	}
}

// Buffer lies between a connection and the sink of one resource, so that the connection is read on while the sink is
// slow. It outlives connections. Messages count as held until the sink has them. The goroutine that delivers lives only
// while there is something to deliver, since most resources are idle.
//
// When the run ends, what waits is delivered at once, while the claim is held and for half a second at most. The next
// run is told since when messages are missing that were not delivered by then.
//
// Messages are numbered as they are delivered. Dropped messages and gaps have numbers too, so a receiver sees that
// something is missing; the message of the gap says from when to when.
type Buffer[T any] struct {
	Sink  Sink // where it all goes, from Open to Close
	spec  *BufferSpec
	owner Owner[T]
	right context.Context // ends with the claim, and with it the right to send
	seq   uint64          // of the last message; only the goroutine that delivers uses it

	useless    dropStreak // what expressions drop
	refused    dropStreak // what the sink refuses; only the goroutine that delivers uses it, and
	complained *time.Time // when the owner last logged that; nil: never

	mu      sync.Mutex
	waiting []element[T]
	bytes   int64 // of the messages that are held
	held    int32 // messages, waiting or taken: gaps don't count
	closed  bool
	full    bool              // a message had no room, and since then more than half has been in use
	room    chan struct{}     // closed when there is room again; nil: nobody waits
	enough  chan struct{}     // closed when there is enough for a batch; nil: nobody waits
	cut     func()            // interrupts the delivering goroutine; nil: there is none
	lost    *time.Time        // since when messages are missing that the end of the run has dropped; nil: none are
	failed  error             // why the last attempt to send failed; nil: it did not
	waited  *time.Time        // when a push last had to wait for room; nil: none had to
	shows   cluster.Condition // of the connection
	joined  sync.WaitGroup
}

// element is an item, or a gap in the place of some.
type element[T any] struct {
	item T
	at   time.Time
	gap  *gap
}

// since is when the element came in, or, for a gap, when the first missing message did; the zero time if nobody knows.
func (e *element[T]) since() time.Time {
	if e.gap != nil {
		return e.gap.From
	}
	return e.at
}

// parting is how long the sink may take, at most, for what waits when the run ends. The next holder can't start before,
// and a runner has a second to stop.
const parting = 500 * time.Millisecond

// ErrFull tells that a message was left out for want of room.
var ErrFull = errors.New("the sink is too slow: the buffer is full (buffer.on_full)")

var errClosed = errors.New("the run is over")

// Open opens the sink that a spec describes, and must be called first. The trouble that an earlier run had is shown
// until the first attempt to send.
func (b *Buffer[T]) Open(set *Set, to Spec, spec *BufferSpec, c cluster.Claim, owner Owner[T]) {
	b.spec, b.owner, b.right = spec, owner, c.Held
	b.useless.since, b.refused.since = &ever, &ever
	if c.Past != nil && c.Past.Attempts > 0 {
		b.shows.Err, b.shows.Attempts = c.Past.Err, c.Past.Attempts
	}
	b.Sink = set.Open(to, b.tried)
}

// Push adds an item. When there is no room it does what buffer.on_full says, which may be to wait. Once ctx, that of
// the run, has ended, the item is kept although there is no room, since hardly any will follow. An error says why the
// item was not kept: ErrFull, or that the Buffer is closed.
func (b *Buffer[T]) Push(ctx context.Context, item T) error {
	e := element[T]{item: item, at: time.Now()}
	for {
		room, err := b.offer(ctx, &e)
		if room == nil {
			return err
		}
		select {
		case <-room:
		case <-ctx.Done():
		}
		b.mu.Lock()
		b.waited = new(time.Now())
		b.mu.Unlock()
	}
}

// Note adds a gap. There is always room for one, because gaps between the same two messages become one.
func (b *Buffer[T]) Note(g resources.Gap) { b.NoteWithin(g, 0) }

// NoteWithin does as Note, for a node that has more urgent work: the gap waits for so long, unless a message follows
// it or the Buffer is closed before.
func (b *Buffer[T]) NoteWithin(g resources.Gap, wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return
	}
	b.miss(&gap{Gap: g, numbers: 1})
	if wait == 0 {
		b.start()
		return
	}
	time.AfterFunc(wait, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.start()
	})
}

// Waited returns when a push last had to wait for room; zero: none ever had to.
func (b *Buffer[T]) Waited() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waited == nil {
		return time.Time{}
	}
	return *b.waited
}

// Close delivers what waits and closes the sink. What is pushed later is dropped and counted as "stopped". heard is the
// time up to which everything that the server sent has been pushed; the zero time if nobody knows. The next run begins
// its gap there, or earlier if something was dropped here. nil: the next run finds out by itself what is missing.
func (b *Buffer[T]) Close(heard *time.Time) {
	b.mu.Lock()
	b.start()
	b.closed = true
	b.hurry()
	if b.cut != nil {
		patience := parting
		if b.failed != nil {
			patience = 0 // the sink has just refused or not answered, and the next holder waits
		}
		defer time.AfterFunc(patience, b.cut).Stop()
	}
	b.mu.Unlock()
	b.joined.Wait()
	b.Sink.Close()
	if heard == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.lost != nil && b.lost.Before(*heard) {
		heard = b.lost
	}
	b.shows.Complete = heard
	b.report()
}

// offer adds an item, or drops one, or returns what to wait for.
func (b *Buffer[T]) offer(ctx context.Context, e *element[T]) (room chan struct{}, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = slices.Grow(b.waiting, 1)
	spare := append(b.waiting, *e) //nolint:gocritic // Size makes its argument escape, and this slot is on the heap already
	size := int64(b.owner.Size(&spare[len(b.waiting)].item))
	for !b.closed && !b.fits(size) && ctx.Err() == nil {
		b.setFull(true)
		switch {
		case b.spec.OnFull == FullBlock:
			if b.room == nil {
				b.room = make(chan struct{})
			}
			return b.room, nil
		case b.spec.OnFull == FullDropOldest && b.dropOldest():
		default:
			b.miss(b.drop(e))
			return nil, ErrFull
		}
	}
	if b.closed {
		b.owner.Dropped(resources.DropStopped, 1)
		return nil, errClosed
	}
	b.held++
	b.bytes += size
	b.add(*e)
	b.start()
	return nil, nil
}

// fits tells whether there is room. An empty buffer takes anything: what is too long for it would wait for ever.
func (b *Buffer[T]) fits(size int64) bool {
	return b.held == 0 || int(b.held) < b.spec.MaxMessages && b.bytes+size <= int64(b.spec.MaxBytes)
}

// crowded tells whether more than half of the buffer is full.
func (b *Buffer[T]) crowded() bool {
	return 2*int(b.held) > b.spec.MaxMessages || 2*b.bytes > int64(b.spec.MaxBytes)
}

func (b *Buffer[T]) add(e element[T]) {
	if b.waiting = append(b.waiting, e); len(b.waiting) >= b.Sink.of.Batch.Max || b.crowded() {
		b.hurry()
	}
}

// start sees to it that what waits is being delivered.
func (b *Buffer[T]) start() {
	if b.cut == nil && len(b.waiting) > 0 && !b.closed {
		ctx, cut := resources.WithCancel(b.right)
		b.cut = cut
		b.joined.Go(func() {
			defer cut()
			footprint.GrowStack()
			b.deliver(ctx)
		})
	}
}

// miss adds a gap, or extends the one before it if no message lies between them.
func (b *Buffer[T]) miss(g *gap) {
	if last := len(b.waiting) - 1; last >= 0 && b.waiting[last].gap != nil {
		b.waiting[last].gap.add(g)
		return
	}
	b.add(element[T]{gap: g})
}

// drop counts an item for which there is no room, and returns the gap that it leaves.
func (b *Buffer[T]) drop(e *element[T]) *gap {
	b.owner.Dropped(resources.DropBufferFull, 1)
	return &gap{Gap: resources.Gap{From: e.at, To: e.at}, dropped: 1, numbers: 1}
}

// dropOldest replaces the first item, and all gaps around it, by one gap. It returns false if no item waits.
func (b *Buffer[T]) dropOldest() bool {
	var before *gap
	for i := range b.waiting {
		e := &b.waiting[i]
		g, found := e.gap, e.gap == nil
		if found {
			g = b.drop(e)
			b.held--
			b.bytes -= int64(b.owner.Size(&e.item))
		}
		if before != nil {
			before.add(g)
			g = before
		}
		if before = g; found {
			clear(b.waiting[:i+1]) // let go of the data
			b.waiting[i].gap = g
			b.waiting = b.waiting[i:]
			return true
		}
	}
	return false
}
