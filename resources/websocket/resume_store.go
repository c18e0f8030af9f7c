package websocket

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// resumeRecord is a checkpoint as it is stored in etcd.
type resumeRecord struct {
	At       time.Time        `json:"at"`
	CaughtUp time.Time        `json:"caught_up,omitzero"` // earlier releases have only At
	Origin   string           `json:"origin"`             // see resumeSpec.hashOrigin
	Request  string           `json:"request"`            // see resumeSpec.hashRequest; 0.7 stores none
	Site     string           `json:"site"`               // origin of the URL at which the session began
	Values   json.RawMessage  `json:"values"`
	Traits   map[string]trait `json:"traits,omitempty"`

	// Discarded counts the later messages that a stop has discarded. They are lost unless the server resumes.
	Discarded int `json:"discarded,omitempty"`

	Account control.Stamp `json:"account,omitzero"`
}

// requestFields select the messages.
var requestFields = []string{"url", "url_from.url", "url_from.method", "url_from.body", "url_from.extract", "headers", "handshake", "subscribe"}

// hashRequest returns a hash of the requestFields and of resume.capture. A session outlasts every edit that keeps it,
// such as one of the credentials.
//
// If a resume may skip the login, the credentials count too, or the sink would go on getting the old account's messages.
// resume.send replaces subscribe, and a host that the server has named gets no credentials.
func (r *resumeSpec) hashRequest(spec []byte) string {
	if len(r.Send) > 0 || !placeholder.HasFixedHost(r.URL) {
		return r.hashOrigin(spec)
	}
	sum := sha256.New()
	fmt.Fprintln(sum, r.Capture, control.HashRequest(spec, requestFields...))
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// originFields select the messages or carry credentials. Nodes of 0.7 compare their hash, so the list must not change.
var originFields = []string{"url", "url_from", "subprotocols", "headers", "auth", "secrets", "handshake", "subscribe"}

// hashOrigin returns a hash of the originFields and of resume.capture.
func (r *resumeSpec) hashOrigin(spec []byte) string {
	fields := map[string]json.RawMessage{}
	_ = json.Unmarshal(spec, &fields)
	sum := sha256.New()
	fmt.Fprintln(sum, r.Capture)
	for _, name := range originFields {
		v, _ := expr.ParseJSON(fields[name]) // normalize the formatting
		text, _ := scan.EncodeJSON(v)
		fmt.Fprintln(sum, string(text))
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

// scheduleWrite schedules c to be stored, at most once per resume.persist_every. The caller holds rs.mu.
func (rs *resumeState) scheduleWrite(c checkpoint) {
	rs.toStore = c
	if rs.scheduled || rs.closed {
		return
	}
	rs.scheduled = true
	rs.writeWG.Add(1)
	rs.timer = time.AfterFunc(pipeline.AlignWrite(time.Duration(rs.spec.PersistEvery)), rs.persist)
}

// persist is the timer's callback. It writes rs.toStore, and schedules another write if that has changed meanwhile.
func (rs *resumeState) persist() {
	defer rs.writeWG.Done()
	limit.PaceStep(rs.ctx)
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
func (rs *resumeState) write(c checkpoint) {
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
func (rs *resumeState) store(c checkpoint) error {
	if c.values == nil {
		return rs.runState.Write(rs.ctx, state.Change{Name: resumeRecordName, Delete: true})
	}
	values, err := scan.EncodeJSON(c.values)
	if err != nil {
		return err
	}
	if len(values) > maxResumeSize {
		return fmt.Errorf("the captured values have %d bytes; the maximum is %d: capture less", len(values), maxResumeSize)
	}
	rs.mu.Lock()
	traits := maps.Clone(rs.traits)
	rs.mu.Unlock()
	raw, err := scan.EncodeJSON(resumeRecord{
		At: c.at.UTC(), CaughtUp: c.caughtUpAt.UTC(), Origin: rs.origin, Request: rs.request, Site: c.trustedOrigin, Values: values,
		Traits: traits, Discarded: c.discarded, Account: rs.account,
	})
	if err != nil {
		return err
	}
	return rs.runState.Write(rs.ctx, state.Change{Name: resumeRecordName, Value: raw})
}

// close stores any unwritten checkpoint and waits for all writes, for at most timeouts.FinalResumeWrite. allSettled
// means that the sink has everything that was received, and discarded is the result of pipeline.Feed.Discarded.
func (rs *resumeState) close(allSettled bool, discarded int) {
	if rs == nil {
		return
	}
	defer rs.runState.Close()
	defer rs.cancel()
	defer time.AfterFunc(timeouts.FinalResumeWrite.Duration(), rs.cancel).Stop()
	rs.mu.Lock()
	rs.closed = true
	if rs.timer != nil && rs.timer.Stop() {
		rs.writeWG.Done()
	}
	rs.mu.Unlock()
	rs.writeWG.Wait()
	// Values don't age while nothing follows them. If the sink lacks later messages, they keep their date.
	older := rs.toStore.values != nil && allSettled && rs.pending.IsEmpty() && rs.aliveAt.After(rs.toStore.at)
	if older {
		rs.toStore.at, rs.toStore.caughtUpAt = rs.aliveAt, rs.latest.caughtUpAt
	}
	rs.toStore.discarded = discarded + rs.inGap
	if older || discarded > 0 || rs.toStore.version != rs.writtenCount {
		rs.write(rs.toStore)
	}
}
