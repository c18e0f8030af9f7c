package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
)

// The exit code is used as a monitoring check, and a large cluster always has some failing accounts. So failures cause a
// warning only if they point to the cluster or a node.
const (
	// minFailures is the number of failing resources below which no share is significant, unless all fail.
	minFailures = 3
	// clusterFailurePercent is the share of all held resources that must fail.
	clusterFailurePercent = 20
	// On a single node, nodeFailurePercent must fail, and nodeFailureFactor times the share that fails on the others.
	nodeFailurePercent, nodeFailureFactor = 10, 4
	// claimTime is how long the nodes get to claim any of the resources that wait for them.
	claimTime = 3 * time.Second
)

// accountStates are the states in which the other side has answered, and refuses one account or spec.
var accountStates = []string{"auth_failed", "quarantined", "disabled"}

// resourceSet is a list of reports.
type resourceSet []*control.Resource

func (s resourceSet) filter(keep func(*control.Resource) bool) resourceSet {
	return slices.DeleteFunc(slices.Clone(s), func(r *control.Resource) bool { return !keep(r) })
}

func (s resourceSet) filterByState(words ...string) resourceSet {
	return s.filter(control.NewStateFilter(words...).Match)
}

func (s resourceSet) groupBy(key func(*control.Resource) string) map[string]resourceSet {
	groups := map[string]resourceSet{}
	for _, r := range s {
		groups[key(r)] = append(groups[key(r)], r)
	}
	return groups
}

// describeFirst returns the name and the reason of the first resource, as an example.
func (s resourceSet) describeFirst() string {
	reason, _, _ := strings.Cut(s[0].Reason(), "\n") // a panic has a stack
	return fmt.Sprintf("%s: %s", s[0].Key, reason)
}

// checkResources reports the resources of s that are unassigned, invalid or troubled.
func (d *doctor) checkResources(ctx context.Context, s *cluster.Snapshot) {
	reports, err := d.etcd.Resources(ctx, s, "")
	if err != nil {
		d.addFinding("resources", Unknown, "", "%v", err)
		return
	}
	all := make(resourceSet, len(reports))
	for i := range reports {
		all[i] = &reports[i]
	}
	info := s.Cluster()
	d.checkInvalid(all.filterByState("invalid"), info.Malformed)
	d.checkUnassigned(ctx, all.filterByState("nobody", "-invalid"), info.Held)
	if unknown := all.filterByState("unknown"); len(unknown) > 0 {
		d.addFinding("resources", Unknown, "", "the phase of %s is unknown, such as %s", terminal.Count(len(unknown), "resource"), unknown.describeFirst())
		return
	}
	d.checkTroubled(all, info.Nodes)
}

// checkInvalid warns of rejected specs and unusable keys.
func (d *doctor) checkInvalid(invalid resourceSet, malformed []cluster.MalformedInfo) {
	const remedy = "correct or delete them; drm get --state invalid lists all"
	if len(invalid) > 0 {
		d.addFinding("invalid", Warning, remedy, "%s, such as %s", terminal.Count(len(invalid), "invalid spec"), invalid.describeFirst())
	}
	if len(malformed) > 0 {
		d.addFinding("invalid", Warning, remedy, "malformed keys, such as %s%s: %s", d.store.Prefix(), malformed[0].Path, malformed[0].Error)
	}
}

// checkUnassigned records a finding for each reason why resources have no holder. held is the number that have one.
func (d *doctor) checkUnassigned(ctx context.Context, unassigned resourceSet, held int) {
	byReason := unassigned.groupBy(func(r *control.Resource) string { return r.Pending.Reason })
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		group, state := byReason[reason], Warning
		remedy := fmt.Sprintf("drm explain %s shows why each node is excluded", group[0].Key)
		if held == 0 {
			state = Critical
		}
		switch {
		case reason == cluster.UnheldDeleted, reason == cluster.UnheldWaiting && d.awaitAnyClaim(ctx, group):
			state = OK
		case reason == cluster.UnheldWaiting:
			remedy = "unless a failover is under way, follow the runbook of DrmUnownedGrows"
		case reason == cluster.UnheldNoNode:
			remedy = "run drm uncordon NODE, or start a node"
		}
		d.addFinding("unassigned", state, remedyIf(state, remedy), "%s without a holder, such as %s", terminal.Count(len(group), "resource"), group.describeFirst())
	}
}

// awaitAnyClaim reports whether any of the waiting resources has stopped waiting after claimTime.
func (d *doctor) awaitAnyClaim(ctx context.Context, waiting resourceSet) bool {
	_ = times.Sleep(ctx, claimTime) // Snapshot fails if ctx has ended
	s, err := d.etcd.Snapshot(ctx)
	return err == nil && slices.ContainsFunc(waiting, func(r *control.Resource) bool {
		now, exists := s.Resource(r.Key)
		return !exists || now.Pending == nil
	})
}

// checkTroubled counts the troubled ones among the held resources, and warns if they are many, or gather on a node.
func (d *doctor) checkTroubled(reports resourceSet, nodes []cluster.NodeInfo) {
	held := reports.filterByState("-invalid").filter(func(r *control.Resource) bool { return r.Holder != "" })
	troubled := held.filterByState("troubled")
	failing := troubled.filter(func(r *control.Resource) bool { return !slices.Contains(accountStates, r.State) })
	findHolder := func(r *control.Resource) string { return r.Holder }
	heldBy, failingBy := held.groupBy(findHolder), failing.groupBy(findHolder)
	for _, n := range nodes {
		own := failingBy[n.ID].filter(func(r *control.Resource) bool { return r.Status == nil || len(r.Status.Tried) < 2 })
		here := share{len(own), len(heldBy[n.ID])}
		elsewhere := share{len(failing) - len(failingBy[n.ID]), len(held) - here.of}
		remedy := terminal.Sanitize("compare its DNS, firewall, CAs, disk, output and open files with a healthy node's, or run drm drain " + n.ID)
		if n.Ailing != nil {
			d.addFinding("resources", Warning, remedy, "node %s is ailing: %s", n.ID, n.Ailing.Reason)
		} else if here.standsOutFrom(elsewhere) {
			d.addFinding("resources", Warning, remedy, "%s resources fail on node %s, and %s on the others; for example %s", here, n.ID, elsewhere, own.describeFirst())
		}
	}
	if len(troubled) == 0 {
		rest := ", and none is troubled"
		if n := len(reports.filterByState("troubled")); n > 0 { // other findings warn of these
			rest = " with a valid spec; troubled: " + terminal.Count(n, "invalid or unassigned resource")
		}
		d.addFinding("resources", OK, "", "%s held%s", terminal.Count(len(held), "resource"), rest)
		return
	}
	state, all, examples := OK, share{len(troubled), len(held)}, troubled
	if len(failing) == len(held) || (share{len(failing), len(held)}).reaches(clusterFailurePercent) || all.reaches(50) {
		state = Warning
	}
	if len(failing) > 0 {
		examples = failing
	}
	d.addFinding("resources", state, "drm get --state troubled shows each reason",
		"troubled: %s held resources (%s), such as %s", all, countStates(troubled), examples.describeFirst())
}

// share is a number of resources among a total.
type share struct{ n, of int }

func (s share) String() string { return fmt.Sprintf("%d of %d", s.n, s.of) }

func (s share) reaches(percent int) bool { return s.n >= minFailures && 100*s.n >= percent*s.of }

func (s share) standsOutFrom(others share) bool {
	return s.reaches(nodeFailurePercent) && others.of > 0 && s.n*others.of >= nodeFailureFactor*others.n*s.of
}

// countStates returns text such as "7 sink_blocked, 2 auth_failed".
func countStates(s resourceSet) string {
	groups := s.groupBy(func(r *control.Resource) string { return r.State })
	states := slices.SortedFunc(maps.Keys(groups), func(a, b string) int { return cmp.Or(len(groups[b])-len(groups[a]), cmp.Compare(a, b)) })
	for i, state := range states {
		states[i] = fmt.Sprint(len(groups[state]), " ", state)
	}
	return strings.Join(states, ", ")
}
