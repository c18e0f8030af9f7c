package webhook

import (
	"encoding/json"
	"hash/maphash"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// generationBytes limits each generation of a parseCache. For a filter on one short member, that is about 3,000 events,
// which is more than webhooks read again after a crash (maxLazySkips).
const generationBytes = 2 << 20

// parseCache parses the data of an event once for all filters of a node that use the same members. When its newer
// generation is full, it drops the older one. It is safe for concurrent use, and the zero value is empty.
type parseCache struct {
	mu           sync.Mutex
	newer, older map[parseKey]func() any
	bytes        int // of newer
}

// parseKey identifies a parsed value. A position alone doesn't, because each stream has its own.
type parseKey struct {
	rev     int64
	hash    uint64 // of the data
	members string
}

var parseSeed = maphash.MakeSeed()

// newParser returns a function that returns the part of an event's data that filter can see. The result is shared, and
// must not be modified.
func (c *parseCache) newParser(filter string) func(*events.Event) any {
	members := expr.ListNeededMembers("data", filter)
	name := string(mustMarshal(members))
	switch {
	case strings.Contains(filter, "$env"):
		members, name = nil, ""
	case members != nil && len(members) == 0:
		return func(*events.Event) any { return nil }
	}
	return func(e *events.Event) any {
		return c.ensureParse(parseKey{e.At.Rev, maphash.Bytes(parseSeed, e.Data), name}, e.Data, members)()
	}
}

// ensureParse returns the function that parses the data of key on its first call.
func (c *parseCache) ensureParse(key parseKey, data []byte, members []string) func() any {
	c.mu.Lock()
	defer c.mu.Unlock()
	if parse := c.newer[key]; parse != nil {
		return parse
	}
	if parse := c.older[key]; parse != nil {
		return parse
	}
	if c.newer == nil || c.bytes >= generationBytes {
		c.older, c.newer, c.bytes = c.newer, map[parseKey]func() any{}, 0
	}
	c.newer[key] = sync.OnceValue(func() any {
		const entryBytes = 200
		value := expr.ParseData(data, members...)
		size := entryBytes + measureParsed(value)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.bytes += size
		return value
	})
	return c.newer[key]
}

// measureParsed returns about how many bytes a parsed JSON value takes.
func measureParsed(value any) int {
	const valueBytes, mapBytes = 32, 320
	size := valueBytes
	switch v := value.(type) {
	case string:
		size += len(v)
	case json.Number:
		size += len(v)
	case []any:
		for _, element := range v {
			size += measureParsed(element)
		}
	case map[string]any:
		size += mapBytes
		for name, member := range v {
			size += valueBytes + len(name) + measureParsed(member)
		}
	}
	return size
}
