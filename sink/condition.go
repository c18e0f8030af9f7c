package sink

import (
	"cmp"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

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
