package redis

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/state"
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

const (
	cursorName = "cursor"
	// persistEvery is how often a cursor is written at most. After a crash the sink gets again what it took since the
	// last write.
	persistEvery = time.Second
	// partingWrite is how long the last write may take: longer than etcd's usual few milliseconds, and within the stop
	// budget.
	partingWrite = 500 * time.Millisecond
)

// kept is what is kept of a cursor. That of another stream says nothing.
type kept struct {
	Key    string `json:"key"`
	ID     string `json:"id"`
	Passed int64  `json:"passed"`
}

// unknown stands for a number of entries that isn't known: servers before Redis 7 don't count them.
const unknown = -1

// cursor is how far the sink has taken a stream: the id of the last entry. It belongs to the goroutine of Run.
type cursor struct {
	key     string
	page    *state.Page
	at      entryID
	passed  int64 // how many entries were ever added up to there, or unknown
	usual   int   // bytes of an entry, in the last reading; 0: not known
	begun   bool  // there is one
	dirty   bool  // it has moved since it was written
	written time.Time
}

// load reads where the holder before has got to, which may be nowhere.
func (c *cursor) load(ctx context.Context) error {
	records, err := c.page.Load(ctx)
	if err != nil {
		return err
	}
	for _, r := range records {
		if r.Name != cursorName {
			continue
		}
		k := kept{Passed: unknown}
		if err := json.Unmarshal(r.Value, &k); err != nil {
			return fmt.Errorf("read cursor: %w", err)
		}
		if k.Key == c.key {
			c.at, err = parseEntryID(k.ID)
			c.begun, c.passed = err == nil, k.Passed
			return err
		}
	}
	return nil
}

// move sets the cursor, up to which so many entries were ever added.
func (c *cursor) move(to entryID, passed int64) {
	c.dirty = c.dirty || !c.begun || c.at != to || c.passed != passed
	c.at, c.passed, c.begun = to, passed, true
}

// next is how many entries to ask for.
func (c *cursor) next(s *spec) int { return s.atOnce(s.Stream.Count, c.usual) }

// persist writes the cursor if it has moved, and not too often unless it must be.
func (c *cursor) persist(ctx context.Context, must bool) error {
	if !c.dirty || !must && time.Since(c.written) < persistEvery {
		return nil
	}
	value, err := json.Marshal(kept{c.key, c.at.String(), c.passed})
	if err != nil {
		return err
	}
	if err := c.page.Write(ctx, state.Change{Name: cursorName, Value: value}); err != nil {
		return err
	}
	c.dirty, c.written = false, time.Now()
	return nil
}

// missing compares the cursor with its stream. If entries may have been missed, it returns the gap and where to go on
// reading; if that is not the cursor, whatever was read after the cursor is void. passed is how many entries were ever
// added up to there. The cursor moves only when the sink has the gap: else the next reader would not find the gap
// again.
//
// A trimmed stream lacks the entry at the cursor. That alone doesn't prove a loss: a short stream may keep only its
// newest entry. A server that counts entries tells whether any were removed that nobody had read. If it has counted
// fewer than were read, this is another stream, or a replica that had not received everything.
func (c *cursor) missing(s shape) (gap *resources.Gap, from entryID, passed int64) {
	none := entryID{}
	g := resources.Gap{From: c.at.time(), To: time.Now()}
	from, passed = c.at, s.passed(c.at)
	counted := c.passed != unknown && s.added != unknown
	switch {
	case !s.exists && c.at == none: // it is not there yet
		return nil, c.at, c.passed
	case !s.exists:
		g.Reason = fmt.Sprintf("the stream was deleted; it was read up to %s", c.at)
		from = none
	case s.last.compare(c.at) < 0:
		g.Reason = fmt.Sprintf("the stream went back to %s, as after a restore; it was read up to %s, and is read on from there", s.last, c.at)
		from = s.last
	case counted && s.added < c.passed && s.some && s.first.compare(c.at) <= 0:
		g.Reason = fmt.Sprintf("the stream has lost entries, as in a failover; it was read up to %s, and is read on from there", c.at)
	case counted && s.added < c.passed:
		g.Reason = fmt.Sprintf("the stream was deleted and begun anew; it was read up to %s", c.at)
	case s.last == c.at && counted && s.added > c.passed: // within the last reading, which had begun before they came
		g.Reason = fmt.Sprintf("%d entries before %s were gone before they were read", s.added-c.passed, c.at)
		g.From, g.To = time.Time{}, cmp.Or(c.at.time(), g.To)
	case s.last == c.at: // nothing comes after it
		return nil, from, passed
	case !s.some:
		g.Reason = fmt.Sprintf("all entries after %s were trimmed before they were read", c.at)
		from = s.last
	case c.at == none && c.passed == unknown: // it begins with what there is
		return nil, from, passed
	case s.first.compare(c.at) > 0 && (!counted || passed != c.passed):
		g.Reason = fmt.Sprintf("entries after %s may have been trimmed before they were read; the first that is left is %s", c.at, s.first)
		g.To = cmp.Or(s.first.time(), g.To)
	default:
		return nil, c.at, c.passed
	}
	return &g, from, s.passed(from)
}

// entryID is the id of an entry of a stream: a time in milliseconds, unless its producer says something else, and a
// number.
type entryID struct{ ms, seq uint64 }

// parseEntryID reads 1526919030474-55, or without the number, which is then 0.
func parseEntryID(s string) (entryID, error) {
	first, second, both := strings.Cut(s, "-")
	ms, err := strconv.ParseUint(first, 10, 64)
	if err != nil {
		return entryID{}, fmt.Errorf("read id %q: %w", s, err)
	}
	id := entryID{ms: ms}
	if both {
		if id.seq, err = strconv.ParseUint(second, 10, 64); err != nil {
			return entryID{}, fmt.Errorf("read id %q: %w", s, err)
		}
	}
	return id, nil
}

func (id entryID) String() string { return fmt.Sprintf("%d-%d", id.ms, id.seq) }

func (id entryID) compare(other entryID) int {
	return cmp.Or(cmp.Compare(id.ms, other.ms), cmp.Compare(id.seq, other.seq))
}

// time is when the entry was added, if the id tells; zero if it doesn't.
func (id entryID) time() time.Time {
	const since = 1_000_000_000_000 // the year 2001: what is less was made up
	if id.ms < since || id.ms > uint64(time.Now().Add(24*time.Hour).UnixMilli()) {
		return time.Time{}
	}
	return time.UnixMilli(int64(id.ms))
}

// entry is one of a stream.
type entry struct {
	id    entryID
	data  []byte // its fields as JSON
	size  int    // of the fields, as redis has them
	whole bool   // false: something of it was too long to be taken
}

var errShape = errors.New("the server's answer is not of the form that streams have")

// readEntries reads what XREAD answers for one stream; nil means that nothing has come in time. It ends at the first
// entry whose id was left out: it lies beyond what is taken at once.
func readEntries(reply any) ([]entry, error) {
	if reply == nil {
		return nil, nil
	}
	streams, ok := reply.([]any)
	if !ok || len(streams) != 1 {
		return nil, errShape
	}
	pair, err := redis.Values(streams[0], nil)
	if err != nil || len(pair) != 2 {
		return nil, errShape
	}
	list, err := redis.Values(pair[1], nil)
	if err != nil {
		return nil, errShape
	}
	entries := make([]entry, 0, len(list))
	for _, one := range list {
		e, err := readEntry(one)
		if errors.Is(err, redis.ErrNil) {
			break
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// readEntry reads an id and its fields. The error is redis.ErrNil if the id was left out.
func readEntry(reply any) (entry, error) {
	pair, err := redis.Values(reply, nil)
	if err != nil || len(pair) != 2 {
		return entry{}, errShape
	}
	text, err := redis.String(pair[0], nil)
	if err != nil {
		return entry{}, err
	}
	e := entry{whole: true}
	if e.id, err = parseEntryID(text); err != nil {
		return entry{}, errShape
	}
	fields, err := redis.Values(pair[1], nil)
	if err != nil || len(fields)%2 != 0 {
		return entry{}, errShape
	}
	object := make(map[string]any, len(fields)/2)
	for i := 0; i < len(fields); i += 2 {
		name, named := fields[i].([]byte)
		value, valued := fields[i+1].([]byte)
		if !named || !valued {
			e.whole = false
			return e, nil
		}
		e.size += len(name) + len(value)
		if utf8.Valid(value) {
			put(object, string(name), string(value))
		} else {
			put(object, string(name)+"_base64", base64.StdEncoding.EncodeToString(value))
		}
	}
	e.data, err = resources.EncodeJSON(object)
	return e, err
}

// put adds a field. One that is there several times, as redis allows, becomes a list.
func put(object map[string]any, name, value string) {
	switch had := object[name].(type) {
	case nil:
		object[name] = value
	case string:
		object[name] = []string{had, value}
	case []string:
		object[name] = append(had, value)
	}
}

// shape is what XINFO STREAM tells of a stream.
type shape struct {
	exists bool
	last   entryID // that was ever given
	first  entryID // that is there, if any is
	some   bool    // there are entries
	added  int64   // entries that ever were, or unknown
	length int64   // entries that are there
}

// passed is how many entries were ever added up to an id, or unknown.
func (s *shape) passed(at entryID) int64 {
	switch {
	case s.added == unknown || s.last.compare(at) <= 0:
		return s.added
	case !s.some || s.first.compare(at) > 0:
		return s.added - s.length
	}
	return unknown
}

// readShape reads what XINFO STREAM answers.
func readShape(reply any, err error) (shape, error) {
	if redisconn.Code(err) == "ERR" && strings.Contains(err.Error(), "no such key") {
		return shape{}, nil
	}
	parts, err := redis.Values(reply, err)
	if err != nil {
		return shape{}, err
	}
	s := shape{exists: true, added: unknown}
	for i := 0; i+1 < len(parts); i += 2 {
		switch name, _ := redis.String(parts[i], nil); name {
		case "entries-added":
			s.added, _ = redis.Int64(parts[i+1], nil)
		case "length":
			s.length, _ = redis.Int64(parts[i+1], nil)
		case "last-generated-id":
			text, err := redis.String(parts[i+1], nil)
			if err == nil {
				s.last, err = parseEntryID(text)
			}
			if err != nil {
				return shape{}, errShape
			}
		case "first-entry":
			if parts[i+1] == nil {
				continue
			}
			e, err := readEntry(parts[i+1])
			if err != nil {
				return shape{}, errShape
			}
			s.first, s.some = e.id, true
		}
	}
	return s, nil
}
