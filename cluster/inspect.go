package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/callback"
)

// EventType identifies the kind of an Event.
type EventType string

// The event types. Each event produces one log line and updates one metric. Time is always set; the comments name the
// other fields that are set.
const (
	TermStarted EventType = "term started" // Term, TTL (as granted), Margin (the part of it never trusted), Election
	TermEnded   EventType = "term ended"   // Term, Reason (leaving, fenced, lost, restored, error, duplicate), Err
	TermWaiting EventType = "term waiting" // Node, Err: why this node can't register or bid yet
	NodeJoined  EventType = "node joined"  // Node, Err (how long rebalancing waits, if the node is in a crash loop)
	NodeLeaving EventType = "node leaving" // Node
	NodeGone    EventType = "node gone"    // Node
	// Node, Gap (how long its leases were unrenewed when this node marked its term over), or Err.
	FoundLost EventType = "found lost"
	// Count of records, Reason (start, again), Drift (changes that the watch had missed).
	Listed   EventType = "listed"
	Planned  EventType = "planned"   // Count of changed targets
	BidsSent EventType = "bids sent" // Count
	BidWon   EventType = "bid won"   // Key, Epoch
	BidLost  EventType = "bid lost"  // Key
	Claimed  EventType = "claimed"   // Key, Epoch, Reason (one of the Change constants): this node has the claim
	// Key, Epoch, Reason, Gap (downtime; negative if there was none or it is unknown).
	Started EventType = "started"
	// Key, Epoch, Reason (as for Stopped): a feed is still delivering its buffer when a usual stop would have ended.
	Flushing EventType = "flushing"
	// Key, Epoch, Reason (moving, changed, restarted, unwanted, lost, fenced, failed, done, leaving), Gap (time to
	// stop), Err (an error or panic while stopping).
	Stopped     EventType = "stopped"
	Failed      EventType = "failed"      // Key, Epoch, Err, Count of consecutive failures
	Quarantined EventType = "quarantined" // Key, Err: not run until its spec is put again
	Tried       EventType = "tried"       // Key, Node, Reason (well, failed): the result of a trial on Node
	Ailed       EventType = "ailing"      // Count (the node's new weight), Err (why it is lowered; nil after recovery)
	Invalid     EventType = "invalid"     // Key, Err: a new spec was rejected; the last valid one keeps running
	// Key, Err: the spec keeps running because it ran before, but would be rejected if put now.
	Overlooked EventType = "overlooked"
	HandedOff  EventType = "handed off" // Key, Epoch (of the new claim), Node (the next holder)
	Released   EventType = "released"   // Key, Reason
	LostClaim  EventType = "lost claim" // Key, Epoch: deleted or overwritten while this node held it
	LostLease  EventType = "lost lease" // Lease, Reason
	Malformed  EventType = "malformed"  // Path, Err: a key that drm can't use
	Balanced   EventType = "balanced"   // Count of moves queued
	Divided    EventType = "divided"    // Err: the nodes share no planner version, so nothing moves; nil once they do
	// Gap (time without a response from the store), Err (a *Stale), Reason (paused if the process was suspended).
	ViewStale EventType = "view stale"
	ViewFresh EventType = "view fresh" // Gap (how long the store had not responded)
	Stuck     EventType = "stuck"      // Err: renewals are withheld or, with Key and Epoch, a runner does not stop
)

// The ways in which a node obtains a claim.
const (
	ChangeNew      = "new"      // there is no known previous holder
	ChangeTakeover = "takeover" // the previous holder is gone
	ChangeHandOff  = "handoff"  // the previous holder handed it off
	ChangeRenewed  = "renewed"  // this node's own claim under a new epoch
	ChangeAdopted  = "adopted"  // through a request whose outcome was unknown
)

// Event is something that happened on this node. The EventType constants document which fields are set.
type Event struct {
	Type     EventType
	Time     time.Time
	Key      Key
	Epoch    int64
	Node     string
	Term     TermID
	Lease    LeaseID
	Path     string
	Reason   string
	Count    int
	Drift    int
	Gap      time.Duration // negative: unknown
	TTL      time.Duration
	Margin   time.Duration
	Election time.Duration // upper bound on the store's election timeout
	Err      error
}

// Stats holds a node's gauges as of At. The loop publishes them several times a second.
type Stats struct {
	At  time.Time
	Rev int64
	// nil if the view is fresh; otherwise Nodes, Working, Resources and Unheld are as of Stale.Since
	Stale     *Stale
	Term      TermID                    // 0 while between terms
	Planned   bool                      // the first plan of this term is complete
	Leaving   bool                      // the node is handing off its resources to leave, or has done so
	Trust     time.Duration             // shortest remaining trust of the term's leases
	Leases    int                       // leases of the term
	Nodes     map[string]int            // by state: ready, ailing, leaving, cordoned, draining
	Working   int                       // nodes that hold resources or may receive some
	Resources map[string]int            // in the cluster, by kind
	Held      map[string]map[string]int // on this node, by kind and state
	Unheld    map[string]Unheld         // in the cluster, by reason
	Invalid   map[string]int            // resources held here whose spec was rejected, by kind
	Troubled  map[string]int            // resources held here that have an error, by kind
	// current weight as a fraction of the configured one: 1, less while ailing, 0 between terms
	Part float64
	// TroubledSince is, by kind, when the oldest error of the Troubled resources began, including time under earlier
	// holders. A recovery of less than a minute doesn't reset it. Rejected specs are excluded, because a valid one may
	// be running.
	TroubledSince map[string]time.Time
}

// Unheld counts the resources that have no holder for one reason.
type Unheld struct {
	Count  int       `json:"count"`
	Oldest time.Time `json:"oldest,omitzero"` // when the longest wait began, as observed by this node
}

// The reasons why a resource has no holder.
const (
	UnheldWaiting  = "waiting"  // its target is about to claim it
	UnheldPaused   = "paused"   // its spec pauses it
	UnheldInvalid  = "invalid"  // its spec or key can't be parsed
	UnheldKind     = "kind"     // no node runs its kind
	UnheldRequires = "requires" // no node has the labels it requires
	UnheldCapacity = "capacity" // all eligible nodes are full
	UnheldNoNode   = "no_node"  // every node is cordoned or leaving
	UnheldDeleted  = "deleted"  // its claim was, or may have been, deleted under a live holder: it waits for up to 5/4 of a TTL
)

// ClusterInfo is the whole cluster as one node sees it.
type ClusterInfo struct {
	Self string `json:"self"`
	Rev  int64  `json:"revision"`
	// Stale is nil while the view is fresh. Otherwise Held is 0, the state of each node is unknown, and the other
	// fields are as of Stale.Since.
	Stale     *Stale            `json:"stale,omitempty"`
	Nodes     []NodeInfo        `json:"nodes"`
	Resources int               `json:"resources"`
	Held      int               `json:"held"`
	Pending   map[string]Unheld `json:"pending"`   // by reason
	Examples  []PendingInfo     `json:"examples"`  // the first 100 pending resources, by key
	Malformed []MalformedInfo   `json:"malformed"` // the first 100 keys that drm can't use
}

// NodeInfo is one node in a ClusterInfo.
type NodeInfo struct {
	ID    string `json:"id"`
	State string `json:"state"` // ready, ailing, leaving, cordoned, draining, gone (its claims have not expired yet), unknown
	Held  int    `json:"held"`
	Load  int64  `json:"load"`
	// Cordon is the node's cordon, or nil if it has none.
	Cordon *Cordon `json:"cordon,omitempty"`
	Node
}

// PendingInfo describes a resource that has no holder, and why.
type PendingInfo struct {
	Key
	Reason string    `json:"reason"` // one of the Unheld constants
	Detail string    `json:"detail"` // a human-readable sentence
	Since  time.Time `json:"since"`
}

// SetWriteError replaces the Detail of a resource that is waiting to be claimed with by, the reason why the store
// accepts no writes. It does nothing if p or by is nil.
func (p *PendingInfo) SetWriteError(by error) {
	if p != nil && by != nil && p.Reason == UnheldWaiting {
		p.Detail = by.Error()
	}
}

// MalformedInfo is a key in drm's range that drm can't use.
type MalformedInfo struct {
	Path  string `json:"path"`
	Error string `json:"error"`
}

// ResourceInfo is one resource as one node sees it.
type ResourceInfo struct {
	Key
	SpecRev int64   `json:"spec_revision"`
	Paused  bool    `json:"paused,omitempty"`
	Weight  int64   `json:"weight"`
	Holder  string  `json:"holder,omitempty"`
	Epoch   int64   `json:"epoch,omitempty"`
	Lease   LeaseID `json:"lease,omitempty"`
	// Address is the host:port of the holder's HTTP server, from its node record.
	Address string `json:"-"`
	Scheme  string `json:"-"` // of that server; empty: http
	// State is the runner's state for a resource held by this node. For a resource held by another node it is "held",
	// or "unknown" while the view is stale. Otherwise it is "pending".
	State   string       `json:"state"`
	Error   string       `json:"last_error,omitempty"`
	Pending *PendingInfo `json:"pending,omitempty"`
	// LastLine belongs to Error; see Status.LastLine.
	LastLine string `json:"-"`
	// ErrorSince is Status.Since of a resource that fails on this node, even if the status could not be written. It is
	// zero for the first second of a failure.
	ErrorSince time.Time `json:"-"`
}

// HolderURL returns the base URL of the holder's HTTP server.
func (i *ResourceInfo) HolderURL() string { return cmp.Or(i.Scheme, "http") + "://" + i.Address }

// Status is the value of status/<kind>/<id>. The holder writes it while the resource has an error or a warning, or is
// done.
type Status struct {
	Node     string    `json:"node"`
	Epoch    int64     `json:"epoch"`
	State    string    `json:"state"` // the runner's state, or failed, quarantined, invalid, done
	Error    string    `json:"last_error"`
	Warning  string    `json:"warning,omitempty"`  // why the running spec would be rejected if it were put now
	Attempts int       `json:"attempts,omitempty"` // consecutive failed attempts
	Since    time.Time `json:"since"`
	NextTry  time.Time `json:"next_try,omitzero"`
	SpecRev  int64     `json:"spec_revision,omitempty"` // revision of the spec that this status refers to
	// SpecHash identifies the content of the spec under which the resource is done; empty in other states.
	SpecHash string `json:"spec_hash,omitempty"`
	// Rejected is the error of the newest spec while the last valid one is in use. State may then be that of the runner.
	Rejected string `json:"rejected,omitempty"`
	// Tried lists the nodes on which the resource has failed repeatedly or, in the state invalid, that have refused its
	// spec, in order.
	Tried []string `json:"tried,omitempty"`
	// NotHere means that the nodes in Tried can never run the resource, but another node may.
	NotHere bool `json:"not_here,omitempty"`
	// LastLine is the last line of the failed command's standard error. It may quote a secret, so only the status key
	// has it, and no other JSON.
	LastLine string `json:"-"`

	// Copies of the retryState fields.
	delay     time.Duration
	retryAt   Instant
	refusedBy []TermID
	crashed   []string
}

// Trouble returns the error text or, if there is none, the warning.
func (s *Status) Trouble() string {
	if s.Rejected != "" {
		trouble := s.Rejected + "; the last valid spec is in use"
		if s.Error != "" && s.Error != s.Rejected {
			trouble += ", and is " + s.State + ": " + s.Error
		}
		return trouble
	}
	if s.Error == "" && s.Warning != "" {
		return specWarningPrefix + s.Warning
	}
	return s.Error
}

// specWarningPrefix is prepended to a warning about a spec.
const specWarningPrefix = "still runs, but the spec would be rejected if it were put now: "

// Of reports whether the resource's current holder wrote the status. A status from an earlier holder may be out of
// date.
func (s *Status) Of(info ResourceInfo) bool { return info.Holder != "" && s.Node == info.Holder }

const maxExamples = 100

// unheldReason returns the Unheld constant that explains why no live node holds s. It returns "" if one does or the
// resource doesn't exist.
func (v *view) unheldReason(s *slot) string {
	switch {
	case !s.exists() || !s.isUnheld():
		return ""
	case s.invalid:
		return UnheldInvalid
	case s.paused:
		return UnheldPaused
	case s.list == &v.coolingDown:
		return UnheldDeleted
	case s.target == nil:
		return v.pendingReason(s.class)
	case s.holder == nil:
		return v.unclaimedReason()
	}
	return UnheldWaiting
}

// unclaimedReason returns the Unheld constant for the resources that have a target and no claim.
func (v *view) unclaimedReason() string {
	if v.revoked.holder != nil {
		return UnheldDeleted
	}
	return UnheldWaiting
}

// unheldDetail returns a human-readable sentence for reason, one of the Unheld constants.
func (v *view) unheldDetail(s *slot, reason string, now Instant) string {
	switch reason {
	case UnheldInvalid:
		return v.unusable[ResourcePath(s.key)].err
	case UnheldPaused:
		return "its spec has paused set to true"
	case UnheldDeleted:
		if s.list != &v.coolingDown {
			return describeRevocation(v.revoked.holder, max(0, v.revoked.until.Sub(now)))
		}
		wait := max(0, v.notBefore[s].Sub(now)).Round(time.Millisecond)
		return fmt.Sprintf("its claim was deleted, and its live holder may still be running it; it can be claimed in %s", wait)
	case UnheldCapacity:
		return fmt.Sprintf("all %d eligible nodes are full; raise their capacity or add a node", len(s.class.candidates))
	case UnheldNoNode:
		if len(v.members) == 0 {
			return "no node is running"
		}
		return fmt.Sprintf("none of the %d nodes accepts resources: all are cordoned, draining, leaving or of an incompatible version", len(v.members))
	case UnheldKind:
		return fmt.Sprintf("no node runs kind %s; the nodes run %s", s.key.Kind, strings.Join(v.availableKinds(), ", "))
	case UnheldRequires:
		return fmt.Sprintf("no ready node that runs kind %s has the required labels:%s", s.key.Kind, formatLabels(" ", s.class.requires))
	}
	if s.target == nil {
		return "a node is about to claim it"
	}
	if s.holder != nil {
		return fmt.Sprintf("node %s is gone; when its lease %s expires, %s will claim it", s.holder.id, s.lease, s.target.id)
	}
	return fmt.Sprintf("node %s is about to claim it", s.target.id)
}

// pendingReason returns the Unheld constant that explains why resources of class c have no target.
func (v *view) pendingReason(c *class) string {
	accepting, run := 0, 0
	for _, p := range v.members {
		if p.acceptsWork() {
			accepting++
			if slices.Contains(p.Kinds, c.kind) {
				run++
			}
		}
	}
	switch {
	case v.targetsStale && slices.ContainsFunc(c.candidates, func(p *peer) bool { return p.load < p.Room() }):
		return UnheldWaiting // a new plan is imminent, as after a join
	case len(c.candidates) > 0:
		return UnheldCapacity
	case accepting == 0:
		return UnheldNoNode
	case run == 0:
		return UnheldKind
	}
	return UnheldRequires
}

// availableKinds returns the sorted kinds that the nodes accepting work can run.
func (v *view) availableKinds() []string {
	var kinds []string
	for _, p := range v.members {
		for _, kind := range p.Kinds {
			if p.acceptsWork() && !slices.Contains(kinds, kind) {
				kinds = append(kinds, kind)
			}
		}
	}
	slices.Sort(kinds)
	return kinds
}

// unheldLists calls yield for each list of unheld slots, with the reason that its slots share. Slots still claimed by a
// node that is gone are not included.
func (v *view) unheldLists(yield func(reason string, l *slotList)) {
	yield(UnheldPaused, &v.paused)
	yield(UnheldInvalid, &v.invalid)
	yield(UnheldDeleted, &v.coolingDown)
	for _, c := range v.classes {
		yield(v.pendingReason(c), &c.pending)
	}
	for _, p := range v.members {
		yield(v.unclaimedReason(), &p.toClaim)
	}
}

// gauges counts nodes by state, resources by kind and unheld resources by reason, without visiting each slot. Resources
// still claimed by a dead node count as waiting, even if no node has capacity for them.
func (v *view) gauges(now Instant, wall time.Time) (nodes, resources map[string]int, unheld map[string]Unheld) {
	nodes = map[string]int{stateReady: 0, stateLeaving: 0, stateCordoned: 0, stateDraining: 0, stateAiling: 0}
	for _, p := range v.members {
		nodes[p.state()]++
	}
	resources = map[string]int{}
	for _, c := range v.classes {
		resources[c.kind] += c.resources
	}
	unheld = map[string]Unheld{}
	for _, reason := range []string{
		UnheldWaiting, UnheldPaused, UnheldInvalid, UnheldKind, UnheldRequires, UnheldCapacity, UnheldNoNode, UnheldDeleted,
	} {
		unheld[reason] = Unheld{}
	}
	add := func(reason string, n int, oldest Instant) {
		u, since := unheld[reason], wall.Add(oldest.Sub(now))
		if u.Count == 0 || since.Before(u.Oldest) {
			u.Oldest = since
		}
		u.Count += n
		unheld[reason] = u
	}
	v.unheldLists(func(reason string, l *slotList) {
		if l.n > 0 {
			add(reason, l.n, l.oldest())
		}
	})
	for _, p := range v.terms {
		if !p.isPresent() && p.activeHeld > 0 {
			add(UnheldWaiting, p.activeHeld, p.goneAt)
		}
	}
	return nodes, resources, unheld
}

// countWorking counts the nodes that hold resources or may receive some.
func (v *view) countWorking() (n int) {
	for _, p := range v.members {
		if p.held.n > 0 || !p.cordoned && !p.Leaving {
			n++
		}
	}
	return n
}

// The states of nodes.
const (
	stateReady    = "ready"
	stateLeaving  = "leaving"
	stateCordoned = "cordoned"
	stateDraining = "draining"
	stateAiling   = "ailing"  // ready, but with a lowered weight, because resources fail there that run elsewhere
	stateGone     = "gone"    // its claims have not expired yet
	stateUnknown  = "unknown" // the view is stale; also used for resources
)

// state returns the node's state as shown to operators.
func (p *peer) state() string {
	switch {
	case !p.isPresent():
		return stateGone
	case p.Leaving:
		return stateLeaving
	case p.draining:
		return stateDraining
	case p.cordoned:
		return stateCordoned
	case p.Ailing != nil:
		return stateAiling
	}
	return stateReady
}

// clusterInfo describes the whole cluster. wall is the wall-clock time that corresponds to now.
func (v *view) clusterInfo(now Instant, wall time.Time) ClusterInfo {
	info := ClusterInfo{
		Self: v.self, Rev: v.rev, Resources: v.resources, Nodes: []NodeInfo{}, Pending: map[string]Unheld{},
		Examples: []PendingInfo{}, Malformed: []MalformedInfo{},
	}
	for _, p := range slices.SortedFunc(maps.Values(v.terms), byID) {
		info.Nodes = append(info.Nodes, v.nodeInfo(p))
	}
	var unheld []*slot
	add := func(l *slotList) {
		for s := range l.all() {
			reason := v.unheldReason(s)
			if reason == "" {
				continue
			}
			u, since := info.Pending[reason], wall.Add(s.unheldSince.Sub(now))
			if u.Count == 0 || since.Before(u.Oldest) {
				u.Oldest = since
			}
			u.Count++
			info.Pending[reason] = u
			unheld = append(unheld, s)
		}
	}
	v.unheldLists(func(_ string, l *slotList) { add(l) })
	for _, p := range v.terms {
		if !p.isPresent() {
			add(&p.held)
		}
	}
	info.Held = v.resources - len(unheld)
	slices.SortFunc(unheld, func(a, b *slot) int { return a.key.Compare(b.key) })
	for _, s := range unheld[:min(len(unheld), maxExamples)] {
		info.Examples = append(info.Examples, *v.pendingInfo(s, now, wall))
	}
	for _, path := range slices.Sorted(maps.Keys(v.unusable)) {
		if len(info.Malformed) == maxExamples {
			break
		}
		info.Malformed = append(info.Malformed, MalformedInfo{Path: path, Error: v.unusable[path].err})
	}
	return info
}

// nodeInfo describes one node, including its cordon.
func (v *view) nodeInfo(p *peer) NodeInfo {
	info := NodeInfo{ID: p.id, State: p.state(), Held: p.held.n, Load: p.load, Node: p.Node}
	if c, cordoned := v.cordons[p.id]; cordoned {
		info.Cordon = &c.Cordon
	}
	return info
}

// pendingInfo explains why a resource has no holder. It returns nil if the resource has one.
func (v *view) pendingInfo(s *slot, now Instant, wall time.Time) *PendingInfo {
	reason := v.unheldReason(s)
	if reason == "" {
		return nil
	}
	return &PendingInfo{
		Key: s.key, Reason: reason, Detail: v.unheldDetail(s, reason, now), Since: wall.Add(s.unheldSince.Sub(now)),
	}
}

// resourceInfo describes one resource. wall is the wall-clock time that corresponds to now.
func (v *view) resourceInfo(s *slot, now Instant, wall time.Time) ResourceInfo {
	info := ResourceInfo{
		Key: s.key, SpecRev: s.rev, Paused: s.paused, Weight: int64(s.weight), State: statePending,
		Pending: v.pendingInfo(s, now, wall),
	}
	if s.holder != nil {
		info.Holder, info.Epoch, info.Lease, info.Address, info.Scheme = s.holder.id, s.claimRev, s.lease, s.holder.Address, s.holder.Scheme
		if s.holder.isPresent() {
			info.State = stateHeld
		}
	}
	return info
}

// Stats returns the node's gauges. It doesn't block and may be called from any goroutine.
func (l *Loop) Stats() Stats { return *l.stats.Load() }

// statsInterval is how often gauges are published. They are published in every phase of the loop, so their age shows
// whether the loop is alive.
const statsInterval = 250 * time.Millisecond

// publishStats updates the value that Stats returns, every statsInterval and whenever the view's staleness changes.
func (l *Loop) publishStats(now Instant) {
	changed := l.updateStale(now)
	if !changed && now.Sub(l.publishedAt) < statsInterval {
		return
	}
	l.publishedAt = now
	last := l.stats.Load()
	s := Stats{
		At: time.Now(), Rev: l.view.rev, Stale: l.stale, Planned: l.planned, Leaving: l.leaving,
		Held: last.Held, Troubled: last.Troubled, TroubledSince: last.TroubledSince, Invalid: last.Invalid,
		Nodes: last.Nodes, Resources: last.Resources, Unheld: last.Unheld, Working: last.Working,
	}
	if l.registered {
		s.Term, s.Trust, s.Leases = l.term.id, l.term.minRemainingTrust(now), len(l.term.all())
		s.Part = float64(l.currentWeight()) / float64(l.cfg.Self.Weight)
	}
	if changed || !l.isResting(l.countRestUntil, now) {
		l.countGauges(&s, now)
	}
	l.stats.Store(&s)
}

// countGauges sets the gauges whose cost grows with the number of resources. The loop then rests from counting, as it
// does from scanning.
func (l *Loop) countGauges(s *Stats, now Instant) {
	began := l.cfg.Clock()
	s.Nodes, s.Resources, s.Unheld = l.view.gauges(now, s.At)
	s.Working = l.view.countWorking()
	if len(l.holds) <= fewHolds || now.Sub(l.countedAt) >= l.scanInterval() {
		l.countedAt = now
		l.countHolds(s)
	}
	l.countRestUntil = l.findRestEnd(began)
}

// fewHolds is the most holds that are counted each time gauges are published. More are counted once per scanInterval,
// because counting 100,000 every time took a quarter of a processor.
const fewHolds = 1000

// countHolds sets s.Held, s.Troubled, s.TroubledSince and s.Invalid from this node's holds.
func (l *Loop) countHolds(s *Stats) {
	s.Held, s.Troubled, s.Invalid = map[string]map[string]int{}, map[string]int{}, map[string]int{}
	s.TroubledSince = map[string]time.Time{}
	for _, h := range l.holds {
		c := h.condition()
		if s.Held[h.key.Kind] == nil {
			s.Held[h.key.Kind] = map[string]int{}
		}
		s.Held[h.key.Kind][c.State]++
		if c.Err != nil {
			s.Troubled[h.key.Kind]++
			first, since := s.TroubledSince[h.key.Kind], h.retry.since
			if h.refused.state != stateInvalid && !since.IsZero() && (first.IsZero() || since.Before(first)) {
				s.TroubledSince[h.key.Kind] = since
			}
		}
		if h.refused.state == stateInvalid {
			s.Invalid[h.key.Kind]++
		}
	}
}

// Addresses returns the Address of each node in the view that has one. It doesn't block, and may be called from any
// goroutine. The caller must not modify the result.
func (l *Loop) Addresses() []string { return *cmp.Or(l.addresses.Load(), new([]string)) }

// query runs f on the loop's goroutine, between two iterations, and waits for it.
func (l *Loop) query(ctx context.Context, f func()) error {
	done := make(chan struct{})
	select {
	// after a pause of the process, the view is stale
	case l.queries <- func() { l.publishStats(l.cfg.Clock()); f(); close(done) }:
		<-done
		return nil
	case <-ctx.Done():
		return fmt.Errorf("query the node's event loop: %w", context.Cause(ctx))
	}
}

// Cluster returns the cluster as this node sees it. It blocks until the loop is between two turns or ctx ends, and may
// be called concurrently.
func (l *Loop) Cluster(ctx context.Context) (info ClusterInfo, err error) {
	err = l.query(ctx, func() {
		info = l.view.clusterInfo(l.cfg.Clock(), time.Now())
		if l.stale != nil {
			info.markUnknown(l.stale)
		}
	})
	return info, err
}

// Resource returns one resource as this node sees it; known is false if it doesn't exist. It blocks as Cluster does.
func (l *Loop) Resource(ctx context.Context, key Key) (info ResourceInfo, known bool, err error) {
	err = l.query(ctx, func() {
		if s := l.view.slots[key]; s != nil {
			info, known = l.describeResource(s), true
		}
	})
	return info, known, err
}

// Resources returns up to limit resources whose keys sort after the given one, in key order. An empty kind selects all
// kinds. It blocks as Cluster does.
func (l *Loop) Resources(ctx context.Context, kind string, after Key, limit int) (infos []ResourceInfo, err error) {
	err = l.query(ctx, func() {
		for _, s := range l.view.page(kind, after, limit) {
			infos = append(infos, l.describeResource(s))
		}
	})
	return infos, err
}

// Find returns the resources among keys that exist, and the view's revision. It blocks as Cluster does.
func (l *Loop) Find(ctx context.Context, keys []Key) (infos []ResourceInfo, rev int64, err error) {
	err = l.query(ctx, func() {
		rev = l.view.rev
		for _, key := range keys {
			if s := l.view.slots[key]; s != nil {
				infos = append(infos, l.describeResource(s))
			}
		}
	})
	return infos, rev, err
}

// describeResource returns the view's description of s, with the runner's state and error if this node holds it.
func (l *Loop) describeResource(s *slot) ResourceInfo {
	info := l.view.resourceInfo(s, l.cfg.Clock(), time.Now())
	if l.stale != nil && info.State == stateHeld {
		info.State = stateUnknown
	}
	if h := l.holds[s.key]; h != nil && (l.stale == nil || !l.stale.Stopped) {
		c := h.condition()
		info.State = c.State
		if c.Err != nil {
			info.Error, info.LastLine, info.ErrorSince = c.Err.Error(), callback.LastLine(c.Err), h.retry.since
		} else if h.warning != nil {
			info.Error, info.ErrorSince = specWarningPrefix+h.warning.Error(), h.retry.since
		}
	}
	return info
}

const (
	// minStaleAge is the minimum age at which a view is reported as stale. With a TTL above the default, half of the
	// TTL applies instead: the node renews its leases for that long, and an etcd election takes less.
	minStaleAge = 4 * time.Second
	// pausedAfter is how long the loop must not have turned for its process to count as paused.
	pausedAfter = 2 * time.Second
)

// Stale reports that a node's view of the cluster is out of date, because the store doesn't respond. All that the node
// reports about other nodes and their resources is the state at Since.
type Stale struct {
	Node    string    `json:"node"`
	Since   time.Time `json:"since"`   // when the store last responded, or the node started
	Stopped bool      `json:"stopped"` // the node runs no resources
}

// Error describes the outage and what the operator should do.
func (s *Stale) Error() string {
	effect := "it stops all its resources if its leases are not renewed in time"
	if s.Stopped {
		effect = "it runs no resources, and neither does any other node that can't reach etcd"
	}
	return fmt.Sprintf("node %s has had no contact with etcd since %s; %s; check etcd (etcdctl endpoint health) and the network to it, "+
		"and the node resumes by itself", s.Node, s.Since.UTC().Format(time.RFC3339), effect)
}

// MarshalJSON adds the text of Error as "detail".
func (s *Stale) MarshalJSON() ([]byte, error) {
	type fields Stale
	return json.Marshal(struct {
		*fields
		Detail string `json:"detail"`
	}{(*fields)(s), s.Error()})
}

// freshness tracks the age of the loop's view, across terms.
type freshness struct {
	stale         *Stale  // nil: the view is fresh; replaced, never changed
	reportedStale bool    // ViewStale was emitted, and ViewFresh not yet
	fencedAt      Instant // the last renewal of a term that was fenced, until the next listing; else 0
	turnedAt      Instant // the last call of updateStale
	wokeAt        Instant // when the loop last resumed after a pause of the process
}

// updateStale brings l.stale up to date, and reports whether it has changed.
func (l *Loop) updateStale(now Instant) (changed bool) {
	if l.turnedAt != 0 && now.Sub(l.turnedAt) > pausedAfter {
		l.wokeAt = now
	}
	l.turnedAt = now
	was, contact := l.stale, l.view.freshAt
	switch {
	case !l.view.listing.done:
		contact = now // the first call sets Since
	case l.fencedAt != 0:
		contact = min(contact, l.fencedAt)
	case now.Sub(contact) <= max(minStaleAge, l.term.timing.livenessTimeout):
		l.stale = nil
		if l.reportedStale {
			l.reportedStale = false
			l.emit(Event{Type: ViewFresh, Gap: time.Since(was.Since)})
		}
		return was != nil
	}
	next := Stale{Node: l.cfg.Self.ID, Stopped: !l.registered || l.end != nil}
	switch {
	case was == nil:
		next.Since = time.Now().Add(contact.Sub(now)).UTC().Truncate(time.Millisecond)
	case was.Stopped == next.Stopped:
		return false
	default:
		next.Since = was.Since
	}
	l.stale = &next
	// The store is not contacted between two attempts to join, or while a node that has left waits for its runners.
	if l.registered && !l.reportedStale && (l.end == nil || l.end.reason != endLeaving) {
		l.reportedStale = true
		e := Event{Type: ViewStale, Gap: now.Sub(contact), Err: l.stale}
		if l.wokeAt > contact {
			e.Reason = "paused"
		}
		l.emit(e)
	}
	return true
}

// markUnknown clears the fields of info that a stale view can't vouch for.
func (info *ClusterInfo) markUnknown(stale *Stale) {
	info.Stale, info.Held = stale, 0
	for i := range info.Nodes {
		if info.Nodes[i].State != stateGone {
			info.Nodes[i].State = stateUnknown
		}
	}
}
