package httppoll

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/state"
)

// record is what a poll leaves for the next one, wherever that is made.
type record struct {
	pull.Last       // of short intervals, of some poll
	Spec      int64 `json:"spec"` // when the spec was put that it went by
	heard
	progress
	pull.Validators
	Changes int64        `json:"changes,omitempty"` // how often it was another one
	Cursor  string       `json:"cursor,omitempty"`
	EventID string       `json:"event_id,omitempty"` // of the last event of a stream
	Stream  streamRecord `json:"stream,omitzero"`
	Origin  string       `json:"origin,omitempty"` // of the cursor: by which fields of the spec it came about
	Hashes  int          `json:"hashes,omitempty"` // see hashVersion

	idProblem error // of the last page with items: a 304 or an empty list does not clear it
}

// heard is what the last answer was to, and what it held.
type heard struct {
	Asked   string `json:"asked"`             // what was asked: validators are about that
	Subject string `json:"subject,omitempty"` // the same without the cursor: so is what follows
	Print   string `json:"print,omitempty"`   // hash of the body
	Content string `json:"content,omitempty"` // hash of what it says, however that is written
}

const recordName = "poll"

// lazily is how long changes that are not worth a write of their own wait for another write.
const lazily = 10 * time.Minute

// takeUp reads what the holder before has left.
func (h *heldPoll) takeUp(records []state.Record) error {
	h.window = newWindow(h.spec.Dedupe)
	h.record = record{Hashes: hashVersion, progress: progress{Skipping: true}} // unless there was a poll before
	for _, r := range records {
		switch {
		case r.Name == recordName:
			h.record = record{}
			if err := json.Unmarshal(r.Value, &h.record); err != nil {
				return fmt.Errorf("read what was kept: %w; delete the key state/%s/%s, and what was delivered before may come again", err, h.claim.Key, recordName)
			}
		case strings.HasPrefix(r.Name, seenDir):
			if err := h.window.load(r); err != nil {
				return err
			}
		}
	}
	h.record.Skipping = h.record.Skipping && h.spec.SkipExisting
	if rev := h.claim.SpecRev; h.record.Spec != rev {
		// Put again since: somebody wants to see what comes of it now, and headers or auth may be another's.
		h.record.Spec, h.record.Last, h.record.Validators = rev, pull.Last{}, pull.Validators{}
	}
	if origin := h.spec.origin(); h.record.Origin != origin {
		h.record.Cursor, h.record.Origin = h.spec.Cursor.Initial, origin
	}
	return nil
}

// origin identifies what a cursor is a cursor of: with another one, a stored cursor is useless.
func (s *spec) origin() string {
	if s.Cursor.Extract.Empty() {
		return ""
	}
	return digest(s.Cursor.Param, s.Cursor.Extract.String(), s.Cursor.Initial)
}

// about forgets what is known of answers to another question. A moved cursor makes another question as far as
// validators go, but not for telling whether the content has changed.
func (r *record) about(s *spec, q question) {
	now, subject := s.asked(q.url.String()), s.asked(s.URL)
	if unfilled, err := s.question(&url.URL{}, asked{}); err == nil && len(s.Query) > 0 {
		subject = s.asked(s.URL + unfilled.url.RawQuery)
	}
	if r.Asked != now {
		if r.Subject != subject && r.Stream.Request == "" { // otherwise newStream decides
			r.EventID = ""
		}
		if r.Subject != subject && !s.SkipExisting {
			r.Print, r.Content = "", ""
		}
		r.Validators = pull.Validators{}
	}
	r.Asked, r.Subject = now, subject
}

// asked is a hash of all that decides what is asked and how the answer is used.
func (s *spec) asked(url string) string {
	return digest(url, s.Method, s.Body.text, s.Emit, s.Items.String(), s.ID.String(), s.Filter.String(), s.Transform.String(), fmt.Sprint(s.HashIgnore))
}

func digest(parts ...string) string {
	sum := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(sum, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// keep records a successful poll, in one write with the items that were delivered. Small changes wait for the next
// write, ten minutes at most.
func (h *heldPoll) keep(r record, seen []state.Change, now time.Time) error {
	old := h.record
	long := time.Duration(h.spec.Interval) >= pull.Long // then the next holder must know whether a poll was missed
	moved := old.EventID != r.EventID || old.Stream != r.Stream
	urgent := len(seen) > 0 || moved || long || old.At.IsZero() != r.At.IsZero() || old.Print != r.Print || old.Changes != r.Changes || old.Cursor != r.Cursor || !old.Until.Equal(r.Until)
	urgent = urgent || old.PagesRead != r.PagesRead || old.Skipping != r.Skipping
	worth := old.Validators != r.Validators || old.heard != r.heard
	h.record = r
	if !urgent && (!worth || now.Sub(h.written) < lazily) {
		return nil
	}
	return h.writeRecord(seen)
}

// writeRecord stores h.record, in one write with the changes of the window.
func (h *heldPoll) writeRecord(seen []state.Change) error {
	value, err := resources.EncodeJSON(h.record)
	if err != nil {
		return err
	}
	h.written = time.Now()
	return h.kept.Write(h.claim.Held, append(seen, state.Change{Name: recordName, Value: value})...)
}
