package eventlog

import (
	"container/heap"
	"context"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/times"
)

// GapError reports that events between two positions, inclusive, were deleted or overwritten before they were read.
type GapError struct{ From, To events.Position }

func (e *GapError) Error() string {
	return fmt.Sprintf("events from %s to %s were deleted or overwritten before they were read", e.From, e.To)
}

// Is reports whether target is ErrGap.
func (e *GapError) Is(target error) bool { return target == ErrGap }

// Feed returns the events of some topics. Next and Close must not be called concurrently. Its fields are guarded by the
// Log's mutex.
type Feed struct {
	log              *Log
	names            []string
	after            events.Position
	ignoreDeletedRev int64 // deletions up to this revision are not a gap
	topics           merger
	gap              *GapError
	numLost          int // the events in gap
	lastGapSize      int // the events in the gap that Next returned last
	wake             chan struct{}
	owner            string // the name in Backlogs; "" to be omitted there
}

// Subscribe returns a Feed of the events after a position. topics are names, or globs in which * matches any text. The
// zero Position selects all stored events. The caller must close the Feed.
func (l *Log) Subscribe(topics []string, after events.Position) *Feed {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := &Feed{log: l, names: topics, after: after, wake: make(chan struct{}, 1)}
	if after == (events.Position{}) {
		f.ignoreDeletedRev = l.rev
	}
	for _, name := range topics {
		if _, all := l.globs[f]; all {
			continue
		}
		if !strings.Contains(name, "*") { // avoids a scan: there may be thousands of topics, each with a webhook
			f.joinIfMatches(l.ensureTopic(name))
			continue
		}
		l.globs[f] = struct{}{}
		for _, t := range l.topics {
			f.joinIfMatches(t)
		}
	}
	l.startOnce.Do(func() { close(l.started) })
	return f
}

// joinIfMatches adds t to the Feed's topics if one of the Feed's names matches it.
func (f *Feed) joinIfMatches(t *topic) {
	if _, joined := t.subscriptions[f]; joined {
		return
	}
	for _, name := range f.names {
		if Match(name, t.name) {
			t.subscriptions[f] = &subscription{topic: t, next: t.firstAfter(f.after)}
			heap.Push(&f.topics, t.subscriptions[f])
			return
		}
	}
}

// leaveTopic removes t from the Feed's topics.
func (f *Feed) leaveTopic(t *topic) {
	heap.Remove(&f.topics, t.subscriptions[f].index)
	delete(t.subscriptions, f)
}

// Close unsubscribes the Feed.
func (f *Feed) Close() {
	l := f.log
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.globs, f)
	for _, s := range f.topics {
		delete(s.topic.subscriptions, f)
		l.dropTopicIfUnused(s.topic)
	}
	f.topics = nil
}

// Next blocks until there is an event, and returns up to limit events in log order. If events were deleted before they
// were read, it returns a *GapError once, and the next call continues after the gap. Any other error is that of ctx, or
// ErrClosed.
func (f *Feed) Next(ctx context.Context, limit int) ([]events.Event, error) {
	for {
		picked, gap := f.pickEntries(limit)
		if gap != nil {
			return nil, gap
		}
		if len(picked) == 0 {
			select {
			case <-f.wake:
			case <-f.log.stopped:
				return nil, ErrClosed
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
			continue
		}
		found, n, err := f.log.readEntries(ctx, picked, 1)
		if err != nil {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			f.log.log.Warn("events could not be read; retrying", "topics", f.names, "err", err)
			limit = max(len(picked)/2, 1)
			_ = times.Sleep(ctx, retryDelay)
			continue
		}
		f.advancePast(picked[:n], found)
		if len(found) > 0 {
			return found, nil
		}
	}
}

// CountLost returns the number of events in the gap that Next returned last.
func (f *Feed) CountLost() int {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	return f.lastGapSize
}

// IsDrained reports whether the log is loaded and the Feed has no event to return. It may be called during Next.
func (f *Feed) IsDrained() bool {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	return f.log.rev > 0 && f.topics.seek(f.after) == nil
}

// pickEntries returns up to limit next entries, merged from the Feed's topics. If events are missing before them, it
// returns that gap instead.
func (f *Feed) pickEntries(limit int) (picked []*entry, gap error) {
	l := f.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rev == 0 {
		return nil, nil
	}
	for at := f.after; len(picked) < limit; {
		e := f.topics.seek(at)
		if e == nil || e.deletedRev != 0 && len(picked) > 0 {
			break // the next call starts with the gap
		}
		if at = e.at; e.deletedRev == 0 {
			picked = append(picked, e)
		} else {
			f.recordGap(e)
			f.after = at
		}
	}
	for _, e := range picked { // only advancePast passes them
		f.topics.include(e.topic.subscriptions[f], e)
	}
	if g := f.gap; g != nil {
		f.gap, f.numLost, f.lastGapSize = nil, 0, f.numLost
		return nil, g
	}
	return picked, nil
}

// recordGap extends the Feed's pending gap to e, if e was deleted before the Feed returned it.
func (f *Feed) recordGap(e *entry) {
	if e.deletedRev <= f.ignoreDeletedRev || e.deletedRev == 0 {
		return
	}
	if f.gap == nil {
		f.gap = &GapError{From: e.at, To: e.at}
	}
	f.numLost++
	if e.at.Compare(f.gap.From) < 0 {
		f.gap.From = e.at
	}
	if e.at.Compare(f.gap.To) > 0 {
		f.gap.To = e.at
	}
}

// advancePast moves the Feed past the picked entries. Those that are not in found were deleted meanwhile, and become a
// gap.
func (f *Feed) advancePast(picked []*entry, found []events.Event) {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	for _, e := range picked {
		if len(found) > 0 && found[0].At == e.at {
			found = found[1:]
			continue
		}
		if f.gap == nil {
			f.gap = &GapError{From: e.at, To: e.at}
		}
		f.gap.To = e.at
		f.numLost++
	}
	f.after = picked[len(picked)-1].at
}

// notify wakes a goroutine that is blocked in Next.
func (f *Feed) notify() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// Unread returns the number of events that the open Feeds have not returned yet. An event counts once for each Feed.
// The count comes from the local index, and may include deleted events.
func (l *Log) Unread() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.topics {
		for f := range t.subscriptions {
			n += len(t.entries) - t.indexAfter(f.after)
		}
	}
	return n
}

// Own sets the name under which Backlogs reports the Feed.
func (f *Feed) Own(name string) {
	f.log.mu.Lock()
	defer f.log.mu.Unlock()
	f.owner = name
}

// Backlogs returns, by the names set with Feed.Own, the number of events that Feeds have not returned yet. It counts as
// Unread does.
func (l *Log) Backlogs() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string]int{}
	for _, t := range l.topics {
		for f := range t.subscriptions {
			if n := len(t.entries) - t.indexAfter(f.after); n > 0 && f.owner != "" {
				all[f.owner] += n
			}
		}
	}
	return all
}

// Exceeds reports whether a topic has more than limit events after a position. The first call starts following the log;
// until the topic is indexed, the result is false.
func (l *Log) Exceeds(topic string, after events.Position, limit int) bool {
	l.startOnce.Do(func() { close(l.started) })
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.topics[topic]
	if t == nil {
		return false
	}
	rest := t.entries[t.indexAfter(after):]
	if len(rest) <= limit {
		return false // the common case needs no scan
	}
	n := 0
	for _, e := range rest {
		if e.deletedRev == 0 {
			n++
		}
	}
	return n > limit
}
