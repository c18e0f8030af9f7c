package manifests

import (
	"cmp"
	"net/netip"
	"slices"
	"testing"
)

// mayReach reports whether the NetworkPolicies let a pod connect to an address that belongs to no pod, and that
// therefore no selector matches. A rule without peers or without ports allows all.
func mayReach(all object, from pod, address, protocol, port string) bool {
	contains := func(cidr any) bool {
		return netip.MustParsePrefix(cidr.(string)).Contains(netip.MustParseAddr(address))
	}
	isPort := func(p any) bool { return text(p, "port") == port && cmp.Or(text(p, "protocol"), "TCP") == protocol }
	isPeer := func(p any) bool {
		cidr := get(p, "ipBlock.cidr")
		return cidr != nil && contains(cidr) && !slices.ContainsFunc(list(p, "ipBlock.except"), contains)
	}
	allows := func(items []any, matches func(any) bool) bool {
		return len(items) == 0 || slices.ContainsFunc(items, matches)
	}
	isolated := false
	for _, policy := range all {
		if !slices.Contains(list(policy, "spec.policyTypes"), "Egress") || !selects(get(policy, "spec.podSelector.matchLabels"), from.labels) {
			continue
		}
		isolated = true
		for _, rule := range list(policy, "spec.egress") {
			if allows(list(rule, "ports"), isPort) && allows(list(rule, "to"), isPeer) {
				return true
			}
		}
	}
	return !isolated
}

// Pods find etcd by name, whichever resolver the cluster has. Nodes reach nothing else at the resolver's address.
func TestPodsReachResolversOutsidePods(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		all := render(t, dir)
		pods := podsOf(all)
		for resolver, address := range map[string]string{
			"NodeLocal DNSCache":                          "169.254.20.10",
			"NodeLocal DNSCache at the Service's address": "10.96.0.10",
			"NodeLocal DNSCache with IPv6":                "fd00::a",
			"Cloud DNS":                                   "169.254.169.254",
		} {
			for _, p := range pods {
				for _, protocol := range []string{"UDP", "TCP"} {
					if !mayReach(all, p, address, protocol, "53") {
						t.Errorf("a NetworkPolicy keeps %s from %s (%s, %s)", p.id, resolver, address, protocol)
					}
				}
			}
			if mayReach(all, pods["Deployment/drm"], address, "TCP", "80") {
				t.Errorf("nodes may reach port 80 of %s, want only DNS", address)
			}
		}
	})
}
