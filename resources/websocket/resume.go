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
	resumeRecordName = "resume" // of the record in which it is kept
	maxResumeSize    = 16 << 10 // bytes of it
	// finalWriteTimeout is how long the last write may take when the run ends: well within the time in which a runner has to
	// stop.
	finalWriteTimeout = 400 * time.Millisecond
)

// resumeState holds what resume.capture has captured, with which the next connection goes on where the last one ended. This
// process resumes with the newest values. For the next holder those are stored that belong to the last message that the
// sink has, so that the server sends again what is lost with this process's buffer. All methods may be called on nil,
// for a spec without resume.
type resumeState struct {
	spec          *resumeSpec
	fingerprint   string   // of what is captured
	url           template // the spec's url, if it uses captured values
	page          *state.Page
	ctx           context.Context // of writes
	cancel        context.CancelFunc
	log           func(string, error)
	loaded        bool   // owned by the run's goroutine, as are
	failures      int    // attempts in a row at resume.url
	usePrimaryURL bool   // the next attempt goes to the usual url, not to resume.url
	trustedOrigin string // of the usual url: where our credentials go

	mu           sync.Mutex
	latest       snapshot
	aliveAt      time.Time  // when the connection was last known to be there
	delivered    uint64     // the last message that the sink has
	pending      []snapshot // of messages that it has not, in their order
	toStore      snapshot   // to be written, or written
	writtenCount uint64     // count of what was written
	scheduled    bool
	closed       bool
	timer        *time.Timer
	writeWG      sync.WaitGroup // one for a timer that is set, or its function that runs
}

// snapshot is what was captured as of one message.
type snapshot struct {
	version       uint64 // of captures, from 1
	seq           uint64 // of the message
	values        map[string]any
	at            time.Time
	trustedOrigin string // where the session began
}

func newResumeState(s *resumeSpec, book *state.Book, c cluster.Claim, log func(string, error)) *resumeState {
	if s == nil {
		return nil
	}
	m := &resumeState{spec: s, fingerprint: s.fingerprint(c.Spec), page: book.Page(c), log: log}
	m.ctx, m.cancel = context.WithCancel(c.Held)
	return m
}

// load reads what the previous holder has stored, once.
func (m *resumeState) load(ctx context.Context) error {
	if m == nil || m.loaded {
		return nil
	}
	records, err := m.page.Load(ctx)
	if err != nil {
		return err
	}
	m.loaded = true
	for _, r := range records {
		var found resumeRecord
		if r.Name != resumeRecordName || json.Unmarshal(r.Value, &found) != nil || found.Origin != m.fingerprint {
			continue
		}
		v, err := resources.ParseJSON(found.Values)
		if values, ok := v.(map[string]any); ok && err == nil {
			m.latest = snapshot{values: values, at: found.At, trustedOrigin: found.Site}
			m.toStore, m.trustedOrigin = m.latest, found.Site
		}
	}
	return nil
}

// expire forgets what is older than resume.max_age. It is called before each connection, since captured values can't get
// too old while the connection lasts.
func (m *resumeState) expire() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.latest.values != nil && time.Since(times.Later(m.latest.at, m.aliveAt)) > time.Duration(m.spec.MaxAge) {
		m.resetLocked()
	}
}

// values returns what was captured, nil if there is nothing.
func (m *resumeState) values() map[string]any {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.latest.values
}

// willResume tells whether a new connection asks the server to go on: by its url, by resume.send, or by subscriptions that
// name captured values. Values that only pings or a handshake use don't resume anything.
func (m *resumeState) willResume(s *spec) bool {
	return len(m.values()) > 0 &&
		(m.url != nil || len(m.spec.Send) > 0 || len(m.spec.URL) > 0 && !m.usePrimaryURL || slices.ContainsFunc(s.Subscribe, usesResume))
}

// resumeTarget returns where to resume; without a url it is the usual one. Credentials go only to the site that the spec, or
// the url_from that it trusts, has named, never to one that a server has sent: so the site stays that of the url at
// which the session began, however often it is resumed elsewhere.
func (m *resumeState) resumeTarget(s *spec) (dialTarget, error) {
	values := m.values()
	if len(values) == 0 || m.usePrimaryURL || len(m.spec.URL) == 0 {
		return dialTarget{}, nil
	}
	to, err := s.render(m.spec.URL, exprEnv{Resume: values}, nil)
	if err != nil {
		return dialTarget{}, err
	}
	return dialTarget{url: to, foreign: originOf(to) != m.trustedOrigin}, s.checkServerURL(to, m.trustedOrigin)
}

// setPrimaryURL notes the usual url, at which a session is to begin.
func (m *resumeState) setPrimaryURL(url string) {
	if m != nil {
		m.trustedOrigin = originOf(url)
	}
}

// recordDial decides from the result of an attempt (why is nil on success) whether the next one falls back from
// resume.url to the usual url. That gives up a cursor in resume.url, so one temporary failure is never enough.
func (m *resumeState) recordDial(to dialTarget, cause *failure) {
	if m == nil {
		return
	}
	if cause == nil || to.primary {
		if cause != nil && cause.isTemporary() && m.failures >= minAttempts {
			m.usePrimaryURL = false // the outage is not limited to resume.url
		}
		m.failures = 0
		return
	}
	m.failures++
	switch {
	case cause.isTemporary() || !m.spec.InvalidWhen.Empty():
		m.usePrimaryURL = m.failures >= minAttempts && to.foreign && !hasFixedHost(m.spec.URL) // a host that the server named may be gone
		return
	case cause.status == http.StatusUnauthorized || cause.status == http.StatusForbidden:
		m.usePrimaryURL = to.foreign || m.failures >= minAttempts // a new token may help
	default:
		m.usePrimaryURL = true
	}
	if cause.policy == retryAuth {
		cause.policy = retryBackoff // only the usual url shows whether the credentials are wrong
	}
}

// isInvalidatedBy reports whether resume.invalid_when is true for a refused handshake.
func (m *resumeState) isInvalidatedBy(resp *http.Response, body []byte) bool {
	if len(m.values()) == 0 || m.spec.InvalidWhen.Empty() {
		return false
	}
	refusal := refusalEnv{Status: resp.StatusCode, Headers: map[string]string{}, Data: resources.ParseData(body)}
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
func (m *resumeState) capture(values exprEnv, seq uint64) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	captured := map[string]any{}
	for name, x := range m.spec.Capture {
		// An expression about messages of one sort fails on those of another.
		if v, err := x.Eval(values); err == nil && v != nil {
			captured[name] = v
		}
	}
	if len(captured) == 0 {
		return false
	}
	merged := maps.Clone(m.latest.values)
	if merged == nil {
		merged = map[string]any{}
	}
	maps.Copy(merged, captured)
	m.latest = snapshot{version: m.latest.version + 1, seq: seq, values: merged, at: time.Now(), trustedOrigin: m.trustedOrigin}
	m.usePrimaryURL = false
	if seq <= m.delivered {
		m.scheduleWrite(m.latest)
		return true
	}
	if last := len(m.pending) - 1; last >= 0 && m.pending[last].seq == seq {
		m.pending[last] = m.latest
	} else {
		m.pending = append(m.pending, m.latest)
	}
	return true
}

// markDelivered is told that the sink has all messages up to one.
func (m *resumeState) markDelivered(seq uint64) {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.delivered = seq
	var got snapshot
	for len(m.pending) > 0 && m.pending[0].seq <= seq {
		got, m.pending = m.pending[0], m.pending[1:]
	}
	if got.version > 0 {
		m.scheduleWrite(got)
	}
}

// reset makes the next connection begin anew.
func (m *resumeState) reset() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resetLocked()
}

// resetLocked forgets all that was captured. The caller has locked.
func (m *resumeState) resetLocked() {
	m.pending = nil
	m.latest = snapshot{version: m.latest.version + 1, seq: m.latest.seq, at: time.Now()}
	m.scheduleWrite(m.latest)
}

// markDisconnected records that the connection lasted until now.
func (m *resumeState) markDisconnected() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.aliveAt = time.Now()
}

// resumeRecord is how it is kept.
type resumeRecord struct {
	At     time.Time       `json:"at"`
	Origin string          `json:"origin"` // by which fields of the spec it came about
	Site   string          `json:"site"`   // where the session began
	Values json.RawMessage `json:"values"`
}

// originFields are the fields on which a session depends. When one of them changes, captured values are of no use.
var originFields = []string{"url", "url_from", "subprotocols", "headers", "auth", "secrets", "handshake", "subscribe"}

// fingerprint is a hash of those fields and of the names that are captured. Stored values with another origin are ignored.
func (r *resumeSpec) fingerprint(spec []byte) string {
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

// scheduleWrite has a capture written, at most once per interval. The caller holds the lock.
func (m *resumeState) scheduleWrite(c snapshot) {
	m.toStore = c
	if m.scheduled || m.closed {
		return
	}
	m.scheduled = true
	m.writeWG.Add(1)
	m.timer = time.AfterFunc(time.Duration(m.spec.PersistEvery), m.persist)
}

func (m *resumeState) persist() {
	defer m.writeWG.Done()
	m.mu.Lock()
	c := m.toStore
	m.mu.Unlock()
	m.write(c)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scheduled = false
	if m.toStore.version != c.version {
		m.scheduleWrite(m.toStore)
	}
}

func (m *resumeState) write(c snapshot) {
	err := m.store(c)
	if err != nil && m.ctx.Err() == nil {
		m.log("what is needed to resume was not written", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.writtenCount = c.version
	}
}

func (m *resumeState) store(c snapshot) error {
	if c.values == nil {
		return m.page.Write(m.ctx, state.Change{Name: resumeRecordName, Delete: true})
	}
	values, err := resources.EncodeJSON(c.values)
	if err != nil {
		return err
	}
	if len(values) > maxResumeSize {
		return fmt.Errorf("it has %d bytes; %d is the most: capture less", len(values), maxResumeSize)
	}
	raw, err := resources.EncodeJSON(resumeRecord{At: c.at.UTC(), Origin: m.fingerprint, Site: c.trustedOrigin, Values: values})
	if err != nil {
		return err
	}
	return m.page.Write(m.ctx, state.Change{Name: resumeRecordName, Value: raw})
}

// close writes what is not written yet and returns when nothing is being written any more, which doesn't take long.
// connected tells that the connection was there until now.
func (m *resumeState) close(connected bool) {
	if m == nil {
		return
	}
	defer m.page.Close()
	defer m.cancel()
	defer time.AfterFunc(finalWriteTimeout, m.cancel).Stop()
	m.mu.Lock()
	m.closed = true
	if m.timer != nil && m.timer.Stop() {
		m.writeWG.Done()
	}
	m.mu.Unlock()
	m.writeWG.Wait()
	if connected {
		m.aliveAt = time.Now()
	}
	older := m.toStore.values != nil && m.aliveAt.After(m.toStore.at) // than the last connection, by which the next run judges it
	if older {
		m.toStore.at = m.aliveAt
	}
	if older || m.toStore.version != m.writtenCount {
		m.write(m.toStore)
	}
}
