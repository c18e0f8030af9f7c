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
	resumeRecordName = "resume" // name of the record in the state store
	maxResumeSize    = 16 << 10 // bytes of captured values
	// finalWriteTimeout limits the last write of a run. It is well within the time that a runner has to stop.
	finalWriteTimeout = 400 * time.Millisecond
)

// resumeState holds the values from resume.capture, with which the next connection continues the session. This run
// resumes with the newest values. For the next holder it stores the values as of the last message that the sink
// accepted, so that the server resends whatever is lost with this run's buffer. A spec without resume has a nil
// *resumeState, on which the methods used by socket and session may be called.
type resumeState struct {
	spec          *resumeSpec
	fingerprint   string   // see resumeSpec.fingerprint
	url           template // the spec's url, if it uses captured values
	page          *state.Page
	ctx           context.Context // for writes to the store
	cancel        context.CancelFunc
	log           func(string, error)
	loaded        bool   // this and the next three fields are used only by the run's goroutine
	failures      int    // consecutive failures at resume.url
	usePrimaryURL bool   // the next attempt skips resume.url
	trustedOrigin string // origin of the primary URL, the only one that gets credentials

	mu           sync.Mutex
	latest       snapshot
	aliveAt      time.Time  // when the connection was last known to be up
	delivered    uint64     // the last message that the sink has accepted
	pending      []snapshot // snapshots of undelivered messages, in order
	toStore      snapshot   // the newest snapshot that is stored or scheduled for storing
	writtenCount uint64     // version of the last stored snapshot
	scheduled    bool
	closed       bool
	timer        *time.Timer
	writeWG      sync.WaitGroup // counts a pending timer or its running function
}

// snapshot holds the captured values as of one message.
type snapshot struct {
	version       uint64 // increases with each change, from 1
	seq           uint64 // sequence number of the message
	values        map[string]any
	at            time.Time
	trustedOrigin string // origin of the URL at which the session began
}

func newResumeState(s *resumeSpec, book *state.Book, c cluster.Claim, log func(string, error)) *resumeState {
	if s == nil {
		return nil
	}
	m := &resumeState{spec: s, fingerprint: s.fingerprint(c.Spec), page: book.Page(c), log: log}
	m.ctx, m.cancel = context.WithCancel(c.Held)
	return m
}

// load reads the values that the previous holder stored. After one success it does nothing.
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

// expire discards the values if they are older than resume.max_age. It is called before each connection, because values
// do not age while a connection is up.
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

// values returns the newest captured values, or nil if there are none.
func (m *resumeState) values() map[string]any {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.latest.values
}

// willResume reports whether a new connection asks the server to resume: through its URL, resume.send, or subscriptions
// that use captured values. Values used only by pings or handshake steps resume nothing.
func (m *resumeState) willResume(s *spec) bool {
	return len(m.values()) > 0 &&
		(m.url != nil || len(m.spec.Send) > 0 || len(m.spec.URL) > 0 && !m.usePrimaryURL || slices.ContainsFunc(s.Subscribe, usesResume))
}

// resumeTarget returns the rendered resume.url, or a zero dialTarget if the primary URL applies. Credentials go only to
// the origin named by the spec or its url_from, never to one that a server supplied. So the trusted origin remains the
// one at which the session began, however often it is resumed elsewhere.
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

// setPrimaryURL records the origin of the URL at which a new session begins.
func (m *resumeState) setPrimaryURL(url string) {
	if m != nil {
		m.trustedOrigin = originOf(url)
	}
}

// recordDial decides from the result of an attempt (cause is nil on success) whether the next one falls back from
// resume.url to the primary URL. That abandons a cursor in resume.url, so one temporary failure is never enough.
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
		cause.policy = retryBackoff // only the primary URL shows whether the credentials are wrong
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

// capture evaluates resume.capture on a message and reports whether it captured any value. seq is the sequence number
// of the last buffered message.
func (m *resumeState) capture(values exprEnv, seq uint64) bool {
	if m == nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	captured := map[string]any{}
	for name, x := range m.spec.Capture {
		// Ignore errors: an expression for one message type fails on the others.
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

// markDelivered records that the sink has accepted all messages up to seq, and schedules storing the snapshot as of
// that message.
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

// reset discards the captured values, so that the next connection starts a new session.
func (m *resumeState) reset() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.resetLocked()
}

// resetLocked is reset for a caller that holds m.mu.
func (m *resumeState) resetLocked() {
	m.pending = nil
	m.latest = snapshot{version: m.latest.version + 1, seq: m.latest.seq, at: time.Now()}
	m.scheduleWrite(m.latest)
}

// markDisconnected records that the connection was up until now.
func (m *resumeState) markDisconnected() {
	if m == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.aliveAt = time.Now()
}

// resumeRecord is a snapshot as it is stored in etcd.
type resumeRecord struct {
	At     time.Time       `json:"at"`
	Origin string          `json:"origin"` // the spec's fingerprint
	Site   string          `json:"site"`   // origin of the URL at which the session began
	Values json.RawMessage `json:"values"`
}

// originFields are the spec fields on which a session depends. A change to any of them invalidates the captured values.
var originFields = []string{"url", "url_from", "subprotocols", "headers", "auth", "secrets", "handshake", "subscribe"}

// fingerprint returns a hash of the originFields and of resume.capture. Stored values with a different fingerprint are
// ignored.
func (r *resumeSpec) fingerprint(spec []byte) string {
	fields := map[string]json.RawMessage{}
	_ = json.Unmarshal(spec, &fields)
	sum := sha256.New()
	fmt.Fprintln(sum, r.Capture)
	for _, name := range originFields {
		v, _ := resources.ParseJSON(fields[name]) // normalize the formatting
		text, _ := resources.EncodeJSON(v)
		fmt.Fprintln(sum, string(text))
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// scheduleWrite schedules c to be stored, at most once per resume.persist_every. The caller holds m.mu.
func (m *resumeState) scheduleWrite(c snapshot) {
	m.toStore = c
	if m.scheduled || m.closed {
		return
	}
	m.scheduled = true
	m.writeWG.Add(1)
	m.timer = time.AfterFunc(time.Duration(m.spec.PersistEvery), m.persist)
}

// persist is the timer's callback. It writes m.toStore, and schedules another write if that has changed meanwhile.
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

// write stores c and records its version, or logs the error.
func (m *resumeState) write(c snapshot) {
	err := m.store(c)
	if err != nil && m.ctx.Err() == nil {
		m.log("resume state not written", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err == nil {
		m.writtenCount = c.version
	}
}

// store writes c to etcd, or deletes the record if c has no values.
func (m *resumeState) store(c snapshot) error {
	if c.values == nil {
		return m.page.Write(m.ctx, state.Change{Name: resumeRecordName, Delete: true})
	}
	values, err := resources.EncodeJSON(c.values)
	if err != nil {
		return err
	}
	if len(values) > maxResumeSize {
		return fmt.Errorf("the captured values have %d bytes; the maximum is %d: capture less", len(values), maxResumeSize)
	}
	raw, err := resources.EncodeJSON(resumeRecord{At: c.at.UTC(), Origin: m.fingerprint, Site: c.trustedOrigin, Values: values})
	if err != nil {
		return err
	}
	return m.page.Write(m.ctx, state.Change{Name: resumeRecordName, Value: raw})
}

// close stores any unwritten snapshot and waits for all writes, for at most finalWriteTimeout. connected indicates that
// the connection was up until now.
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
	// refresh the timestamp, which the next run compares with max_age
	older := m.toStore.values != nil && m.aliveAt.After(m.toStore.at)
	if older {
		m.toStore.at = m.aliveAt
	}
	if older || m.toStore.version != m.writtenCount {
		m.write(m.toStore)
	}
}
