package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Entry is one event in the history, with the moves that it caused.
type Entry struct {
	ID          int64     `json:"id,string"` // the revision at which it began, or the next unused number
	At          time.Time `json:"at"`
	Until       time.Time `json:"until,omitzero"` // the end of an outage or an alarm
	What        string    `json:"what"`           // the type of event: Joined, Died and so on
	Node        string    `json:"node,omitempty"`
	Why         string    `json:"why,omitempty"` // the reason, as text for people
	Count       int       `json:"count"`         // number of moves
	Outcome     Outcome   `json:"outcome,omitzero"`
	Gap         *Gaps     `json:"gap_ms,omitempty"`
	UnknownGaps int       `json:"unknown_gaps,omitempty"` // number of moves with a gap of unknown length, which Gap omits
	Flows       []Flow    `json:"flows,omitempty"`        // number of moves for each pair of nodes
	Moves       []Move    `json:"moves"`                  // the first moves, up to the query's limit
}

// Outcome counts the resources of an entry by what has become of them. Each counts once, by its last move.
type Outcome struct {
	Moved      int `json:"moved,omitempty"`      // they have got another holder, or their first
	Restarted  int `json:"restarted,omitempty"`  // they stopped, and have started again on the same node
	Unassigned int `json:"unassigned,omitempty"` // they have lost their holder, and the entry has given them no other
	Stayed     int `json:"stayed,omitempty"`     // nothing has happened to their holder
}

// Flow is the number of resources that moved from one node to another, or restarted on one.
type Flow struct {
	From  string `json:"from,omitempty"` // empty if they were unassigned
	To    string `json:"to,omitempty"`   // empty if they became unassigned
	Count int    `json:"count"`
	// Stopped and Started bound the period in which none of them ran. They are zero if it is shorter than minDowntime,
	// or has not ended.
	Stopped time.Time `json:"stopped,omitzero"`
	Started time.Time `json:"started,omitzero"`
}

// minDowntime is the shortest period that a Flow reports.
const minDowntime = time.Second

// Gaps has the minimum, median and maximum downtime of an entry's resources, in milliseconds.
type Gaps struct {
	Least  int64 `json:"least"`
	Middle int64 `json:"middle"`
	Most   int64 `json:"most"`
}

// Move is a change of one resource, usually of its holder.
type Move struct {
	Resource string    `json:"resource"`       // KIND/ID
	From     string    `json:"from,omitempty"` // the previous holder; empty if there was none
	To       string    `json:"to,omitempty"`   // the new holder; equal to From if the resource stayed
	At       time.Time `json:"at"`
	// the downtime, if known; after a recovery, the duration of the failure
	Gap        *int64 `json:"gap_ms,omitempty"`
	GapUnknown bool   `json:"gap_unknown,omitempty"` // there was a gap, and its length is unknown
	Rev        int64  `json:"epoch,string"`          // the claim's epoch, or the revision of any other change
}

// export converts e to its JSON form. The counts, flows and gaps summarize moves, of which the first limit are
// included.
func (e *entry) export(moves []move, limit int) Entry {
	exported := Entry{
		ID: e.id, At: e.at, Until: e.until, What: e.what, Node: e.node, Why: cmp.Or(e.commonError, e.why),
		Count: len(moves), Moves: []Move{}, Outcome: e.countOutcome(moves), Flows: e.listFlows(moves),
	}
	var gaps []int32
	for i, m := range moves {
		if i < limit {
			exported.Moves = append(exported.Moves, m.export())
		}
		if m.gap >= 0 {
			gaps = append(gaps, m.gap)
		} else if m.gap == unknownGap {
			exported.UnknownGaps++
		}
	}
	if n := len(gaps); n > 0 {
		slices.Sort(gaps)
		exported.Gap = &Gaps{Least: int64(gaps[0]), Middle: int64(gaps[n/2]), Most: int64(gaps[n-1])}
	}
	return exported
}

// interrupts reports whether m, a move of e, has changed the resource's holder or its claim.
func (e *entry) interrupts(m move) bool {
	return m.from != m.to || !slices.Contains([]string{Began, Put, Removed, Trouble, Recovered}, e.what)
}

// countOutcome returns the outcome of some moves of e.
func (e *entry) countOutcome(moves []move) (o Outcome) {
	counted := make(map[string]bool, len(moves))
	for _, m := range slices.Backward(moves) {
		switch {
		case counted[m.resource]:
		case !e.interrupts(m):
			o.Stayed++
		case m.to == nodeName{}:
			o.Unassigned++
		case m.to == m.from:
			o.Restarted++
		default:
			o.Moved++
		}
		counted[m.resource] = true
	}
	return o
}

// listFlows returns the flows of some moves of e, ordered by their nodes.
func (e *entry) listFlows(moves []move) (flows []Flow) {
	byEnds := map[[2]nodeName]*Flow{}
	for _, m := range moves {
		if !e.interrupts(m) {
			continue
		}
		stopped, started := e.findDowntime(m)
		f := byEnds[[2]nodeName{m.from, m.to}]
		if f == nil {
			f = &Flow{From: m.from.String(), To: m.to.String(), Started: started}
			byEnds[[2]nodeName{m.from, m.to}] = f
		}
		f.Count, f.Stopped = f.Count+1, times.Later(f.Stopped, stopped)
		if started.Before(f.Started) {
			f.Started = started
		}
	}
	for _, f := range byEnds {
		if f.From == "" {
			f.Stopped = e.at // their gap may reach back before the entry
		}
		if f.To == "" || f.Started.Sub(f.Stopped) < minDowntime {
			f.Stopped, f.Started = time.Time{}, time.Time{}
		}
		flows = append(flows, *f)
	}
	slices.SortFunc(flows, func(a, b Flow) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return flows
}

// findDowntime returns when the resource of m, a move of e, stopped and started again. If its gap is unknown, it stopped
// when e began. The time of a move comes from the holder's clock, so it is limited to the period in which e was seen.
func (e *entry) findDowntime(m move) (stopped, started time.Time) {
	started = times.Later(m.at, e.at)
	if started.After(e.last) {
		started = e.last
	}
	if m.gap == unknownGap {
		return e.at, started
	}
	return started.Add(-time.Duration(max(m.gap, 0)) * time.Millisecond), started
}

// export converts m to its JSON form.
func (m move) export() Move {
	exported := Move{Resource: m.resource, From: m.from.String(), To: m.to.String(), At: m.at, GapUnknown: m.gap == unknownGap, Rev: m.rev}
	if m.gap >= 0 {
		exported.Gap = new(int64(m.gap))
	}
	return exported
}

// HasBoundedGaps reports whether the entry's gaps are upper bounds. A holder that hasn't handed its resources off was
// last known to run some time before it stopped: a few milliseconds if its supervisor saw the exit, or up to a TTL.
func (e Entry) HasBoundedGaps() bool { return e.What == Died || e.What == Lost || e.What == Outage }

// TimeOf returns the time that belongs beside the cause of one of e's moves. After the end of a node or an outage, that
// is when the resource stopped; the move's own time is when it started again.
func (e Entry) TimeOf(m Move) time.Time {
	switch {
	case e.Node == "" && e.What != Outage:
		return m.At
	case m.Gap != nil:
		return m.At.Add(-time.Duration(*m.Gap) * time.Millisecond)
	}
	return e.At
}
