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

// runStream reads the stream from the stored cursor until the run ends. It returns the cause of the run's context, or
// an error of the state store, which reconnecting cannot fix.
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
			f.logger().Warn("cursor not written: the last entries will be delivered again", "err", err)
		}
	}
	return err
}

// readStream reads and delivers batches until the connection or the state store fails, and returns the error.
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
		f.buffer.Sink.Linger(f.ctx, len(r.entries), nil) // let the next batch accumulate
	}
}

// initCursor resolves stream.start if there is no cursor yet. It stores the result immediately, so that the next holder
// does not start at a later position.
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

// streamBatch is the result of one read of a stream.
type streamBatch struct {
	gap     *resources.Gap // precedes the entries; nil if there is none
	from    entryID        // the position that the entries follow
	added   int64          // entries ever added up to from, or unknownCount
	entries []entry        // empty if the read timed out
}

// readBatch reads the next entries, waiting up to stream.block, and checks whether any are missing before them. XINFO
// and XREAD are pipelined, so that nothing is trimmed between them.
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
		return r, fmt.Errorf("inspect stream: %w", err)
	}
	f.reportConnected(conn, "cursor", c.at.String()) // before the read that may block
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

// deliverBatch sends r to the sink and then moves the cursor. An oversized entry is replaced by a gap.
func (f *feed) deliverBatch(c *cursor, r streamBatch) error {
	at, read, size := r.from, 0, 0
	gap := r.gap
	var items []item
	for i, e := range r.entries {
		if !e.complete && i > 0 {
			break // it exceeded the reply limit; the next batch starts with it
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
	// cursorFlushInterval is the minimum time between two writes of a cursor. After a crash, the entries delivered
	// since the last write are delivered again.
	cursorFlushInterval = time.Second
	// finalWriteTimeout limits the last write of a run. It is well above etcd's usual few milliseconds, and within the
	// stop budget.
	finalWriteTimeout = 500 * time.Millisecond
)

// cursorRecord is a cursor as it is stored in etcd. A record whose Key names another stream is ignored.
type cursorRecord struct {
	Key    string `json:"key"`
	ID     string `json:"id"`
	Passed int64  `json:"passed"`
}

// unknownCount stands for an entry count that is not known. Servers before Redis 7 do not count added entries.
const unknownCount = -1

// cursor is the position of the last stream entry that the sink has accepted. Only the goroutine of Run uses it.
type cursor struct {
	key         string
	page        *state.Page
	at          entryID
	added       int64 // entries ever added up to and including at, or unknownCount
	avgSize     int   // average bytes per entry in the last batch; 0 if unknown
	initialized bool  // at is valid
	dirty       bool  // moved since the last write
	writtenAt   time.Time
}

// load reads the cursor that a previous holder stored. If there is none, c stays uninitialized.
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

// moveTo sets the cursor in memory. added is the number of entries ever added up to that position.
func (c *cursor) moveTo(to entryID, added int64) {
	c.dirty = c.dirty || !c.initialized || c.at != to || c.added != added
	c.at, c.added, c.initialized = to, added, true
}

// batchSize returns how many entries to request next.
func (c *cursor) batchSize(s *spec) int { return s.batchSize(s.Stream.Count, c.avgSize) }

// persist writes the cursor to etcd if it has moved. Unless force is set, it writes at most once per
// cursorFlushInterval.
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

// detectGap compares the cursor with the stream, and returns a gap if entries may have been missed. from is the
// position to continue at; if it differs from the cursor, entries already read after the cursor must be discarded.
// added is the number of entries ever added up to from. detectGap does not move the cursor: that must wait until the
// sink has accepted the gap, or the next holder could not detect it again.
//
// A trimmed stream no longer has the entry at the cursor. That alone does not prove a loss, because a short stream may
// retain only its newest entry. If the server counts added entries, the count shows whether unread ones were removed. A
// count below the number already read means a different stream, or a replica that had not caught up.
func (c *cursor) detectGap(s streamInfo) (gap *resources.Gap, from entryID, added int64) {
	none := entryID{}
	g := resources.Gap{From: c.at.time(), To: time.Now()}
	from, added = c.at, s.addedUpTo(c.at)
	counted := c.added != unknownCount && s.added != unknownCount
	switch {
	case !s.exists && c.at == none: // the stream has not been created yet
		return nil, c.at, c.added
	case !s.exists:
		g.Reason = fmt.Sprintf("the stream was deleted; it was read up to %s", c.at)
		from = none
	case s.last.compare(c.at) < 0:
		g.Reason = fmt.Sprintf("the stream went back to %s, as after a restore; it was read up to %s, and reading continues from there", s.last, c.at)
		from = s.last
	case counted && s.added < c.added && s.hasEntries && s.first.compare(c.at) <= 0:
		g.Reason = fmt.Sprintf("the stream has lost entries, as in a failover; it was read up to %s, and reading continues from there", c.at)
	case counted && s.added < c.added:
		g.Reason = fmt.Sprintf("the stream was deleted and recreated; it was read up to %s", c.at)
	case s.last == c.at && counted && s.added > c.added: // added and trimmed during the last blocking read
		g.Reason = fmt.Sprintf("%d entries before %s were removed before they were read", s.added-c.added, c.at)
		g.From, g.To = time.Time{}, cmp.Or(c.at.time(), g.To)
	case s.last == c.at: // no new entries
		return nil, from, added
	case !s.hasEntries:
		g.Reason = fmt.Sprintf("all entries after %s were trimmed before they were read", c.at)
		from = s.last
	case c.at == none && c.added == unknownCount: // start with the oldest entry that exists
		return nil, from, added
	case s.first.compare(c.at) > 0 && (!counted || added != c.added):
		g.Reason = fmt.Sprintf("entries after %s may have been trimmed before they were read; the oldest remaining entry is %s", c.at, s.first)
		g.To = cmp.Or(s.first.time(), g.To)
	default:
		return nil, c.at, c.added
	}
	return &g, from, s.addedUpTo(from)
}

// entryID is the ID of a stream entry: a timestamp in milliseconds, unless the producer chose the ID, and a sequence
// number.
type entryID struct{ ms, seq uint64 }

// parseEntryID parses an ID such as 1526919030474-55. A missing sequence number is 0.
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

// time returns when the entry was added, or the zero time if the ID is not a plausible timestamp.
func (id entryID) time() time.Time {
	const since = 1_000_000_000_000 // the year 2001; smaller IDs were chosen by the producer
	if id.ms < since || id.ms > uint64(time.Now().Add(24*time.Hour).UnixMilli()) {
		return time.Time{}
	}
	return time.UnixMilli(int64(id.ms))
}

// entry is one entry of a stream.
type entry struct {
	id       entryID
	data     []byte // the fields as a JSON object
	size     int    // total bytes of the field names and values
	complete bool   // false if a field was skipped because of the reply limits
}

var errBadStreamReply = errors.New("the server's reply is not a valid stream reply")

// parseEntries parses the reply to XREAD for one stream. It returns nil if the read timed out. It stops at the first
// entry whose ID was skipped because the reply exceeded its size limit.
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

// parseEntry parses an ID and its fields. It returns redis.ErrNil if the ID was skipped.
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

// addField adds a field to object. The values of a repeated field, which Redis allows, become a list.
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

// streamInfo is the parsed reply to XINFO STREAM.
type streamInfo struct {
	exists     bool
	last       entryID // the highest ID ever generated
	first      entryID // the oldest existing entry; valid if hasEntries
	hasEntries bool    // the stream is not empty
	added      int64   // entries ever added, or unknownCount
	length     int64   // entries in the stream now
}

// addedUpTo returns the number of entries ever added up to the ID at, or unknownCount.
func (s *streamInfo) addedUpTo(at entryID) int64 {
	switch {
	case s.added == unknownCount || s.last.compare(at) <= 0:
		return s.added
	case !s.hasEntries || s.first.compare(at) > 0:
		return s.added - s.length
	}
	return unknownCount
}

// parseStreamInfo parses the reply to XINFO STREAM. A missing key is not an error.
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
