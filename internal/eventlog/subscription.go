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

// Subscription returns the events of some topics. Next and Close must not be called concurrently. Its fields are
// guarded by the Log's mutex.
type Subscription struct {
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

// Subscribe returns a Subscription of the events after a position. topics are names, or globs in which * matches any
// text. The zero Position selects all stored events. The caller must close the Subscription.
func (l *Log) Subscribe(topics []string, after events.Position) *Subscription {
	l.mu.Lock()
	defer l.mu.Unlock()
	sub := &Subscription{log: l, names: topics, after: after, wake: make(chan struct{}, 1)}
	if after == (events.Position{}) {
		sub.ignoreDeletedRev = l.rev
	}
	for _, name := range topics {
		if _, all := l.globs[sub]; all {
			continue
		}
		if !strings.Contains(name, "*") { // avoids a scan: there may be thousands of topics, each with a webhook
			sub.joinIfMatches(l.ensureTopic(name))
			continue
		}
		l.globs[sub] = struct{}{}
		for _, t := range l.topics {
			sub.joinIfMatches(t)
		}
	}
	l.startOnce.Do(func() { close(l.started) })
	return sub
}

// joinIfMatches adds t to the Subscription's topics if one of the Subscription's names matches it.
func (s *Subscription) joinIfMatches(t *topic) {
	if _, joined := t.readers[s]; joined {
		return
	}
	for _, name := range s.names {
		if Match(name, t.name) {
			t.readers[s] = &topicReader{topic: t, next: t.firstAfter(s.after)}
			heap.Push(&s.topics, t.readers[s])
			return
		}
	}
}

// leaveTopic removes t from the Subscription's topics.
func (s *Subscription) leaveTopic(t *topic) {
	heap.Remove(&s.topics, t.readers[s].index)
	delete(t.readers, s)
}

// Close ends the Subscription.
func (s *Subscription) Close() {
	l := s.log
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.globs, s)
	for _, r := range s.topics {
		delete(r.topic.readers, s)
		l.dropTopicIfUnused(r.topic)
	}
	s.topics = nil
}

// Next blocks until there is an event, and returns up to limit events in log order. If events were deleted before they
// were read, it returns a *GapError once, and the next call continues after the gap. Any other error is that of ctx, or
// ErrClosed.
func (s *Subscription) Next(ctx context.Context, limit int) ([]events.Event, error) {
	for {
		picked, gap := s.pickEntries(limit)
		if gap != nil {
			return nil, gap
		}
		if len(picked) == 0 {
			select {
			case <-s.wake:
			case <-s.log.stopped:
				return nil, ErrClosed
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
			continue
		}
		found, n, err := s.log.readEntries(ctx, picked, 1)
		if err != nil {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			s.log.log.Warn("events could not be read; retrying", "topics", s.names, "err", err)
			limit = max(len(picked)/2, 1)
			_ = times.Sleep(ctx, retryDelay)
			continue
		}
		s.advancePast(picked[:n], found)
		if len(found) > 0 {
			return found, nil
		}
	}
}

// CountLost returns the number of events in the gap that Next returned last.
func (s *Subscription) CountLost() int {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return s.lastGapSize
}

// IsDrained reports whether the log is loaded and the Subscription has no event to return. It may be called during
// Next.
func (s *Subscription) IsDrained() bool {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return s.log.rev > 0 && s.topics.seek(s.after) == nil
}

// pickEntries returns up to limit next entries, merged from the Subscription's topics. If events are missing before
// them, it returns that gap instead.
func (s *Subscription) pickEntries(limit int) (picked []*entry, gap error) {
	l := s.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rev == 0 {
		return nil, nil
	}
	for at := s.after; len(picked) < limit; {
		e := s.topics.seek(at)
		if e == nil || e.deletedRev != 0 && len(picked) > 0 {
			break // the next call starts with the gap
		}
		if at = e.at; e.deletedRev == 0 {
			picked = append(picked, e)
		} else {
			s.recordGap(e)
			s.after = at
		}
	}
	for _, e := range picked { // seek has moved past these entries, but must find them again if their read fails
		s.topics.include(e.topic.readers[s], e)
	}
	if g := s.gap; g != nil {
		s.gap, s.numLost, s.lastGapSize = nil, 0, s.numLost
		return nil, g
	}
	return picked, nil
}

// recordGap extends the Subscription's pending gap to e, if e was deleted before the Subscription returned it.
func (s *Subscription) recordGap(e *entry) {
	if e.deletedRev <= s.ignoreDeletedRev || e.deletedRev == 0 {
		return
	}
	if s.gap == nil {
		s.gap = &GapError{From: e.at, To: e.at}
	}
	s.numLost++
	if e.at.Compare(s.gap.From) < 0 {
		s.gap.From = e.at
	}
	if e.at.Compare(s.gap.To) > 0 {
		s.gap.To = e.at
	}
}

// advancePast moves the Subscription past the picked entries. Those that are not in found were deleted meanwhile, and
// become a gap.
func (s *Subscription) advancePast(picked []*entry, found []events.Event) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	for _, e := range picked {
		if len(found) > 0 && found[0].At == e.at {
			found = found[1:]
			continue
		}
		if s.gap == nil {
			s.gap = &GapError{From: e.at, To: e.at}
		}
		s.gap.To = e.at
		s.numLost++
	}
	s.after = picked[len(picked)-1].at
}

// notify wakes a goroutine that is blocked in Next.
func (s *Subscription) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Unread returns the number of events that the open Subscriptions have not returned yet. An event counts once for each
// Subscription. The count comes from the local index, and may include deleted events.
func (l *Log) Unread() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.topics {
		for sub := range t.readers {
			n += len(t.entries) - t.indexAfter(sub.after)
		}
	}
	return n
}

// Own sets the name under which Backlogs reports the Subscription.
func (s *Subscription) Own(name string) {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	s.owner = name
}

// Backlogs returns, by the names set with Subscription.Own, the number of events that Subscriptions have not returned
// yet. It counts as Unread does.
func (l *Log) Backlogs() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string]int{}
	for _, t := range l.topics {
		for sub := range t.readers {
			if n := len(t.entries) - t.indexAfter(sub.after); n > 0 && sub.owner != "" {
				all[sub.owner] += n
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
