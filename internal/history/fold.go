package history

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// What has happened, as an entry says it.
const (
	Began      = "began"       // the history begins; its moves are who held what by then
	Joined     = "joined"      // a node has come
	Died       = "died"        // its process has ended, and somebody has proven it
	Lost       = "lost"        // its leases ran out, or it gave them up
	Outage     = "etcd_outage" // this node had no contact with etcd
	Left       = "left"        // it handed over what it held, and ended
	Drained    = "drained"     // an operator has it hand over what it holds
	Cordoned   = "cordoned"    // an operator has it given nothing
	Uncordoned = "uncordoned"  // it may be given something again
	Balanced   = "balanced"    // nodes that stay handed resources to each other
	Put        = "put"         // specs were written
	Removed    = "removed"     // resources were removed
	Freed      = "freed"       // claims were deleted by hand
	Claimed    = "claimed"     // what had waited for a node was given one
	Trouble    = "trouble"     // resources fail
	Recovered  = "recovered"   // they are well again
)

// revokedWithin is how long after a node's key its first claim ends when somebody ends its term, who revokes all its
// leases at once. Leases that run out do so a second apart.
const revokedWithin = 250 * time.Millisecond

// fold takes in one change. Those of one revision come together, and the revisions in order.
func (p *past) fold(r cluster.Record) {
	family, rest, _ := strings.Cut(r.Path, "/")
	if !p.known(r) {
		p.note(step{rev: r.Rev, path: r.Path})
	}
	switch family {
	case "nodes":
		p.foldNode(rest, r)
	case "cordons":
		p.foldCordon(rest, r)
	case "claims":
		p.foldClaim(rest, r)
	case "resources":
		p.foldResource(rest, r)
	case "status":
		p.foldStatus(rest, r)
	case "runs":
		p.foldRuns(rest, r)
	}
}

// known tells whether a change is in the history already, or happened before it begins.
func (p *past) known(r cluster.Record) bool { return r.Rev <= p.before }

func (p *past) foldNode(id string, r cluster.Record) {
	was, there := p.nodes[id]
	var now node
	if !r.Deleted && json.Unmarshal(r.Value, &now) != nil {
		return
	}
	if there && (now.Term != was.Term || now.Over != nil) { // also when it was deleted
		delete(p.nodes, id)
		there = false
		switch {
		case was.Leaving || p.known(r):
		case now.Over != nil && now.Over.Ended != "":
			p.begin(cause{Died, id, now.Over.Ended}, r.Rev)
		case p.outage.explains(was, now.Over, p.now):
			p.absorbEnd(id)
		case now.Over != nil:
			p.begin(cause{Lost, id, now.Over.Reason}, r.Rev)
		default:
			p.begin(cause{what: Lost, node: id}, r.Rev) // until something proves more
		}
	}
	if r.Deleted || now.Over != nil {
		return
	}
	now.ID, now.created = id, r.Created
	p.nodes[id] = now
	switch {
	case p.known(r), !there && p.outage.absorbJoin(id):
	case !there:
		p.begin(cause{what: Joined, node: id}, r.Rev)
	case now.Leaving && !was.Leaving:
		p.begin(cause{what: Left, node: id}, r.Rev)
	}
}

func (p *past) foldCordon(id string, r cluster.Record) {
	was := p.cordoned[id]
	if r.Deleted {
		delete(p.cordoned, id)
	} else {
		p.cordoned[id] = true
	}
	if p.known(r) {
		return
	}
	switch c := cluster.ReadCordon(r.Value); {
	case r.Deleted && was:
		p.begin(cause{what: Uncordoned, node: id}, r.Rev)
	case r.Deleted:
	case c.Drain:
		p.begin(cause{Drained, id, c.Reason}, r.Rev)
	default:
		p.begin(cause{Cordoned, id, c.Reason}, r.Rev)
	}
}

// foldResource takes in that a spec was written, or a resource removed. What its holder makes of that comes with the
// claim.
func (p *past) foldResource(path string, r cluster.Record) {
	was := p.resources[path]
	now := was
	now.exists, now.paused = !r.Deleted, !r.Deleted && pauses(r.Value)
	p.keep(path, now)
	if p.known(r) || r.Deleted && !was.exists {
		return
	}
	c := cause{what: Put, why: "changed"}
	switch {
	case r.Deleted:
		c = cause{what: Removed}
	case !was.exists:
		c.why = "new"
	case now.paused && !was.paused:
		c.why = "paused"
	case was.paused && !now.paused:
		c.why = "resumed"
	}
	p.add(p.among(c, r.Rev), move{resource: path, from: was.holder, to: was.holder, at: p.now, rev: r.Rev, gap: noGap}, true)
}

// pauses tells whether a spec pauses its resource; few have the word in them.
func pauses(spec []byte) bool {
	if !bytes.Contains(spec, []byte(`"paused"`)) {
		return false
	}
	shared, err := cluster.ReadShared(spec)
	return err == nil && shared.Paused
}

// keep notes what is known of a resource, as long as there is anything left of it.
func (p *past) keep(path string, r resource) {
	if !r.exists && r.holder == (name{}) {
		delete(p.resources, path)
		return
	}
	p.resources[path] = r
}

// foldClaim takes in who holds a resource, or that nobody does.
func (p *past) foldClaim(path string, r cluster.Record) {
	was := p.resources[path]
	now := was
	now.holder, now.term, now.released = name{}, uint32(r.Lease.Term()), false
	var c cluster.ClaimValue
	if !r.Deleted {
		if c.Node = claimer(r.Value); c.Node == "" || !p.known(r) {
			decoded, _ := p.claims.Decode(r.Value) // a claim with another value is still a claim
			c = *decoded
		}
		now.holder, now.released = named(cmp.Or(c.Node, "?")), c.Released
	}
	stays := now.holder == was.holder && (r.Deleted || now.term == was.term)
	if !stays {
		now.gap = 0
	}
	p.keep(path, now)
	if p.known(r) || stays {
		return
	}
	m := move{resource: path, from: was.holder, to: now.holder, at: p.now, rev: r.Rev, gap: p.gapOf(was, c)}
	if !c.Since.IsZero() {
		m.at = c.Since
	}
	switch last, open := p.open[path]; {
	case r.Deleted:
		p.let(was, m)
	case was.holder == name{} && open:
		p.complete(last, m)
		delete(p.open, path)
	case was.holder == name{}:
		p.add(p.among(cause{what: Claimed}, r.Rev), m, false)
	default:
		p.add(p.handedOver(was, c, r.Rev), m, false)
	}
}

// gapOf returns the gap that ends with a claim.
func (p *past) gapOf(was resource, c cluster.ClaimValue) int32 {
	// A listing may show only a later hand-off, whose gap is not that after the holder's end.
	skipped := p.relisting && c.From != "" && was.holder != name{} && c.Cause != cluster.CauseLeaving && p.hasEnded(was)
	switch {
	case c.GapUnknown || skipped:
		return unknownGap
	case c.Since.IsZero() || c.Cause == cluster.CauseNew:
		return noGap
	}
	return milliseconds(c.Gap)
}

// hasEnded reports whether the term under which a resource was held is over.
func (p *past) hasEnded(was resource) bool {
	n, there := p.nodes[was.holder.String()]
	return !there || uint32(n.Term) != was.term
}

// claimer reads whose claim it is from the value that nodes write: a hundred thousand are not decoded for that.
func claimer(claim []byte) string {
	rest, found := bytes.CutPrefix(claim, []byte(`{"node":"`))
	if id, _, ended := bytes.Cut(rest, []byte(`"`)); found && ended {
		return string(id) // nothing in it is ever escaped
	}
	return ""
}

// let notes that nobody holds a resource any more.
func (p *past) let(was resource, m move) {
	holder := was.holder.String()
	last, open := p.open[m.resource]
	switch {
	case open && (was.released || !was.exists): // it was paused, or removed
		p.complete(last, m)
	case p.hasEnded(was):
		e := p.of(cause{what: Lost, node: holder}, m.rev)
		if e.what == Lost && e.why == "" && !p.relisting && p.now.Sub(e.at) <= revokedWithin {
			e.what = Died
		}
		p.add(e, m, true)
	case was.released:
		p.add(p.among(cause{what: Freed, why: "their nodes gave them up"}, m.rev), m, true)
	case p.relisting:
		p.add(p.among(cause{what: Freed, why: "their claims ended while this node was not following etcd"}, m.rev), m, true)
	default:
		p.add(p.among(cause{what: Freed, why: "their claims were deleted by hand"}, m.rev), m, true)
	}
}

// whyMoved says for people why nodes that stay hand resources to each other.
var whyMoved = map[string]string{
	cluster.CauseBalance: "to even out the load",
	cluster.CauseReturn:  "back to where they were before",
	cluster.CausePlace:   "to where they belong by what they require or prefer",
	cluster.CauseTrial:   "they failed where they were",
}

// handedOver returns the entry for a resource that its holder has handed to another node, or that was taken over before
// anybody saw it free.
func (p *past) handedOver(was resource, c cluster.ClaimValue, rev int64) *entry {
	from := was.holder.String()
	last := p.nodes[from]
	switch {
	case c.Cause == cluster.CauseTakeover, p.hasEnded(was):
		return p.of(cause{what: Lost, node: from}, rev)
	case c.Cause == cluster.CauseLeaving, c.Cause == "" && last.Leaving:
		return p.of(cause{what: Left, node: from}, rev)
	case c.Cause == cluster.CauseDrain, c.Cause == "" && p.cordoned[from]:
		return p.of(cause{what: Drained, node: from}, rev)
	}
	return p.among(cause{what: Balanced, why: whyMoved[c.Cause]}, rev)
}

// foldStatus takes in what a holder notes of trouble with a resource, again and again while that goes on.
func (p *past) foldStatus(path string, r cluster.Record) {
	was, ill := p.troubled[path]
	var s cluster.Status
	if !r.Deleted && json.Unmarshal(r.Value, &s) != nil {
		return
	}
	why := s.Trouble()
	of := p.resources[path]
	m := move{resource: path, from: of.holder, to: of.holder, at: p.now, rev: r.Rev, gap: noGap}
	switch {
	case why == "":
		delete(p.troubled, path)
		if ill && !p.known(r) && of.exists && !of.paused {
			m.gap = milliseconds(cluster.Duration(p.now.Sub(was.since)))
			p.add(p.among(cause{what: Recovered, why: was.why}, r.Rev), m, false)
		}
	case ill:
		was.rev = r.Rev
		p.troubled[path] = was
	default:
		why = alike(why, path)
		p.troubled[path] = trouble{s.Since, why, r.Rev}
		if !p.known(r) {
			m.at = s.Since
			p.add(p.among(cause{what: Trouble, why: why}, r.Rev), m, false)
		}
	}
}

// alike makes the same text of errors that differ in the id of their resource alone.
func alike(why, path string) string {
	if _, id, _ := strings.Cut(path, "/"); len(id) > 2 {
		return strings.ReplaceAll(why, id, "…")
	}
	return why
}

// foldRuns takes in when what came to a node was open there: what its claim says of that is too early.
func (p *past) foldRuns(id string, r cluster.Record) {
	var said cluster.Runs
	if r.Deleted || json.Unmarshal(r.Value, &said) != nil {
		return
	}
	holder, opened := named(id), make(map[string]cluster.Opened, len(said.Opened))
	for _, o := range said.Opened {
		if of := p.resources[o.Resource]; of.holder == holder {
			of.gap = milliseconds(o.Gap)
			p.resources[o.Resource], opened[o.Resource] = of, o
		}
	}
	for _, e := range slices.Backward(p.entries) {
		for i := len(e.moves) - 1; i >= 0 && len(opened) > 0; i-- {
			m := e.moves[i]
			o, told := opened[m.resource]
			arrived := m.from != holder || m.gap >= 0 && e.what != Recovered // also back to the node that had it
			if told && m.to == holder && arrived && m.rev <= o.Epoch {
				delete(opened, o.Resource)
				p.correct(place{e, i}, milliseconds(o.Gap), r.Rev)
			}
		}
	}
}

// milliseconds is a gap as it is kept.
func milliseconds(gap cluster.Duration) int32 {
	return int32(min(max(time.Duration(gap).Milliseconds(), 0), 1<<31-1))
}

// listing is a listing after the first, while it comes. Listings come now and then, and when the watch has missed
// something. What a complete one lacks is gone.
type listing struct {
	n      uint8 // its number, as resources remember it
	rev    int64
	ahead  []cluster.Record // records in it that were new
	others map[string]bool  // paths in it that are not of resources; nil: none is under way
}

// list takes in a page of a later listing.
func (p *past) list(n news) {
	l := &p.control
	if n.aside != "" {
		l = &p.statuses
	}
	if l.others == nil || l.rev != n.Rev {
		*l = listing{n: l.n + 1, rev: n.Rev, others: map[string]bool{}}
	}
	for _, r := range n.Records {
		if !p.mark(l, r.Path) {
			l.others[r.Path] = true
		}
		if n.aside != "" || r.Rev > p.rev {
			l.ahead = append(l.ahead, r)
		}
	}
	if !n.Complete {
		return
	}
	switch {
	case n.aside != "":
		p.foldAll(l.ahead)
		p.foldAll(p.missingStatuses(l))
	case n.Rev > p.rev: // else the watch has told all of it
		// Nodes go first: why resources moved follows from them.
		p.relisting = true
		gone := p.missingResources(l)
		p.foldAll(p.missingNodes(l))
		slices.SortStableFunc(l.ahead, func(a, b cluster.Record) int {
			return cmp.Or(cmp.Compare(later(a), later(b)), cmp.Compare(a.Rev, b.Rev))
		})
		p.foldAll(l.ahead)
		p.foldAll(gone)
		p.rev, p.relisting = n.Rev, false
	}
	l.ahead, l.others = nil, nil
}

func later(r cluster.Record) int {
	if strings.HasPrefix(r.Path, "nodes/") {
		return 0
	}
	return 1
}

func (p *past) foldAll(records []cluster.Record) {
	for _, r := range records {
		p.fold(r)
	}
}

// mark notes that a listing has a claim or a spec. It returns false for other paths.
func (p *past) mark(l *listing, path string) bool {
	family, rest, _ := strings.Cut(path, "/")
	if family != "claims" && family != "resources" {
		return false
	}
	if r, known := p.resources[rest]; known {
		if family == "claims" {
			r.claimIn = l.n
		} else {
			r.specIn = l.n
		}
		p.resources[rest] = r
	}
	return true
}

// The following functions return deletions for what a complete listing lacks.

func (p *past) missingNodes(l *listing) (gone []cluster.Record) {
	for id := range p.nodes {
		gone = l.missing(gone, cluster.NodePath(id))
	}
	for id := range p.cordoned {
		gone = l.missing(gone, cluster.CordonPath(id))
	}
	return gone
}

func (p *past) missingStatuses(l *listing) (gone []cluster.Record) {
	for path, t := range p.troubled {
		if t.rev <= l.rev {
			gone = l.missing(gone, cluster.StatusRoot+path)
		}
	}
	return gone
}

func (l *listing) missing(gone []cluster.Record, path string) []cluster.Record {
	if l.others[path] {
		return gone
	}
	return append(gone, cluster.Record{Path: path, Rev: l.rev, Deleted: true})
}

func (p *past) missingResources(l *listing) (gone []cluster.Record) {
	for path, r := range p.resources {
		if r.exists && r.specIn != l.n {
			gone = append(gone, cluster.Record{Path: "resources/" + path, Rev: l.rev, Deleted: true})
		}
	}
	for path, r := range p.resources {
		if r.holder != (name{}) && r.claimIn != l.n {
			gone = append(gone, cluster.Record{Path: "claims/" + path, Rev: l.rev, Deleted: true})
		}
	}
	return gone
}
