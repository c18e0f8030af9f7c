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

// deliver hands everything to the sink, in order, and ends when nothing is left or ctx ends.
func (b *Buffer[T]) deliver(ctx context.Context) {
	var made []Message
	for batch := b.next(ctx, nil); len(batch) > 0; batch = b.next(ctx, batch) {
		made = b.messages(slices.Grow(made[:0], len(batch)), batch)
		if err := b.send(ctx, made); err != nil {
			b.abandon(batch)
			return
		}
		clear(made)
		b.owner.Sent(b.seq)
	}
}

// send hands messages to the sink. It is no error when the sink gives up on some of them: it has counted them.
func (b *Buffer[T]) send(ctx context.Context, made []Message) error {
	if len(made) == 0 {
		return resources.Cause(ctx)
	}
	err := b.Sink.Send(ctx, made)
	refused := (*RefusedError)(nil)
	if err != nil && !errors.As(err, &refused) {
		return err
	}
	if refused != nil {
		for _, m := range *refused.lost {
			b.reportLost(m.Seq, m.Seq)
		}
	}
	b.judgeSink(len(made), refused)
	return nil
}

// messages appends what the sink is to get of a batch, numbered.
func (b *Buffer[T]) messages(made []Message, batch []element[T]) []Message {
	origin := b.owner.Origin()
	id := append(strconv.AppendInt(make([]byte, 0, 48), origin.Epoch, 10), '-')
	var m Message // it escapes, so it is declared once
	for i := range batch {
		e := &batch[i]
		m = origin
		if e.gap != nil {
			b.reportLost(b.seq+1, b.seq+e.gap.numbers)
			b.seq += e.gap.numbers
			if g := e.gap.told(); b.owner.Missed(g) {
				tell(&m, g, b.seq)
				made = append(made, m)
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
			made = append(made, m)
		}
	}
	return made
}

// Pass hands a gap (if not nil) and items to the sink, and returns when the sink has them or the run is over. It is for
// resources that can read again what the sink has not taken, and so need no buffer: they use neither Push nor Note.
func (b *Buffer[T]) Pass(ctx context.Context, g *resources.Gap, items []T) error {
	batch := make([]element[T], 0, len(items)+1)
	if g != nil {
		batch = append(batch, element[T]{gap: &gap{Gap: *g, numbers: 1}})
	}
	now := time.Now()
	for _, item := range items {
		batch = append(batch, element[T]{item: item, at: now})
	}
	return b.send(ctx, b.messages(make([]Message, 0, len(batch)), batch))
}

// next frees the room of what was delivered, waits for batch.linger if the sink takes batches, and returns what is
// there by then. An empty answer means that nothing is left.
func (b *Buffer[T]) next(ctx context.Context, delivered []element[T]) []element[T] {
	if waiting, enough := b.release(delivered); enough != nil {
		b.Sink.Linger(ctx, waiting, enough)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.enough = nil
	n := min(len(b.waiting), b.Sink.of.Batch.Max) // one batch at a time, so that the owner learns of each when the sink has it
	batch := b.waiting[:n:n]
	b.waiting = b.waiting[n:]
	if n == 0 {
		b.waiting, b.cut = nil, nil
	}
	return batch
}

// release frees the room of what was delivered. It returns how many items wait, and a channel that is closed when there
// are enough for a batch, or little room is left; nil: don't wait for more.
func (b *Buffer[T]) release(delivered []element[T]) (waiting int, enough <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range delivered {
		if e := &delivered[i]; e.gap == nil {
			b.held--
			b.bytes -= int64(b.owner.Size(&e.item))
		}
	}
	clear(delivered) // let go of the data
	b.setFull(b.full && b.crowded())
	b.wake()
	if b.Sink.of.Batch.Linger > 0 && !b.crowded() && !b.closed {
		b.enough = make(chan struct{})
	}
	return len(b.waiting), b.enough
}

// hurry ends the wait for a full batch.
func (b *Buffer[T]) hurry() {
	if b.enough != nil {
		close(b.enough)
		b.enough = nil
	}
}

// wake lets every push that waits for room try again.
func (b *Buffer[T]) wake() {
	if b.room != nil {
		close(b.room)
		b.room = nil
	}
}

// abandon drops a batch and everything after it: the claim is lost, or the time to deliver is over.
func (b *Buffer[T]) abandon(batch []element[T]) {
	since := batch[0].since()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lost = &since
	b.owner.Dropped(resources.DropStopped, int(b.held))
	b.waiting, b.held, b.bytes, b.cut, b.closed = nil, 0, 0, nil, true
	b.wake()
}

// gap stands in a Buffer for messages that are missing at that place.
type gap struct {
	resources.Gap // the reason is that of what was noted; empty: nothing was

	dropped int    // messages, for want of room
	numbers uint64 // that it stands for: of those, and one for each that was noted
}

// add merges the next gap into this one, when no message lies between them.
func (g *gap) add(next *gap) {
	g.To = next.To
	g.Reason = cmp.Or(g.Reason, next.Reason)
	g.dropped += next.dropped
	g.numbers += next.numbers
}

// told is the gap as the receiver gets it.
func (g *gap) told() resources.Gap {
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

// tell completes the message that tells a receiver of a gap.
func tell(m *Message, g resources.Gap, seq uint64) {
	m.ID = fmt.Sprintf("gap-%d-%d", m.Epoch, seq)
	m.Type = fill("drm.{kind}.gap", *m)
	m.Time = g.To
	m.Seq = seq
	m.Data, _ = resources.EncodeJSON(g) // two times and a text: never fails
}

// Show sets the state of the connection. Trouble with the sink or with expressions shows only while the connection is
// fine.
func (b *Buffer[T]) Show(c cluster.Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shows = c
	b.report()
}

// ShowTrying shows that the connection is being made. why is the reason if that takes long; with nil, the last trouble
// stays until the attempt ends.
func (b *Buffer[T]) ShowTrying(state string, why error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shows.State, b.shows.NextTry = state, time.Time{}
	if why != nil {
		b.shows.Err = why
	}
	b.report()
}

// uselessAfter is how long every message must have been dropped before people are told. It is usual that expressions
// fail on some of them, which are of another sort.
const uselessAfter = time.Minute

// dropStreak tracks whether every message is dropped, from the first one on or for a while. Only the goroutine that
// delivers uses it, except for shown, which the buffer's mutex protects.
type dropStreak struct {
	since *time.Time // since when every message was dropped; nil: the last one was not
	shown error      // why; nil: people are not told
}

// ever is the since of a dropStreak before the first message, so that it shows at once if that is dropped.
var ever time.Time

// Judge is called with the result of the spec's expressions for each message, by one goroutine at a time. A message on
// which they fail is dropped and counted. When they fail on every message, the resource's status says so until they
// work again.
func (b *Buffer[T]) Judge(err error) {
	if err != nil {
		b.owner.Dropped(resources.DropExpression, 1)
		err = fmt.Errorf("all that comes in is dropped: %w", err)
	}
	b.noteDrop(&b.useless, err)
}

// noteDrop records why a message was dropped; nil: it was not.
func (b *Buffer[T]) noteDrop(w *dropStreak, err error) {
	switch {
	case err == nil && w.since == nil:
		return
	case err == nil:
		w.since = nil
	case w.since == nil:
		w.since = new(time.Now())
		return
	case time.Since(*w.since) < uselessAfter:
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if (err == nil) != (w.shown == nil) {
		w.shown = err
		b.report()
	}
}

// refusedAgain is how often at the most a resource says that its sink refuses messages.
const refusedAgain = 10 * time.Minute

// judgeSink records how many messages of a batch the sink has refused, and why. They are lost, so the owner logs it now
// and then. When the sink refuses every message, the resource's status says so.
func (b *Buffer[T]) judgeSink(sent int, refused *RefusedError) {
	if refused != nil && (b.complained == nil || time.Since(*b.complained) >= refusedAgain) {
		b.complained = new(time.Now())
		b.owner.Refused(refused)
	}
	if refused == nil || refused.Messages < sent {
		b.noteDrop(&b.refused, nil)
		return
	}
	b.noteDrop(&b.refused, fmt.Errorf("the sink refuses all that is sent: %w", refused.Err))
}

// tried records the result of an attempt to send.
func (b *Buffer[T]) tried(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || b.failed != nil {
		b.failed = err
		b.report()
	}
}

// setFull records whether there is too little room. The caller holds the lock, as does that of report.
func (b *Buffer[T]) setFull(full bool) {
	if b.full != full {
		b.full = full
		b.report()
	}
}

func (b *Buffer[T]) report() {
	c := b.shows
	if c.State == resources.StateConnected {
		switch {
		case b.failed != nil:
			c.State, c.Err = resources.StateSinkBlocked, b.failed
		case b.full:
			c.State, c.Err = resources.StateSinkBlocked, ErrFull
		default:
			c.Err = cmp.Or(c.Err, b.useless.shown, b.refused.shown)
		}
	}
	b.owner.Report(c)
}
