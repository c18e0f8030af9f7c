package websocket

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

const (
	memoryName = "resume" // of the record in which it is kept
	maxMemory  = 16 << 10 // bytes of it
	// lastWrite is how long the last write may take when the run ends: well within the time in which a runner has to
	// stop.
	lastWrite = 400 * time.Millisecond
)

// memory holds what resume.capture has captured, with which the next connection goes on where the last one ended. This
// process resumes with the newest values. For the next holder those are stored that belong to the last message that the
// sink has, so that the server sends again what is lost with this process's buffer. All methods may be called on nil,
// for a spec without resume.
type memory struct {
	spec   *resumeSpec
	origin string   // of what is captured
	url    template // the spec's url, if it uses captured values
	page   *state.Page
	ctx    context.Context // of writes
	cancel context.CancelFunc
	log    func(string, error)
	loaded bool   // owned by the run's goroutine, as are
	failed int    // attempts in a row at resume.url
	astray bool   // the next attempt goes to the usual url, not to resume.url
	site   string // of the usual url: where our credentials go

	mu        sync.Mutex
	latest    capture
	alive     time.Time // when the connection was last known to be there
	delivered uint64    // the last message that the sink has
	pending   []capture // of messages that it has not, in their order
	kept      capture   // to be written, or written
	written   uint64    // count of what was written
	scheduled bool
	closed    bool
	timer     *time.Timer
	work      sync.WaitGroup // one for a timer that is set, or its function that runs
}

// capture is what was captured as of one message.
type capture struct {
	count  uint64 // of captures, from 1
	seq    uint64 // of the message
	values map[string]any
	at     time.Time
	site   string // where the session began
}

func newMemory(s *resumeSpec, book *state.Book, c cluster.Claim, log func(string, error)) *memory {
	if s == nil {
		return nil
	}
	m := &memory{spec: s, origin: s.origin(c.Spec), page: book.Page(c), log: log}
	m.ctx, m.cancel = context.WithCancel(c.Held)
	return m
}

// load reads what the previous holder has stored, once.
func (m *memory) load(ctx context.Context) error {
	if m == nil || m.loaded {
		return nil
	}
	records, err := m.page.Load(ctx)
	if err != nil {
		return err
	}
	m.loaded = true
	for _, r := range records {
		var found record
		if r.Name != memoryName || json.Unmarshal(r.Value, &found) != nil || found.Origin != m.origin {
			continue
		}
		v, err := resources.ParseJSON(found.Values)
		if values, ok := v.(map[string]any); ok && err == nil {
			m.latest = capture{values: values, at: found.At, site: found.Site}
			m.kept, m.site = m.latest, found.Site
		}
	}
	return nil
}

// age forgets what is older than resume.max_age. It is called before each connection, since captured values can't get
// too old while the connection lasts.
func (m *memory) age() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.latest.values != nil && time.Since(times.Later(m.latest.at, m.alive)) > time.Duration(m.spec.MaxAge) {
		m.clear()
	}
}

// values returns what was captured, nil if there is nothing.
func (m *memory) values() map[string]any {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.latest.values
}

// resumes tells whether a new connection asks the server to go on: by its url, by resume.send, or by subscriptions that
// name captured values. Values that only pings or a handshake use don't resume anything.
func (m *memory) resumes(s *spec) bool {
	return len(m.values()) > 0 &&
		(m.url != nil || len(m.spec.Send) > 0 || len(m.spec.URL) > 0 && !m.astray || slices.ContainsFunc(s.Subscribe, resumes))
}

// address returns where to resume; without a url it is the usual one. Credentials go only to the site that the spec, or
// the url_from that it trusts, has named, never to one that a server has sent: so the site stays that of the url at
// which the session began, however often it is resumed elsewhere.
func (m *memory) address(s *spec) (address, error) {
	values := m.values()
	if len(values) == 0 || m.astray || len(m.spec.URL) == 0 {
		return address{}, nil
	}
	to, err := s.fill(m.spec.URL, terms{Resume: values}, nil)
	if err != nil {
		return address{}, err
	}
	return address{url: to, alien: siteOf(to) != m.site}, s.judge(to, m.site)
}

// begin notes the usual url, at which a session is to begin.
func (m *memory) begin(url string) {
	if m != nil {
		m.site = siteOf(url)
	}
}

// recordDial decides from the result of an attempt (why is nil on success) whether the next one falls back from
// resume.url to the usual url. That gives up a cursor in resume.url, so one temporary failure is never enough.
func (m *memory) recordDial(to address, why *ended) {
	if m == nil {
		return
	}
	if why == nil || to.usual {
		if why != nil && why.isTemporary() && m.failed >= minAttempts {
			m.astray = false // the outage is not limited to resume.url
		}
		m.failed = 0
		return
	}
	m.failed++
	switch {
	case why.isTemporary() || !m.spec.InvalidWhen.Empty():
		m.astray = m.failed >= minAttempts && to.alien && !hasFixedHost(m.spec.URL) // a host that the server named may be gone
		return
	case why.status == http.StatusUnauthorized || why.status == http.StatusForbidden:
		m.astray = to.alien || m.failed >= minAttempts // a new token may help
	default:
		m.astray = true
	}
	if why.pace == paceAuth {
		why.pace = paceBackoff // only the usual url shows whether the credentials are wrong
	}
}

// isInvalidatedBy reports whether resume.invalid_when is true for a refused handshake.
func (m *memory) isInvalidatedBy(resp *http.Response, body []byte) bool {
	if len(m.values()) == 0 || m.spec.InvalidWhen.Empty() {
		return false
	}
	refusal := refusalTerms{Status: resp.StatusCode, Headers: map[string]string{}, Data: resources.ParseData(body)}
	for name, values := range resp.Header {
		refusal.Headers[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	invalid, err := m.spec.InvalidWhen.Eval(refusal)
	if err != nil {
		m.log("resume.invalid_when fails and counts as false", err)
	}
	return invalid
}

// capture evaluates resume.capture on a message and tells whether a value has changed. seq is the number of the last
// message that was handed on.
func (m *memory) capture(values terms, seq uint64) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	fresh := map[string]any{}
	for name, x := range m.spec.Capture {
		// An expression about messages of one sort fails on those of another.
		if v, err := x.Eval(values); err == nil && v != nil {
			fresh[name] = v
		}
	}
	if len(fresh) == 0 {
		return false
	}
	merged := maps.Clone(m.latest.values)
	if merged == nil {
		merged = map[string]any{}
	}
	maps.Copy(merged, fresh)
	m.latest = capture{count: m.latest.count + 1, seq: seq, values: merged, at: time.Now(), site: m.site}
	m.astray = false
	if seq <= m.delivered {
		m.keep(m.latest)
		return true
	}
	if last := len(m.pending) - 1; last >= 0 && m.pending[last].seq == seq {
		m.pending[last] = m.latest
	} else {
		m.pending = append(m.pending, m.latest)
	}
	return true
}

// sent is told that the sink has all messages up to one.
func (m *memory) sent(seq uint64) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delivered = seq
	var got capture
	for len(m.pending) > 0 && m.pending[0].seq <= seq {
		got, m.pending = m.pending[0], m.pending[1:]
	}
	if got.count > 0 {
		m.keep(got)
	}
}

// forget makes the next connection begin anew.
func (m *memory) forget() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clear()
}

// clear forgets all that was captured. The caller has locked.
func (m *memory) clear() {
	m.pending = nil
	m.latest = capture{count: m.latest.count + 1, seq: m.latest.seq, at: time.Now()}
	m.keep(m.latest)
}

// lost records that the connection lasted until now.
func (m *memory) lost() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.alive = time.Now()
}

// record is how it is kept.
type record struct {
	At     time.Time       `json:"at"`
	Origin string          `json:"origin"` // by which fields of the spec it came about
	Site   string          `json:"site"`   // where the session began
	Values json.RawMessage `json:"values"`
}

// originFields are the fields on which a session depends. When one of them changes, captured values are of no use.
var originFields = []string{"url", "url_from", "subprotocols", "headers", "auth", "secrets", "handshake", "subscribe"}

// origin is a hash of those fields and of the names that are captured. Stored values with another origin are ignored.
func (r *resumeSpec) origin(spec []byte) string {
	fields := map[string]json.RawMessage{}
	_ = json.Unmarshal(spec, &fields)
	sum := sha256.New()
	fmt.Fprintln(sum, r.Capture)
	for _, name := range originFields {
		v, _ := resources.ParseJSON(fields[name]) // however it is written
		text, _ := resources.EncodeJSON(v)
		fmt.Fprintln(sum, string(text))
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// keep has a capture written, at most once per interval. The caller holds the lock.
func (m *memory) keep(c capture) {
	m.kept = c
	if m.scheduled || m.closed {
		return
	}
	m.scheduled = true
	m.work.Add(1)
	m.timer = time.AfterFunc(time.Duration(m.spec.PersistEvery), m.persist)
}

func (m *memory) persist() {
	defer m.work.Done()
	m.mu.Lock()
	c := m.kept
	m.mu.Unlock()
	m.write(c)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scheduled = false
	if m.kept.count != c.count {
		m.keep(m.kept)
	}
}

func (m *memory) write(c capture) {
	err := m.try(c)
	if err != nil && m.ctx.Err() == nil {
		m.log("what is needed to resume was not written", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.written = c.count
	}
}

func (m *memory) try(c capture) error {
	if c.values == nil {
		return m.page.Write(m.ctx, state.Change{Name: memoryName, Delete: true})
	}
	values, err := resources.EncodeJSON(c.values)
	if err != nil {
		return err
	}
	if len(values) > maxMemory {
		return fmt.Errorf("it has %d bytes; %d is the most: capture less", len(values), maxMemory)
	}
	raw, err := resources.EncodeJSON(record{At: c.at.UTC(), Origin: m.origin, Site: c.site, Values: values})
	if err != nil {
		return err
	}
	return m.page.Write(m.ctx, state.Change{Name: memoryName, Value: raw})
}

// close writes what is not written yet and returns when nothing is being written any more, which doesn't take long.
// connected tells that the connection was there until now.
func (m *memory) close(connected bool) {
	if m == nil {
		return
	}
	defer m.page.Close()
	defer m.cancel()
	defer time.AfterFunc(lastWrite, m.cancel).Stop()
	m.mu.Lock()
	m.closed = true
	if m.timer != nil && m.timer.Stop() {
		m.work.Done()
	}
	m.mu.Unlock()
	m.work.Wait()
	if connected {
		m.alive = time.Now()
	}
	older := m.kept.values != nil && m.alive.After(m.kept.at) // than the last connection, by which the next run judges it
	if older {
		m.kept.at = m.alive
	}
	if older || m.kept.count != m.written {
		m.write(m.kept)
	}
}
