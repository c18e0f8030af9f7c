package eventlog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
)

// Excerpt is a range of a topic's events, in log order, for display. More is set if further events follow.
type Excerpt struct {
	Events []events.Event
	More   bool
	Cut    bool // maxExcerptBytes has left out the oldest of the last events
}

// maxExcerptBytes limits the total size of the values in an Excerpt, unless a single event is larger.
const maxExcerptBytes = 4 << 20

// ReadTopic returns the first events of a topic after a position, or the last events if after is nil. It returns up to
// limit events, which must be at least 1, and fewer if they are large. etcd selects them by revision; before etcd 3.7,
// ReadTopic lists all keys of the topic.
func ReadTopic(ctx context.Context, store *lease.Store, topic string, after *events.Position, limit int) (Excerpt, error) {
	p := newPage(topic, after, limit)
	err := p.selectInStore(ctx, store)
	if errors.Is(err, errors.ErrUnsupported) {
		err = List(ctx, store, []string{topic}, func(l Listed) error { p.offer(l); return ctx.Err() })
	}
	if err != nil {
		return Excerpt{}, err
	}
	return p.read(ctx, store)
}

// ReadTopic is like the function ReadTopic, but selects the events in the index, so that its cost doesn't depend on the
// size of the topic. The first call starts following the log; until that is listed, etcd selects the events.
func (l *Log) ReadTopic(ctx context.Context, topic string, after *events.Position, limit int) (Excerpt, error) {
	l.startOnce.Do(func() { close(l.started) })
	if l.indexedRevision() == 0 {
		return ReadTopic(ctx, l.store, topic, after, limit)
	}
	switch err := l.catchUp(ctx); {
	case errors.Is(err, ErrClosed):
		return ReadTopic(ctx, l.store, topic, after, limit)
	case err != nil:
		return Excerpt{}, fmt.Errorf("list topic %s: %w", topic, err)
	}
	p := newPage(topic, after, limit)
	p.selectInIndex(l)
	return p.read(ctx, l.store)
}

// page selects the events of an Excerpt. It needs to be offered only those, and one more if there is one.
type page struct {
	topic    string
	after    *events.Position
	limit    int
	selected *Window[Listed] // the newest first if after is nil
}

func newPage(topic string, after *events.Position, limit int) *page {
	order := func(a, b Listed) int { return a.At.Compare(b.At) }
	if after == nil {
		order = func(a, b Listed) int { return b.At.Compare(a.At) }
	}
	return &page{topic, after, limit, NewWindow(limit, order)}
}

// follows reports whether l is after the position of the page, if there is one.
func (p *page) follows(l Listed) bool { return p.after == nil || l.At.Compare(*p.after) > 0 }

// offer adds l to the page if it belongs there.
func (p *page) offer(l Listed) {
	if p.follows(l) {
		p.selected.Add(l)
	}
}

// selectInIndex offers the entries next to the page's position, or at the end of the topic.
func (p *page) selectInIndex(l *Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.topics[p.topic]
	if t == nil {
		return
	}
	entries, n := slices.Backward(t.entries), 0
	if p.after != nil {
		entries = slices.All(t.entries[t.indexAfter(*p.after):])
	}
	for _, e := range entries {
		if e.deletedRev != 0 {
			continue
		}
		p.offer(Listed{Topic: t.name, ID: e.at.Name[len(t.name)+1:], At: e.at, Path: e.path})
		if n++; n > p.limit {
			return
		}
	}
}

// spareKeys is how many keys selectInStore first asks for beyond the limit. A page may begin and end within a
// transaction, which has up to 128 keys by default.
const spareKeys = 2 * 128

// selectInStore offers the events of the revisions next to the page's position, or of the last ones. etcd doesn't order
// the keys of one revision, so only whole revisions count.
func (p *page) selectInStore(ctx context.Context, store *lease.Store) error {
	var from int64
	if p.after != nil {
		from = p.after.Rev
	}
	for n := p.limit + spareKeys; ; n *= 2 {
		records, more, err := store.ListByRevision(ctx, Root+p.topic+"/", from, p.after == nil, n)
		if err != nil {
			return fmt.Errorf("list topic %s: %w", p.topic, err)
		}
		var found []Listed
		for _, r := range records {
			isCut := more && r.Rev == records[len(records)-1].Rev
			if l, ok := listedOf(r); ok && !isCut && p.follows(l) {
				found = append(found, l)
			}
		}
		if !more || len(found) > p.limit {
			for _, l := range found {
				p.offer(l)
			}
			return nil
		}
	}
}

// read returns the selected events.
func (p *page) read(ctx context.Context, store *lease.Store) (Excerpt, error) {
	first, more := p.selected.First()
	found, cut, err := readExcerpt(ctx, store, first)
	if err != nil {
		return Excerpt{}, fmt.Errorf("read events of topic %s: %w", p.topic, err)
	}
	if p.after == nil {
		slices.Reverse(found)
		return Excerpt{Events: found, Cut: cut}, nil
	}
	return Excerpt{Events: found, More: more || cut}, nil
}

// readExcerpt reads the listed events up to maxExcerptBytes, and reports whether it stopped there. It omits events that
// were deleted or overwritten since the listing.
func readExcerpt(ctx context.Context, store *lease.Store, listed []Listed) (found []events.Event, truncated bool, err error) {
	size := 0
	for chunk := range slices.Chunk(listed, 16) {
		var paths []string
		for _, l := range chunk {
			paths = append(paths, l.Path)
		}
		records, err := store.Read(ctx, paths...)
		if err != nil {
			return nil, false, err
		}
		for i, r := range records {
			if r.Deleted || r.Rev != chunk[i].At.Rev {
				continue
			}
			if size += len(r.Value); size > maxExcerptBytes && len(found) > 0 {
				return found, true, nil
			}
			e := FromRecord(r)
			found = append(found, e)
		}
	}
	return found, false, nil
}
