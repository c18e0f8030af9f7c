//go:build linux

package campaign

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/recorder"
)

const (
	nodeCount   = 5
	memberCount = 3
	resources   = 50 // permanent resources
)

// config configures a campaign.
type config struct {
	program  string // path of the drm binary
	dir      string // for logs
	seed     uint64
	duration time.Duration // how long to run rounds; 0: one deck
	only     []string      // the deck's faults, with repeats; empty: each fault once
	losses   int           // stop after this many machine losses; 0: use duration
	ttl      time.Duration // of the nodes
	// lenient suits a busy machine: time limits are multiplied by lenientFactor, and a fault may have no effect or be
	// left out.
	lenient bool
}

// shortSeed schedules all faults in fourteen rounds, which is the minimum.
const shortSeed = 2

// shortConfig is the default campaign: one quick round with a node fault and an etcd fault. It steps no clock, so it
// needs no C compiler.
var shortConfig = config{
	seed: shortSeed, only: []string{"worker killed", "etcd leader killed"},
	ttl: 20 * time.Second, lenient: true,
}

// lenientFactor multiplies the time limits of a lenient campaign.
const lenientFactor = 10

// scaleLimit returns the time that the campaign allows for one of the documented limits.
func (s config) scaleLimit(limit time.Duration) time.Duration {
	if s.lenient {
		return limit * lenientFactor
	}
	return limit
}

// campaign holds a cluster, its environment, and the observations of it. Call its methods only from the test's
// goroutine.
type campaign struct {
	config
	*checker
	t   testing.TB
	ctx context.Context

	network    *network // nil without network namespaces
	disks      *disks   // nil if disks can't be throttled
	etcd       *etcdtest.Cluster
	memberIDs  []uint64           // by member index
	clients    []*clientv3.Client // one for each member
	memberDown map[int]bool       // members that are frozen or killed
	rec        *recorder.Server
	fleet      *fleet.Fleet
	nodes      [nodeCount]*fleet.Node // the current process of each node
	clocks     []clock
	claims     *keyWatch
	nodeKeys   *keyWatch
	specs      *keyWatch
	polls      *pollServer
	webPage    *openWebPage // nil without a browser

	stopContenders func()

	unreachable  map[string]bool         // nodes that are frozen or cut off
	outages      map[string][]interval   // when each node was unreachable
	ownOps       map[string][]*operation // the campaign's own operations on claims
	wrongSince   map[string]time.Time    // when each mismatched resource was last correct
	checkedAt    time.Time               // time of the last convergence check
	clockStepped map[string]bool         // nodes whose wall clocks are wrong
	endedCrashes map[string]int          // each node's crashes when endCrashLoops last restarted it
	ineffective  []string                // the faults of the current round that have had no effect
	etcdFull     bool                    // the alarm NOSPACE is raised
	disksSlow    bool                    // etcd's disks are throttled
	compactedAt  int64                   // the revision of the last compaction
	blackouts    []interval              // when no resource ran, in this round
	leaks        leakDetector
	report       report
	began        time.Time
}

// startCampaign starts the network, etcd, the recorder and the nodes, and waits until all resources are held.
func startCampaign(t testing.TB, s config) *campaign {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	c := &campaign{
		config: s, checker: newChecker(), t: t, ctx: ctx, memberDown: map[int]bool{}, unreachable: map[string]bool{}, outages: map[string][]interval{},
		ownOps: map[string][]*operation{}, wrongSince: map[string]time.Time{}, clockStepped: map[string]bool{},
		endedCrashes: map[string]int{}, report: report{}, began: time.Now(),
	}
	ip := c.setUpNetwork()
	c.startEtcd()
	var err error
	c.rec, err = recorder.Start(ip)
	c.must(err)
	t.Cleanup(c.rec.Close)
	if c.network != nil {
		c.rec.SetClientCheck(c.isOpenAtNode)
	}
	c.startFleet()
	c.startContenders()
	c.startPolls(ip)
	c.openWebPage()
	c.must(c.putResources(c.baseResources(), ""))
	c.must(c.requireConverged("the start", time.Now(), boundRejoin))
	c.must(c.leaks.measureLoaded(c))
	return c
}

// setUpNetwork creates the network namespaces of the nodes and of etcd's members if possible, and returns the IP on
// which the recorder must listen.
func (c *campaign) setUpNetwork() (ip string) {
	if missing := missingNetworkTools(); len(missing) > 0 {
		c.logf("NO NETWORK NAMESPACE, so no packets are dropped; it needs %v", missing)
		return "127.0.0.1"
	}
	var err error
	c.network, err = newNetwork(nodeCount + memberCount)
	if err != nil {
		c.logf("NO NETWORK NAMESPACE, so no packets are dropped: %v", err)
		return "127.0.0.1"
	}
	c.t.Cleanup(func() { c.must(c.network.close()) })
	return hostIP
}

// placeMembers returns a host for each member of etcd, in a network namespace of its own if there is a network.
func (c *campaign) placeMembers() []etcdtest.Host {
	if c.network == nil {
		return etcdtest.LocalHosts(c.t, memberCount)
	}
	hosts := make([]etcdtest.Host, memberCount)
	for i := range hosts {
		machine := memberMachine(i)
		hosts[i] = etcdtest.Host{
			ClientAddress: machineIP(machine) + ":2379", PeerAddress: machineIP(machine) + ":2380",
			Prepare: func(cmd *exec.Cmd) { c.network.prepare(machine, cmd) },
		}
	}
	return hosts
}

// memberMachine returns the number in the network of the machine that runs the etcd member with the given index.
func memberMachine(member int) int { return nodeCount + 1 + member }

// peerMachines returns the machines of all etcd members except the given one.
func peerMachines(member int) []int {
	return []int{memberMachine((member + 1) % memberCount), memberMachine((member + 2) % memberCount)}
}

// startEtcd starts the members, with a client for each.
func (c *campaign) startEtcd() {
	var err error
	c.disks, err = newDisks(c.dir, memberCount)
	if err != nil {
		c.logf("NO DISK IS SLOWED DOWN: %v", err)
	} else {
		c.t.Cleanup(func() { c.must(c.disks.close()) })
	}
	c.etcd = etcdtest.ProcessesOn(c.t, c.placeMembers(), "--heartbeat-interval=100", "--election-timeout=1000", "--unsafe-no-fsync=false")
	for _, m := range c.etcd.Members {
		client := etcdtest.Client(c.t, []string{m.Endpoint})
		status, err := client.Status(c.ctx, m.Endpoint)
		c.must(err)
		c.memberIDs, c.clients = append(c.memberIDs, status.Header.MemberId), append(c.clients, client)
	}
}

// startFleet starts the watches and the nodes, and measures their base usage.
func (c *campaign) startFleet() {
	for i := range nodeCount {
		clock, err := newClock(filepath.Join(c.dir, nodeID(i+1)+".clock"))
		c.must(err)
		c.clocks = append(c.clocks, clock)
	}
	access := filepath.Join(c.dir, "access") // a node in a namespace has no local clients
	c.must(os.WriteFile(access, []byte("anonymous read\nnodes operate token-of-the-nodes\n"), 0o600))
	var err error
	c.fleet, err = fleet.New(fleet.Config{
		Program: c.program, Dir: c.dir, Client: c.clients[0], Prefix: "/drm/", Endpoints: c.etcd.Endpoints(),
		Flags:   []string{"--ttl=" + c.ttl.String(), "--log-format=json", "--egress-allow-private", "--access-file=" + access},
		Prepare: c.prepareNode,
	})
	c.must(err)
	c.t.Cleanup(c.fleet.Close)
	response, err := c.clients[0].Get(c.ctx, "/", clientv3.WithCountOnly())
	c.must(err)
	c.claims = watchKeys(c.clients, c.fleet.Prefix+claimsPrefix, response.Header.Revision+1)
	c.t.Cleanup(c.claims.close)
	c.nodeKeys = watchKeys(c.clients, c.fleet.Prefix+cluster.NodePath(""), response.Header.Revision+1)
	c.t.Cleanup(c.nodeKeys.close)
	c.specs = watchKeys(c.clients, c.fleet.Prefix+"resources/", response.Header.Revision+1)
	c.t.Cleanup(c.specs.close)
	c.must(c.restartNodes())
	c.must(c.leaks.measureEmpty(c))
}

// prepareNode sets up cmd to run with the node's clock and in its network namespace.
func (c *campaign) prepareNode(node string, cmd *exec.Cmd) {
	i := nodeNumber(node)
	cmd.Env = append(cmd.Env, c.clocks[i-1].envVar(), lossyVariable+"="+c.lossyPath())
	if c.network != nil {
		cmd.Args = append(cmd.Args, "--listen="+machineIP(i)+":0")
		c.network.prepare(i, cmd)
	}
}

func nodeID(i int) string                     { return "n" + strconv.Itoa(i) }
func nodeNumber(node string) int              { i, _ := strconv.Atoi(node[1:]); return i }
func nextNode(i int) int                      { return i%nodeCount + 1 }
func resourceID(i int) string                 { return "r" + strconv.Itoa(i) }
func resourceKey(resource string) cluster.Key { return cluster.Key{Kind: "websocket", ID: resource} }

func (c *campaign) node(i int) *fleet.Node { return c.nodes[i-1] }

// baseResources returns the IDs of the permanent resources.
func (c *campaign) baseResources() []string {
	all := make([]string, resources)
	for i := range all {
		all[i] = resourceID(i)
	}
	return all
}

// logf logs a line, prefixed with the time since the campaign started.
func (c *campaign) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("%8.2fs  %s", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

func (c *campaign) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("%v\n%s", err, c.reproHint())
	}
}

// reproHint returns the command that repeats this schedule, and the log directory.
func (c *campaign) reproHint() string {
	flags := fmt.Sprint("-campaign.seed ", c.seed)
	switch {
	case c.losses > 0:
		flags += fmt.Sprint(" -campaign.losses ", c.losses)
	case c.duration > 0:
		flags += " -campaign " + c.duration.String()
	}
	if c.only != nil {
		flags += fmt.Sprintf(" -campaign.only %q", strings.Join(c.only, ","))
	}
	if c.lenient {
		flags += " -campaign.lenient"
	}
	return fmt.Sprintf("again: go test -tags e2e ./test/campaign -run 'TestCampaign$' -v -count=1 -timeout 0 -args %s\nlogs: %s", flags, c.dir)
}

const (
	attemptTimeout = 10 * time.Second // for one attempt of an etcd request
	retryTimeout   = 3 * time.Minute  // for all attempts
)

// retry calls do with each healthy member's client in turn, until it succeeds or retryTimeout has passed.
func retry[T any](c *campaign, do func(context.Context, *clientv3.Client) (T, error)) (value T, err error) {
	deadline := time.Now().Add(retryTimeout)
	for i := 0; ; i++ {
		if member := i % memberCount; !c.memberDown[member] {
			ctx, cancel := context.WithTimeout(c.ctx, attemptTimeout)
			value, err = do(ctx, c.clients[member])
			cancel()
			if err == nil {
				return value, nil
			}
		}
		if time.Now().After(deadline) {
			return value, err
		}
		c.pollDelay()
	}
}

// retryOnFleet is like retry, for requests that go through c.fleet.
func (c *campaign) retryOnFleet(do func(context.Context) error) error {
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (struct{}, error) {
		c.fleet.Client = client
		return struct{}{}, do(ctx)
	})
	return err
}

// putResources creates or updates websocket resources, with more appended to each spec. They ping often, which exposes
// a runner that should be silent. They never time out, so only the cluster closes a connection.
func (c *campaign) putResources(ids []string, more string) error {
	specs := map[string]string{}
	for _, id := range ids {
		specs[cluster.ResourcePath(resourceKey(id))] = fmt.Sprintf(
			`{"url": %q, "ping": {"interval": "500ms", "timeout": "1h"}, "reconnect": {"initial": "100ms", "max": "1s"}%s}`, c.rec.URL(id), more)
	}
	return c.retryOnFleet(func(ctx context.Context) error { return c.fleet.PutAll(ctx, specs) })
}

// removeResources deletes the websocket resources with the given IDs.
func (c *campaign) removeResources(ids []string) error {
	return c.retryOnFleet(func(ctx context.Context) error {
		for len(ids) > 0 {
			n := min(len(ids), 100)
			ops := make([]clientv3.Op, n)
			for i, id := range ids[:n] {
				ops[i] = clientv3.OpDelete(c.fleet.Prefix + cluster.ResourcePath(resourceKey(id)))
			}
			if _, err := c.fleet.Client.Txn(ctx).Then(ops...).Commit(); err != nil {
				return fmt.Errorf("remove %d resources: %w", n, err)
			}
			ids = ids[n:]
		}
		return nil
	})
}

func (c *campaign) listClaims() (claims map[cluster.Key]fleet.Claim, err error) {
	err = c.retryOnFleet(func(ctx context.Context) (err error) {
		claims, err = c.fleet.Claims(ctx)
		return err
	})
	return claims, err
}

// revokeLease revokes a lease. It succeeds if the lease is already gone.
func (c *campaign) revokeLease(lease cluster.LeaseID) error {
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.LeaseTimeToLiveResponse, error) {
		_, revokeErr := client.Revoke(ctx, clientv3.LeaseID(lease))
		left, err := client.TimeToLive(ctx, clientv3.LeaseID(lease))
		if err == nil && left.TTL > 0 {
			err = fmt.Errorf("revoke lease %s: %w", lease, revokeErr)
		}
		return left, err
	})
	return err
}

// remainingTTL returns the time until a lease expires, or a negative duration if it is gone.
func (c *campaign) remainingTTL(lease cluster.LeaseID) (time.Duration, error) {
	left, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.LeaseTimeToLiveResponse, error) {
		return client.TimeToLive(ctx, clientv3.LeaseID(lease))
	})
	if err != nil {
		return 0, fmt.Errorf("read TTL of lease %s: %w", lease, err)
	}
	return time.Duration(left.TTL) * time.Second, nil
}

// isOpenAtNode reports whether a connection to the recorder is established in the node's own kernel.
func (c *campaign) isOpenAtNode(client netip.AddrPort) bool {
	return c.network.isOpen(client, netip.MustParseAddrPort(c.rec.Address()).Port())
}

// markUnreachable records that a node is frozen or cut off, so that its connections don't count as live.
func (c *campaign) markUnreachable(node string) {
	c.unreachable[node] = true
	c.outages[node] = append(c.outages[node], interval{from: time.Now()})
}

func (c *campaign) markReachable(node string) {
	delete(c.unreachable, node)
	c.outages[node][len(c.outages[node])-1].until = time.Now()
}

// openedDuringOutage reports whether conn was opened while its node was unreachable, or shortly after.
func (c *campaign) openedDuringOutage(conn recorder.Conn) bool {
	for _, cut := range c.outages[c.holder(conn.Resource, conn.Epoch)] {
		if conn.Opened.After(cut.from) && conn.Opened.Before(cut.until.Add(attemptTimeout)) {
			return true
		}
	}
	return false
}

func (c *campaign) holder(resource string, epoch int64) string {
	claim, _ := c.claims.find(resourceKey(resource).String(), epoch)
	return claim.node
}

// liveConns returns the connections that are open at both ends, except those of unreachable nodes.
func (c *campaign) liveConns() []recorder.Conn {
	var shown []recorder.Conn
	for _, conn := range c.rec.Alive() {
		if !c.unreachable[c.holder(conn.Resource, conn.Epoch)] {
			shown = append(shown, conn)
		}
	}
	return shown
}

// pollDelay waits 50 ms, the interval of all polling loops.
func (c *campaign) pollDelay() {
	timer := time.NewTimer(50 * time.Millisecond)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.ctx.Done():
	}
}
