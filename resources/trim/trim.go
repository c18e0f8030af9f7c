// Package trim is the kind of resource that keeps the store tidy: there is one, trim/topics, which one node holds like
// any other.
//
//	webhooks: specs, cursors ─▶ readers ─┐
//	ages: what is how old ───────────────┼─▶ pass over the log ─▶ delete
//	topics/… , keys alone ───────────────┘
//
// What is promised:
//
//   - An event that some webhook has not passed, or that its ledger names, stays until it is older than max_retention
//     or there are more than max_events. Then it goes, the oldest first and after all that everybody has passed, and
//     log, metric and status say so.
//   - No wall clock is asked. An event is as old as the time that holders of this resource have counted since it was
//     there, on clocks that nobody can set; so it may stay longer than it must, and never goes sooner.
//   - Everything is deleted under the holder's epoch, and only as it was when that was decided.
//   - What is kept of a resource that was removed goes after a while, unless it is put again.
//   - A log of any length is gone through in the same memory, and an empty one costs a look now and then and no write.
//     A pass over 1,000,000 events that deletes 20,000 took 3.6 s and 30 MiB on two busy cores
//     (go test -run - -bench Pass).
package trim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sort"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/state"
)

// Kind is what resources of this package are called in keys.
const Kind = "trim"

// Key is the one resource there is of this kind.
var Key = cluster.Key{Kind: Kind, ID: "topics"}

// Options say what the resource works on. Store and Book are required.
type Options struct {
	Store  *lease.Store
	Book   *state.Book
	Clock  func() cluster.Instant // default: lease.Boottime
	Meter  resources.Meter
	Logger *slog.Logger // nil: none
}

// Runner holds the resource. It implements cluster.Runner.
type Runner struct {
	store  *lease.Store
	book   *state.Book
	clock  func() cluster.Instant
	meter  resources.Meter
	logger *slog.Logger
}

// New returns a Runner.
func New(o Options) *Runner {
	if o.Clock == nil {
		o.Clock = lease.Boottime
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return &Runner{store: o.Store, book: o.Book, clock: o.Clock, meter: o.Meter, logger: o.Logger}
}

// Provide puts the resource if there is none, with the default spec; what somebody has put stays as it is.
func Provide(ctx context.Context, store *lease.Store) error {
	path := cluster.ResourcePath(Key)
	_, err := store.Commit(ctx, []cluster.Op{{If: []cluster.Guard{{Path: path}}, Path: path, Value: Default()}})
	if err != nil {
		return fmt.Errorf("put %s: %w", Key, err)
	}
	return nil
}

// Check implements cluster.Runner: it says what is wrong with a spec.
func (r *Runner) Check(raw json.RawMessage) error {
	_, err := parseSpec(raw)
	return err
}

// trimmer is the resource for the time of one run. It belongs to the goroutine of Run.
type trimmer struct {
	*Runner
	claim   cluster.Claim
	spec    *spec
	page    *state.Page
	perPass int // maxPass

	ages      ageIndex
	countedAt cluster.Instant  // ages has counted the time up to here
	savedAge  cluster.Duration // what it had counted when it was last written down

	trimmedRev int64 // all that was due up to this revision is gone
	hasOverdue bool  // some events stay only since somebody needs them
	lossErr    error // what was deleted though somebody needed it, in the last pass
	orphans    map[cluster.Key]*orphan
	sweptAt    cluster.Instant // when left was looked for
}

// Run implements cluster.Runner: it trims until ctx ends. It returns a permanent error when the spec is wrong.
func (r *Runner) Run(ctx context.Context, c cluster.Claim) error {
	s, err := parseSpec(c.Spec)
	if err != nil && !cluster.IsOverlooked(err) {
		return cluster.Permanent(err)
	}
	if c.Key != Key {
		return cluster.Permanent(fmt.Errorf("hold %s: the only resource of this kind is %s; delete this one", c.Key, Key))
	}
	h, err := r.newTrimmer(s, c)
	if err != nil {
		return err
	}
	defer h.page.Close()
	every := time.NewTicker(time.Duration(s.Every))
	defer every.Stop()
	for {
		more, err := h.runRound(ctx)
		if stopping := resources.Cause(ctx); stopping != nil {
			return errors.Join(stopping, h.saveAges())
		}
		if err != nil {
			return errors.Join(err, h.saveAges())
		}
		h.reportStatus()
		if more {
			continue
		}
		select {
		case <-every.C:
		case <-ctx.Done():
		}
	}
}

// newTrimmer begins a run where the one before has ended.
func (r *Runner) newTrimmer(s *spec, c cluster.Claim) (*trimmer, error) {
	h := &trimmer{
		Runner: r, claim: c, spec: s, page: r.book.Page(c), perPass: maxEventsPerPass, countedAt: r.clock(), orphans: map[cluster.Key]*orphan{},
	}
	records, err := h.page.Load(c.Held)
	if err != nil {
		return nil, err
	}
	for _, rec := range records {
		if rec.Name != agesName {
			continue
		}
		if err := json.Unmarshal(rec.Value, &h.ages); err != nil {
			return nil, fmt.Errorf("read how old events are: state %q is not as drm writes it; delete it: %w", rec.Name, err)
		}
		h.ages.dropMarkersAbove(rec.Rev)
	}
	h.savedAge = h.ages.Counted
	return h, nil
}

// agesName is where the ages lie in the state of the resource.
const agesName = "ages"

// runRound looks once, and does what is to be done.
func (h *trimmer) runRound(ctx context.Context) (more bool, err error) {
	n, rev, err := h.store.Count(ctx, lease.Range{Below: events.Root})
	if err != nil {
		return false, fmt.Errorf("count events: %w", err)
	}
	now := h.advanceAge()
	if n > 0 && h.ages.addMarker(rev, h.spec) {
		// A store that is full refuses this, and takes deletions, which are what it needs then.
		if err := h.saveAges(); err != nil && !errors.Is(err, cluster.ErrRefused) {
			return false, err
		}
	}
	if retentionRev := h.ages.revOlderThan(time.Duration(h.spec.Retention)); n > int64(h.spec.MaxEvents) || n > 0 && (h.hasOverdue || retentionRev > h.trimmedRev) {
		if more, err = h.runPass(ctx); err != nil {
			return false, err
		}
	}
	if !more && now.Sub(h.sweptAt) >= time.Duration(h.spec.Grace)/2 {
		h.sweptAt = now
		err = h.sweepOrphans(ctx, now)
	}
	return more, err
}

// advanceAge counts the time since it was last called.
func (h *trimmer) advanceAge() cluster.Instant {
	now := h.clock()
	h.ages.Counted += cluster.Duration(now.Sub(h.countedAt))
	h.countedAt = now
	return now
}

// saveAges stores the ages of events for the next holder, if time has been counted since they were stored.
func (h *trimmer) saveAges() error {
	h.advanceAge()
	if len(h.ages.Marks) == 0 || h.savedAge == h.ages.Counted || h.claim.Held.Err() != nil {
		return nil
	}
	value, err := json.Marshal(h.ages)
	if err != nil {
		return fmt.Errorf("encode how old events are: %w", err)
	}
	if err := h.page.Write(h.claim.Held, state.Change{Name: agesName, Value: value}); err != nil {
		return err
	}
	h.savedAge = h.ages.Counted
	return nil
}

// fence is the guard by which only the holder deletes.
func (h *trimmer) fence() cluster.Guard {
	return cluster.Guard{Path: cluster.ClaimPath(h.claim.Key), Rev: h.claim.Epoch}
}

// commitDeletions makes deletions whose first guard is the fence, and returns how many were made: what has changed since it was
// looked at stays. Those beside are made with them and not counted.
func (h *trimmer) commitDeletions(ctx context.Context, ops []cluster.Op, extra ...cluster.Op) (done int, err error) {
	answer, err := h.store.Commit(ctx, append(ops[:len(ops):len(ops)], extra...))
	if err != nil {
		return 0, err
	}
	for _, result := range answer.Results[:len(ops)] {
		if result.Done {
			done++
		} else if claim := result.Read[0]; claim.Deleted || claim.Rev != h.claim.Epoch {
			return done, state.ErrFenced
		}
	}
	return done, nil
}

// The states of the resource.
const (
	stateTrimming = "trimming"
	stateLosing   = "losing" // events were deleted that not every webhook has delivered
)

// reportStatus reports how the log fares.
func (h *trimmer) reportStatus() {
	c := cluster.Condition{State: stateTrimming}
	if h.lossErr != nil {
		c = cluster.Condition{State: stateLosing, Err: h.lossErr}
	}
	h.claim.Report(c)
}

// spec is what the resource says. Fields left out have the values of defaults.
type spec struct {
	cluster.Shared

	Retention    cluster.Duration `json:"retention" min:"0s" max:"168h"`     // how long an event stays that every webhook has passed
	MaxRetention cluster.Duration `json:"max_retention" min:"1s" max:"168h"` // how long any stays
	MaxEvents    int              `json:"max_events" min:"1" max:"10000000"` // how many stay
	Grace        cluster.Duration `json:"grace" min:"0s" max:"168h"`         // how long what was kept of a resource outlives it
	Every        cluster.Duration `json:"every" min:"1s" max:"1h"`           // how often to look
}

func defaultSpec() spec {
	return spec{
		Retention:    cluster.Duration(24 * time.Hour),
		MaxRetention: cluster.Duration(events.MaxRetention),
		MaxEvents:    100_000,
		Grace:        cluster.Duration(10 * time.Minute),
		Every:        cluster.Duration(time.Minute),
	}
}

// Default returns the spec that the resource is created with. It has the fields that somebody may want to change.
func Default() []byte {
	d := defaultSpec()
	return fmt.Appendf(nil, `{"retention":"%gh","max_retention":"%gh","max_events":%d}`,
		time.Duration(d.Retention).Hours(), time.Duration(d.MaxRetention).Hours(), d.MaxEvents)
}

// parseSpec reads a spec strictly.
func parseSpec(raw []byte) (*spec, error) {
	s := defaultSpec()
	return &s, resources.Decode(raw, &s, func() error {
		return resources.WrongIf(s.Retention > s.MaxRetention, "retention",
			fmt.Sprintf("is more than max_retention, which is %v", time.Duration(s.MaxRetention)))
	})
}

// ageIndex tells how old events are at least, without any wall clock. It counts the time for which this resource was held,
// by whatever holder, and marks which revision the store had reached at which count: everything up to that revision
// existed by then. Time between two holders isn't counted, so it makes nothing older.
type ageIndex struct {
	Counted cluster.Duration `json:"counted"`
	Marks   []ageMarker      `json:"marks"` // oldest first
}

// ageMarker says that the store was at a revision when so much time had been counted.
type ageMarker struct {
	At  cluster.Duration `json:"at"`
	Rev int64            `json:"rev,string"`
}

// markersPerRetention is how many marks there are in the time of a retention. An event may stay longer by one of these parts.
const markersPerRetention = 100

// addMarker notes that the store is at a revision now, if the last mark is old enough, and tells whether it was noted.
func (a *ageIndex) addMarker(rev int64, s *spec) bool {
	if n := len(a.Marks); n > 0 && a.Counted-a.Marks[n-1].At < max(s.Retention/markersPerRetention, s.Every) {
		return false
	}
	a.Marks = append(a.Marks, ageMarker{a.Counted, rev})
	a.pruneMarkers(s)
	return true
}

// pruneMarkers forgets marks that nothing needs: all but the last of those older than any retention, and most of those past the
// shorter one.
func (a *ageIndex) pruneMarkers(s *spec) {
	last := len(a.Marks) - 1
	var kept []ageMarker
	for i, m := range a.Marks[:last] {
		next := a.Counted - a.Marks[i+1].At // the age that is told without this mark
		near := len(kept) > 0 && m.At-kept[len(kept)-1].At < s.MaxRetention/markersPerRetention
		if next < s.Retention || next < s.MaxRetention && !near {
			kept = append(kept, m)
		}
	}
	a.Marks = append(kept, a.Marks[last])
}

// revOlderThan returns the newest revision that is at least so old; 0 if none is known to be.
func (a *ageIndex) revOlderThan(age time.Duration) int64 {
	n := sort.Search(len(a.Marks), func(i int) bool { return time.Duration(a.Counted-a.Marks[i].At) < age })
	if n == 0 {
		return 0
	}
	return a.Marks[n-1].Rev
}

// dropMarkersAbove drops marks above a revision: they are from another store, out of which these keys were restored.
func (a *ageIndex) dropMarkersAbove(above int64) {
	n := sort.Search(len(a.Marks), func(i int) bool { return a.Marks[i].Rev > above })
	a.Marks = a.Marks[:n]
}
