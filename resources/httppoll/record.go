package httppoll

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/feed/pipeline"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// record is the state that a poll stores for the next one, which may run on another node.
type record struct {
	pull.Last       // with a short interval, not necessarily of the latest poll
	Spec      int64 `json:"spec"` // revision of the spec that the poll used
	responseState
	progress
	pull.Validators
	Changes int64        `json:"changes,omitempty"` // number of times the body has changed
	Cursor  string       `json:"cursor,omitempty"`
	EventID string       `json:"event_id,omitempty"` // of the last event of a stream
	Stream  streamRecord `json:"stream,omitzero"`
	Origin  string       `json:"origin,omitempty"` // see spec.cursorOrigin
	Listing listing      `json:"listing,omitzero"`
	Hashes  int          `json:"hashes,omitempty"` // see hashVersion

	// OwnFrom is the first segment of the dedupe window that has no keys of an earlier release; see legacy.go.
	OwnFrom uint64 `json:"own_from,omitempty"`

	Account control.Stamp `json:"account,omitzero"`

	idProblem error // of the last page with items: a 304 or an empty list does not clear it
}

// responseState holds hashes of the last request and its response.
type responseState struct {
	Asked   string `json:"asked"`             // the request, to which the validators apply
	Subject string `json:"subject,omitempty"` // the request without its cursor, to which Print and Content apply
	Print   string `json:"print,omitempty"`   // hash of the body's bytes
	Content string `json:"content,omitempty"` // hash of the parsed body, independent of formatting
	Reading string `json:"reading,omitempty"` // Content by the current rules; see legacy.go
}

const recordName = "poll"

// lazyWriteInterval is the minimum time since the last write before a minor change gets a write of its own.
const lazyWriteInterval = 10 * time.Minute

// loadState restores the record and the dedupe window from the previous holder's stored state. It discards the parts
// that a changed spec invalidates, and everything if the state is of another account than stamp.
func (p *poller) loadState(records []state.Record, stamp control.Stamp) error {
	empty := record{Hashes: hashVersion, progress: progress{Skipping: true}, Account: stamp}
	p.window, p.record = newDedupeWindow(p.spec.Dedupe), empty
	for _, r := range records {
		switch {
		case r.Name == recordName:
			p.record = record{}
			if err := json.Unmarshal(r.Value, &p.record); err != nil {
				return fmt.Errorf("read stored state: %w; delete the key state/%s/%s (items may then be delivered again)", err, p.claim.Key, recordName)
			}
		case strings.HasPrefix(r.Name, seenDir):
			if err := p.window.load(r); err != nil {
				return err
			}
		}
	}
	switch disowned, err := stamp.Disowns(p.claim.Held, p.kind.Book, p.claim.Key, p.record.Account); {
	case err != nil:
		return err
	case disowned:
		empty.Changes = p.record.Changes // it is part of message ids
		p.disowned, p.window, p.record = p.window, newDedupeWindow(p.spec.Dedupe), empty
	case p.record.Account != stamp:
		p.record.Account, p.unsaved = stamp, true
	}
	if p.record.OwnFrom == 0 {
		p.record.OwnFrom = p.window.nextNumber()
	}
	p.record.Skipping = p.record.Skipping && p.spec.SkipExisting
	if rev := p.claim.SpecRev; p.record.Spec != rev {
		// The spec was put again. The user expects a poll now, and different headers or credentials may change the
		// response.
		p.record.Spec, p.record.Last, p.record.Validators = rev, pull.Last{}, pull.Validators{}
	}
	if origin := p.spec.cursorOrigin(); p.record.Origin != origin {
		p.record.Cursor, p.record.Origin = p.spec.Cursor.Initial, origin
	}
	return nil
}

// dropDisowned deletes the dedupe window of another account, if loadState has found one, and queues the gap for it. It is
// called when the server has answered, so that the gap covers everything before this account's first position, and a
// spec that never works destroys nothing.
func (p *poller) dropDisowned() error {
	if p.disowned == nil {
		return nil
	}
	var deletions []state.Change
	for _, s := range p.disowned.segments {
		deletions = append(deletions, state.Change{Name: s.key(), Delete: true})
	}
	for batch := range slices.Chunk(deletions, state.MaxChanges) {
		if err := p.store.Write(p.claim.Held, batch...); err != nil {
			return err
		}
	}
	p.feed.QueueGap(resources.Gap{To: time.Now(), Reason: pipeline.OtherAccount})
	p.disowned, p.stream.Gap = nil, nil
	return nil
}

// cursorOrigin returns a hash of the spec fields that define the cursor. A stored cursor with another origin is
// discarded.
func (s *spec) cursorOrigin() string {
	if s.Cursor.Extract.Empty() {
		return ""
	}
	return shortHash(s.Cursor.Param, s.Cursor.Extract.String(), s.Cursor.Initial)
}

// setRequest records the first request of a poll, and clears the state that belongs to a different request. A changed
// cursor invalidates the validators, but not the hashes that detect changed content.
func (r *record) setRequest(s *spec, q pageRequest) {
	asked := q.url.String()
	if s.Headers.Uses("cursor") {
		asked += "\n" + r.Cursor
	}
	now, subject := s.hashPollSettings(asked), s.hashPollSettings(s.writtenURL+s.describeQuery())
	if r.Asked != now {
		if r.Subject != subject && r.Stream.Request == "" { // otherwise newStream decides
			r.EventID = ""
		}
		if r.Subject != subject {
			r.Listing = listing{}
		}
		if r.Subject != subject && !s.SkipExisting {
			r.Print, r.Content, r.Reading = "", "", ""
		}
		r.Validators = pull.Validators{}
	}
	r.Asked, r.Subject = now, subject
}

// hashPollSettings returns a hash of url and of the spec fields that determine the request and how its response is
// used.
func (s *spec) hashPollSettings(url string) string {
	return shortHash(url, s.Method, s.Body.text, s.Emit, s.Items.String(), s.ID.String(), s.Filter.String(), s.Transform.String(), fmt.Sprint(s.HashIgnore))
}

// shortHash returns a 64-bit hash of parts, in hexadecimal.
func shortHash(parts ...string) string {
	sum := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(sum, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// saveRecord records a successful poll whose messages are queued, in one write with the settled items and with refresh,
// further keys for the dedupe window. Minor changes are written only if the last write is lazyWriteInterval old.
func (p *poller) saveRecord(r record, refresh []uint64) error {
	old := p.record
	long := time.Duration(p.spec.Interval) >= pull.Long // the next holder must know whether a poll was missed
	moved := old.EventID != r.EventID || old.Stream != r.Stream
	urgent := len(refresh)+len(p.unsettled) > 0 || moved || long || old.At.IsZero() != r.At.IsZero() || old.Print != r.Print || old.Changes != r.Changes || old.Cursor != r.Cursor || !old.Until.Equal(r.Until)
	urgent = urgent || old.PagesRead != r.PagesRead || old.Skipping != r.Skipping
	changed := old.Validators != r.Validators || old.responseState != r.responseState
	p.setRecord(r)
	p.unsaved = p.unsaved || urgent || changed && time.Since(p.writtenAt) >= lazyWriteInterval
	return p.writeSettled(p.claim.Held, refresh)
}

// setRecord replaces the record in memory with one that has passed all queued messages.
func (p *poller) setRecord(r record) { p.record, p.recordAt = r, p.feed.Position() }

// writeSettled adds the settled items and refresh to the dedupe window, and stores the changes. It stores an unsaved
// record in the same write, unless the record has passed messages that are not settled.
func (p *poller) writeSettled(ctx context.Context, refresh []uint64) error {
	settled := p.feed.Settled()
	for len(p.unsettled) > 0 && p.unsettled[0].position <= settled {
		refresh, p.unsettled = append(refresh, p.unsettled[0].key), p.unsettled[1:]
	}
	p.unsettled = p.unsettled[max(0, len(p.unsettled)-max(p.spec.Dedupe.Max, batchSize)):] // the window would forget them too
	if len(p.unsettled) == 0 {
		p.unsettled = nil // thousands of resources wait for their next poll
	}
	changes := p.window.add(refresh, time.Now())
	withRecord := p.unsaved && p.recordAt <= settled
	if withRecord {
		value, err := resources.EncodeJSON(p.record)
		if err != nil {
			return err
		}
		changes = append(changes, state.Change{Name: recordName, Value: value})
		p.unsaved, p.writtenAt = false, time.Now()
	}
	if len(changes) == 0 {
		return nil
	}
	return p.store.Write(ctx, changes...)
}
