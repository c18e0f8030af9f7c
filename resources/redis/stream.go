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

// runStream reads the stream on from where its cursor is, until ctx ends. An error that is not ctx's comes from the state,
// which no redis server can mend.
func (f *feed) runStream() error {
	page := f.book.Page(f.claim)
	defer page.Close()
	f.buffer.ShowTrying(resources.StateConnecting, nil)
	c := &cursor{key: f.spec.Stream.Key, page: page, added: unknownCount}
	if err := c.load(f.ctx); err != nil {
		return cmp.Or(resources.Cause(f.ctx), err)
	}
	writeCtx, cancel := f.shutdownContext()
	defer cancel()
	err := f.keepConnected(f.ctx, func(s *ownConn) error { return f.readStream(writeCtx, c, s) })
	if f.claim.Held.Err() == nil {
		if err := c.persist(writeCtx, true); err != nil {
			f.logger().Warn("cursor not written: what the sink has taken last will be sent again", "err", err)
		}
	}
	return err
}

// readStream reads until the connection is over, or the state fails, and returns why.
func (f *feed) readStream(writeCtx context.Context, c *cursor, conn *ownConn) error {
	if err := f.initCursor(writeCtx, c, conn); err != nil {
		return err
	}
	for {
		r, err := f.readBatch(c, conn)
		if err != nil {
			return err
		}
		if err := f.deliverBatch(c, r); err != nil {
			return err
		}
		if err := c.persist(writeCtx, len(r.entries) == 0); err != nil {
			return err
		}
		f.buffer.Sink.Linger(f.ctx, len(r.entries), nil) // what comes meanwhile is read together
	}
}

// initCursor finds out, once for each stream, where to begin, and keeps that: whoever holds the resource next must not begin
// later.
func (f *feed) initCursor(writeCtx context.Context, c *cursor, conn *ownConn) error {
	if c.initialized {
		return nil
	}
	added := int64(unknownCount)
	at, err := parseEntryID(f.spec.Stream.Start)
	if f.spec.Stream.Start == startNew {
		var s streamInfo
		s, err = parseStreamInfo(conn.do("XINFO", "STREAM", c.key))
		at, added = s.last, s.added
	}
	if err != nil {
		return fmt.Errorf("find the end of the stream: %w", err)
	}
	c.moveTo(at, added)
	return c.persist(writeCtx, true)
}

// streamBatch is what was found at once.
type streamBatch struct {
	gap     *resources.Gap // before the entries; nil if there is none
	from    entryID        // that the entries come after
	added   int64          // how many were ever added up to there, or unknown
	entries []entry        // none if none has come in time
}

// readBatch reads the next entries, or none if none comes in time, and finds out whether any are missing before them. Both
// commands are sent together, so that nothing is trimmed between them.
func (f *feed) readBatch(c *cursor, conn *ownConn) (r streamBatch, err error) {
	err = conn.send([]any{"XINFO", "STREAM", c.key}, []any{
		"XREAD", "COUNT", c.batchSize(f.spec),
		"BLOCK", time.Duration(f.spec.Stream.Block).Milliseconds(), "STREAMS", c.key, c.at.String(),
	})
	if err != nil {
		return r, fmt.Errorf("connection lost: %w", err)
	}
	s, err := parseStreamInfo(conn.receive())
	if err != nil {
		return r, fmt.Errorf("look at stream: %w", err)
	}
	f.reportConnected(conn, "cursor", c.at.String()) // before what may block
	r.gap, r.from, r.added = c.detectGap(s)
	reply, err := conn.receive()
	if err != nil {
		return r, fmt.Errorf("read stream: %w", err)
	}
	if r.from == c.at {
		r.entries, err = parseEntries(reply)
	}
	return r, err
}

// deliverBatch hands to the sink what was read, and moves the cursor when it has taken it. In the place of an entry that is
// too long there is a gap.
func (f *feed) deliverBatch(c *cursor, r streamBatch) error {
	at, read, size := r.from, 0, 0
	gap := r.gap
	var items []item
	for i, e := range r.entries {
		if !e.complete && i > 0 {
			break // it was the one too many for a single reading; the next begins with it
		}
		f.countMessage(c.key, e.data)
		at, read, size = e.id, read+1, size+e.size
		if !e.complete || e.size > int(f.spec.MaxPayload) {
			if gap != nil || len(items) > 0 {
				if err := f.buffer.Pass(f.ctx, gap, items); err != nil {
					return err
				}
			}
			gap, items = f.dropTooLong(cmp.Or(e.id.time(), time.Now())), nil
			continue
		}
		items = append(items, item{channel: c.key, id: e.id.String(), data: e.data})
	}
	if err := f.buffer.Pass(f.ctx, gap, items); err != nil {
		return err
	}
	if r.added != unknownCount {
		r.added += int64(read)
	}
	c.moveTo(at, r.added)
	if read > 0 {
		c.avgSize = size / read
	}
	return nil
}

const (
	cursorName = "cursor"
	// cursorFlushInterval is how often a cursor is written at most. After a crash the sink gets again what it took since the
	// last write.
	cursorFlushInterval = time.Second
	// finalWriteTimeout is how long the last write may take: longer than etcd's usual few milliseconds, and within the stop
	// budget.
	finalWriteTimeout = 500 * time.Millisecond
)

// cursorRecord is what is kept of a cursor. That of another stream says nothing.
type cursorRecord struct {
	Key    string `json:"key"`
	ID     string `json:"id"`
	Passed int64  `json:"passed"`
}

// unknownCount stands for a number of entries that isn't known: servers before Redis 7 don't count them.
const unknownCount = -1

// cursor is how far the sink has taken a stream: the id of the last entry. It belongs to the goroutine of Run.
type cursor struct {
	key         string
	page        *state.Page
	at          entryID
	added       int64 // how many entries were ever added up to there, or unknown
	avgSize     int   // bytes of an entry, in the last reading; 0: not known
	initialized bool  // there is one
	dirty       bool  // it has moved since it was written
	writtenAt   time.Time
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
		k := cursorRecord{Passed: unknownCount}
		if err := json.Unmarshal(r.Value, &k); err != nil {
			return fmt.Errorf("read cursor: %w", err)
		}
		if k.Key == c.key {
			c.at, err = parseEntryID(k.ID)
			c.initialized, c.added = err == nil, k.Passed
			return err
		}
	}
	return nil
}

// moveTo sets the cursor, up to which so many entries were ever added.
func (c *cursor) moveTo(to entryID, added int64) {
	c.dirty = c.dirty || !c.initialized || c.at != to || c.added != added
	c.at, c.added, c.initialized = to, added, true
}

// batchSize is how many entries to ask for.
func (c *cursor) batchSize(s *spec) int { return s.batchSize(s.Stream.Count, c.avgSize) }

// persist writes the cursor if it has moved, and not too often unless it must be.
func (c *cursor) persist(ctx context.Context, force bool) error {
	if !c.dirty || !force && time.Since(c.writtenAt) < cursorFlushInterval {
		return nil
	}
	value, err := json.Marshal(cursorRecord{c.key, c.at.String(), c.added})
	if err != nil {
		return err
	}
	if err := c.page.Write(ctx, state.Change{Name: cursorName, Value: value}); err != nil {
		return err
	}
	c.dirty, c.writtenAt = false, time.Now()
	return nil
}

// detectGap compares the cursor with its stream. If entries may have been missed, it returns the gap and where to go on
// reading; if that is not the cursor, whatever was read after the cursor is void. passed is how many entries were ever
// added up to there. The cursor moves only when the sink has the gap: else the next reader would not find the gap
// again.
//
// A trimmed stream lacks the entry at the cursor. That alone doesn't prove a loss: a short stream may keep only its
// newest entry. A server that counts entries tells whether any were removed that nobody had read. If it has counted
// fewer than were read, this is another stream, or a replica that had not received everything.
func (c *cursor) detectGap(s streamInfo) (gap *resources.Gap, from entryID, added int64) {
	none := entryID{}
	g := resources.Gap{From: c.at.time(), To: time.Now()}
	from, added = c.at, s.addedUpTo(c.at)
	counted := c.added != unknownCount && s.added != unknownCount
	switch {
	case !s.exists && c.at == none: // it is not there yet
		return nil, c.at, c.added
	case !s.exists:
		g.Reason = fmt.Sprintf("the stream was deleted; it was read up to %s", c.at)
		from = none
	case s.last.compare(c.at) < 0:
		g.Reason = fmt.Sprintf("the stream went back to %s, as after a restore; it was read up to %s, and is read on from there", s.last, c.at)
		from = s.last
	case counted && s.added < c.added && s.hasEntries && s.first.compare(c.at) <= 0:
		g.Reason = fmt.Sprintf("the stream has lost entries, as in a failover; it was read up to %s, and is read on from there", c.at)
	case counted && s.added < c.added:
		g.Reason = fmt.Sprintf("the stream was deleted and begun anew; it was read up to %s", c.at)
	case s.last == c.at && counted && s.added > c.added: // within the last reading, which had begun before they came
		g.Reason = fmt.Sprintf("%d entries before %s were gone before they were read", s.added-c.added, c.at)
		g.From, g.To = time.Time{}, cmp.Or(c.at.time(), g.To)
	case s.last == c.at: // nothing comes after it
		return nil, from, added
	case !s.hasEntries:
		g.Reason = fmt.Sprintf("all entries after %s were trimmed before they were read", c.at)
		from = s.last
	case c.at == none && c.added == unknownCount: // it begins with what there is
		return nil, from, added
	case s.first.compare(c.at) > 0 && (!counted || added != c.added):
		g.Reason = fmt.Sprintf("entries after %s may have been trimmed before they were read; the first that is left is %s", c.at, s.first)
		g.To = cmp.Or(s.first.time(), g.To)
	default:
		return nil, c.at, c.added
	}
	return &g, from, s.addedUpTo(from)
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
		id.seq, err = strconv.ParseUint(second, 10, 64)
		if err != nil {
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
	id       entryID
	data     []byte // its fields as JSON
	size     int    // of the fields, as redis has them
	complete bool   // false: something of it was too long to be taken
}

var errBadStreamReply = errors.New("the server's answer is not of the form that streams have")

// parseEntries reads what XREAD answers for one stream; nil means that nothing has come in time. It ends at the first
// entry whose id was left out: it lies beyond what is taken at once.
func parseEntries(reply any) ([]entry, error) {
	if reply == nil {
		return nil, nil
	}
	streams, ok := reply.([]any)
	if !ok || len(streams) != 1 {
		return nil, errBadStreamReply
	}
	pair, err := redis.Values(streams[0], nil)
	if err != nil || len(pair) != 2 {
		return nil, errBadStreamReply
	}
	list, err := redis.Values(pair[1], nil)
	if err != nil {
		return nil, errBadStreamReply
	}
	entries := make([]entry, 0, len(list))
	for _, one := range list {
		e, err := parseEntry(one)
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

// parseEntry reads an id and its fields. The error is redis.ErrNil if the id was left out.
func parseEntry(reply any) (entry, error) {
	pair, err := redis.Values(reply, nil)
	if err != nil || len(pair) != 2 {
		return entry{}, errBadStreamReply
	}
	text, err := redis.String(pair[0], nil)
	if err != nil {
		return entry{}, err
	}
	e := entry{complete: true}
	e.id, err = parseEntryID(text)
	if err != nil {
		return entry{}, errBadStreamReply
	}
	fields, err := redis.Values(pair[1], nil)
	if err != nil || len(fields)%2 != 0 {
		return entry{}, errBadStreamReply
	}
	object := make(map[string]any, len(fields)/2)
	for i := 0; i < len(fields); i += 2 {
		name, hasName := fields[i].([]byte)
		value, hasValue := fields[i+1].([]byte)
		if !hasName || !hasValue {
			e.complete = false
			return e, nil
		}
		e.size += len(name) + len(value)
		if utf8.Valid(value) {
			addField(object, string(name), string(value))
		} else {
			addField(object, string(name)+"_base64", base64.StdEncoding.EncodeToString(value))
		}
	}
	e.data, err = resources.EncodeJSON(object)
	return e, err
}

// addField adds a field. One that is there several times, as redis allows, becomes a list.
func addField(object map[string]any, name, value string) {
	switch existing := object[name].(type) {
	case nil:
		object[name] = value
	case string:
		object[name] = []string{existing, value}
	case []string:
		object[name] = append(existing, value)
	}
}

// streamInfo is what XINFO STREAM tells of a stream.
type streamInfo struct {
	exists     bool
	last       entryID // that was ever given
	first      entryID // that is there, if any is
	hasEntries bool    // there are entries
	added      int64   // entries that ever were, or unknown
	length     int64   // entries that are there
}

// addedUpTo is how many entries were ever added up to an id, or unknown.
func (s *streamInfo) addedUpTo(at entryID) int64 {
	switch {
	case s.added == unknownCount || s.last.compare(at) <= 0:
		return s.added
	case !s.hasEntries || s.first.compare(at) > 0:
		return s.added - s.length
	}
	return unknownCount
}

// parseStreamInfo reads what XINFO STREAM answers.
func parseStreamInfo(reply any, err error) (streamInfo, error) {
	if redisconn.Code(err) == "ERR" && strings.Contains(err.Error(), "no such key") {
		return streamInfo{}, nil
	}
	parts, err := redis.Values(reply, err)
	if err != nil {
		return streamInfo{}, err
	}
	s := streamInfo{exists: true, added: unknownCount}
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
				return streamInfo{}, errBadStreamReply
			}
		case "first-entry":
			if parts[i+1] == nil {
				continue
			}
			e, err := parseEntry(parts[i+1])
			if err != nil {
				return streamInfo{}, errBadStreamReply
			}
			s.first, s.hasEntries = e.id, true
		}
	}
	return s, nil
}
