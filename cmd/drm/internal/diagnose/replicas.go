package diagnose

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
)

// compareReplicas checks that the nodes that run the same program have the same version and flags. Different programs
// may differ: the version of a Go program is its own, not drm's. flags has those of the responding nodes, by node.
func (d *doctor) compareReplicas(nodes []cluster.Node, flags map[string]map[string]string) {
	replicas := map[string][]cluster.Node{}
	sameVersions, sameFlags, hasFlags := true, true, false
	for _, n := range nodes {
		if n.IsTooOld() {
			sameVersions = false
			d.addFinding("versions", Critical, cluster.OldNodeRemedy, "node %s runs drm 0.6 or older, so no node of this release joins or rejoins", n.ID)
		}
		program := identifyProgram(n, flags[n.ID])
		replicas[program] = append(replicas[program], n)
	}
	for _, program := range slices.Sorted(maps.Keys(replicas)) {
		versions, values := map[string]string{}, map[string]map[string]string{} // values: by flag, then by node
		for _, n := range replicas[program] {
			versions[n.ID] = n.Version
			for name, value := range flags[n.ID] {
				if values[name] == nil {
					values[name] = map[string]string{}
				}
				values[name][n.ID], hasFlags = value, true
			}
		}
		sameVersions = d.checkConsistent("versions", "version", adviseOnVersions(replicas[program][0]), versions) && sameVersions
		for _, name := range slices.Sorted(maps.Keys(values)) {
			sameFlags = d.checkConsistent("flags", "--"+name, "use the same value on these nodes, or a resource's behaviour depends on its holder", values[name]) && sameFlags
		}
	}
	scope := ""
	if len(replicas) > 1 {
		scope = " of each program"
	}
	if sameVersions {
		d.addFinding("versions", OK, "", "all nodes%s run the same version", scope)
	}
	if sameFlags && hasFlags {
		d.addFinding("flags", OK, "", "all responding nodes%s have the same flags", scope)
	}
}

// adviseOnVersions returns the remedy for different versions among the nodes that look like n. Doctor can't tell two
// versions of one application from two applications that use the same names.
func adviseOnVersions(n cluster.Node) string {
	names := listOwnNames(n)
	if len(names) == 0 {
		return "finish the upgrade; a release works beside the one before it in the meantime"
	}
	return fmt.Sprintf("if these are different applications, they take each other's work, because both use %s: rename that in one, "+
		"or give each its own prefix; if they are one application, finish its upgrade", strings.Join(names, " and "))
}

// identifyProgram returns a text that is equal for the nodes that run the same program. flags is nil unless the node
// has responded.
func identifyProgram(n cluster.Node, flags map[string]string) string {
	names := listOwnNames(n)
	if len(names) == 0 && flags != nil && len(flags) == 0 {
		return "a Go program with only the built-in kinds"
	}
	return strings.Join(names, ",")
}

// listOwnNames returns the sorted kinds and singletons that n's program has named. The built-in kinds don't count,
// because they differ between releases of drm run.
func listOwnNames(n cluster.Node) (names []string) {
	for _, kind := range n.Kinds {
		if !control.IsBuiltIn(kind) && kind != node.SingletonKind {
			names = append(names, "the kind "+kind)
		}
	}
	for label := range n.Labels {
		if name, ok := strings.CutPrefix(label, node.SingletonLabel); ok {
			names = append(names, "the singleton "+name)
		}
	}
	slices.Sort(names)
	return names
}

// checkConsistent reports whether all nodes have the same value in byNode. If not, it records a warning that lists the
// nodes by value.
func (d *doctor) checkConsistent(check, setting, remedy string, byNode map[string]string) (consistent bool) {
	nodes := map[string][]string{} // by value
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		nodes[byNode[node]] = append(nodes[byNode[node]], node)
	}
	if len(nodes) < 2 {
		return true
	}
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(nodes)) {
		parts = append(parts, fmt.Sprintf("%q on %s", value, strings.Join(nodes[value], ", ")))
	}
	d.addFinding(check, Warning, remedy, "%s is %s", setting, strings.Join(parts, "; "))
	return false
}
