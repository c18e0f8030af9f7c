// Package diagnose examines a cluster and its etcd. It implements drm doctor, drm bench and drm healthcheck.
package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/base/crashloop"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/lease"
)

// Health is the result of a check. Its value is the exit code of a Nagios plugin, which differs from drm's other exit
// codes: 2 is not a usage error, and an unreachable etcd gives 2, not 69.
type Health int

// The results of a check.
const (
	OK Health = iota
	Warning
	Critical
	Unknown
)

var healthNames = []string{"ok", "warning", "critical", "unknown"}

func (h Health) String() string { return healthNames[h] }

// MarshalText encodes h as its name.
func (h Health) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// severity ranks results for sorting: OK, Unknown, Warning, Critical. Unknown ranks low because it may be harmless.
func (h Health) severity() int { return []int{0, 2, 3, 1}[h] }

// Finding is the result of one check.
type Finding struct {
	Check   string `json:"check"`
	State   Health `json:"state"`
	Message string `json:"says"`
	Remedy  string `json:"remedy,omitempty"`
}

// doctor holds the state of one call of Doctor.
type doctor struct {
	etcdConfig lease.Config
	etcd       *control.Etcd
	store      *lease.Store
	newCaller  func() (*server.Caller, error)
	findings   []Finding
}

// Doctor checks etcd, the nodes, the resources and the schedules, and returns its findings, the worst first. newCaller
// returns the client for nodes.
func Doctor(ctx context.Context, cfg lease.Config, newCaller func() (*server.Caller, error)) []Finding {
	etcd, err := control.Dial(cfg, control.EtcdOptions{})
	if err != nil {
		return Misconfigured(err)
	}
	defer etcd.Close()
	o := &doctor{etcdConfig: cfg, etcd: etcd, store: etcd.Store(), newCaller: newCaller}
	if o.checkEtcd(ctx) {
		o.checkSpace(ctx)
		o.checkNodes(ctx, o.checkSchedules(ctx))
		o.checkEvents(ctx)
	}
	o.checkOwnCertificates() // also without etcd: an expired certificate explains why it is unreachable
	slices.SortStableFunc(o.findings, func(a, b Finding) int { return b.State.severity() - a.State.severity() })
	return o.findings
}

// Misconfigured returns the findings for invalid etcd connection settings.
func Misconfigured(err error) []Finding {
	return []Finding{{"etcd", Unknown, terminal.Sanitize(err.Error()), "fix the etcd connection settings in the flags, variables or env file"}}
}

// addFinding records a finding with a formatted message.
func (d *doctor) addFinding(check string, state Health, remedy, format string, args ...any) {
	d.findings = append(d.findings, Finding{check, state, terminal.Sanitize(fmt.Sprintf(format, args...)), remedy})
}

// checkEtcd checks etcd's reachability, version, alarms and permissions. It reports whether the remaining checks can
// run.
func (d *doctor) checkEtcd(ctx context.Context) (usable bool) {
	warnings, err := d.store.Check(ctx)
	for _, w := range warnings {
		d.addFinding("etcd", Warning, "", "%s", w) // the warning includes its remedy
	}
	endpoints := d.store.EndpointErrors()
	for _, endpoint := range slices.Sorted(maps.Keys(endpoints)) {
		if err := endpoints[endpoint]; errors.Is(err, lease.ErrClustersDiffer) {
			d.addFinding("cluster", Critical, "", "%v", err) // the error includes its remedy
		}
	}
	switch {
	case errors.Is(err, lease.ErrClustersDiffer):
		d.addFinding("cluster", Critical, "", "%v", err)
		return false
	case err == nil:
		d.addFinding("etcd", OK, "", "etcd is reachable, its version is supported, and the user can read and write all keys under %s", d.store.Prefix())
		return true
	case errors.Is(err, lease.ErrUnfit):
		d.addFinding("version", Critical, "upgrade etcd", "%v", err)
	case errors.Is(err, lease.ErrAlarm):
		d.addFinding("alarm", Critical, "follow the runbook of DrmEtcdAlarm", "%v", err)
	case errors.Is(err, fs.ErrPermission) && d.canReadPrefix(ctx):
		d.addFinding("etcd", OK, "", "etcd is reachable, its version is supported, and the user can read all keys under %s", d.store.Prefix())
		d.addFinding("rights", OK, "", "not checked: nodes must write all keys under %s, which this user may not; to check that, use a node's credentials", d.store.Prefix())
	case errors.Is(err, cluster.ErrRefused):
		d.addFinding("rights", Critical, "etcdctl role grant-permission ROLE readwrite --prefix "+d.store.Prefix(), "%v", err)
	case errors.Is(err, certs.ErrRefused):
		d.addFinding("certificate", Critical, "follow the runbook of DrmEtcdConnectionsRefused", "%v", err)
		return false
	default:
		d.addFinding("endpoints", Critical, "start etcd, or set its address with --endpoints", "%v", err)
		return false
	}
	return !errors.Is(err, lease.ErrUnfit)
}

// canReadPrefix reports whether the user may read all of the cluster's keys, which is enough for the other checks.
func (d *doctor) canReadPrefix(ctx context.Context) bool {
	_, _, err := d.store.Count(ctx, lease.Range{})
	return err == nil
}

const (
	// quotaWarningPercent and quotaCriticalPercent are thresholds for the size of etcd's database file, including its
	// free pages, relative to the quota. At 100 percent etcd rejects writes.
	quotaWarningPercent, quotaCriticalPercent = 80, 95
	// renewalSamples is the number of lease renewals that are timed.
	renewalSamples = 10
	// filesWarningPercent is the share of its open file limit at which a node causes a warning. Resources cannot use
	// the last descriptors.
	filesWarningPercent = 75
)

// checkSpace checks the size of etcd's database against its quota.
func (d *doctor) checkSpace(ctx context.Context) {
	space, err := d.store.Space(ctx)
	switch {
	case err != nil:
		d.addFinding("quota", Unknown, "allow the user to read the status of etcd's members, or upgrade etcd", "%v", err)
	case space.Quota == 0:
		d.addFinding("quota", OK, "", "%d MiB are in use; etcd has no quota, or is older than 3.6 and doesn't report it", space.Used>>20)
	default:
		state, full := OK, space.File*100/space.Quota
		if full >= quotaCriticalPercent {
			state = Critical
		} else if full >= quotaWarningPercent {
			state = Warning
		}
		d.addFinding("quota", state, d.adviseOnSpace(ctx, state), "%d %% of etcd's quota is used; %d of %d MiB are in use", full, space.Used>>20, space.Quota>>20)
	}
}

// adviseOnSpace returns the remedy for a database that is nearly full, or "" if state is OK. It advises compaction only
// if etcd still has its oldest revisions.
func (d *doctor) adviseOnSpace(ctx context.Context, state Health) string {
	const remedy = "defragment one member at a time as in docs/etcd.md, or raise --quota-backend-bytes"
	if state == OK {
		return ""
	}
	oldest := lease.Range{Below: cluster.NodePath(""), KeysOnly: true, At: 1}
	if errors.Is(d.store.List(ctx, oldest, func(cluster.Batch) error { return nil }), lease.ErrForgotten) {
		return "write less (see Sizing in docs/operations.md) or shorten --auto-compaction-retention, " + remedy
	}
	return "enable compaction in etcd (--auto-compaction-retention=5m), " + remedy
}

// remedyIf returns remedy, or "" if state is OK.
func remedyIf(state Health, remedy string) string {
	if state == OK {
		return ""
	}
	return remedy
}

// slowestRenewal grants a temporary lease, renews it renewalSamples times, and returns the longest latency.
func (d *doctor) slowestRenewal(ctx context.Context) (slowest time.Duration, err error) {
	id := cluster.TermID(rand.Uint64N(1 << 47)).Lease(0)
	if _, err := d.store.Grant(ctx, id, time.Minute); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, d.store.Revoke(context.WithoutCancel(ctx), id)) }()
	for range renewalSamples {
		began := time.Now()
		if err := d.store.Renew(ctx, []cluster.LeaseID{id}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
			return 0, err
		}
		slowest = max(slowest, time.Since(began))
	}
	return slowest, nil
}

// checkTTL checks that each node's trust window is long enough for the measured renewal latency.
func (d *doctor) checkTTL(ctx context.Context, nodes []cluster.Node) {
	slowest, err := d.slowestRenewal(ctx)
	if err != nil {
		d.addFinding("ttl", Unknown, "", "renewals can't be measured: %v", err)
		return
	}
	for _, n := range nodes {
		ttl := time.Duration(n.TTL)
		need := safetyFactor * (slowest + cluster.RenewEvery(ttl))
		if window := cluster.TrustWindow(ttl, assumedElectionTimeout, cmp.Or(time.Duration(n.StopBudget), stopBudget)); window < need {
			d.addFinding("ttl", Warning, fmt.Sprintf("start it with --ttl %v (in Go, Options.TTL), or find out why etcd is slow (run drm bench for details)", shortestTTL(need, assumedElectionTimeout)),
				"node %s has a TTL of %v, which tolerates %v without a response from etcd, and a renewal took %v", n.ID, ttl, roundDuration(max(window, 0)), roundDuration(slowest))
			return
		}
	}
	d.addFinding("ttl", OK, "", "the slowest of %d renewals took %v, which every node's TTL allows for", renewalSamples, roundDuration(slowest))
}

// checkNodes checks for down nodes, checks the resources and the TTL, calls the nodes, and compares them.
// A cluster that has schedules and no resources needs no node.
func (d *doctor) checkNodes(ctx context.Context, hasSchedules bool) {
	s, err := d.etcd.Snapshot(ctx)
	if err != nil {
		d.addFinding("nodes", Unknown, "", "%v", err)
		return
	}
	nodes := control.LiveNodes(s)
	if len(nodes) == 0 && (!hasSchedules || s.Cluster().Resources > 0) {
		d.addFinding("nodes", Critical, "start a node: drm run, drm work, or a Go program that calls Run", "no node is running, so no resource runs")
		return
	}
	if len(nodes) == 0 {
		d.addFinding("nodes", OK, "", "no node is running, and none is needed: the cluster has schedules and no resources")
		return
	}
	down, err := d.etcd.DownNodes(ctx, s)
	switch {
	case err != nil:
		d.addFinding("nodes", Unknown, "", "%v", err)
	case len(down) > 0:
		var names []string
		for _, n := range down {
			names = append(names, n.ID)
		}
		d.addFinding("nodes", Warning, "restart them; drm nodes shows where their resources went", "down: %s", strings.Join(names, ", "))
	default:
		d.addFinding("nodes", OK, "", "%s", terminal.Count(len(nodes), "node"))
	}
	d.checkResources(ctx, s)
	d.checkKeys(ctx, s, nodes)
	d.checkTTL(ctx, nodes)
	listening := slices.DeleteFunc(slices.Clone(nodes), func(n cluster.Node) bool { return n.Address == "" })
	if others := len(nodes) - len(listening); others > 0 {
		d.addFinding("port", OK, "", "%s without an HTTP port: open files, flags and crashes were not checked", terminal.Count(others, "node"))
	}
	if ids := server.FindUnidentified(listening); ids != nil {
		d.addFinding("forwarding", Warning, server.CredentialsRemedy+"; that works at once, and this warning ends when they restart",
			"started without credentials for other nodes, which reject the messages and queries that they forward: %s", strings.Join(ids, ", "))
	}
	var flags map[string]map[string]string
	if len(listening) > 0 {
		flags = d.checkConditions(ctx, listening, s.Rev())
	}
	d.compareReplicas(nodes, flags)
}

// checkConditions fetches each node's condition, and checks its port, CPU, certificates, peers and crashes. rev is the
// revision at which nodes were read. It returns the flags of the nodes that have responded, by node.
func (d *doctor) checkConditions(ctx context.Context, nodes []cluster.Node, rev int64) map[string]map[string]string {
	caller, err := d.newCaller()
	if err != nil {
		d.addFinding("port", Unknown, "", "%v", err)
		return nil
	}
	conditions, errs := make([]node.Condition, len(nodes)), make([]error, len(nodes))
	server.CallEach(ctx, nodes, func(ctx context.Context, i int, n cluster.Node) {
		conditions[i], errs[i] = fetchCondition(ctx, caller, n)
	})
	flags, withoutAPI := map[string]map[string]string{}, map[string]bool{}
	for i, n := range nodes {
		if errs[i] != nil {
			withoutAPI[n.ID] = d.reportFailedCall(n, errs[i])
			continue
		}
		c := conditions[i]
		flags[n.ID] = c.Flags
		d.checkPort(n.ID, c)
		if !c.LackedCPU.IsZero() {
			d.addFinding("cpu", Warning, logs.CPURemedy, "node %s lacks CPU time: at %s, work waited for more than %s",
				n.ID, c.LackedCPU.UTC().Format("15:04:05 MST"), limit.LongCPUWait)
		}
	}
	d.checkNodeCertificates(nodes, conditions)
	d.checkPeers(nodes, conditions, withoutAPI)
	d.checkHistories(nodes, conditions, withoutAPI)
	if slices.ContainsFunc(nodes, func(n cluster.Node) bool { return !withoutAPI[n.ID] }) {
		d.checkCrashes(ctx, caller, nodes, conditions, rev)
	}
	return flags
}

// checkPort checks a node's open files, and the warnings of its HTTP port.
func (d *doctor) checkPort(id string, c node.Condition) {
	healthy := true
	if c.Limit > 0 && c.Open*100 >= c.Limit*filesWarningPercent {
		healthy = false
		d.addFinding("descriptors", Warning, "raise its limit (ulimit -n, LimitNOFILE=), or add a node", "node %s has %d files open, and its limit is %d", id, c.Open, c.Limit)
	}
	for _, w := range c.Warnings {
		healthy = false
		d.addFinding("port", Warning, "", "node %s: %s", id, w)
	}
	if healthy {
		d.addFinding("port", OK, "", "node %s responds, and has %d files open of %d", id, c.Open, c.Limit)
	}
}

// checkCrashes checks for crash loops. The nodes' in-memory histories have only the crashes that another node has
// witnessed. Crashes of a sole node, or of all nodes together, are read from etcd's history up to rev.
func (d *doctor) checkCrashes(ctx context.Context, caller *server.Caller, nodes []cluster.Node, conditions []node.Condition, rev int64) {
	witnessed := server.ReadCrashHistory(ctx, caller, nodes)
	if witnessed.Began.IsZero() {
		d.addFinding("crashes", Unknown, "", "no node returned its history")
		return
	}
	before, counter := len(d.findings), witnessed.ReplayCrashes()
	counts, lastCauses := counter.CountCrashes(time.Now()), map[string]string{}
	for _, e := range witnessed.Entries {
		if e.IsCrash() {
			lastCauses[e.Node] = e.Why
		}
	}
	for i, n := range nodes {
		uptime := time.Duration(conditions[i].Uptime)
		if uptime == 0 || time.Since(witnessed.Began) > crashloop.Window {
			continue
		}
		causes, err := d.etcd.PastCrashes(ctx, n, rev, crashloop.Window-uptime)
		if err != nil {
			d.addFinding("crashes", Unknown, "", "read past crashes of node %s: %v", n.ID, err)
			break
		}
		if len(causes) > counts[n.ID] {
			counts[n.ID], lastCauses[n.ID] = len(causes), causes[0]
		}
	}
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		if counts[id] >= crashloop.Threshold {
			d.addFinding("crashes", Warning, "read the node's log before each restart, and check its memory limit",
				"node %s is in a crash loop: %d crashes in %.0f minutes; last cause: %s", id, counts[id], crashloop.Window.Minutes(), cmp.Or(lastCauses[id], "unknown"))
		}
	}
	for _, n := range nodes {
		if err := counter.ExplainWait(n.ID, time.Now()); err != nil {
			d.addFinding("crashes", Warning, "after a repair, a graceful restart of the node ends the wait", "%v", err)
		}
	}
	if len(d.findings) == before {
		d.addFinding("crashes", OK, "", "no node is in a crash loop")
	}
}
