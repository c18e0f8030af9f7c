package metrics

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/cluster"
)

var (
	nodeStates = []string{"ready", "ailing", "leaving", "cordoned", "draining"}
	// UnheldReasons are the reasons for which a resource can be unassigned.
	UnheldReasons = []string{
		cluster.UnheldWaiting, cluster.UnheldPaused, cluster.UnheldInvalid, cluster.UnheldKind,
		cluster.UnheldRequires, cluster.UnheldCapacity, cluster.UnheldNoNode, cluster.UnheldDeleted,
	}
	// runStates are the states that package cluster reports for a held resource. Kinds add their own.
	runStates = []string{"starting", "running", "stopping", "failed", "quarantined", "invalid", "done", "held"}
)

func newGaugeDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	heldDesc = newGaugeDesc("drm_resources", "Resources that this node holds.", "kind", "state")

	invalidDesc = newGaugeDesc("drm_invalid_specs",
		"Resources whose latest spec was rejected.", "kind")

	troubledDesc = newGaugeDesc("drm_troubled_resources",
		"Troubled resources on this node.", "kind")

	troubledAgeDesc = newGaugeDesc("drm_troubled_resources_oldest_seconds",
		"Longest time for which a resource has been troubled, including on earlier holders; 0 if none is.", "kind")

	weightRatioDesc = newGaugeDesc("drm_node_weight_ratio",
		"Fraction of this node's weight that is in effect: normally 1, less while it is ailing, 0 without a lease.")

	resourcesDesc = newGaugeDesc("drm_cluster_resources", "Resources in the cluster.", "kind")

	nodesDesc = newGaugeDesc("drm_cluster_nodes", "Nodes in the cluster.", "state")

	unheldDesc = newGaugeDesc("drm_cluster_resources_unowned",
		"Unassigned resources. Only the reasons waiting and deleted resolve automatically.", "reason")

	// Prometheus recommends timestamps over ages, because ages go stale. This age is computed at scrape time. Unlike a
	// timestamp, it can be 0 when nothing waits, and it does not depend on two machines' clocks agreeing.
	unheldAgeDesc = newGaugeDesc("drm_cluster_resources_unowned_oldest_seconds",
		"Longest time for which a resource has been unassigned; 0 if none is.", "reason")

	trustDesc = newGaugeDesc("drm_lease_trust_seconds",
		"Time until the trust deadline, by which this node must renew its leases or stop all resources; 0 without a lease.")

	leasesDesc = newGaugeDesc("drm_leases", "etcd leases that this node has.")

	plannedDesc = newGaugeDesc("drm_planned", "1 once this node has made the first plan of its current term, else 0.")

	revisionDesc = newGaugeDesc("drm_view_revision",
		"Latest etcd revision that this node has seen.")

	staleDesc = newGaugeDesc("drm_view_stale_seconds",
		"Time since this node lost contact with etcd; 0 while it has contact.")

	crashesDesc = newGaugeDesc("drm_cluster_recent_crashes",
		"Crashes in the last 20 minutes, for the 20 nodes with the most; one unlabelled 0 if there were none.", "crashed_node")

	expiryDesc = newGaugeDesc("drm_etcd_client_certificate_expiry_timestamp_seconds",
		"Unix time at which the client certificate for the next connection to etcd expires; 0 without a certificate.")

	updatedDesc = newGaugeDesc("drm_stats_timestamp_seconds",
		"Unix time of the event loop's last statistics update.")
)

// Collect registers the gauges, which read stats at each scrape. Call it once, after Know; stats may be
// called concurrently and must not block.
func (m *Metrics) Collect(stats func() cluster.Stats) {
	c := &statsCollector{stats: stats, options: m.options, kinds: m.kinds, seenLabels: map[[2]string]bool{}}
	for _, kind := range m.kinds {
		for _, state := range slices.Concat(runStates, m.states) {
			c.seenLabels[[2]string{kind, state}] = true
		}
	}
	registerCollector(m.registry, c.collect,
		heldDesc, invalidDesc, troubledDesc, troubledAgeDesc, weightRatioDesc, resourcesDesc, nodesDesc, unheldDesc, unheldAgeDesc,
		trustDesc, leasesDesc, plannedDesc, revisionDesc, staleDesc, updatedDesc, crashesDesc, expiryDesc)
}

// statsCollector converts cluster.Stats to gauges at each scrape.
type statsCollector struct {
	stats   func() cluster.Stats
	options Options
	kinds   []string

	mu sync.Mutex
	// seenLabels has every kind and state that was ever reported. A state without resources must be exported as 0, or
	// Prometheus would keep its last value until the series goes stale.
	seenLabels map[[2]string]bool
}

// collect reads the stats once, so that all gauges of a scrape are as of the same moment.
func (c *statsCollector) collect(ch chan<- prometheus.Metric) {
	s, now := c.stats(), time.Now()
	emit := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	var expiry int64
	if c.options.CertificateExpiry != nil {
		expiry = max(c.options.CertificateExpiry().Unix(), 0)
	}
	emit(expiryDesc, float64(expiry))
	emitEach := func(d *prometheus.Desc, counts map[string]int, set []string) {
		for value, n := range countByLabel(counts, set) {
			emit(d, float64(n), value)
		}
	}

	emitEach(invalidDesc, s.Invalid, c.kinds)
	emitEach(troubledDesc, s.Troubled, c.kinds)
	for kind, age := range maxAgeByLabel(s.TroubledSince, c.kinds, now) {
		emit(troubledAgeDesc, age.Seconds(), kind)
	}
	emit(weightRatioDesc, s.Part)
	for labels, n := range c.countHeld(s.Held) {
		emit(heldDesc, float64(n), labels[0], labels[1])
	}
	if s.Stale != nil { // absent series can't be mistaken for a healthy cluster, and don't affect max()
		emit(staleDesc, now.Sub(s.Stale.Since).Seconds())
	} else {
		emit(staleDesc, 0)
		c.collectCrashes(emit)
		emitEach(resourcesDesc, s.Resources, c.kinds)
		emitEach(nodesDesc, s.Nodes, nodeStates)
		for _, reason := range UnheldReasons {
			u, age := s.Unheld[reason], time.Duration(0)
			if u.Count > 0 && !u.Oldest.IsZero() {
				age = max(now.Sub(u.Oldest), 0)
			}
			emit(unheldDesc, float64(u.Count), reason)
			emit(unheldAgeDesc, age.Seconds(), reason)
		}
	}

	trust := time.Duration(0)
	if s.Term != 0 {
		trust = max(s.Trust-now.Sub(s.At), 0)
	}
	emit(trustDesc, trust.Seconds())
	emit(leasesDesc, float64(s.Leases))
	emit(plannedDesc, boolToFloat(s.Planned))
	emit(revisionDesc, float64(s.Rev))
	emit(updatedDesc, unixSeconds(s.At))
}

// countHeld counts the held resources by kind and state. Pairs that were reported before but are now empty count 0.
func (c *statsCollector) countHeld(held map[string]map[string]int) map[[2]string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := make(map[[2]string]int, len(c.seenLabels))
	for kind, states := range held {
		for state, n := range states {
			labels := [2]string{knownLabel(kind, c.kinds), state}
			c.seenLabels[labels] = true
			counts[labels] += n
		}
	}
	for labels := range c.seenLabels {
		counts[labels] += 0
	}
	return counts
}

// countByLabel returns a count for every value in set. Counts of other values are summed under "other".
func countByLabel(counts map[string]int, set []string) map[string]int {
	sums := make(map[string]int, len(set))
	for _, value := range set {
		sums[value] = 0
	}
	for value, n := range counts {
		sums[knownLabel(value, set)] += n
	}
	return sums
}

// maxAgeByLabel returns the time elapsed since the entry of since for every value in set, or 0 if there is no entry.
// The oldest of all other entries is reported under "other".
func maxAgeByLabel(since map[string]time.Time, set []string, now time.Time) map[string]time.Duration {
	ages := make(map[string]time.Duration, len(set))
	for _, value := range set {
		ages[value] = 0
	}
	for value, at := range since {
		value = knownLabel(value, set)
		ages[value] = max(ages[value], now.Sub(at))
	}
	return ages
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// unixSeconds returns t as Unix time in seconds, or 0 for the zero time.
func unixSeconds(t time.Time) float64 {
	if t.IsZero() {
		return 0
	}
	return float64(t.UnixNano()) / 1e9
}

// maxCrashedNodes bounds the series of drm_cluster_recent_crashes.
const maxCrashedNodes = 20

// collectCrashes emits the crashes of all nodes, because a node in a crash loop may never live until a scrape.
func (c *statsCollector) collectCrashes(emit func(*prometheus.Desc, float64, ...string)) {
	var crashes map[string]int
	if c.options.RecentCrashes != nil {
		crashes = c.options.RecentCrashes()
	}
	// A key that was written by hand may have a name that is no valid label.
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(crashes)), func(id string) bool { return cluster.CheckID(id) != nil })
	if len(nodes) == 0 {
		emit(crashesDesc, 0, "")
	}
	slices.SortStableFunc(nodes, func(a, b string) int { return crashes[b] - crashes[a] })
	for _, node := range nodes[:min(len(nodes), maxCrashedNodes)] {
		emit(crashesDesc, float64(crashes[node]), node)
	}
}
