package httppoll

import (
	"encoding/binary"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

// A poll can't be sure that it could read a message again. Some servers, such as Telegram's, forget what a cursor has
// passed as soon as they are sent that cursor, and a server without one may list an item only once. So:
//
//   - While the sink rejects messages, polls repeat the cursor from before them. A later item in such a response shows
//     whether they are bad (see sink.Buffer).
//   - If that brings nothing new, the response may be full, and one bad message would block the feed. So after
//     stuckAfter, a poll passes a single message, or the end of a response whose start the sink has accepted.
//   - The keys of unsettled messages that no cursor holds back are stored. If the next run's first response lacks some,
//     that run reports them as lost.

const (
	backlogName = "unsettled" // in the state store; its value has 8 big-endian bytes for each key
	stuckAfter  = 5 * time.Second
	// holdInterval is the shortest interval of polls that repeat a cursor. A long poll would otherwise return at once.
	holdInterval = time.Second
	// maxBacklog is more than a sink keeps waiting. Older messages have been dropped and counted, and wait for their
	// gap.
	maxBacklog = 2 * batchSize
)

var errNotListedAgain = errors.New("the resource had to stop before the sink accepted them, and the server has not sent them again")

// backlog holds the messages of polls that are not settled. The zero value is empty.
type backlog struct {
	messages []queuedItem // in order
	passedAt uint64       // the position up to which the server may have forgotten messages
	stored   []uint64     // the keys under backlogName

	// These describe the cursor of the last request.
	cursor    string
	queued    int       // the messages that its responses have had
	heldSince time.Time // when it was first repeated, or zero
	hasGrown  bool      // a repeated request has had a new message

	inherited  []uint64 // the keys from the last run, until their gap is settled
	reportedAt uint64   // the position of that gap; 0 before the first response
}

// load restores the keys that the last run has stored.
func (b *backlog) load(value []byte) {
	for ; len(value) >= 8; value = value[8:] {
		b.inherited = append(b.inherited, binary.BigEndian.Uint64(value))
	}
	b.stored = slices.Clone(b.inherited)
}

// add records a queued message. mayVanish means that no cursor keeps it at the server.
func (b *backlog) add(m queuedItem, mayVanish bool) {
	b.messages, b.queued, b.hasGrown = append(b.messages, m), b.queued+1, !b.heldSince.IsZero()
	b.messages = b.messages[max(0, len(b.messages)-maxBacklog):]
	if mayVanish {
		b.passedAt = m.position
	}
}

// chooseCursor returns the cursor for the next request. newest is the one after the last response.
func (b *backlog) chooseCursor(newest string, feed *pipeline.Feed) string {
	b.removeSettled(feed.Settled())
	b.passedAt = max(b.passedAt, feed.Abandoned()) // with on_error drop, only their gap waits
	held := len(b.messages) - b.countPassed()
	switch {
	case held == 0, b.isStuck(held):
		b.passCursor(newest)
	case newest != b.cursor && b.heldSince.IsZero():
		b.heldSince = time.Now()
	}
	return b.cursor
}

// isStuck reports whether only a request with the next cursor can judge the held messages, and they are likely to be
// bad.
func (b *backlog) isStuck(held int) bool {
	return !b.heldSince.IsZero() && time.Since(b.heldSince) >= stuckAfter && !b.hasGrown && (len(b.messages) == 1 || held < b.queued)
}

// passCursor records that the next request has a cursor that is beyond all queued messages.
func (b *backlog) passCursor(cursor string) {
	if len(b.messages) > 0 {
		b.passedAt = b.messages[len(b.messages)-1].position
	}
	b.cursor, b.queued, b.heldSince, b.hasGrown = cursor, 0, time.Time{}, false
}

// countPassed returns the number of leading messages that the server may have forgotten.
func (b *backlog) countPassed() int {
	return sort.Search(len(b.messages), func(i int) bool { return b.messages[i].position > b.passedAt })
}

func (b *backlog) removeSettled(settled uint64) {
	b.messages = slices.DeleteFunc(b.messages, func(m queuedItem) bool { return m.position <= settled })
	if len(b.messages) == 0 {
		b.messages = nil // thousands of resources wait for their next poll
	}
	if b.reportedAt != 0 && b.reportedAt <= settled {
		b.inherited = nil
	}
}

// listChanges returns the write that brings the stored keys up to date, if one is needed.
func (b *backlog) listChanges(settled uint64) []state.Change {
	b.removeSettled(settled)
	keys := slices.Clone(b.inherited)
	for _, m := range b.messages[:b.countPassed()] {
		keys = append(keys, m.key)
	}
	if slices.Equal(keys, b.stored) {
		return nil
	}
	b.stored = keys
	change := state.Change{Name: backlogName, Delete: len(keys) == 0}
	for _, key := range keys {
		change.Value = binary.BigEndian.AppendUint64(change.Value, key)
	}
	return []state.Change{change}
}

// reportVanished accounts for the messages from the last run that are not among the ids of this run's first response.
func (b *backlog) reportVanished(feed *pipeline.Feed, ids ...string) {
	if len(b.inherited) == 0 || b.reportedAt != 0 {
		return
	}
	listed := make(map[uint64]bool, len(ids))
	for _, id := range ids {
		listed[hashKey(id)] = true
	}
	if b.inherited = slices.DeleteFunc(b.inherited, func(key uint64) bool { return listed[key] }); len(b.inherited) > 0 {
		feed.CountLoss(resources.DropStopped, len(b.inherited), errNotListedAgain)
		feed.EndGap(resources.Gap{Reason: errNotListedAgain.Error()})
		b.reportedAt = feed.Position()
	}
}
