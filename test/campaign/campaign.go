//go:build linux

package campaign

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/fleet"
	"github.com/drm-cluster/drm/test/recorder"
)

const (
	nodeCount   = 5
	memberCount = 3
	resources   = 50 // that are there all the time
)

// config say what a campaign is to be.
type config struct {
	program  string // drm, as build returned it
	dir      string // for logs
	seed     uint64
	duration time.Duration // hands are dealt for this long; 0: one deck
	only     []string      // the faults to make, as often as they are named; none: all, once
	losses   int           // machines to lose before it ends; 0: it goes by time, or by the deck
	ttl      time.Duration // of the nodes
	// boundFactor is how many times as long as it should all may take to be held again. Only who asks for a campaign, on a
	// machine that has time for it, wants to hear that it took too long.
	boundFactor time.Duration
}

// campaign is a cluster, all that surrounds it, and what was seen of it. Its methods are for the test's goroutine.
type campaign struct {
	config
	*checker
	t   testing.TB
	ctx context.Context

	network    *network // nil where there is none
	disks      *disks   // nil where they can't be slowed down
	etcd       *etcdtest.Cluster
	memberIDs  []uint64           // of the members
	clients    []*clientv3.Client // one for each member
	memberDown map[int]bool       // members that don't answer
	rec        *recorder.Server
	fleet      *fleet.Fleet
	nodes      [nodeCount]*fleet.Node // as they run now
	clocks     []clock
	watch      *claimWatch

	stopContenders func()

	unreachable map[string]bool         // nodes that are frozen or cut off
	outages     map[string][]interval   // when nodes were
	ownOps      map[string][]*operation // what the campaign itself did to claims
	wrongSince  map[string]time.Time    // when each resource that isn't held as it should be last was
	checkedAt   time.Time               // when that was last looked at
	leaks       leakDetector
	report      report
	began       time.Time
}

// startCampaign brings everything up, with all resources held.
func startCampaign(t testing.TB, s config) *campaign {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	c := &campaign{
		config: s, checker: newChecker(), t: t, ctx: ctx, memberDown: map[int]bool{}, unreachable: map[string]bool{}, outages: map[string][]interval{},
		ownOps: map[string][]*operation{}, wrongSince: map[string]time.Time{}, report: report{}, began: time.Now(),
	}
	ip := c.setUpNetwork()
	c.startEtcd(ip)
	var err error
	c.rec, err = recorder.Start(ip)
	c.must(err)
	t.Cleanup(c.rec.Close)
	if c.network != nil {
		c.rec.Ask(c.isOpenAtNode)
	}
	c.startFleet()
	c.startContenders()
	c.must(c.putResources(c.baseResources(), ""))
	c.must(c.requireConverged("the start", time.Now(), 0, boundRejoin))
	c.must(c.leaks.measureLoaded(c))
	return c
}

// setUpNetwork lays the network, where one can be had, and returns where to listen.
func (c *campaign) setUpNetwork() (ip string) {
	if missing := missingNetworkTools(); len(missing) > 0 {
		c.logf("NO NETWORK OF ITS OWN, so no packets are dropped; it needs %v", missing)
		return "127.0.0.1"
	}
	var err error
	c.network, err = newNetwork(nodeCount)
	if err != nil {
		c.logf("NO NETWORK OF ITS OWN, so no packets are dropped: %v", err)
		return "127.0.0.1"
	}
	c.t.Cleanup(func() { c.must(c.network.close()) })
	return hostIP
}

func (c *campaign) startEtcd(ip string) {
	var err error
	c.disks, err = newDisks(c.dir, memberCount)
	if err != nil {
		c.logf("NO DISK IS SLOWED DOWN: %v", err)
	} else {
		c.t.Cleanup(func() { c.must(c.disks.close()) })
	}
	c.etcd = etcdtest.ProcessesOn(c.t, ip, memberCount, "--heartbeat-interval=100", "--election-timeout=1000", "--unsafe-no-fsync=false")
	for _, m := range c.etcd.Members {
		client := etcdtest.Client(c.t, []string{m.Endpoint})
		status, err := client.Status(c.ctx, m.Endpoint)
		c.must(err)
		c.memberIDs, c.clients = append(c.memberIDs, status.Header.MemberId), append(c.clients, client)
	}
}

func (c *campaign) startFleet() {
	for i := range nodeCount {
		clock, err := newClock(filepath.Join(c.dir, nodeID(i+1)+".clock"))
		c.must(err)
		c.clocks = append(c.clocks, clock)
	}
	var err error
	c.fleet, err = fleet.New(fleet.Config{
		Program: c.program, Dir: c.dir, Client: c.clients[0], Prefix: "/drm/", Endpoints: c.etcd.Endpoints(),
		Flags:   []string{"--ttl=" + c.ttl.String(), "--log-format=json", "--egress-allow-private"},
		Prepare: c.prepareNode,
	})
	c.must(err)
	c.t.Cleanup(c.fleet.Close)
	response, err := c.clients[0].Get(c.ctx, "/", clientv3.WithCountOnly())
	c.must(err)
	c.watch = watchClaims(c.clients, c.fleet.Prefix, response.Header.Revision+1)
	c.t.Cleanup(c.watch.close)
	c.must(c.restartNodes())
	c.must(c.leaks.measureEmpty(c))
}

// prepareNode gives a node its clock and its end of the network.
func (c *campaign) prepareNode(node string, cmd *exec.Cmd) {
	i := nodeNumber(node)
	cmd.Env = append(cmd.Env, c.clocks[i-1].envVar())
	if c.network != nil {
		cmd.Args = append(cmd.Args, "--listen="+nodeIP(i)+":0")
		c.network.prepare(i, cmd)
	}
}

func nodeID(i int) string                     { return "n" + strconv.Itoa(i) }
func nodeNumber(node string) int              { i, _ := strconv.Atoi(node[1:]); return i }
func resourceID(i int) string                 { return "r" + strconv.Itoa(i) }
func resourceKey(resource string) cluster.Key { return cluster.Key{Kind: "websocket", ID: resource} }

func (c *campaign) node(i int) *fleet.Node { return c.nodes[i-1] }

// baseResources returns the resources that are there all the time.
func (c *campaign) baseResources() []string {
	all := make([]string, resources)
	for i := range all {
		all[i] = resourceID(i)
	}
	return all
}

// logf prints a line, with the time since the beginning.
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

// reproHint says how to run the same schedule again, and where the logs lie.
func (c *campaign) reproHint() string {
	length := ""
	switch {
	case c.losses > 0:
		length = fmt.Sprint(" -campaign.losses ", c.losses)
	case c.duration > 0:
		length = " -campaign " + c.duration.String()
	}
	return fmt.Sprintf("again: go test ./test/campaign -run 'TestCampaign$' -v -count=1 -timeout 0 -args%s -campaign.seed %d\nlogs: %s", length, c.seed, c.dir)
}

const (
	attemptTimeout = 10 * time.Second // for one attempt of an operator's request
	retryTimeout   = 3 * time.Minute  // for all
)

// retry does what an operator does, on one member that is well after the other, until it works.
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

// retryOnFleet is retried for what is done with a fleet.
func (c *campaign) retryOnFleet(do func(context.Context) error) error {
	_, err := retry(c, func(ctx context.Context, client *clientv3.Client) (struct{}, error) {
		c.fleet.Client = client
		return struct{}{}, do(ctx)
	})
	return err
}

// putResources puts resources, each with something more in its spec. They show life often, so that one that should be silent and
// isn't is found out, and give up on nothing by themselves: a connection that ends was ended by the cluster.
func (c *campaign) putResources(ids []string, more string) error {
	specs := map[string]string{}
	for _, id := range ids {
		specs[cluster.ResourcePath(resourceKey(id))] = fmt.Sprintf(
			`{"url": %q, "ping": {"interval": "500ms", "timeout": "1h"}, "reconnect": {"initial": "100ms", "max": "1s"}%s}`, c.rec.URL(id), more)
	}
	return c.retryOnFleet(func(ctx context.Context) error { return c.fleet.PutAll(ctx, specs) })
}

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

// revokeLease revokes a lease; one that is gone already is as good.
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

// remainingTTL returns how long etcd would still wait for a renewal of a lease; negative when it is gone.
func (c *campaign) remainingTTL(lease cluster.LeaseID) (time.Duration, error) {
	left, err := retry(c, func(ctx context.Context, client *clientv3.Client) (*clientv3.LeaseTimeToLiveResponse, error) {
		return client.TimeToLive(ctx, clientv3.LeaseID(lease))
	})
	if err != nil {
		return 0, fmt.Errorf("look at lease %s: %w", lease, err)
	}
	return time.Duration(left.TTL) * time.Second, nil
}

// isOpenAtNode asks the kernel at a node's end of a connection.
func (c *campaign) isOpenAtNode(client netip.AddrPort) bool {
	return c.network.isOpen(client, netip.MustParseAddrPort(c.rec.Address()).Port())
}

// markUnreachable has a node's connections not count as holding anything: it is frozen or cut off.
func (c *campaign) markUnreachable(node string) {
	c.unreachable[node] = true
	c.outages[node] = append(c.outages[node], interval{from: time.Now()})
}

func (c *campaign) markReachable(node string) {
	delete(c.unreachable, node)
	c.outages[node][len(c.outages[node])-1].until = time.Now()
}

// openedDuringOutage tells whether a connection came from a node that was cut off then, or had just been.
func (c *campaign) openedDuringOutage(conn recorder.Conn) bool {
	for _, cut := range c.outages[c.holder(conn.Resource, conn.Epoch)] {
		if conn.Opened.After(cut.from) && conn.Opened.Before(cut.until.Add(attemptTimeout)) {
			return true
		}
	}
	return false
}

func (c *campaign) holder(resource string, epoch int64) string {
	return c.watch.holder(resourceKey(resource).String(), epoch)
}

// liveConns returns the connections that are open at both ends, but for those of nodes that are hidden.
func (c *campaign) liveConns() []recorder.Conn {
	var shown []recorder.Conn
	for _, conn := range c.rec.Alive() {
		if !c.unreachable[c.holder(conn.Resource, conn.Epoch)] {
			shown = append(shown, conn)
		}
	}
	return shown
}

// pollDelay waits a moment before something is looked at again that tells of no change.
func (c *campaign) pollDelay() {
	timer := time.NewTimer(50 * time.Millisecond)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-c.ctx.Done():
	}
}
