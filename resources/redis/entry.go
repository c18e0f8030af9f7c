package redis

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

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

// findEnd is like time, but returns the end of the millisecond, by which all earlier entries had been added.
func (id entryID) findEnd() time.Time {
	if id.time().IsZero() {
		return time.Time{}
	}
	return id.time().Add(time.Millisecond)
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
	e.data, err = scan.EncodeJSON(object)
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
