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
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/feed/httpx"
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
func (rs *resumeState) load(ctx context.Context) error {
	if rs == nil || rs.loaded {
		return nil
	}
	records, err := rs.page.Load(ctx)
	if err != nil {
		return err
	}
	rs.loaded = true
	for _, r := range records {
		var found resumeRecord
		if r.Name != resumeRecordName || json.Unmarshal(r.Value, &found) != nil || found.Origin != rs.fingerprint {
			continue
		}
		v, err := resources.ParseJSON(found.Values)
		if values, ok := v.(map[string]any); ok && err == nil {
			rs.latest = snapshot{values: values, at: found.At, trustedOrigin: found.Site}
			rs.toStore, rs.trustedOrigin = rs.latest, found.Site
		}
	}
	return nil
}

// expire discards the values if they are older than resume.max_age. It is called before each connection, because values
// do not age while a connection is up.
func (rs *resumeState) expire() {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.latest.values != nil && time.Since(times.Later(rs.latest.at, rs.aliveAt)) > time.Duration(rs.spec.MaxAge) {
		rs.resetLocked()
	}
}

// values returns the newest captured values, or nil if there are none.
func (rs *resumeState) values() map[string]any {
	if rs == nil {
		return nil
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.latest.values
}

// willResume reports whether a new connection asks the server to resume: through its URL, resume.send, or subscriptions
// that use captured values. Values used only by pings or handshake steps resume nothing.
func (rs *resumeState) willResume(s *spec) bool {
	return len(rs.values()) > 0 &&
		(rs.url != nil || len(rs.spec.Send) > 0 || len(rs.spec.URL) > 0 && !rs.usePrimaryURL || slices.ContainsFunc(s.Subscribe, usesResume))
}

// resumeTarget returns the rendered resume.url, or a zero dialTarget if the primary URL applies. Credentials go only to
// the origin named by the spec or its url_from, never to one that a server supplied. So the trusted origin remains the
// one at which the session began, however often it is resumed elsewhere.
func (rs *resumeState) resumeTarget(s *spec) (dialTarget, error) {
	values := rs.values()
	if len(values) == 0 || rs.usePrimaryURL || len(rs.spec.URL) == 0 {
		return dialTarget{}, nil
	}
	to, err := s.render(rs.spec.URL, exprEnv{Resume: values}, nil)
	if err != nil {
		return dialTarget{}, err
	}
	return dialTarget{url: to, foreign: originOf(to) != rs.trustedOrigin}, s.checkServerURL(to, rs.trustedOrigin)
}

// setPrimaryURL records the origin of the URL at which a new session begins.
func (rs *resumeState) setPrimaryURL(url string) {
	if rs != nil {
		rs.trustedOrigin = originOf(url)
	}
}

// recordDial decides from the result of an attempt (cause is nil on success) whether the next one falls back from
// resume.url to the primary URL. That abandons a cursor in resume.url, so one temporary failure is never enough.
func (rs *resumeState) recordDial(to dialTarget, cause *failure) {
	if rs == nil {
		return
	}
	if cause == nil || to.primary {
		if cause != nil && cause.isTemporary() && rs.failures >= minAttempts {
			rs.usePrimaryURL = false // the outage is not limited to resume.url
		}
		rs.failures = 0
		return
	}
	rs.failures++
	switch {
	case cause.isTemporary() || !rs.spec.InvalidWhen.Empty():
		rs.usePrimaryURL = rs.failures >= minAttempts && to.foreign && !hasFixedHost(rs.spec.URL) // a host that the server named may be gone
		return
	case cause.status == http.StatusUnauthorized || cause.status == http.StatusForbidden:
		rs.usePrimaryURL = to.foreign || rs.failures >= minAttempts // a new token may help
	default:
		rs.usePrimaryURL = true
	}
	if cause.policy == retryAuth {
		cause.policy = retryBackoff // only the primary URL shows whether the credentials are wrong
	}
}

// isInvalidatedBy reports whether resume.invalid_when is true for a refused handshake.
func (rs *resumeState) isInvalidatedBy(resp *http.Response, body []byte) bool {
	if len(rs.values()) == 0 || rs.spec.InvalidWhen.Empty() {
		return false
	}
	refusal := refusalEnv{Status: resp.StatusCode, Headers: httpx.FlattenHeader(resp.Header), Data: resources.ParseData(body)}
	invalid, err := rs.spec.InvalidWhen.Eval(refusal)
	if err != nil {
		rs.log("resume.invalid_when fails and counts as false", err)
	}
	return invalid
}

// capture evaluates resume.capture on a message and reports whether it captured any value. seq is the sequence number
// of the last buffered message.
func (rs *resumeState) capture(values exprEnv, seq uint64) bool {
	if rs == nil {
		return false
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	captured := map[string]any{}
	for name, x := range rs.spec.Capture {
		// Ignore errors: an expression for one message type fails on the others.
		if v, err := x.Eval(values); err == nil && v != nil {
			captured[name] = v
		}
	}
	if len(captured) == 0 {
		return false
	}
	merged := maps.Clone(rs.latest.values)
	if merged == nil {
		merged = map[string]any{}
	}
	maps.Copy(merged, captured)
	rs.latest = snapshot{version: rs.latest.version + 1, seq: seq, values: merged, at: time.Now(), trustedOrigin: rs.trustedOrigin}
	rs.usePrimaryURL = false
	if seq <= rs.delivered {
		rs.scheduleWrite(rs.latest)
		return true
	}
	if last := len(rs.pending) - 1; last >= 0 && rs.pending[last].seq == seq {
		rs.pending[last] = rs.latest
	} else {
		rs.pending = append(rs.pending, rs.latest)
	}
	return true
}

// markDelivered records that the sink has accepted all messages up to seq, and schedules storing the snapshot as of
// that message.
func (rs *resumeState) markDelivered(seq uint64) {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.delivered = seq
	var got snapshot
	for len(rs.pending) > 0 && rs.pending[0].seq <= seq {
		got, rs.pending = rs.pending[0], rs.pending[1:]
	}
	if got.version > 0 {
		rs.scheduleWrite(got)
	}
}

// reset discards the captured values, so that the next connection starts a new session.
func (rs *resumeState) reset() {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.resetLocked()
}

// resetLocked is reset for a caller that holds rs.mu.
func (rs *resumeState) resetLocked() {
	rs.pending = nil
	rs.latest = snapshot{version: rs.latest.version + 1, seq: rs.latest.seq, at: time.Now()}
	rs.scheduleWrite(rs.latest)
}

// markDisconnected records that the connection was up until now.
func (rs *resumeState) markDisconnected() {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.aliveAt = time.Now()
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

// scheduleWrite schedules c to be stored, at most once per resume.persist_every. The caller holds rs.mu.
func (rs *resumeState) scheduleWrite(c snapshot) {
	rs.toStore = c
	if rs.scheduled || rs.closed {
		return
	}
	rs.scheduled = true
	rs.writeWG.Add(1)
	rs.timer = time.AfterFunc(time.Duration(rs.spec.PersistEvery), rs.persist)
}

// persist is the timer's callback. It writes rs.toStore, and schedules another write if that has changed meanwhile.
func (rs *resumeState) persist() {
	defer rs.writeWG.Done()
	rs.mu.Lock()
	c := rs.toStore
	rs.mu.Unlock()
	rs.write(c)
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.scheduled = false
	if rs.toStore.version != c.version {
		rs.scheduleWrite(rs.toStore)
	}
}

// write stores c and records its version, or logs the error.
func (rs *resumeState) write(c snapshot) {
	err := rs.store(c)
	if err != nil && rs.ctx.Err() == nil {
		rs.log("resume state not written", err)
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if err == nil {
		rs.writtenCount = c.version
	}
}

// store writes c to etcd, or deletes the record if c has no values.
func (rs *resumeState) store(c snapshot) error {
	if c.values == nil {
		return rs.page.Write(rs.ctx, state.Change{Name: resumeRecordName, Delete: true})
	}
	values, err := resources.EncodeJSON(c.values)
	if err != nil {
		return err
	}
	if len(values) > maxResumeSize {
		return fmt.Errorf("the captured values have %d bytes; the maximum is %d: capture less", len(values), maxResumeSize)
	}
	raw, err := resources.EncodeJSON(resumeRecord{At: c.at.UTC(), Origin: rs.fingerprint, Site: c.trustedOrigin, Values: values})
	if err != nil {
		return err
	}
	return rs.page.Write(rs.ctx, state.Change{Name: resumeRecordName, Value: raw})
}

// close stores any unwritten snapshot and waits for all writes, for at most finalWriteTimeout. connected indicates that
// the connection was up until now.
func (rs *resumeState) close(connected bool) {
	if rs == nil {
		return
	}
	defer rs.page.Close()
	defer rs.cancel()
	defer time.AfterFunc(finalWriteTimeout, rs.cancel).Stop()
	rs.mu.Lock()
	rs.closed = true
	if rs.timer != nil && rs.timer.Stop() {
		rs.writeWG.Done()
	}
	rs.mu.Unlock()
	rs.writeWG.Wait()
	if connected {
		rs.aliveAt = time.Now()
	}
	// refresh the timestamp, which the next run compares with max_age
	older := rs.toStore.values != nil && rs.aliveAt.After(rs.toStore.at)
	if older {
		rs.toStore.at = rs.aliveAt
	}
	if older || rs.toStore.version != rs.writtenCount {
		rs.write(rs.toStore)
	}
}
