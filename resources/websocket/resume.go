package websocket

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

const (
	resumeRecordName = "resume" // name of the record in the state store
	maxResumeSize    = 16 << 10 // bytes of captured values
)

// resumeState holds the values from resume.capture, with which the next connection continues the session. This run
// resumes with the newest values. For the next holder it stores the values as of the last message that the sink
// accepted, so that the server resends whatever is lost with this run's buffer. A spec without resume has a nil
// *resumeState, on which the methods used by socket and session may be called.
type resumeState struct {
	spec          *resumeSpec
	origin        string // see resumeSpec.hashOrigin
	request       string // see resumeSpec.hashRequest
	account       control.Stamp
	inHandshake   bool // url, headers or subprotocols use captured values
	runState      *state.RunState
	ctx           context.Context // for writes to the store
	cancel        context.CancelFunc
	log           func(string, error)
	loaded        bool   // this and the next four fields are used only by the run's goroutine
	failures      int    // consecutive failures at resume.url
	refusals      int    // consecutive attempts that the server has refused; see resume_refusal.go
	usePrimaryURL bool   // the next attempt skips resume.url
	trustedOrigin string // origin of the primary URL, the only one that gets credentials

	// inGap is the number of messages that the last run has discarded, while the gap after that run is open.
	inGap int

	mu           sync.Mutex
	latest       checkpoint
	isAside      bool                             // this attempt is made without the values of latest
	aliveAt      time.Time                        // from when the values age; see markDisconnected
	traits       map[string]trait                 // of the captured values, by name; see evidence.go
	settled      uint64                           // see pipeline.Feed.Settled
	gapAt        uint64                           // the position of the last gap between two connections
	pending      pipeline.Checkpoints[checkpoint] // as of messages that are not settled
	toStore      checkpoint                       // the newest checkpoint that is stored or scheduled for storing
	writtenCount uint64                           // version of the last stored checkpoint
	scheduled    bool
	closed       bool
	timer        *time.Timer
	writeWG      sync.WaitGroup // counts a pending timer or its running function
}

// checkpoint holds the captured values as of one message.
type checkpoint struct {
	version       uint64 // increases with each change, from 1
	values        map[string]any
	at            time.Time // when the message arrived, or the connection ended without a later one
	caughtUpAt    time.Time // when the values were last proven to be the server's newest
	trustedOrigin string    // origin of the URL at which the session began
	discarded     int       // the later messages that a stop has discarded
}

func newResumeState(s *resumeSpec, batcher *state.Batcher, c cluster.Claim, log func(string, error)) *resumeState {
	if s == nil {
		return nil
	}
	m := &resumeState{
		spec: s, origin: s.hashOrigin(c.Spec), request: s.hashRequest(c.Spec), account: control.NewStamp(c), runState: batcher.Open(c), log: log,
		traits: map[string]trait{},
	}
	m.ctx, m.cancel = context.WithCancel(c.Held)
	return m
}

// loadSession reads the values that the previous holder stored. After one success it does nothing. Values show that the
// resource has run before, so there is a gap unless the server resumes, even if the resource is new.
func (sock *socket) loadSession() error {
	rs := sock.resume
	if rs == nil || rs.loaded {
		return nil
	}
	records, err := rs.runState.Load(sock.ctx)
	if err != nil {
		return err
	}
	for _, r := range records {
		var found resumeRecord
		if r.Name != resumeRecordName || json.Unmarshal(r.Value, &found) != nil {
			continue
		}
		sock.gap = cmp.Or(sock.gap, pipeline.NewRemovalGap())
		if sock.acks == nil { // otherwise the server sends them again in any case
			rs.inGap = found.Discarded
		}
		switch disowned, err := sock.isOtherAccount(found); {
		case err != nil:
			return err
		case disowned:
			sock.gap = &sink.Gap{Reason: pipeline.OtherAccount}
		case found.Origin == rs.origin:
			rs.restore(found)
		case found.Request == rs.request:
			sock.gap.Reason, sock.editGap = pipeline.NewCredentials, sock.gap
			rs.restore(found)
		}
	}
	if c, ok := sock.feed.InheritedPlace().(checkpoint); ok {
		rs.inherit(c, sock.feed.Position())
	}
	rs.loaded = true
	return nil
}

// findCheckpoint is pipeline.Config.FindPlace. It returns nil if no unsettled message up to position has captured a value.
func (rs *resumeState) findCheckpoint(position uint64) any {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if c, found := rs.pending.TakeSettled(position); found {
		return c
	}
	return nil
}

// inherit continues after the buffer that the last run has left to this one. c is stored once position is settled.
func (rs *resumeState) inherit(c checkpoint, position uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	c.version = rs.latest.version + 1
	rs.latest, rs.trustedOrigin = c, c.trustedOrigin
	rs.pending.Add(position, c)
	rs.scheduleSettled()
}

// isOtherAccount reports whether the resource was removed, and put again with another URL or other credentials, since
// it stored a record. The credentials in a subprotocol or a message count too, which a control.Stamp doesn't know.
func (sock *socket) isOtherAccount(found resumeRecord) (bool, error) {
	rs := sock.resume
	if found.Origin == rs.origin || found.Request != rs.request {
		return rs.account.Disowns(sock.ctx, sock.env.Batcher, sock.key, found.Account)
	}
	origin, err := control.ReadOrigin(sock.ctx, sock.env.Batcher.Store(), sock.key)
	return origin.IsRecreated(found.Account, rs.account), err
}

// restore continues the session of a stored record. It stores the record again if that lacks the hashes and the stamp
// of this spec, so that a quiet feed keeps its session after the next edit too, and on a node of 0.7.
func (rs *resumeState) restore(found resumeRecord) {
	v, err := expr.ParseJSON(found.Values)
	values, ok := v.(map[string]any)
	if !ok || err != nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.latest = checkpoint{
		values: values, at: found.At, caughtUpAt: cmp.Or(found.CaughtUp, found.At), trustedOrigin: found.Site, discarded: found.Discarded,
	}
	rs.toStore, rs.trustedOrigin = rs.latest, found.Site
	maps.Copy(rs.traits, found.Traits)
	if found.Origin != rs.origin || found.Request != rs.request || found.Account != rs.account {
		rs.latest.version++
		rs.scheduleWrite(rs.latest)
	}
}

// isOutdated reports whether the server may no longer have the messages after the values, and would not say so.
func (rs *resumeState) isOutdated() bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.spec.InvalidWhen.Empty() && time.Since(rs.latest.caughtUpAt) > time.Duration(rs.spec.MaxAge)
}

// hasSettledValues reports whether the next run has values with which to ask for the messages that are not settled.
func (rs *resumeState) hasSettledValues() bool {
	if rs == nil {
		return false
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.toStore.values != nil
}

// canReplay reports whether the next run can be expected to get the unsettled messages again. It must ask for them with
// a position, which a session id is not, from after the last gap. Half of resume.max_age is left for the move.
func (rs *resumeState) canReplay(s *spec) bool {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	hasPosition := false
	for name := range rs.toStore.values {
		hasPosition = hasPosition || rs.traits[name].Moves
	}
	asks := rs.inHandshake || len(rs.spec.Send)+len(rs.spec.URL) > 0 || slices.ContainsFunc(s.Subscribe, usesResume)
	return asks && hasPosition && rs.gapAt <= rs.settled && time.Since(rs.toStore.at) < time.Duration(rs.spec.MaxAge)/2
}

// markGap records the position of a gap that no resume has closed.
func (rs *resumeState) markGap(position uint64) {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.gapAt = position
}

// values returns the newest captured values, or nil if there are none.
func (rs *resumeState) values() map[string]any {
	if rs == nil {
		return nil
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return rs.valuesLocked()
}

// valuesLocked is values for a caller that holds rs.mu.
func (rs *resumeState) valuesLocked() map[string]any {
	if rs.isAside {
		return nil
	}
	return rs.latest.values
}

// willResume reports whether a new connection asks the server to resume: through its URL or headers, resume.send, or
// subscriptions that use captured values. Values used only by pings, url_from or handshake steps resume nothing.
func (rs *resumeState) willResume(s *spec) bool {
	return len(rs.values()) > 0 &&
		(rs.inHandshake || len(rs.spec.Send) > 0 || len(rs.spec.URL) > 0 && !rs.usePrimaryURL || slices.ContainsFunc(s.Subscribe, usesResume))
}

// hasOwnURL reports whether the next attempt goes to resume.url.
func (rs *resumeState) hasOwnURL() bool {
	return len(rs.values()) > 0 && !rs.usePrimaryURL && len(rs.spec.URL) > 0
}

// resumeTarget returns the rendered resume.url, or a zero dialTarget if the primary URL applies. Credentials go only to
// the origin named by the spec or its url_from, never to one that a server supplied. So the trusted origin remains the
// one at which the session began, however often it is resumed elsewhere.
func (rs *resumeState) resumeTarget(s *spec, f filler) (dialTarget, error) {
	if !rs.hasOwnURL() {
		return dialTarget{}, nil
	}
	to, err := f.FillText(rs.spec.URL)
	if len(to) > expr.MaxHeadBytes {
		err = expr.ErrHeadTooLarge
	}
	if err != nil {
		return dialTarget{}, err
	}
	return dialTarget{url: to, foreign: originOf(to) != rs.trustedOrigin, filler: f}, s.checkServerURL(to, rs.trustedOrigin)
}

// setPrimaryURL records the origin of the URL at which a new session begins.
func (rs *resumeState) setPrimaryURL(url string) {
	if rs != nil {
		rs.trustedOrigin = originOf(url)
	}
}

// evaluate returns the values that resume.capture finds in a message.
func (rs *resumeState) evaluate(values exprEnv) map[string]any {
	if rs == nil {
		return nil
	}
	captured := map[string]any{}
	for name, x := range rs.spec.Capture {
		// Ignore errors: an expression for one message type fails on the others.
		if v, err := x.Eval(values); err == nil && v != nil {
			captured[name] = v
		}
	}
	return captured
}

// record adds the values that a message has captured. They are stored once position is settled. caughtUpAt is the
// result of session.findCaughtUp.
func (rs *resumeState) record(captured map[string]any, position uint64, caughtUpAt time.Time) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.isAside {
		rs.resetLocked()
	}
	merged := make(map[string]any, len(rs.spec.Capture))
	maps.Copy(merged, rs.latest.values)
	maps.Copy(merged, captured)
	rs.latest = checkpoint{
		version: rs.latest.version + 1, values: merged, at: time.Now(), caughtUpAt: times.Later(rs.latest.caughtUpAt, caughtUpAt),
		trustedOrigin: rs.trustedOrigin,
	}
	rs.usePrimaryURL = false
	rs.pending.Add(position, rs.latest)
	rs.scheduleSettled()
}

// markSettled records that all messages up to a position are settled.
func (rs *resumeState) markSettled(position uint64) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.settled = position
	rs.scheduleSettled()
}

// scheduleSettled schedules storing the checkpoint as of the last settled message. The caller holds rs.mu.
func (rs *resumeState) scheduleSettled() {
	if c, found := rs.pending.TakeSettled(rs.settled); found {
		rs.scheduleWrite(c)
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
	rs.pending, rs.isAside = pipeline.Checkpoints[checkpoint]{}, false
	rs.latest = checkpoint{version: rs.latest.version + 1, at: time.Now()}
	rs.scheduleWrite(rs.latest)
}

// markDisconnected records the end of a connection. One that is not known to have worked may have been a refusal, so the
// values are as old as they were before it. One that has worked without them ends their session. caughtUpAt is as in
// record.
func (rs *resumeState) markDisconnected(caughtUpAt time.Time, uptime time.Duration, hasWorked bool) {
	if rs == nil {
		return
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	aliveAt := time.Now()
	if !hasWorked {
		aliveAt = times.Earlier(aliveAt, times.Later(rs.latest.at, rs.aliveAt).Add(uptime))
	} else if rs.isAside {
		rs.resetLocked()
	}
	rs.aliveAt, rs.latest.caughtUpAt = aliveAt, times.Later(rs.latest.caughtUpAt, caughtUpAt)
}
