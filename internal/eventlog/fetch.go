package eventlog

import (
	"context"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/limit"
)

const (
	// The size of a fetchWindow stays between these numbers of bytes, except that failures make it smaller.
	minWindowBytes, maxWindowBytes = 512 << 10, 2 << 20
	// slowFetch is the duration of a read from which the window shrinks. Writes wait behind reads on the connection, and
	// after a second the store repeats a read at another member.
	slowFetch = 500 * time.Millisecond
	// slowRecovery is the duration of a read from which a window that failures have shrunk stops growing.
	slowRecovery = 2 * time.Second
	// minGuessBytes is the least that an event of unknown size counts. A listing of keys has no sizes.
	minGuessBytes = 16 << 10
)

// fetchWindow bounds the bytes of events that a node is reading from etcd. The store merges concurrent reads, so the
// window bounds each request too. Its fields are guarded by the Log's mutex.
type fetchWindow struct {
	turn       limit.Slots   // held by the reader that gets the next room
	freed      chan struct{} // wakes that reader
	size, used int64
	guess      int64                    // the size of an event in a topic of which none was read
	fetching   map[*entry]chan struct{} // each channel is closed when the read has ended
}

func newFetchWindow() fetchWindow {
	return fetchWindow{turn: limit.NewSlots(1), freed: make(chan struct{}, 1), size: minWindowBytes, fetching: map[*entry]chan struct{}{}}
}

// fetch is one read within a fetchWindow.
type fetch struct {
	entries []*entry
	bytes   int64 // an estimate
	load    int64 // the bytes of all reads in flight when this one began
	done    chan struct{}
}

// release frees the bytes that f has reserved, and resizes the window. A failure shrinks the window to at most half of
// the bytes that were in flight. A fast read grows it by half of the read's bytes, and a slow one shrinks it as much.
func (w *fetchWindow) release(f fetch, took time.Duration, hasFailed bool) {
	switch {
	case hasFailed:
		w.size = min(w.size, f.load/2)
	case took < slowFetch || w.size < minWindowBytes && took < slowRecovery:
		w.size = min(w.size+f.bytes/2, maxWindowBytes)
	case w.size > minWindowBytes:
		w.size = max(w.size-f.bytes/2, minWindowBytes)
	}
	w.used -= f.bytes
	for _, e := range f.entries {
		delete(w.fetching, e)
	}
	close(f.done)
	select {
	case w.freed <- struct{}{}:
	default:
	}
}

// updateGuess returns the size to expect after an event of the given size: the largest among the recent ones.
func updateGuess(guess, size int64) int64 { return max(size, guess-guess/16) }

// estimateSize returns the bytes that a read of e will return. The caller holds l.mu.
func (l *Log) estimateSize(e *entry) int64 {
	switch {
	case e.bytes > 0:
		return int64(e.bytes)
	case e.topic.guess > 0:
		return max(e.topic.guess, minGuessBytes)
	}
	return max(l.window.guess, minGuessBytes)
}

// fetchValues reads as many of the first entries as the window allows, and returns their records. If another reader has
// the first entry, fetchValues waits for that read and returns none; the caller then looks into the cache again.
//
// A value is cached only if another Subscription may want it, so that one reader's backlog doesn't displace new events.
// ownReaders is how many of the topic's Subscriptions are the caller: 1 for Subscription.Next, and otherwise 0.
func (l *Log) fetchValues(ctx context.Context, entries []*entry, ownReaders int) ([]cluster.Record, error) {
	f, err := l.awaitRoom(ctx, entries)
	if err != nil {
		return nil, err
	}
	if len(f.entries) == 0 {
		return nil, l.awaitFetch(ctx, entries[0])
	}
	paths := make([]string, len(f.entries))
	for i, e := range f.entries {
		paths[i] = e.path
	}
	began := time.Now()
	records, err := l.store.Read(ctx, paths...)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, r := range records {
		e := entries[i]
		l.measureEntry(e, r.Value) // if the key has changed, the watch is about to delete the entry
		e.topic.guess, l.window.guess = updateGuess(e.topic.guess, int64(e.bytes)), updateGuess(l.window.guess, int64(e.bytes))
		if e.isStoredIn(r) && len(e.topic.readers) > ownReaders {
			l.cacheValue(e, r.Value)
		}
	}
	l.window.release(f, time.Since(began), err != nil && ctx.Err() == nil)
	return records, err
}

// awaitFetch waits for the read of e, if one is in flight.
func (l *Log) awaitFetch(ctx context.Context, e *entry) error {
	l.mu.Lock()
	done := l.window.fetching[e]
	l.mu.Unlock()
	if done == nil {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// awaitRoom returns the result of takeRoom once there is room. Readers are served in order of arrival, and no timeout
// runs while they wait.
func (l *Log) awaitRoom(ctx context.Context, entries []*entry) (fetch, error) {
	release, err := l.window.turn.Acquire(ctx)
	if err != nil {
		return fetch{}, err
	}
	defer release()
	for {
		if f, ok := l.takeRoom(entries); ok {
			return f, nil
		}
		select {
		case <-l.window.freed:
		case <-ctx.Done():
			return fetch{}, context.Cause(ctx)
		}
	}
}

// takeRoom returns a fetch of the first entries that fit into the window and that no other reader has. An event that is
// larger than the window is read alone. ok is false if the caller must wait for room.
func (l *Log) takeRoom(entries []*entry) (f fetch, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.window
	f.done = make(chan struct{})
	for i, e := range entries {
		if e.isCached || w.fetching[e] != nil {
			break
		}
		size := l.estimateSize(e)
		if w.used > 0 && w.used+size > w.size {
			return f, i > 0
		}
		w.used += size
		f.entries, f.bytes, f.load, w.fetching[e] = entries[:i+1], f.bytes+size, w.used, f.done
	}
	return f, true
}

// isStoredIn reports whether r, a record of the key of e, still has that event.
func (e *entry) isStoredIn(r cluster.Record) bool { return !r.Deleted && r.Rev == e.at.Rev }

// readEntries reads as many of the first entries as the cache or one fetch provides, and returns that number as n,
// which is at least 1 unless it fails. found omits the deleted and overwritten events. See fetchValues for ownReaders.
func (l *Log) readEntries(ctx context.Context, entries []*entry, ownReaders int) (found []events.Event, n int, _ error) {
	for {
		if found := l.readCached(entries); len(found) > 0 {
			return found, len(found), nil
		}
		records, err := l.fetchValues(ctx, entries, ownReaders)
		found = slices.Grow(found, len(records))
		for i, r := range records {
			if entries[i].isStoredIn(r) {
				found = append(found, entries[i].toEvent(r.Value))
			}
		}
		if len(records) > 0 || err != nil {
			return found, len(records), err
		}
	}
}
