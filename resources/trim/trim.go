// Package trim implements the kind that deletes old events and the state of removed resources. It promises nothing:
// programs run it with [github.com/drm-cluster/drm/kinds.Add].
//
// There is one such resource, trim/topics, which one node holds like any other.
//
//	webhooks: specs, cursors ─▶ consumers ─┐
//	ageIndex: the age of revisions ────────┼─▶ pass over the log ─▶ delete
//	the node's index of the log ───────────┘
//
// The pass and each node's Gate, which refuses publishers, share one budget (budget.go). The package guarantees:
//
//   - An event that a webhook has not consumed, or that its ledger refers to, is retained until it is older than
//     max_retention, or its topic is among the largest of a log beyond its budget: the space in etcd and in the nodes'
//     index, or a max_events that the spec sets. Each such loss is reported.
//   - An event that a Gate has admitted and a working webhook needs is not deleted for the budget, unless that webhook
//     is slow while another webhook of the topic keeps up.
//   - An event's age is the time that holders of this resource have measured on monotonic clocks since it was stored.
//     It may therefore be retained longer than necessary, but is never deleted early.
//   - Every deletion is fenced by the holder's epoch, and applies only if the key is unchanged since the decision.
//   - The keys of a removed resource are deleted after a grace period, unless it is put again. The period is measured
//     like an event's age, so it continues under the next holder.
//   - A node reads each event from etcd once, and an empty log costs a periodic read and no write.
//     BenchmarkPass measures the time and memory of a pass over 1,000,000 events.
package trim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sort"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// Kind is the kind of this package's resource.
const Kind = "trim"

// Key identifies the only resource of this kind.
var Key = cluster.Key{Kind: Kind, ID: "topics"}

// Runner runs the trim resource. It implements cluster.Runner.
type Runner struct {
	env   *kindenv.Env
	clock func() cluster.Instant // lease.Boottime, except in tests
}

// New returns a Runner.
func New(env *kindenv.Env) *Runner { return &Runner{env, lease.Boottime} }

// CreateIfMissing creates the trim resource with the default spec, unless it exists.
func CreateIfMissing(ctx context.Context, store *lease.Store) error {
	path := cluster.ResourcePath(Key)
	_, err := store.Commit(ctx, []cluster.Op{{If: []cluster.Guard{{Path: path}}, Path: path, Value: Default()}})
	if err != nil {
		return fmt.Errorf("put %s: %w", Key, err)
	}
	return nil
}

// Check implements cluster.Runner. It validates a spec.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := parseSpec(raw)
	return err
}

// trimmer is the state of one run. Only the goroutine of Run uses it.
type trimmer struct {
	*Runner
	claim    cluster.Claim
	spec     *spec
	runState *state.RunState
	perPass  int // maxEventsPerPass, except in tests

	ages       ageIndex
	recentAges ageIndex         // like ages, with a marker for each round within recentAge; not stored
	countedAt  cluster.Instant  // ages includes the time up to here
	savedAge   cluster.Duration // ages.Counted when it was last stored

	budget  amount
	space   lease.Space // in the last round
	isShort bool        // etcd had a shortfall then

	trimmedRev  int64 // all expired events up to this revision are deleted
	hasOverdue  bool  // some events are past retention, and retained only because a webhook needs them
	isContinued bool  // the last pass has left work for the next
	lossErr     error // describes the needed events that the last pass deleted, if any

	losses lossState

	orphans, savedOrphans graceStarts     // now, and as last stored
	startedAt, sweptAt    cluster.Instant // when this run and its last sweep began
	removals              removals

	sweep logSweep
}

// Run implements cluster.Runner. It trims until ctx ends. It returns a permanent error if the spec is invalid.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	s, err := parseSpec(c.Spec)
	if err != nil && !cluster.IsTolerated(err) {
		return cluster.Permanent(err)
	}
	if c.Key != Key {
		return cluster.Permanent(fmt.Errorf("hold %s: the only resource of this kind is %s; delete this one", c.Key, Key))
	}
	h, err := r.newTrimmer(s, c)
	if err != nil {
		return err
	}
	defer h.runState.Close()
	defer h.removals.stop()
	every := time.NewTicker(time.Duration(s.Every))
	defer every.Stop()
	for {
		var more bool
		err := limit.RepeatIfLate(ctx, func() (err error) {
			more, err = h.runRound(ctx)
			return err
		})
		if stopping := fence.Cause(ctx); stopping != nil {
			return errors.Join(stopping, h.saveAges())
		}
		if err != nil {
			return errors.Join(err, h.saveAges())
		}
		h.reportStatus()
		if more || h.sweepLog(ctx) {
			continue
		}
		if err := h.awaitRound(ctx, every.C); err != nil {
			return errors.Join(err, h.saveAges())
		}
	}
}

// newTrimmer returns the state for a new run, with the ageIndex and graceStarts that the previous holder stored.
func (r *Runner) newTrimmer(s *spec, c cluster.Claim) (*trimmer, error) {
	now := r.clock()
	h := &trimmer{
		Runner: r, claim: c, spec: s, runState: r.env.Batcher.Open(c), perPass: maxEventsPerPass,
		countedAt: now, startedAt: now, sweptAt: now.Add(-time.Duration(s.Grace)),
	}
	records, err := h.runState.Load(c.Held)
	if err != nil {
		return nil, err
	}
	for _, rec := range records {
		if rec.Name == orphansName && json.Unmarshal(rec.Value, &h.savedOrphans) != nil {
			h.savedOrphans = nil // the grace periods start again
		}
		if rec.Name != agesName {
			continue
		}
		if err := json.Unmarshal(rec.Value, &h.ages); err != nil {
			return nil, fmt.Errorf("read the ages of events: entry %q is malformed; delete it: %w", rec.Name, err)
		}
		h.ages.dropMarkersAbove(rec.Rev)
	}
	h.restoreLosses(records)
	h.savedAge = h.ages.Counted
	if h.ages.SpecsRev != 0 {
		h.orphans = maps.Clone(h.savedOrphans)
	}
	return h, nil
}

// agesName is the name of the ageIndex in the resource's state.
const agesName = "ages"

// runRound updates the ageIndex, runs a pass if there are events, and tends the orphans. more reports that the next
// round should follow immediately.
func (t *trimmer) runRound(ctx context.Context) (more bool, err error) {
	if err := t.resumeDeletion(ctx); err != nil {
		return false, err
	}
	n, rev, err := t.env.Etcd.Count(ctx, lease.Range{Below: eventlog.Root})
	if err != nil {
		return false, fmt.Errorf("count events: %w", err)
	}
	t.advanceAge()
	if n > 0 && t.ages.addMarker(rev, t.spec) {
		// A full store refuses this write but accepts deletions, which are what it needs.
		if err := t.saveAges(); err != nil && !errors.Is(err, cluster.ErrRefused) {
			return false, err
		}
	}
	if n > 0 {
		t.recentAges.Counted = t.ages.Counted
		t.recentAges.addMarker(rev, &spec{Retention: cluster.Duration(recentAge), MaxRetention: cluster.Duration(recentAge)})
		if more, err = t.runPass(ctx); err != nil {
			return false, err
		}
	} else {
		t.lossErr = nil
	}
	if !more {
		err = t.tendOrphans(ctx)
	}
	return more, err
}

// advanceAge adds the time since its last call to the ageIndex, and returns the current instant.
func (t *trimmer) advanceAge() cluster.Instant {
	now := t.clock()
	t.ages.Counted += cluster.Duration(now.Sub(t.countedAt))
	t.countedAt = now
	return now
}

// saveAges stores the ageIndex and the graceStarts for the next holder, in one write. It does nothing if they are
// empty or unchanged.
func (t *trimmer) saveAges() error {
	t.advanceAge()
	sameOrphans := maps.Equal(t.orphans, t.savedOrphans)
	if sameOrphans && (len(t.ages.Marks)+len(t.orphans) == 0 || t.savedAge == t.ages.Counted) || t.claim.Held.Err() != nil {
		return nil
	}
	value, err := json.Marshal(t.ages)
	if err != nil {
		return fmt.Errorf("encode the ages of events: %w", err)
	}
	changes := []state.Change{{Name: agesName, Value: value}}
	if !sameOrphans {
		change, err := t.orphans.encodeChange()
		if err != nil {
			return fmt.Errorf("encode the grace periods: %w", err)
		}
		changes = append(changes, change)
	}
	if err := t.runState.Write(t.claim.Held, changes...); err != nil {
		return err
	}
	t.savedAge, t.savedOrphans = t.ages.Counted, maps.Clone(t.orphans)
	return nil
}

// fence returns a guard that holds only while this run has the claim.
func (t *trimmer) fence() cluster.Guard {
	return cluster.Guard{Path: cluster.ClaimPath(t.claim.Key), Rev: t.claim.Epoch}
}

// commitDeletions commits ops, whose guards must be the fence and the key's revision, and returns how many were
// applied. A key that has changed since it was read is not deleted. extra is committed in the same request and not
// counted.
//
// A request without a response is repeated, because the loss of events must not go unreported. If the run ends, or etcd
// refuses the request, before the outcome is known, all ops count as applied.
func (t *trimmer) commitDeletions(ctx context.Context, ops []cluster.Op, extra ...cluster.Op) (done int, err error) {
	all := append(ops[:len(ops):len(ops)], extra...)
	answer, err := t.env.Etcd.Commit(ctx, all)
	repeated := control.IsUnknownOutcome(err)
	for repeated && err != nil {
		if !control.IsUnknownOutcome(err) || fence.Wait(ctx, repeatDelay) != nil {
			return len(ops), err
		}
		answer, err = t.env.Etcd.Commit(ctx, all)
	}
	if err != nil {
		return 0, err
	}
	for _, result := range answer.Results[:len(ops)] {
		if result.Done || repeated && result.Read[1].Deleted {
			done++
		}
		if !result.Done && (result.Read[0].Deleted || result.Read[0].Rev != t.claim.Epoch) {
			err = state.ErrFenced
		}
	}
	return done, err
}

// repeatDelay is the delay before a deletion without a response is repeated.
const repeatDelay = time.Second

// The states of the resource.
const (
	stateTrimming = "trimming"
	stateLosing   = "losing" // events were deleted before every webhook had delivered them
)

// reportStatus reports the resource's condition to the cluster.
func (t *trimmer) reportStatus() {
	c := cluster.Condition{State: stateTrimming}
	if t.lossErr != nil {
		c = cluster.Condition{State: stateLosing, Err: t.lossErr}
	}
	t.claim.Report(c)
}

// spec is the configuration of the trim resource. Omitted fields have the values of defaultSpec.
type spec struct {
	cluster.Shared

	Retention    cluster.Duration `json:"retention" min:"0s" max:"168h"`     // of an event that every webhook has consumed
	MaxRetention cluster.Duration `json:"max_retention" min:"1s" max:"168h"` // of any event
	MaxEvents    int64            `json:"max_events" min:"0" max:"10000000"` // in all topics together; see findMaxEvents for 0
	// how long the keys of a removed resource are retained
	Grace cluster.Duration `json:"grace" min:"0s" max:"168h"`
	Every cluster.Duration `json:"every" min:"1s" max:"1h"` // the interval between rounds
}

func defaultSpec() spec {
	return spec{
		Retention:    cluster.Duration(24 * time.Hour),
		MaxRetention: cluster.Duration(eventlog.MaxRetention),
		Grace:        cluster.Duration(eventlog.Grace),
		Every:        cluster.Duration(time.Minute),
	}
}

// Default returns the spec with which the resource is created. It lists the fields that operators are likely to change.
func Default() []byte {
	d := defaultSpec()
	return fmt.Appendf(nil, `{"retention":"%gh","max_retention":"%gh"}`, time.Duration(d.Retention).Hours(), time.Duration(d.MaxRetention).Hours())
}

// parseSpec decodes a spec strictly, applies the defaults and validates it.
func parseSpec(raw []byte) (*spec, error) {
	s := defaultSpec()
	err := specs.Decode(raw, &s, func() error {
		return specs.InvalidIf(s.Retention > s.MaxRetention, "retention",
			fmt.Sprintf("is more than max_retention, which is %v", time.Duration(s.MaxRetention)))
	})
	if isOldDefault(raw) {
		s.MaxEvents = 0
	}
	return &s, err
}

// findMaxEvents returns the number of events that the log's budget has.
func (s *spec) findMaxEvents() int64 { return cmp.Or(s.MaxEvents, eventlog.MaxIndexed) }

// defaultMaxDelivered is the number of events in the log above which delivered ones are deleted before their retention
// ends, unless max_events is set. They are kept only for a replay, which isn't worth a full index on each node.
const defaultMaxDelivered = 100_000

// findMaxDelivered returns the part of findMaxEvents that applies to delivered events.
func (s *spec) findMaxDelivered() int64 { return cmp.Or(s.MaxEvents, defaultMaxDelivered) }

// ageIndex gives a lower bound for the age of events, without a wall clock. It accumulates the time for which this
// resource has been held, across holders, and records markers of the store's revision at points of that time. Every
// event up to a marker's revision existed by then. Time between two holders is not counted, so it makes nothing older.
type ageIndex struct {
	Counted cluster.Duration `json:"counted"`
	Marks   []ageMarker      `json:"marks"` // oldest first
	// SpecsRev is the revision up to which the graceStarts account for changes of specs. They are void if it is 0, as
	// after a write by an older release.
	SpecsRev int64 `json:"specs_rev,string,omitempty"`
}

// ageMarker records that the store was at revision Rev when the accumulated time was At.
type ageMarker struct {
	At  cluster.Duration `json:"at"`
	Rev int64            `json:"rev,string"`
}

// markersPerRetention is the number of markers in one retention period. An event may outlive its retention by the
// interval between two markers.
const markersPerRetention = 100

// addMarker records that the store is at revision rev now, unless the last marker is too recent. It reports whether it
// added a marker.
func (a *ageIndex) addMarker(rev int64, s *spec) bool {
	if n := len(a.Marks); n > 0 && a.Counted-a.Marks[n-1].At < max(s.Retention/markersPerRetention, s.Every) {
		return false
	}
	a.Marks = append(a.Marks, ageMarker{a.Counted, rev})
	a.pruneMarkers(s)
	return true
}

// pruneMarkers removes the markers that are not needed: all but the newest of those older than max_retention, and most
// of those older than retention.
func (a *ageIndex) pruneMarkers(s *spec) {
	last := len(a.Marks) - 1
	var kept []ageMarker
	for i, m := range a.Marks[:last] {
		next := a.Counted - a.Marks[i+1].At // the age that the index gives without this marker
		near := len(kept) > 0 && m.At-kept[len(kept)-1].At < s.MaxRetention/markersPerRetention
		if next < s.Retention || next < s.MaxRetention && !near {
			kept = append(kept, m)
		}
	}
	a.Marks = append(kept, a.Marks[last])
}

// revOlderThan returns the newest revision that is known to be at least age old, or 0 if there is none.
func (a *ageIndex) revOlderThan(age time.Duration) int64 {
	n := sort.Search(len(a.Marks), func(i int) bool { return time.Duration(a.Counted-a.Marks[i].At) < age })
	if n == 0 {
		return 0
	}
	return a.Marks[n-1].Rev
}

// dropMarkersAbove removes the markers above a revision, and a SpecsRev above it. They come from another store, from
// which these keys were restored.
func (a *ageIndex) dropMarkersAbove(above int64) {
	n := sort.Search(len(a.Marks), func(i int) bool { return a.Marks[i].Rev > above })
	a.Marks = a.Marks[:n]
	if a.SpecsRev > above {
		a.SpecsRev = 0
	}
}
