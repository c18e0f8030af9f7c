// Package httppoll implements the http_poll kind, which polls an HTTP API and sends new data to a sink.
//
//	timer ─▶ request, with ETag and cursor ─▶ page ─▶ items not delivered before ─▶ sink ─▶ record: ETag, cursor, items
//	  ▲                                        │ next page
//	  └──────────────── next time ◀────────────┘
//
// The package guarantees:
//   - Delivery is at least once. The validators, the cursor and the delivered items are stored only after the sink has
//     accepted the messages, in one write fenced by the claim's epoch. If a holder dies in between, its successor finds
//     the same data and sends it with the same ids.
//   - A holder that stops cleanly, even in the middle of a list, records the items that the sink has accepted.
//   - An item that the filter rejects is delivered later if the filter then accepts it.
//   - The cursor advances only after the last page, which may take several polls. A failure before that leaves it
//     unchanged.
//   - The stored state follows the resource to its next holder, so a 304 stays a 304.
//   - No request or message is sent once the context's Err is not nil, and a resource never has two requests in flight.
//   - Memory is bounded by max_body per page and, between polls, by 8 bytes for each of dedupe.max items.
//   - A poll that finds nothing new writes nothing, with three exceptions: the poll time if the interval is ten minutes
//     or more, a server-requested delay of ten minutes or more, and, at most every ten minutes, an ETag that changes
//     while the content does not.
//   - A spec that is put again, changed or not, is polled within seconds with an unconditional request.
//   - A streaming response is kept open and reconnected. Its position advances only when the sink has the events, and
//     the sink gets a gap event if the server cannot be expected to resume (stream.go).
//
// Package pull schedules and sends the requests. In this package, a round is one poll (poll.go), a pager walks through
// the pages (pagination.go), a page is a parsed response (page.go), the dedupeWindow remembers delivered items
// (dedupe.go), and the record is the stored state.
package httppoll

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/feed/notice"
	"github.com/drm-cluster/drm/internal/feed/stream"
	"github.com/drm-cluster/drm/internal/feed/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind is the name of this kind in resource keys.
const Kind = "http_poll"

// Options holds the dependencies that a node's http_poll resources share. Pulls, Sinks and Book are required.
type Options struct {
	Pulls *pull.Set
	Sinks *sink.Set
	Book  *state.Book
	Meter resources.Meter

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner runs http_poll resources. It implements cluster.Runner.
type Runner struct{ o Options }

// New returns a Runner.
func New(o Options) *Runner { return &Runner{o: o} }

// Check implements cluster.Runner. It validates a spec without accessing files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := readSpec(raw)
	return err
}

// Opens implements cluster.Opener. A polling resource counts as open immediately, and a stream once it is connected.
func (r *Runner) Opens(state string) bool {
	return state != resources.StateConnecting && state != resources.StateWaiting
}

// Run implements cluster.Runner. It polls until ctx ends. It returns a permanent error for an invalid spec, and an
// ordinary error if the stored state cannot be read or written. Failures of the server or the sink are reported and
// retried.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	var h *poller
	var err error
	resources.Apart(func() { h, err = r.newPoller(ctx, c) })
	if err != nil {
		return err
	}
	defer h.sink.Close()
	defer func() { h.notices.Close(err) }()
	err = h.loop.Run(h.poll)
	return err
}

// poller holds the state of one resource during one run. Its methods are called by one goroutine at a time.
type poller struct {
	*Runner
	ctx   context.Context // no new work starts after it ends
	claim cluster.Claim   // with Spec cleared
	spec  *spec
	loop  *pull.Loop
	sink  sink.Sink
	store *state.Page

	record    record // the stored record, plus changes that are not yet worth a write
	writtenAt time.Time
	stream    *stream.Stream
	window    *dedupeWindow
	seq       uint64 // sequence number of the last message
	notices   *notice.Watcher
}

// newPoller decodes the claim's spec, loads the stored state and opens the sink.
func (r *Runner) newPoller(ctx context.Context, c cluster.Claim) (*poller, error) {
	s, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, cluster.Permanent(err)
	}
	h := &poller{Runner: r, ctx: ctx, claim: c, spec: s, store: r.o.Book.Page(c)}
	h.claim.Spec, h.claim.Past = nil, nil // avoid holding thousands of specs in memory twice
	records, err := h.store.Load(c.Held)
	if err != nil {
		return nil, err
	}
	if err := h.loadState(records); err != nil {
		return nil, err
	}
	h.notices = r.o.Notices.Watch(ctx, &c, s.Notify)
	h.stream = h.newStream(c)
	h.loop = r.o.Pulls.StreamLoop(ctx, &s.Spec, c, h.record.Last, h.stream)
	h.sink = r.o.Sinks.Open(s.Sink, h.loop.SinkTrouble)
	cache := tokens.NewCache(ctx, r.o.Book, c)
	h.loop.UseTokens(cache)
	h.sink.UseTokens(cache)
	return h, nil
}

// poll performs one poll. It is the callback for pull.Loop.Run.
func (p *poller) poll(began time.Time) (pull.Outcome, error) {
	r := p.newRound(began)
	err := r.run()
	return pull.Outcome{Err: r.partial, Asked: r.requestedDelay}, err
}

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
	Hashes  int          `json:"hashes,omitempty"` // see hashVersion

	idProblem error // of the last page with items: a 304 or an empty list does not clear it
}

// responseState holds hashes of the last request and its response.
type responseState struct {
	Asked   string `json:"asked"`             // the request, to which the validators apply
	Subject string `json:"subject,omitempty"` // the request without its cursor, to which Print and Content apply
	Print   string `json:"print,omitempty"`   // hash of the body's bytes
	Content string `json:"content,omitempty"` // hash of the parsed body, independent of formatting
}

const recordName = "poll"

// lazyWriteInterval is the minimum time since the last write before a minor change gets a write of its own.
const lazyWriteInterval = 10 * time.Minute

// loadState restores the record and the dedupe window from the previous holder's stored state. It discards the parts
// that a changed spec invalidates.
func (p *poller) loadState(records []state.Record) error {
	p.window = newDedupeWindow(p.spec.Dedupe)
	p.record = record{Hashes: hashVersion, progress: progress{Skipping: true}} // replaced if a record is stored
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
	now, subject := s.hashPollSettings(q.url.String()), s.hashPollSettings(s.URL)
	if unfilled, err := s.buildRequest(&url.URL{}, requestEnv{}); err == nil && len(s.Query) > 0 {
		subject = s.hashPollSettings(s.URL + unfilled.url.RawQuery)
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

// saveRecord records a successful poll, in one write with seen, the changes of the dedupe window. Minor changes are
// written only if the last write is lazyWriteInterval old.
func (p *poller) saveRecord(r record, seen []state.Change, now time.Time) error {
	old := p.record
	long := time.Duration(p.spec.Interval) >= pull.Long // the next holder must know whether a poll was missed
	moved := old.EventID != r.EventID || old.Stream != r.Stream
	urgent := len(seen) > 0 || moved || long || old.At.IsZero() != r.At.IsZero() || old.Print != r.Print || old.Changes != r.Changes || old.Cursor != r.Cursor || !old.Until.Equal(r.Until)
	urgent = urgent || old.PagesRead != r.PagesRead || old.Skipping != r.Skipping
	changed := old.Validators != r.Validators || old.responseState != r.responseState
	p.record = r
	if !urgent && (!changed || now.Sub(p.writtenAt) < lazyWriteInterval) {
		return nil
	}
	return p.writeRecord(seen)
}

// writeRecord stores p.record, in one write with the changes of the window.
func (p *poller) writeRecord(seen []state.Change) error {
	value, err := resources.EncodeJSON(p.record)
	if err != nil {
		return err
	}
	p.writtenAt = time.Now()
	return p.store.Write(p.claim.Held, append(seen, state.Change{Name: recordName, Value: value})...)
}
