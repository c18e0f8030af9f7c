package httppoll

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

const (
	entitiesDir = "entities/"
	// maxEntities is the most entities that a poll compares. With keys of 36 bytes, they take 8 MB in etcd.
	maxEntities = 100_000
	// maxKeyLen limits the key of an entity, in bytes.
	maxKeyLen = 1024
	// shardBytes is the size from which a shard gets no further entities, counting entityBytes and the key for each. A
	// change rewrites its shard, so about 30 entities.
	shardBytes, entityBytes = 2048, 36
)

// entity is an entry of a list with emit "diff", as of the last message about it. The exported fields are stored.
type entity struct {
	Key  string `json:"key"`
	Hash uint64 `json:"hash,string"` // of the content, without hash_ignore
	// Unsettled is the last change, until the sink is known to have it.
	Unsettled *change `json:"unsettled,omitempty"`

	shard    *shard
	textHash uint64 // of a text that has the content Hash; 0 if unknown
	page     int    // the number of the page that has last listed it
	listedAt uint64 // entityTable.pagesRead at that page; 0 if this run hasn't seen it
}

// change is a message about an entity.
type change struct {
	Type string `json:"type"`
	ID   string `json:"id"`
	// Overtakes means that it was queued while the sink rejected the entity's last change. The sink may accept that one
	// after this one (see sink.Buffer), so the state is sent once more when both are settled.
	Overtakes bool `json:"overtakes,omitempty"`

	isQueued bool // this run has passed it to the feed, or is about to
}

// is reports whether c, which may be nil, has the given type.
func (c *change) is(messageType string) bool { return c != nil && c.Type == messageType }

// shard is the entities that are stored under one key. An entity stays in its shard.
type shard struct {
	number   uint64
	entities []*entity
	size     int // see shardBytes
	isDirty  bool
}

func (s *shard) name() string { return fmt.Sprintf("%s%08x", entitiesDir, s.number) }

// queuedChange is a change of an entity, and its position in the feed.
type queuedChange struct {
	entity   *entity
	change   *change
	position uint64
}

// entityTable holds the entities that the sink has been told of.
type entityTable struct {
	byKey     map[string]*entity
	shards    []*shard // by number
	firstOpen int      // the shards before this index are full
	dirty     []*shard // those that differ from the store

	queued    []queuedChange // until they are settled, in order
	pagesRead uint64         // in this run
	epoch     int64          // of this run, which no other has
	changes   int            // the number of message ids that this run has made
}

// load adds a stored shard. Call it in key order.
func (t *entityTable) load(r state.Record) error {
	var entities []entity
	number, err := strconv.ParseUint(strings.TrimPrefix(r.Name, entitiesDir), 16, 64)
	if err == nil {
		err = json.Unmarshal(r.Value, &entities)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w; delete the key (its entities then count as added)", r.Name, err)
	}
	s := &shard{number: number}
	t.shards = append(t.shards, s)
	for i := range entities {
		t.addTo(s, &entities[i])
	}
	return nil
}

// add returns a new entity in the first shard that has room. The caller fills it in, and calls markDirty.
func (t *entityTable) add(key string) *entity {
	for t.firstOpen < len(t.shards) && t.shards[t.firstOpen].size >= shardBytes {
		t.firstOpen++
	}
	if n := len(t.shards); n == 0 {
		t.shards = []*shard{{}}
	} else if t.firstOpen == n {
		t.shards = append(t.shards, &shard{number: t.shards[n-1].number + 1})
	}
	e := &entity{Key: strings.Clone(key)} // key may be a part of the response
	t.addTo(t.shards[t.firstOpen], e)
	return e
}

func (t *entityTable) addTo(s *shard, e *entity) {
	if t.byKey == nil {
		t.byKey = map[string]*entity{}
	}
	t.byKey[e.Key], e.shard = e, s
	s.entities, s.size = append(s.entities, e), s.size+entityBytes+len(e.Key)
}

// remove forgets e.
func (t *entityTable) remove(e *entity) {
	s := e.shard
	s.entities, s.size = slices.DeleteFunc(s.entities, func(other *entity) bool { return other == e }), s.size-entityBytes-len(e.Key)
	delete(t.byKey, e.Key)
	t.firstOpen = 0
}

// markDirty records that e has changed.
func (t *entityTable) markDirty(e *entity) {
	if s := e.shard; !s.isDirty {
		s.isDirty, t.dirty = true, append(t.dirty, s)
	}
}

// beginChange gives e an unsettled change with a new id.
func (t *entityTable) beginChange(e *entity, messageType string) {
	t.changes++
	last := e.Unsettled
	e.Unsettled = &change{Type: messageType, ID: fmt.Sprintf("%d-%d", t.epoch, t.changes), Overtakes: last != nil && last.isQueued}
	t.markDirty(e)
}

// hasUnsettled reports whether the sink may lack the state of an entity.
func (t *entityTable) hasUnsettled() bool {
	return slices.ContainsFunc(t.shards, func(s *shard) bool {
		return slices.ContainsFunc(s.entities, func(e *entity) bool { return e.Unsettled != nil })
	})
}

// settle records that the sink has the changes up to a position, and forgets the entities that those remove.
func (t *entityTable) settle(position uint64) {
	for ; len(t.queued) > 0 && t.queued[0].position <= position; t.queued = t.queued[1:] {
		e, c := t.queued[0].entity, t.queued[0].change
		if e.Unsettled != c { // a later change has replaced it
			continue
		}
		e.Unsettled = nil
		t.markDirty(e)
		if c.Overtakes {
			t.beginChange(e, c.Type)
		} else if c.Type == sink.TypeRemoved {
			t.remove(e)
		}
	}
	if len(t.queued) == 0 {
		t.queued = nil // thousands of resources wait for their next poll
	}
}

// takeWrites returns the writes that bring the stored shards up to date. They don't depend on each other.
func (t *entityTable) takeWrites() (writes []state.Change) {
	for _, s := range t.dirty {
		write := state.Change{Name: s.name(), Delete: len(s.entities) == 0}
		if !write.Delete {
			write.Value, _ = scan.EncodeJSON(s.entities) // cannot fail for text and numbers
		}
		writes, s.isDirty = append(writes, write), false
	}
	t.dirty = nil
	return writes
}
