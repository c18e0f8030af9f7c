package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// A run that is done or has failed permanently has an outcome: the resource must not run again until its spec changes.
// The next holder learns that from status/, so the outcome is written at once, before any hand-off, and before the
// term's leases are revoked. So is a delay that a runner's error names.

// outcomeUnrecorded reports whether the hold has an outcome that status/ doesn't show yet.
func (h *hold) outcomeUnrecorded() bool {
	r, shown := h.refused, h.note.shown
	if t := h.trouble; t.delay > 0 && h.run == nil && (shown == nil || shown.retryAt != t.retryAt) {
		return true
	}
	return (r.state == stateDone || r.state == stateQuarantined) && h.run == nil &&
		(shown == nil || shown.State != r.state || shown.SpecRev != r.rev)
}

// recordOutcome writes the hold's outcome to status/. The answer, or that of a write under way, marks the hold again.
func (l *Loop) recordOutcome(h *hold, now Instant) {
	if !h.note.writing {
		l.writeStatus(h, l.status(h, h.condition(), now), now)
	}
}

// unrecordedOutcomes returns the writes of all outcomes that status/ doesn't show yet.
func (l *Loop) unrecordedOutcomes(now Instant) (ops []Op) {
	for _, h := range l.holds {
		if h.outcomeUnrecorded() && l.unwanted(h) == nil {
			text := statusText(l.status(h, h.condition(), now))
			ops = append(ops, Op{If: []Guard{{ClaimPath(h.key), h.epoch}}, Path: StatusPath(h.key), Value: text})
		}
	}
	return ops
}

// commitOutcomes makes those writes when a term ends, and the loop sends no more requests.
func commitOutcomes(ctx context.Context, store Store, ops []Op) error {
	for some := range slices.Chunk(ops, MaxCommit) {
		if _, err := store.Commit(ctx, some); err != nil {
			return fmt.Errorf("record that %d resources have ended, which may run again: %w", len(ops), err)
		}
	}
	return nil
}

// sameWork reports whether two specs differ only in whitespace, the order of their top-level members, and the fields
// that planning reads.
func sameWork(a, b []byte) bool { return hashWork(a) == hashWork(b) }

// hashWork returns a hash of the parts of a spec that sameWork compares. Values count byte by byte: decoding would
// round large numbers.
func hashWork(spec []byte) string {
	var fields map[string]json.RawMessage
	var work bytes.Buffer
	if json.Unmarshal(spec, &fields) != nil {
		work.Write(spec)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains([]string{"paused", "weight", "requires", "prefers"}, name) {
			fmt.Fprintf(&work, "%q:", name)
			_ = json.Compact(&work, fields[name]) // it was just decoded
		}
	}
	sum := sha256.Sum256(work.Bytes())
	return hex.EncodeToString(sum[:16])
}

// decodeDone decodes a status record, and reports whether its state is done.
func decodeDone(status Record) (s Status, done bool) {
	if status.Deleted || json.Unmarshal(status.Value, &s) != nil {
		return Status{}, false
	}
	return s, s.State == stateDone
}

// mayStillBeDone reports whether the resource was done before its spec was put at revision rev.
func mayStillBeDone(status Record, rev int64) bool {
	s, done := decodeDone(status)
	return done && s.SpecRev < rev
}

// stillDone reports whether the work that status records as done is that of spec, which may have been put again while
// nobody held the resource. A resource that was removed in between is a new one.
func stillDone(spec, status Record) bool {
	s, done := decodeDone(status)
	return done && spec.Created != 0 && spec.Created <= s.SpecRev && s.SpecHash == hashWork(spec.Value)
}

// onlyCancelled reports whether the error of a runner that was told to stop for cause says nothing else. An error that
// joins another one to the cancellation does.
func onlyCancelled(err, cause error) bool {
	switch e := err.(type) { //nolint:errorlint // each step of the chain is looked at
	case nil:
		return true
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(part error) bool { return !onlyCancelled(part, cause) })
	case interface{ Unwrap() error }:
		if e.Unwrap() != nil {
			return onlyCancelled(e.Unwrap(), cause)
		}
	}
	return errors.Is(err, context.Canceled) || errors.Is(cause, err)
}
