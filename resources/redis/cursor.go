package redis

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

const (
	cursorName = "cursor"
	// cursorFlushInterval is the minimum time between two writes of a cursor. After a crash, the entries delivered
	// since the last write are delivered again.
	cursorFlushInterval = time.Second
)

// cursorRecord is a cursor as it is stored in etcd. A record whose Key names another stream is ignored.
type cursorRecord struct {
	Key    string `json:"key"`
	ID     string `json:"id"`
	Passed int64  `json:"passed"`
	Gap    string `json:"gap,omitempty"` // see cursor.discarded

	Account control.Stamp `json:"account,omitzero"`
}

// unknownCount stands for an entry count that is not known. Servers before Redis 7 do not count added entries.
const unknownCount = -1

// cursor is the position of the last stream entry that was read. It is stored only as far as the entries are settled.
// Only the goroutine of Run uses it.
type cursor struct {
	key         string
	account     control.Stamp
	discarded   string // why an earlier cursor was given up, until the sink has the gap for that
	gapAt       uint64 // the position of that gap; 0 until it is queued
	runState    *state.RunState
	out         *pipeline.Feed
	at          entryID
	added       int64 // entries ever added up to and including at, or unknownCount
	avgSize     int   // average bytes per entry in the last batch; 0 if unknown
	initialized bool  // at is valid

	unsettled pipeline.Checkpoints[streamPlace]
	unwritten *streamPlace // settled since the last write, or nil
	writtenAt time.Time
}

// streamPlace is a value of cursor.at and cursor.added.
type streamPlace struct {
	at    entryID
	added int64
}

// load reads the cursor that a previous holder stored. If there is none for this stream and account, c stays
// uninitialized.
func (c *cursor) load(ctx context.Context, batcher *state.Batcher, resource cluster.Key) error {
	records, err := c.runState.Load(ctx)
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
		switch disowned, err := c.account.Disowns(ctx, batcher, resource, k.Account); {
		case err != nil:
			return err
		case disowned:
			c.discarded = pipeline.OtherAccount
			return nil
		case k.Key != c.key:
			c.discarded = "stream.key was edited, so the position was discarded"
			return nil
		}
		c.at, err = parseEntryID(k.ID)
		c.initialized, c.added, c.discarded = err == nil, k.Passed, k.Gap
		if k.Account != c.account {
			c.unwritten = &streamPlace{c.at, c.added}
		}
		return err
	}
	return nil
}

// moveTo sets the cursor in memory, after everything that has been queued. added is the number of entries ever added
// up to that position.
func (c *cursor) moveTo(to entryID, added int64) {
	if !c.initialized || c.at != to || c.added != added {
		c.unsettled.Add(c.out.Position(), streamPlace{to, added})
	}
	c.at, c.added, c.initialized = to, added, true
}

// reportDiscarded queues the gap for a cursor that was given up, once. The stored cursor names that gap until the sink
// has it, so that a later run can repeat it.
func (c *cursor) reportDiscarded() {
	if c.discarded != "" && c.gapAt == 0 {
		c.out.QueueGap(sink.Gap{To: time.Now(), Reason: c.discarded})
		c.gapAt = c.out.Position()
		c.unsettled.Add(c.gapAt, streamPlace{c.at, c.added})
	}
}

// batchSize returns how many entries to request next.
func (c *cursor) batchSize(s *spec) int { return s.batchSize(s.Stream.Count, c.avgSize) }

// persist writes the last settled position to etcd if that has moved. Unless force is set, it writes at most
// once per cursorFlushInterval.
func (c *cursor) persist(ctx context.Context, force bool) error {
	settled := c.out.Settled()
	if place, found := c.unsettled.TakeSettled(settled); found {
		c.unwritten = &place
	}
	if c.gapAt != 0 && c.gapAt <= settled {
		c.discarded = ""
	}
	if c.unwritten == nil || !force && time.Since(c.writtenAt) < cursorFlushInterval {
		return nil
	}
	value, err := json.Marshal(cursorRecord{c.key, c.unwritten.at.String(), c.unwritten.added, c.discarded, c.account})
	if err != nil {
		return err
	}
	if err := c.runState.WriteLazily(ctx, state.Change{Name: cursorName, Value: value}); err != nil {
		return err
	}
	c.unwritten, c.writtenAt = nil, time.Now()
	return nil
}

// detectGap compares the cursor with the stream, and returns a gap if entries may have been missed. from is the
// position to continue at; if it differs from the cursor, entries already read after the cursor must be discarded.
// added is the number of entries ever added up to from. detectGap does not move the cursor: the gap must be queued
// first, or the next holder could not detect it again.
//
// A trimmed stream no longer has the entry at the cursor. That alone does not prove a loss, because a short stream may
// retain only its newest entry. If the server counts added entries, the count shows whether unread ones were removed. A
// count below the number already read means a different stream, or a replica that had not caught up.
func (c *cursor) detectGap(s streamInfo) (gap *sink.Gap, from entryID, added int64) {
	none := entryID{}
	g := sink.Gap{From: c.at.time(), To: time.Now()}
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
		g.From, g.To = time.Time{}, cmp.Or(c.at.findEnd(), g.To)
	case s.last == c.at: // no new entries
		return nil, from, added
	case !s.hasEntries:
		g.Reason = fmt.Sprintf("all entries after %s were trimmed before they were read", c.at)
		from = s.last
	case c.at == none && c.added == unknownCount: // start with the oldest entry that exists
		return nil, from, added
	case s.first.compare(c.at) > 0 && (!counted || added != c.added):
		g.Reason = fmt.Sprintf("entries after %s may have been trimmed before they were read; the oldest remaining entry is %s", c.at, s.first)
		g.To = cmp.Or(s.first.findEnd(), g.To)
	default:
		return nil, c.at, c.added
	}
	return &g, from, s.addedUpTo(from)
}
