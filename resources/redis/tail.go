package redis

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/resources"
)

// tail reads the stream on from where its cursor is, until ctx ends. An error that is not ctx's comes from the state,
// which no redis server can mend.
func (h *heldFeed) tail() error {
	page := h.book.Page(h.claim)
	defer page.Close()
	h.buffer.ShowTrying(resources.StateConnecting, nil)
	c := &cursor{key: h.spec.Stream.Key, page: page, passed: unknown}
	if err := c.load(h.ctx); err != nil {
		return cmp.Or(resources.Cause(h.ctx), err)
	}
	writing, cancel := h.writing()
	defer cancel()
	err := h.keepConnected(h.ctx, func(s *server) error { return h.read(writing, c, s) })
	if h.claim.Held.Err() == nil {
		if err := c.persist(writing, true); err != nil {
			h.logged().Warn("cursor not written: what the sink has taken last will be sent again", "err", err)
		}
	}
	return err
}

// read reads until the connection is over, or the state fails, and returns why.
func (h *heldFeed) read(writing context.Context, c *cursor, conn *server) error {
	if err := h.begin(writing, c, conn); err != nil {
		return err
	}
	for {
		r, err := h.look(c, conn)
		if err != nil {
			return err
		}
		if err := h.passOn(c, r); err != nil {
			return err
		}
		if err := c.persist(writing, len(r.entries) == 0); err != nil {
			return err
		}
		h.buffer.Sink.Linger(h.ctx, len(r.entries), nil) // what comes meanwhile is read together
	}
}

// begin finds out, once for each stream, where to begin, and keeps that: whoever holds the resource next must not begin
// later.
func (h *heldFeed) begin(writing context.Context, c *cursor, conn *server) error {
	if c.begun {
		return nil
	}
	passed := int64(unknown)
	at, err := parseEntryID(h.spec.Stream.Start)
	if h.spec.Stream.Start == startNew {
		var s shape
		s, err = readShape(conn.do("XINFO", "STREAM", c.key))
		at, passed = s.last, s.added
	}
	if err != nil {
		return fmt.Errorf("find the end of the stream: %w", err)
	}
	c.move(at, passed)
	return c.persist(writing, true)
}

// reading is what was found at once.
type reading struct {
	gap     *resources.Gap // before the entries; nil if there is none
	from    entryID        // that the entries come after
	passed  int64          // how many were ever added up to there, or unknown
	entries []entry        // none if none has come in time
}

// look reads the next entries, or none if none comes in time, and finds out whether any are missing before them. Both
// commands are sent together, so that nothing is trimmed between them.
func (h *heldFeed) look(c *cursor, conn *server) (r reading, err error) {
	err = conn.ask([]any{"XINFO", "STREAM", c.key}, []any{
		"XREAD", "COUNT", c.next(h.spec),
		"BLOCK", time.Duration(h.spec.Stream.Block).Milliseconds(), "STREAMS", c.key, c.at.String(),
	})
	if err != nil {
		return r, fmt.Errorf("connection lost: %w", err)
	}
	s, err := readShape(conn.answer())
	if err != nil {
		return r, fmt.Errorf("look at stream: %w", err)
	}
	h.works(conn, "cursor", c.at.String()) // before what may block
	r.gap, r.from, r.passed = c.missing(s)
	reply, err := conn.answer()
	if err != nil {
		return r, fmt.Errorf("read stream: %w", err)
	}
	if r.from == c.at {
		r.entries, err = readEntries(reply)
	}
	return r, err
}

// passOn hands to the sink what was read, and moves the cursor when it has taken it. In the place of an entry that is
// too long there is a gap.
func (h *heldFeed) passOn(c *cursor, r reading) error {
	at, read, size := r.from, 0, 0
	gap := r.gap
	var items []item
	for i, e := range r.entries {
		if !e.whole && i > 0 {
			break // it was the one too many for a single reading; the next begins with it
		}
		h.countMessage(c.key, e.data)
		at, read, size = e.id, read+1, size+e.size
		if !e.whole || e.size > int(h.spec.MaxPayload) {
			if gap != nil || len(items) > 0 {
				if err := h.buffer.Pass(h.ctx, gap, items); err != nil {
					return err
				}
			}
			gap, items = h.tooLong(cmp.Or(e.id.time(), time.Now())), nil
			continue
		}
		items = append(items, item{channel: c.key, id: e.id.String(), data: e.data})
	}
	if err := h.buffer.Pass(h.ctx, gap, items); err != nil {
		return err
	}
	if r.passed != unknown {
		r.passed += int64(read)
	}
	c.move(at, r.passed)
	if read > 0 {
		c.usual = size / read
	}
	return nil
}
