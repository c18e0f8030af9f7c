package history

import (
	"bytes"
	"cmp"
	"encoding/json"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// The values of Entry.What.
const (
	Began      = "began"       // the history begins; its moves list the holders at that time
	Joined     = "joined"      // a node joined
	Died       = "died"        // a node's process exited, and that was proven
	Lost       = "lost"        // a node's leases expired, or it abandoned them
	Outage     = "etcd_outage" // this node had no contact with etcd
	Alarm      = "etcd_alarm"  // etcd rejected writes
	Left       = "left"        // a node handed off its resources and exited
	Drained    = "drained"     // an operator drained a node
	Cordoned   = "cordoned"    // an operator cordoned a node
	Uncordoned = "uncordoned"  // an operator ended a cordon or drain
	Balanced   = "balanced"    // resources moved between live nodes
	Put        = "put"         // specs were written
	Removed    = "removed"     // resources were removed
	Freed      = "freed"       // claims were deleted by hand
	Claimed    = "claimed"     // unassigned resources got a holder
	Trouble    = "trouble"     // resources began to fail
	Recovered  = "recovered"   // resources stopped failing
)

// revocationWindow is the longest delay between the deletion of a node's key and that of its first claim when all its
// leases are revoked together. Leases that expire do so a second apart.
const revocationWindow = 250 * time.Millisecond

// fold applies one change to the timeline. Changes must arrive in revision order.
func (tl *timeline) fold(r cluster.Record) {
	family, rest, _ := strings.Cut(r.Path, "/")
	if strings.HasPrefix(r.Path, control.ReportRoot) && !tl.foldReport(rest, r) {
		return
	}
	if !tl.isAlreadyRecorded(r) {
		tl.recordChange(change{rev: r.Rev, path: r.Path})
	}
	switch family {
	case "nodes":
		tl.foldNode(rest, r)
	case "cordons":
		tl.foldCordon(rest, r)
	case "claims":
		tl.foldClaim(rest, r)
	case "resources":
		tl.foldResource(rest, r)
	case "status":
		tl.foldStatus(rest, r)
	case "runs":
		tl.foldRuns(rest, r)
	}
}

// isAlreadyRecorded reports whether r predates the history, or is covered by the history copied from another node. Such
// a change updates the state but creates no entry.
func (tl *timeline) isAlreadyRecorded(r cluster.Record) bool { return r.Rev <= tl.baseRev }

// foldNode applies a change of a node's key, and begins an entry if the node has joined, is leaving or has ended its
// term.
func (tl *timeline) foldNode(id string, r cluster.Record) {
	was, exists := tl.nodes[id]
	var now node
	if !r.Deleted && json.Unmarshal(r.Value, &now) != nil {
		return
	}
	if exists && (now.Term != was.Term || now.Over != nil) { // also true for a deletion
		delete(tl.nodes, id)
		exists = false
		switch {
		case was.Leaving || tl.isAlreadyRecorded(r):
		case now.Over != nil && now.Over.Ended != "":
			tl.beginEntry(cause{Died, id, now.Over.Ended}, r.Rev)
		case tl.outage.explains(was, now.Over, tl.now):
			tl.absorbEnd(id)
			tl.recordUnassigned(r.Rev)
		case now.Over != nil:
			tl.beginEntry(cause{Lost, id, now.Over.Reason}, r.Rev)
		case tl.relisting: // it may have shut down gracefully, so this is no crash
			tl.beginEntry(cause{Lost, id, "it ended while this node was not following etcd"}, r.Rev)
		default:
			tl.beginEntry(cause{what: Lost, node: id}, r.Rev) // may become Died in foldClaimDeletion
		}
		if !tl.isAlreadyRecorded(r) {
			tl.openLosses(was, now.Over, r.Rev)
		}
	}
	if r.Deleted || now.Over != nil {
		return
	}
	now.ID, now.created = id, r.Created
	tl.nodes[id] = now
	switch {
	case tl.isAlreadyRecorded(r):
	case !exists && tl.outage.absorbJoin(id):
		tl.recordUnassigned(r.Rev) // as beginEntry would
	case !exists:
		tl.beginEntry(cause{what: Joined, node: id}, r.Rev)
	case now.Leaving && !was.Leaving:
		tl.beginEntry(cause{what: Left, node: id}, r.Rev)
	}
}

// openLosses records that the resources of a node have lost their holder when its term ended. Their claims are replaced
// or deleted only later. over is the record of that end, or nil.
func (tl *timeline) openLosses(n node, over *cluster.Over, rev int64) {
	holder := internName(n.ID)
	var paths []string
	for path, r := range tl.resources {
		if r.holder == holder && r.term == uint32(n.Term) {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	c := cause{what: Lost, node: n.ID}
	if n.Leaving {
		c.what = Left
	}
	m := move{from: holder, at: tl.now, rev: rev, gap: noGap}
	if over != nil {
		m.at = m.at.Add(-time.Duration(over.Silent))
	}
	if tl.isCatchingUp() {
		m.gap = unknownGap // this node doesn't know when the term ended
	}
	for _, m.resource = range paths {
		tl.recordChange(change{rev: rev, path: "claims/" + m.resource})
		tl.addMove(tl.latestEntry(c, rev), m, true)
	}
}

// foldCordon applies a change of a node's cordon, and begins an entry for the cordon, drain or uncordon.
func (tl *timeline) foldCordon(id string, r cluster.Record) {
	was := tl.cordoned[id]
	if r.Deleted {
		delete(tl.cordoned, id)
	} else {
		tl.cordoned[id] = true
	}
	if tl.isAlreadyRecorded(r) {
		return
	}
	switch c := cluster.ReadCordon(r.Value); {
	case r.Deleted && was:
		tl.beginEntry(cause{what: Uncordoned, node: id}, r.Rev)
	case r.Deleted:
	case c.Drain:
		tl.beginEntry(cause{Drained, id, c.Reason}, r.Rev)
	default:
		tl.beginEntry(cause{Cordoned, id, c.Reason}, r.Rev)
	}
}

// foldResource records that a spec was written or a resource removed. The move stays open for the next change of the
// claim.
func (tl *timeline) foldResource(path string, r cluster.Record) {
	was := tl.resources[path]
	now := was
	now.exists, now.paused, now.specSum = !r.Deleted, !r.Deleted && isPausedSpec(r.Value), crc32.ChecksumIEEE(r.Value)
	tl.storeResource(path, now)
	if tl.isAlreadyRecorded(r) || r.Deleted && !was.exists {
		return
	}
	c := cause{what: Put, why: "changed"}
	_, isTroubled := tl.troubled[path]
	switch {
	case r.Deleted:
		c = cause{what: Removed}
	case !was.exists:
		c.why = "new"
	case now.paused && !was.paused:
		c.why = "paused"
	case was.paused && !now.paused:
		c.why = "resumed"
	case now.specSum == was.specSum && isTroubled: // see cluster.Retry
		c.why = "retried"
	case now.specSum == was.specSum:
		c.why = "unchanged"
	}
	holder := tl.findHolder(path)
	tl.addMove(tl.recentEntry(c, r.Rev), move{resource: path, from: holder, to: holder, at: tl.now, rev: r.Rev, gap: noGap}, tl.opensMove(c, path))
}

// opensMove reports whether the next change of a resource's claim belongs to the cause c, which is about its spec. A put
// that neither creates, pauses nor resumes the resource leaves it to a failover that is still due.
func (tl *timeline) opensMove(c cause, path string) bool {
	last, open := tl.openMoves[path]
	awaitsFailover := open && last.what != Put && last.what != Removed
	return !awaitsFailover || !slices.Contains([]string{"changed", "retried", "unchanged"}, c.why)
}

// isPausedSpec reports whether spec pauses its resource. It decodes only the few specs that contain the word.
func isPausedSpec(spec []byte) bool {
	if !bytes.Contains(spec, []byte(`"paused"`)) {
		return false
	}
	shared, err := cluster.ReadShared(spec)
	return err == nil && shared.Paused
}

// storeResource stores the state of a resource, or drops it once the resource has neither a spec nor a holder.
func (tl *timeline) storeResource(path string, r resource) {
	if !r.exists && r.holder == (nodeName{}) {
		delete(tl.resources, path)
		return
	}
	tl.resources[path] = r
}

// foldClaim applies a change of a claim, and records a move if the holder or its term has changed.
func (tl *timeline) foldClaim(path string, r cluster.Record) {
	was, holder := tl.resources[path], tl.findHolder(path)
	now := was
	now.holder, now.term, now.released = nodeName{}, uint32(r.Lease.Term()), false
	var c cluster.ClaimValue
	if !r.Deleted {
		c.Node = parseClaimNode(r.Value)
		if c.Node == "" || !tl.isAlreadyRecorded(r) {
			decoded, _ := tl.claims.Decode(r.Value) // a malformed claim still counts as a claim
			c = *decoded
		}
		now.holder, now.released = internName(cmp.Or(c.Node, "?")), c.Released
	}
	stays := now.holder == was.holder && (r.Deleted || now.term == was.term)
	if !stays {
		now.gap = 0
	}
	tl.storeResource(path, now)
	if tl.isAlreadyRecorded(r) || stays {
		return
	}
	m := move{resource: path, from: holder, to: now.holder, at: tl.findClaimTime(c), rev: r.Rev, gap: tl.claimGap(was, c)}
	if r.Deleted {
		tl.foldClaimDeletion(was, m)
		return
	}
	switch last, open := tl.openMoves[path]; {
	case holder != nodeName{}:
		tl.addMove(tl.handoffEntry(was, c, r.Rev), m, false)
	case open:
		tl.completeMove(last, m)
	default:
		tl.addMove(tl.recentEntry(cause{what: Claimed}, r.Rev), m, false)
	}
	delete(tl.openMoves, path)
}

// maxClaimAge is the age beyond which a claim that the watch delivers is taken to come from a wrong clock.
const maxClaimAge = 5 * time.Minute

// findClaimTime returns when c was written. That is the time that it states, unless its writer's clock must be wrong.
func (tl *timeline) findClaimTime(c cluster.ClaimValue) time.Time {
	if age := tl.now.Sub(c.Since); c.Since.IsZero() || age < 0 || age > maxClaimAge && !tl.isCatchingUp() {
		return tl.now
	}
	return c.Since
}

// isCatchingUp reports whether the changes being applied may have happened long ago.
func (tl *timeline) isCatchingUp() bool {
	return tl.relisting || tl.outage != nil && tl.outage.isOngoing()
}

// claimGap returns the downtime in milliseconds that ends with the claim c, or noGap or unknownGap.
func (tl *timeline) claimGap(was resource, c cluster.ClaimValue) int32 {
	// A listing may show only a later hand-off, whose gap is not that after the holder's end.
	skipped := tl.relisting && c.From != "" && was.holder != nodeName{} && c.Cause != cluster.CauseLeaving && tl.hasEnded(was)
	switch {
	case c.Idle && !skipped:
		return noGap
	case c.GapUnknown || skipped:
		return unknownGap
	case c.Since.IsZero() || c.Cause == cluster.CauseNew:
		return noGap
	}
	return gapMillis(c.Gap)
}

// hasEnded reports whether the term under which a resource was held is over.
func (tl *timeline) hasEnded(was resource) bool {
	n, exists := tl.nodes[was.holder.String()]
	return !exists || uint32(n.Term) != was.term
}

// parseClaimNode extracts the node ID from a claim as nodes write it, or returns "". It avoids decoding the JSON of
// 100,000 claims.
func parseClaimNode(claim []byte) string {
	rest, found := bytes.CutPrefix(claim, []byte(`{"node":"`))
	if id, _, ended := bytes.Cut(rest, []byte(`"`)); found && ended {
		return string(id) // a node ID needs no escaping
	}
	return ""
}

// freedUnseen is the cause for claims whose end only a listing shows, while their last known holder is alive.
var freedUnseen = cause{what: Freed, why: "their claims ended while this node was not following etcd"}

// foldClaimDeletion records that a resource has lost its holder, under the entry for the cause.
func (tl *timeline) foldClaimDeletion(was resource, m move) {
	holder := was.holder.String()
	last, open := tl.openMoves[m.resource]
	switch {
	case m.from == nodeName{}: // openLosses has recorded it
		if last.what == Lost && last.why == "" && !tl.relisting && tl.now.Sub(last.at) <= revocationWindow {
			last.what = Died
			tl.recordChange(change{rev: m.rev, entry: last.entry, move: -1})
		}
	case open && (was.released || !was.exists): // it was paused, or removed
		tl.completeMove(last, m)
	case tl.hasEnded(was):
		tl.addMove(tl.latestEntry(cause{what: Lost, node: holder}, m.rev), m, true)
	case was.released:
		tl.addMove(tl.recentEntry(cause{what: Freed, why: "their nodes released them"}, m.rev), m, true)
	case tl.relisting:
		tl.addMove(tl.recentEntry(freedUnseen, m.rev), m, true)
	default:
		tl.addMove(tl.recentEntry(cause{what: Freed, why: "their claims were deleted by hand, or by a deposed leader of etcd"}, m.rev), m, true)
	}
}

// moveReasons has the text for each cause of a move between live nodes.
var moveReasons = map[string]string{
	cluster.CauseBalance: "to even out the load",
	cluster.CauseReturn:  "back to their previous nodes",
	cluster.CausePlace:   "to nodes that they require or prefer",
	cluster.CauseTrial:   "after failing on the previous node",
}

// handoffEntry returns the entry for a resource that has moved directly to another node, by a hand-off or by a takeover
// whose deletion of the claim was not seen.
func (tl *timeline) handoffEntry(was resource, c cluster.ClaimValue, rev int64) *entry {
	from := was.holder.String()
	last := tl.nodes[from]
	switch {
	case c.Cause == cluster.CauseTakeover && tl.relisting && !tl.hasEnded(was): // a holder in between has ended
		return tl.recentEntry(freedUnseen, rev)
	case c.Cause == cluster.CauseTakeover, tl.hasEnded(was):
		return tl.latestEntry(cause{what: Lost, node: from}, rev)
	case c.Cause == cluster.CauseLeaving, c.Cause == "" && last.Leaving:
		return tl.latestEntry(cause{what: Left, node: from}, rev)
	case c.Cause == cluster.CauseDrain, c.Cause == "" && tl.cordoned[from]:
		return tl.latestEntry(cause{what: Drained, node: from}, rev)
	}
	return tl.recentEntry(cause{what: Balanced, why: moveReasons[c.Cause]}, rev)
}

// foldReport applies a change of a holder's report, and reports whether it begins or ends a wait for a turn.
// Only that changes the resource's phase.
func (tl *timeline) foldReport(path string, r cluster.Record) (changed bool) {
	was := tl.waiting[path]
	delete(tl.waiting, path)
	if control.IsWaitingReport(r.Value) {
		tl.waiting[path] = true
	}
	return tl.waiting[path] != was
}

// foldRuns applies a node's report of the downtime of its resources up to when they were connected. It corrects their
// moves, whose gaps ended too early, at the claim.
func (tl *timeline) foldRuns(id string, r cluster.Record) {
	var runs cluster.Runs
	if r.Deleted || json.Unmarshal(r.Value, &runs) != nil {
		return
	}
	holder, opened := internName(id), make(map[string]cluster.Opened, len(runs.Opened))
	for _, o := range runs.Opened {
		if res := tl.resources[o.Resource]; res.holder == holder {
			res.gap = gapMillis(o.Gap)
			tl.resources[o.Resource], opened[o.Resource] = res, o
		}
	}
	for _, e := range slices.Backward(tl.entries) {
		for i := len(e.moves) - 1; i >= 0 && len(opened) > 0; i-- {
			m := e.moves[i]
			o, reported := opened[m.resource]
			arrived := m.from != holder || m.gap >= 0 && e.what != Recovered // includes a return to the previous holder
			if reported && m.to == holder && arrived && m.rev <= o.Epoch {
				delete(opened, o.Resource)
				tl.correctGap(moveRef{e, i}, gapMillis(o.Gap), r.Rev)
			}
		}
	}
}

// gapMillis converts gap to milliseconds, clamped to the non-negative range of an int32.
func gapMillis(gap cluster.Duration) int32 {
	return int32(min(max(time.Duration(gap).Milliseconds(), 0), 1<<31-1))
}

// listing is the state of a listing in progress, other than the first. Listings arrive periodically, and when the watch
// has missed events. A key that a complete listing lacks has been deleted.
type listing struct {
	number     uint8 // its sequence number, as stored in resource
	rev        int64
	newRecords []cluster.Record // records that are newer than the timeline
	otherPaths map[string]bool  // listed paths other than specs and claims; nil if no listing is in progress
}

// foldListing collects a page of a later listing. After the last page, it applies the new records and deletes the keys
// that the listing lacks.
func (tl *timeline) foldListing(n update) {
	l := &tl.control
	if n.auxPrefix != "" {
		l = &tl.statuses
	}
	if l.otherPaths == nil || l.rev != n.Rev {
		*l = listing{number: l.number + 1, rev: n.Rev, otherPaths: map[string]bool{}}
	}
	for _, r := range n.Records {
		if !tl.markListed(l, r.Path) {
			l.otherPaths[r.Path] = true
		}
		if n.auxPrefix != "" || r.Rev > tl.rev {
			l.newRecords = append(l.newRecords, r)
		}
	}
	if !n.Complete {
		return
	}
	switch {
	case n.auxPrefix != "":
		tl.foldAll(l.newRecords)
		tl.foldAll(tl.missingStatuses(l))
	case n.Rev > tl.rev: // otherwise the watch has delivered all of it
		// Nodes come first, because they determine why resources moved.
		tl.relisting = true
		gone := tl.missingResources(l)
		tl.foldAll(tl.missingNodes(l))
		slices.SortStableFunc(l.newRecords, func(a, b cluster.Record) int {
			return cmp.Or(cmp.Compare(foldOrder(a), foldOrder(b)), cmp.Compare(a.Rev, b.Rev))
		})
		tl.foldAll(l.newRecords)
		tl.foldAll(gone)
		tl.rev, tl.relisting = n.Rev, false
	}
	l.newRecords, l.otherPaths = nil, nil
}

// foldOrder returns a sort key that puts node records before all others.
func foldOrder(r cluster.Record) int {
	if strings.HasPrefix(r.Path, "nodes/") {
		return 0
	}
	return 1
}

func (tl *timeline) foldAll(records []cluster.Record) {
	for _, r := range records {
		tl.fold(r)
	}
}

// markListed records that l contains the claim or spec at path. It returns false for any other path.
func (tl *timeline) markListed(l *listing, path string) bool {
	family, rest, _ := strings.Cut(path, "/")
	if family != "claims" && family != "resources" {
		return false
	}
	if r, known := tl.resources[rest]; known {
		if family == "claims" {
			r.claimListing = l.number
		} else {
			r.specListing = l.number
		}
		tl.resources[rest] = r
	}
	return true
}

// missingNodes returns deletions for the known nodes and cordons that the complete listing l lacks.
func (tl *timeline) missingNodes(l *listing) (gone []cluster.Record) {
	for id := range tl.nodes {
		gone = l.appendIfMissing(gone, cluster.NodePath(id))
	}
	for id := range tl.cordoned {
		gone = l.appendIfMissing(gone, cluster.CordonPath(id))
	}
	return gone
}

// missingStatuses returns deletions for the known statuses that the complete listing l lacks, unless they are newer
// than l.
func (tl *timeline) missingStatuses(l *listing) (gone []cluster.Record) {
	for path, t := range tl.troubled {
		if t.rev <= l.rev {
			gone = l.appendIfMissing(gone, cluster.StatusRoot+path)
		}
	}
	return gone
}

// appendIfMissing appends a deletion of path to gone, unless the listing contains path.
func (l *listing) appendIfMissing(gone []cluster.Record, path string) []cluster.Record {
	if l.otherPaths[path] {
		return gone
	}
	return append(gone, cluster.Record{Path: path, Rev: l.rev, Deleted: true})
}

// missingResources returns deletions for the known specs, and then claims, that the complete listing l lacks.
func (tl *timeline) missingResources(l *listing) (gone []cluster.Record) {
	for path, r := range tl.resources {
		if r.exists && r.specListing != l.number {
			gone = append(gone, cluster.Record{Path: "resources/" + path, Rev: l.rev, Deleted: true})
		}
	}
	for path, r := range tl.resources {
		if r.holder != (nodeName{}) && r.claimListing != l.number {
			gone = append(gone, cluster.Record{Path: "claims/" + path, Rev: l.rev, Deleted: true})
		}
	}
	return gone
}
