// Package httppoll is the kind of resource that asks an HTTP API again and again, and hands what is new to a sink.
//
//	timer ─▶ request, with ETag and cursor ─▶ page ─▶ items not delivered before ─▶ sink ─▶ record: ETag, cursor, items
//	  ▲                                        │ next page
//	  └──────────────── next time ◀────────────┘
//
// What is promised:
//
//   - Delivery is at least once. What a poll has found is on record only after the sink has taken it, in one write
//     under the epoch of the claim: validators, cursor and what was delivered. A holder that ends between the two has
//     its successor find the same things again, and send them under the same ids.
//   - A holder that ends in order, be it in the middle of a list, leaves on record what the sink has taken of it.
//   - An item that the filter leaves out comes once the filter wants it.
//   - A cursor only moves on after the last page, which may take several polls. Whatever goes wrong before, it stays.
//   - What was on record goes with the resource to whatever node holds it next: a 304 stays a 304.
//   - Nothing is asked and nothing is sent once the context's Err is not nil, and no two requests of a resource are
//     ever under way at once.
//   - Memory is bounded by max_body for each page, and between polls by 8 bytes for each of dedupe.max items.
//   - A poll that finds nothing new writes nothing, but for the time of the last poll once in ten minutes, of long
//     intervals, and an ETag that changes though nothing else does, as often; and until when the server asks to be left
//     alone, if that is ten minutes or more.
//   - What was put again, changed or not, is polled within seconds, and for all that there is.
//   - A response that is a stream is kept open and reconnected. Its position advances only when the sink has the events,
//     and the sink gets a gap event where the server can't be expected to resume (stream.go).
//
// When to poll, and how to ask, is package pull's. The round (round.go, pass.go) is one poll, a page tells what an
// answer holds (page.go), the window what was delivered (window.go), and the record what lies in the store (record.go).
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
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/internal/stream"
	"github.com/drm-cluster/drm/internal/tokens"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "http_poll"

// Options say what the polls of a node share. Pulls, Sinks and Book are required.
type Options struct {
	Pulls *pull.Set
	Sinks *sink.Set
	Book  *state.Book
	Meter resources.Meter

	Notices *notice.Notifier // nil: notify has no effect
}

// Runner polls. It implements cluster.Runner.
type Runner struct{ o Options }

// New returns a Runner.
func New(o Options) *Runner { return &Runner{o: o} }

// Check implements cluster.Runner: it says what is wrong with a spec, without looking at files or the network.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := readSpec(raw)
	return err
}

// Opens implements cluster.Opener: a poll is open at once, and a stream when it is connected.
func (r *Runner) Opens(state string) bool {
	return state != resources.StateConnecting && state != resources.StateWaiting
}

// Run implements cluster.Runner: it polls until ctx ends. It returns a permanent error when the spec is wrong, and
// others when what it has to keep can't be read or written; all trouble with the server or the sink it reports, and
// tries again.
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

// poller is one resource for the time of one run. Its methods are called by one goroutine at a time.
type poller struct {
	*Runner
	ctx   context.Context // while it lasts, something new may be begun
	claim cluster.Claim   // without its spec
	spec  *spec
	loop  *pull.Loop
	sink  sink.Sink
	store *state.Page

	record    record // as it lies in the store, but for what is not worth a write
	writtenAt time.Time
	stream    *stream.Stream
	window    *dedupeWindow
	seq       uint64 // of the last message
	notices   *notice.Watcher
}

func (r *Runner) newPoller(ctx context.Context, c cluster.Claim) (*poller, error) {
	s, err := readSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return nil, cluster.Permanent(err)
	}
	h := &poller{Runner: r, ctx: ctx, claim: c, spec: s, store: r.o.Book.Page(c)}
	h.claim.Spec, h.claim.Past = nil, nil // they are read; thousands of specs are not to be kept in memory twice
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

// poll makes one poll.
func (h *poller) poll(began time.Time) (pull.Outcome, error) {
	r := h.newRound(began)
	err := r.run()
	return pull.Outcome{Err: r.partial, Asked: r.requestedDelay}, err
}

// record is what a poll leaves for the next one, wherever that is made.
type record struct {
	pull.Last       // of short intervals, of some poll
	Spec      int64 `json:"spec"` // when the spec was put that it went by
	responseState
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

// responseState is what the last answer was to, and what it held.
type responseState struct {
	Asked   string `json:"asked"`             // what was asked: validators are about that
	Subject string `json:"subject,omitempty"` // the same without the cursor: so is what follows
	Print   string `json:"print,omitempty"`   // hash of the body
	Content string `json:"content,omitempty"` // hash of what it says, however that is written
}

const recordName = "poll"

// lazyWriteInterval is how long changes that are not worth a write of their own wait for another write.
const lazyWriteInterval = 10 * time.Minute

// loadState reads what the holder before has left.
func (h *poller) loadState(records []state.Record) error {
	h.window = newDedupeWindow(h.spec.Dedupe)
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
	if origin := h.spec.cursorOrigin(); h.record.Origin != origin {
		h.record.Cursor, h.record.Origin = h.spec.Cursor.Initial, origin
	}
	return nil
}

// cursorOrigin identifies what a cursor is a cursor of: with another one, a stored cursor is useless.
func (s *spec) cursorOrigin() string {
	if s.Cursor.Extract.Empty() {
		return ""
	}
	return shortHash(s.Cursor.Param, s.Cursor.Extract.String(), s.Cursor.Initial)
}

// setRequest forgets what is known of answers to another question. A moved cursor makes another question as far as
// validators go, but not for telling whether the content has changed.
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

// hashPollSettings is a hash of all that decides what is asked and how the answer is used.
func (s *spec) hashPollSettings(url string) string {
	return shortHash(url, s.Method, s.Body.text, s.Emit, s.Items.String(), s.ID.String(), s.Filter.String(), s.Transform.String(), fmt.Sprint(s.HashIgnore))
}

func shortHash(parts ...string) string {
	sum := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(sum, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// saveRecord records a successful poll, in one write with the items that were delivered. Small changes wait for the next
// write, ten minutes at most.
func (h *poller) saveRecord(r record, seen []state.Change, now time.Time) error {
	old := h.record
	long := time.Duration(h.spec.Interval) >= pull.Long // then the next holder must know whether a poll was missed
	moved := old.EventID != r.EventID || old.Stream != r.Stream
	urgent := len(seen) > 0 || moved || long || old.At.IsZero() != r.At.IsZero() || old.Print != r.Print || old.Changes != r.Changes || old.Cursor != r.Cursor || !old.Until.Equal(r.Until)
	urgent = urgent || old.PagesRead != r.PagesRead || old.Skipping != r.Skipping
	changed := old.Validators != r.Validators || old.responseState != r.responseState
	h.record = r
	if !urgent && (!changed || now.Sub(h.writtenAt) < lazyWriteInterval) {
		return nil
	}
	return h.writeRecord(seen)
}

// writeRecord stores h.record, in one write with the changes of the window.
func (h *poller) writeRecord(seen []state.Change) error {
	value, err := resources.EncodeJSON(h.record)
	if err != nil {
		return err
	}
	h.writtenAt = time.Now()
	return h.store.Write(h.claim.Held, append(seen, state.Change{Name: recordName, Value: value})...)
}
