package httppoll

import (
	"slices"
	"time"

	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// A poll can't be sure that it could read a message again. Some servers, such as Telegram's, forget what a cursor has
// passed as soon as they are sent that cursor, and a server without one may list an item only once. So:
//
//   - While the sink rejects messages, polls repeat the cursor from before them, and send no later one as a page token.
//     A later item in such a response shows whether they are bad (see sink.Buffer).
//   - If that brings nothing new, the response may be full, and bad messages would block the feed. So a poll passes
//     them after a wait that grows with their number. They still wait for the sink, and only a stop can lose them.
//   - A sink that has never accepted a message is probably misconfigured, and the edit that corrects it is a stop. So
//     for such a sink, a poll passes only single messages, and ever more slowly.
//   - The same holds for messages that an expression has failed on, except that they don't wait for the sink.
//   - The next run learns of the unsettled messages that the server may have forgotten (leftovers.go).

const (
	// stuckAfter is how long one rejected message holds the cursor back; see backlog.isStuck.
	stuckAfter = 5 * time.Second
	// holdInterval is the shortest interval of polls that repeat a cursor. A long poll would otherwise return at once.
	holdInterval = time.Second
	// maxBacklog is more than a sink keeps waiting. Older messages have been dropped and counted, and wait for their
	// gap.
	maxBacklog = 2 * batchSize
)

// backlog holds the messages of polls that are not settled. The zero value is empty.
type backlog struct {
	messages      []unsettledMessage // in order
	sinkHasWorked bool               // the sink has accepted a message in this run, or with the same settings in an earlier one

	// These describe the cursor of the last request.
	cursor    string
	queued    int       // the messages since the last page that was settled
	heldSince time.Time // when it was first repeated or last had a new message, or zero
	hasGrown  bool      // a repeated request has had a new message
}

// unsettledMessage is an element of a backlog.
type unsettledMessage struct {
	queuedItem
	holdsCursor bool // no request may have a cursor beyond the message
	mayVanish   bool // the server may have forgotten the message
	hasFailed   bool // the sink gets only a gap
}

// add records a queued message. holdsCursor means that the cursor is to keep the message at the server.
func (b *backlog) add(m queuedItem, holdsCursor bool) {
	b.messages = append(b.messages, unsettledMessage{queuedItem: m, holdsCursor: holdsCursor, mayVanish: !holdsCursor})
	b.messages = b.messages[max(0, len(b.messages)-maxBacklog):]
	if holdsCursor {
		b.queued, b.hasGrown = b.queued+1, !b.heldSince.IsZero()
		if b.hasGrown {
			b.heldSince = time.Now()
		}
	}
}

// addFailed is add for the gap in place of a message that an expression has failed on.
func (b *backlog) addFailed(m queuedItem, holdsCursor bool) {
	b.add(m, holdsCursor)
	b.messages[len(b.messages)-1].hasFailed = true
}

// chooseCursor returns the cursor for the next poll. newest is the one after the last response.
func (b *backlog) chooseCursor(newest string, feed *pipeline.Feed) string {
	switch held := b.countHeld(feed); {
	case held == 0, b.isStuck(held):
		b.passCursor(newest)
	case newest != b.cursor && b.heldSince.IsZero():
		b.heldSince = time.Now()
	}
	return b.cursor
}

// countHeld returns the number of messages that still hold the cursor back. Of those that on_error has dropped, only
// the gap waits.
func (b *backlog) countHeld(feed *pipeline.Feed) (held int) {
	b.removeSettled(feed.Settled())
	for _, m := range b.messages {
		if m.holdsCursor && m.position > feed.Abandoned() {
			held++
		}
	}
	return held
}

// isStuck reports whether the held messages have waited long enough for a later one, so that a request with the next
// cursor must judge them.
func (b *backlog) isStuck(held int) bool {
	waited, passed := time.Since(b.heldSince), len(b.messages)-held
	switch {
	case b.heldSince.IsZero():
		return false
	case !b.sinkHasWorked:
		return held == 1 && waited>>passed >= stuckAfter
	case held < b.queued && !b.hasGrown: // the sink has accepted the start of the response
		return waited >= stuckAfter
	case passed > 0 && !b.hasGrown: // a run of bad responses goes on
		return waited >= time.Duration(held)*holdInterval
	}
	return waited >= time.Duration(held)*stuckAfter
}

// passPage records that the next request is for a page beyond all queued messages.
func (b *backlog) passPage() {
	for i := range b.messages {
		b.messages[i].mayVanish = true
	}
}

// passCursor records that the next request has the given cursor, and that no queued message holds it back.
func (b *backlog) passCursor(cursor string) {
	for i := range b.messages {
		b.messages[i].holdsCursor, b.messages[i].mayVanish = false, true
	}
	b.cursor, b.queued, b.heldSince, b.hasGrown = cursor, 0, time.Time{}, false
}

func (b *backlog) removeSettled(settled uint64) {
	b.sinkHasWorked = b.sinkHasWorked ||
		slices.ContainsFunc(b.messages, func(m unsettledMessage) bool { return m.holdsCursor && !m.hasFailed && m.position <= settled })
	b.messages = slices.DeleteFunc(b.messages, func(m unsettledMessage) bool { return m.position <= settled })
	if len(b.messages) == 0 {
		b.messages = nil // thousands of resources wait for their next poll
	}
}

// listKeysAtRisk returns the keys of the messages above the settled position that the server may have forgotten.
func (b *backlog) listKeysAtRisk(settled uint64) (keys []uint64) {
	b.removeSettled(settled)
	for _, m := range b.messages {
		if m.mayVanish {
			keys = append(keys, m.key)
		}
	}
	return keys
}
