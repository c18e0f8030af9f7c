package httppoll

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// record is the state that a poll stores for the next one, which may run on another node.
type record struct {
	polling.LastPoll       // with a short interval, not necessarily of the latest poll
	Spec             int64 `json:"spec"` // revision of the spec that the poll used
	responseState
	progress
	polling.Validators
	Changes int64        `json:"changes,omitempty"` // number of times the body has changed
	Cursor  string       `json:"cursor,omitempty"`
	EventID string       `json:"event_id,omitempty"` // of the last event of a stream
	Stream  streamRecord `json:"stream,omitzero"`
	Origin  string       `json:"origin,omitempty"` // see spec.cursorOrigin
	Listing listing      `json:"listing,omitzero"`
	Length  int          `json:"length,omitempty"` // see dedupeWindow.trackLength
	Hashes  int          `json:"hashes,omitempty"` // see hashVersion and countingVersion

	KnownAtRefusal int `json:"known_at_refusal,omitempty"` // see paging.Decision

	// OwnFrom is the first segment of the dedupe window that has no keys of an earlier release; see legacy.go.
	OwnFrom uint64 `json:"own_from,omitempty"`

	Account control.Stamp `json:"account,omitzero"`

	reserved int64 // if not 0, the count that is stored in place of Changes, with an unknown body; see reserveChanges
}

// hasMovedFrom reports whether a holder that began with old would ask for other data than with r, at another time, or
// judge a list differently.
func (r *record) hasMovedFrom(old *record) bool {
	position := old.Cursor != r.Cursor || old.EventID != r.EventID || old.Stream != r.Stream
	pass := old.PagesRead != r.PagesRead || old.Skipping != r.Skipping || old.Listing.Interrupted != r.Listing.Interrupted
	list := old.Length != r.Length || old.KnownAtRefusal != r.KnownAtRefusal
	return position || pass || list || old.At.IsZero() != r.At.IsZero() || !old.Until.Equal(r.Until)
}

// reservedChanges is the number of changes in a row that share one write.
const reservedChanges = 1000

// reserveChanges spares the writes for a body that changes at every poll. r follows old, and is such a change. From now
// on the body is stored as unknown, so after a crash the next holder delivers whatever it finds. The stored count is
// ahead, so that no message id is used twice. It reports whether that needs a write.
func (r *record) reserveChanges(old record) (needsWrite bool) {
	if r.reserved = old.reserved; r.Changes < r.reserved {
		return false
	}
	r.reserved = r.Changes + reservedChanges
	return true
}

// encode returns the stored form of r.
func (r record) encode() ([]byte, error) {
	if r.reserved > 0 {
		r.Changes, r.Print, r.Content, r.Reading, r.Validators = r.reserved, "", "", "", polling.Validators{}
	}
	return scan.EncodeJSON(r)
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

// cursorOrigin returns a hash of the spec fields that define the cursor. A stored cursor with another origin is
// discarded.
func (s *spec) cursorOrigin() string {
	if s.Cursor.Extract.Empty() {
		return ""
	}
	return shortHash(s.Cursor.Param, s.Cursor.Extract.String(), s.Cursor.Initial)
}

// setRequest records the URL of a poll's first request, and clears the state that belongs to a different request. A
// changed cursor invalidates the validators, but not the hashes that detect changed content.
func (r *record) setRequest(s *spec, asked string) {
	if s.Headers.Uses("cursor") {
		asked += "\n" + r.Cursor
	}
	now, subject := s.hashPollSettings(asked), s.hashPollSettings(s.WrittenURL+s.describeQuery())
	if r.Asked != now {
		if r.Subject != subject && r.Stream.Request == "" { // otherwise newStream decides
			r.EventID = ""
		}
		if r.Subject != subject && r.Listing.Source != s.hashListSource() {
			r.Listing = listing{}
		}
		if r.Subject != subject && !s.SkipExisting {
			r.Print, r.Content, r.Reading = "", "", ""
		}
		r.Validators = polling.Validators{}
	}
	r.Asked, r.Subject = now, subject
}

// hashPollSettings returns a hash of url and of the spec fields that determine the request and how its response is
// used.
func (s *spec) hashPollSettings(url string) string {
	return shortHash(url, s.Method, s.Body.text, s.Emit, s.Items.String(), s.ID.String(), s.Filter.String(), s.Transform.String(), s.ignoredText)
}

// shortHash returns a 64-bit hash of parts, in hexadecimal.
func shortHash(parts ...string) string {
	text := make([]byte, 0, 256)
	for _, part := range parts {
		text = append(append(strconv.AppendInt(text, int64(len(part)), 10), ':'), part...)
	}
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}
