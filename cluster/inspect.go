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
)

// EventType says what happened.
type EventType string

// The events. Each is one line in a log and moves one metric; in every event Time is set, and the fields named.
const (
	TermStarted EventType = "term started" // Term, TTL granted, Margin of it that is never used, Election
	TermEnded   EventType = "term ended"   // Term, Reason (leaving, fenced, lost, restored, error, duplicate), Err
	TermWaiting EventType = "term waiting" // Err: why the node can't register yet
	NodeJoined  EventType = "node joined"  // Node
	NodeLeaving EventType = "node leaving" // Node
	NodeGone    EventType = "node gone"    // Node
	FoundLost   EventType = "found lost"   // Node, Gap: for how long the store had not heard of it when this node said that it is over; or Err
	Listed      EventType = "listed"       // Count records, Reason (start, again): the range was listed; Drift differences
	Planned     EventType = "planned"      // Count targets chosen anew
	BidsSent    EventType = "bids sent"    // Count
	BidWon      EventType = "bid won"      // Key, Epoch
	BidLost     EventType = "bid lost"     // Key
	Claimed     EventType = "claimed"      // Key, Epoch, Reason (one of the Change constants): the claim is ours
	Started     EventType = "started"      // Key, Epoch, Reason, Gap: time without a runner; negative if there was none, or its length is unknown
	Stopped     EventType = "stopped"      // Key, Epoch, Reason (moving, changed, unwanted, lost, fenced, failed, done, leaving), Gap: time to stop, Err: an error or panic while stopping
	Failed      EventType = "failed"       // Key, Epoch, Err, Count: failures in a row
	Quarantined EventType = "quarantined"  // Key, Err: not run until its spec is put again
	Tried       EventType = "tried"        // Key, Node, Reason (well, failed): how it fares there what failed here
	Ailed       EventType = "ailing"       // Count: the weight asked for now; Err: why it is less than was set, nil when it isn't any more
	Invalid     EventType = "invalid"      // Key, Err: a new spec was refused; the last good one runs on
	Overlooked  EventType = "overlooked"   // Key, Err: it runs on, since it has run before, though it would be refused if it were put now
	HandedOff   EventType = "handed off"   // Key, Epoch (of the new claim), Node (the next holder)
	Released    EventType = "released"     // Key, Reason
	LostClaim   EventType = "lost claim"   // Key, Epoch: deleted or taken while we held it
	LostLease   EventType = "lost lease"   // Lease, Reason
	Malformed   EventType = "malformed"    // Path, Err: a key that drm can't use
	Balanced    EventType = "balanced"     // Count moves decided
	Divided     EventType = "divided"      // Err: nodes share no version of the planner, so nothing moves; nil once they do
	ViewStale   EventType = "view stale"   // Gap: for how long the store has not answered, Err: a *Stale, Reason: paused if the process itself stood still
	ViewFresh   EventType = "view fresh"   // Gap: for how long the store had not answered
	Stuck       EventType = "stuck"        // Err: renewals are withheld, or, with Key and Epoch, a runner does not stop
)

// How a claim came to a node.
const (
	ChangeNew      = "new"      // nobody has held it before
	ChangeTakeover = "takeover" // its holder is gone
	ChangeHandOff  = "handoff"  // its holder handed it over
	ChangeRenewed  = "renewed"  // this node's own claim under a new epoch
	ChangeAdopted  = "adopted"  // a request whose outcome was unknown
)

// Event is something that happened on this node. Which fields are set is said at its type.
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
	Gap      time.Duration // negative: not known
	TTL      time.Duration
	Margin   time.Duration
	Election time.Duration // the store's election timeout, at most
	Err      error
}

// Stats are the gauges of a node, as of At. They are published by the loop a few times a second.
type Stats struct {
	At        time.Time
	Rev       int64
	Stale     *Stale                    // nil: the view is fresh; else Nodes, Working, Resources and Unheld are as of Stale.Since
	Term      TermID                    // 0 while between terms
	Planned   bool                      // the first plan of this term is made
	Leaving   bool                      // the node hands off what it holds, or has done so
	Trust     time.Duration             // least remaining over all leases of the term, at At
	Leases    int                       // leases of the term
	Nodes     map[string]int            // by state: ready, ailing, leaving, cordoned, draining
	Working   int                       // nodes that hold something, or may be given something
	Resources map[string]int            // in the cluster, by kind
	Held      map[string]map[string]int // here, by kind and state
	Unheld    map[string]Unheld         // in the cluster, by reason
	Invalid   map[string]int            // specs held here that were refused, by kind
	Troubled  map[string]int            // held here with something wrong, by kind
	Part      float64                   // of its weight that the node asks for: 1, or less while it is ailing; 0 between terms
	// TroubledSince is since when that of the Troubled which has been so for longest has been, under earlier holders
	// too. Less than a minute in which it was well doesn't count. Refused specs are left out: a good one may be
	// running.
	TroubledSince map[string]time.Time
}

// Unheld counts resources without a holder for one reason.
type Unheld struct {
	Count  int       `json:"count"`
	Oldest time.Time `json:"oldest,omitzero"` // since when the one waiting longest has waited, as far as this node has seen
}

// Why a resource has no holder.
const (
	UnheldWaiting  = "waiting"  // its target is about to claim it
	UnheldPaused   = "paused"   // its spec says so
	UnheldInvalid  = "invalid"  // its spec or key can't be read
	UnheldKind     = "kind"     // no node runs its kind
	UnheldRequires = "requires" // no node has the labels it requires
	UnheldCapacity = "capacity" // the nodes that could are full
	UnheldNoNode   = "no_node"  // every node is cordoned or leaving
	UnheldDeleted  = "deleted"  // its claim was deleted while its holder lived: waits for 5/4 of a TTL
)

// ClusterInfo is the whole cluster as one node sees it.
type ClusterInfo struct {
	Self string `json:"self"`
	Rev  int64  `json:"revision"`
	// Stale is nil while the view is fresh. Else Held is 0, the state of each node is unknown, and the rest is as of
	// Stale.Since.
	Stale     *Stale            `json:"stale,omitempty"`
	Nodes     []NodeInfo        `json:"nodes"`
	Resources int               `json:"resources"`
	Held      int               `json:"held"`
	Pending   map[string]Unheld `json:"pending"`   // by reason
	Examples  []PendingInfo     `json:"examples"`  // of those pending, the first 100 by key
	Malformed []MalformedInfo   `json:"malformed"` // keys drm can't use, the first 100
}

// NodeInfo is one node in a ClusterInfo.
type NodeInfo struct {
	ID    string `json:"id"`
	State string `json:"state"` // ready, ailing, leaving, cordoned, draining, gone (its claims have not expired yet), unknown
	Held  int    `json:"held"`
	Load  int64  `json:"load"`
	// Cordon is what an operator says of the node, nil for nothing.
	Cordon *Cordon `json:"cordon,omitempty"`
	Node
}

// PendingInfo is a resource without a holder and why.
type PendingInfo struct {
	Key
	Reason string    `json:"reason"` // one of the Unheld constants
	Detail string    `json:"detail"` // a sentence for people
	Since  time.Time `json:"since"`
}

// Hindered says that whoever is to claim the resource can't, since the store takes no writes; nil says nothing.
func (p *PendingInfo) Hindered(by error) {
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
	// Address is where the holder's HTTP server is reached, as it says itself.
	Address string `json:"-"`
	Scheme  string `json:"-"` // by which it is called; empty: http
	// State is, for what is held here, the runner's own word; for what another node holds, "held", or "unknown"
	// while the view is stale; else "pending".
	State   string       `json:"state"`
	Error   string       `json:"last_error,omitempty"`
	Pending *PendingInfo `json:"pending,omitempty"`
}

// HolderURL is where the holder's HTTP server is called.
func (i *ResourceInfo) HolderURL() string { return cmp.Or(i.Scheme, "http") + "://" + i.Address }

// Status is the value of status/<kind>/<id>, written by the holder while something is wrong.
type Status struct {
	Node     string    `json:"node"`
	Epoch    int64     `json:"epoch"`
	State    string    `json:"state"` // the runner's word, or: failed, quarantined, invalid, done
	Error    string    `json:"last_error"`
	Warning  string    `json:"warning,omitempty"`  // of a spec that runs, but would be refused if it were put now: why
	Attempts int       `json:"attempts,omitempty"` // in vain, in a row
	Since    time.Time `json:"since"`
	NextTry  time.Time `json:"next_try,omitzero"`
	SpecRev  int64     `json:"spec_revision,omitempty"` // the spec that the trouble is with
	// SpecHash identifies the content of the spec under which the resource is done; empty in other states.
	SpecHash string `json:"spec_hash,omitempty"`
	// Tried are the nodes on which it went wrong again and again, in order.
	Tried []string `json:"tried,omitempty"`
	// NotHere: these nodes can't run it, whatever they try, and another may.
	NotHere bool `json:"not_here,omitempty"`

	// Copies of the fields of trouble, at the holder.
	delay   time.Duration
	retryAt Instant
}

// Trouble is the error, or else the warning.
func (s *Status) Trouble() string {
	if s.Error == "" && s.Warning != "" {
		return specWarningPrefix + s.Warning
	}
	return s.Error
}

// specWarningPrefix begins a warning about a spec.
const specWarningPrefix = "runs on, but would be refused if it were put now: "

// Of tells whether the status is its present holder's: what an earlier one wrote is history.
func (s *Status) Of(info ResourceInfo) bool { return info.Holder != "" && s.Node == info.Holder }

const maxExamples = 100

// unheldReason says why no living node holds a resource: one of the Unheld constants; "" when one does, or nobody
// should.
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
	}
	return UnheldWaiting
}

// unheldDetail says the same in a sentence for people.
func (v *view) unheldDetail(s *slot, reason string, now Instant) string {
	switch reason {
	case UnheldInvalid:
		return v.unusable[ResourcePath(s.key)].err
	case UnheldPaused:
		return "its spec says so"
	case UnheldDeleted:
		wait := max(0, v.notBefore[s].Sub(now)).Round(time.Millisecond)
		return fmt.Sprintf("its claim was deleted while its holder lived, which may run it still; it is free in %s", wait)
	case UnheldCapacity:
		return fmt.Sprintf("all %d nodes that could are full; raise their capacity or add a node", len(s.class.candidates))
	case UnheldNoNode:
		if len(v.members) == 0 {
			return "no node is there"
		}
		return fmt.Sprintf("none of %d nodes is to be given anything: all are cordoned, drained, leaving or of another version", len(v.members))
	case UnheldKind:
		return fmt.Sprintf("no node runs kind %s; the nodes run %s", s.key.Kind, strings.Join(v.availableKinds(), ", "))
	case UnheldRequires:
		return fmt.Sprintf("no ready node that runs kind %s has the labels required:%s", s.key.Kind, formatLabels(" ", s.class.requires))
	}
	if s.target == nil {
		return "a node is about to claim it"
	}
	if s.holder != nil {
		return fmt.Sprintf("node %s is gone; when its lease %s ends, %s claims it", s.holder.id, s.lease, s.target.id)
	}
	return fmt.Sprintf("node %s is about to claim it", s.target.id)
}

// pendingReason says why nobody can take resources of a class.
func (v *view) pendingReason(c *class) string {
	takers, run := 0, 0
	for _, p := range v.members {
		if p.acceptsWork() {
			takers++
			if slices.Contains(p.Kinds, c.kind) {
				run++
			}
		}
	}
	switch {
	case v.targetsStale && slices.ContainsFunc(c.candidates, func(p *peer) bool { return p.load < p.Room() }):
		return UnheldWaiting // the plan is about to be made again, as after a join
	case len(c.candidates) > 0:
		return UnheldCapacity
	case takers == 0:
		return UnheldNoNode
	case run == 0:
		return UnheldKind
	}
	return UnheldRequires
}

// availableKinds are the kinds that some node runs which may be given something.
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

// unheldLists yields the lists of those without a holder with the reason that all on one share. One kind is left out:
// what a node that is gone still has claims on.
func (v *view) unheldLists(yield func(reason string, l *slotList)) {
	yield(UnheldPaused, &v.paused)
	yield(UnheldInvalid, &v.invalid)
	yield(UnheldDeleted, &v.coolingDown)
	for _, c := range v.classes {
		yield(v.pendingReason(c), &c.pending)
	}
	for _, p := range v.members {
		yield(UnheldWaiting, &p.toClaim)
	}
}

// gauges counts nodes by state, resources by kind and those without a holder by reason. It doesn't look at each of
// them, and takes what a dead node has claims on for waiting, though nobody may have room for it.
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

// countWorking counts the nodes that hold something, or may be given something.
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
	stateAiling   = "ailing"  // ready, but asks for less than its weight, since what runs elsewhere fails there
	stateGone     = "gone"    // its claims have not ended yet
	stateUnknown  = "unknown" // the view is stale; also of resources
)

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

// clusterInfo tells of the whole cluster. wall is the time of day at now.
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

func (v *view) nodeInfo(p *peer) NodeInfo {
	info := NodeInfo{ID: p.id, State: p.state(), Held: p.held.n, Load: p.load, Node: p.Node}
	if c, cordoned := v.cordons[p.id]; cordoned {
		info.Cordon = &c.Cordon
	}
	return info
}

// pendingInfo tells why a resource has no holder, nil when it has one.
func (v *view) pendingInfo(s *slot, now Instant, wall time.Time) *PendingInfo {
	reason := v.unheldReason(s)
	if reason == "" {
		return nil
	}
	return &PendingInfo{
		Key: s.key, Reason: reason, Detail: v.unheldDetail(s, reason, now), Since: wall.Add(s.unheldSince.Sub(now)),
	}
}

// resourceInfo tells of one resource. wall is the time of day at now.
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

// Stats returns the node's gauges. It doesn't block and may be called from anywhere.
func (l *Loop) Stats() Stats { return *l.stats.Load() }

// statsInterval is how often gauges are published, in every phase of the loop: that they are fresh tells that it is alive.
const statsInterval = 250 * time.Millisecond

func (l *Loop) publishStats(now Instant) {
	if changed := l.updateStale(now); !changed && now.Sub(l.publishedAt) < statsInterval {
		return
	}
	l.publishedAt = now
	last := l.stats.Load()
	s := Stats{
		At: time.Now(), Rev: l.view.rev, Stale: l.stale, Planned: l.planned, Leaving: l.leaving,
		Held: last.Held, Troubled: last.Troubled, TroubledSince: last.TroubledSince, Invalid: last.Invalid,
	}
	if l.registered {
		s.Term, s.Trust, s.Leases = l.term.id, l.term.minRemainingTrust(now), len(l.term.all())
		s.Part = float64(l.currentWeight()) / float64(l.cfg.Self.Weight)
	}
	s.Nodes, s.Resources, s.Unheld = l.view.gauges(now, s.At)
	s.Working = l.view.countWorking()
	if len(l.holds) <= fewHolds || now.Sub(l.countedAt) >= l.scanInterval() {
		l.countedAt = now
		l.countHolds(&s)
	}
	l.stats.Store(&s)
}

// fewHolds is how many are counted whenever gauges are published. More are counted when they are looked at anyway: a
// hundred thousand took a quarter of a processor.
const fewHolds = 1000

// countHolds counts what is held here, by kind and state, and by kind what has trouble and the specs refused.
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

// query runs f on the loop, between two turns, and waits for it.
func (l *Loop) query(ctx context.Context, f func()) error {
	done := make(chan struct{})
	select {
	case l.queries <- func() { l.publishStats(l.cfg.Clock()); f(); close(done) }: // a process that was paused is stale
		<-done
		return nil
	case <-ctx.Done():
		return fmt.Errorf("ask the loop: %w", context.Cause(ctx))
	}
}

// Cluster returns the cluster as this node sees it. It waits for the loop to have a moment, or ctx to end; it
// may be called concurrently.
func (l *Loop) Cluster(ctx context.Context) (info ClusterInfo, err error) {
	err = l.query(ctx, func() {
		info = l.view.clusterInfo(l.cfg.Clock(), time.Now())
		if l.stale != nil {
			info.markUnknown(l.stale)
		}
	})
	return info, err
}

// Resource returns one resource as this node sees it, false if there is none. It blocks as Cluster does.
func (l *Loop) Resource(ctx context.Context, key Key) (info ResourceInfo, known bool, err error) {
	err = l.query(ctx, func() {
		if s := l.view.slots[key]; s != nil {
			info, known = l.describeResource(s), true
		}
	})
	return info, known, err
}

// Resources returns up to limit resources in the order of their keys, those after the key given, of one kind or, with
// "", of all. It blocks as Cluster does.
func (l *Loop) Resources(ctx context.Context, kind string, after Key, limit int) (infos []ResourceInfo, err error) {
	err = l.query(ctx, func() {
		for _, s := range l.view.page(kind, after, limit) {
			infos = append(infos, l.describeResource(s))
		}
	})
	return infos, err
}

// Find returns those of some resources that there are, as of which revision. It blocks as Cluster does.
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

// describeResource adds to what the view knows how a resource fares that is held here.
func (l *Loop) describeResource(s *slot) ResourceInfo {
	info := l.view.resourceInfo(s, l.cfg.Clock(), time.Now())
	if l.stale != nil && info.State == stateHeld {
		info.State = stateUnknown
	}
	if h := l.holds[s.key]; h != nil && (l.stale == nil || !l.stale.Stopped) {
		c := h.condition()
		info.State = c.State
		if c.Err != nil {
			info.Error = c.Err.Error()
		} else if h.warning != nil {
			info.Error = specWarningPrefix + h.warning.Error()
		}
	}
	return info
}

const (
	// minStaleAge is how old a view is at least when it is reported as stale. Under a TTL above the default, that is half
	// of the TTL: until then the node renews its leases, and an election of etcd takes less.
	minStaleAge = 4 * time.Second
	// pausedAfter is how long the loop must not have turned for its process to count as paused.
	pausedAfter = 2 * time.Second
)

// Stale reports that a node's view of the cluster is out of date, because the store doesn't answer it. Whatever the
// node says about other nodes and their resources is the state at Since.
type Stale struct {
	Node    string    `json:"node"`
	Since   time.Time `json:"since"`   // when the store last answered, or the node started
	Stopped bool      `json:"stopped"` // the node runs no resources
}

// Error says for people what has happened and what to do.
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

// freshness is what the loop knows about the age of its view, across terms.
type freshness struct {
	stale         *Stale  // nil: the view is fresh; replaced, never changed
	reportedStale bool    // ViewStale was emitted, and ViewFresh not yet
	fencedAt      Instant // the last renewal of a term that was fenced, until the next listing; else 0
	turnedAt      Instant // the last call of updateStale
	wokeAt        Instant // when the loop last went on after it had been paused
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
	if l.registered && !l.reportedStale { // between two attempts to join, the store is not asked
		l.reportedStale = true
		e := Event{Type: ViewStale, Gap: now.Sub(contact), Err: l.stale}
		if l.wokeAt > contact {
			e.Reason = "paused"
		}
		l.emit(e)
	}
	return true
}

// markUnknown removes from info the claims that a stale view can't make.
func (info *ClusterInfo) markUnknown(stale *Stale) {
	info.Stale, info.Held = stale, 0
	for i := range info.Nodes {
		if info.Nodes[i].State != stateGone {
			info.Nodes[i].State = stateUnknown
		}
	}
}
