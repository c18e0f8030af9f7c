//go:build linux

package campaign

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/recorder"
	"github.com/drm-cluster/drm/internal/testing/servertest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

const (
	eventNodes     = 3
	eventResources = 12
)

// eventCluster is the cluster for one ordinary event. Each event needs an etcd with its own settings.
type eventCluster struct {
	t      testing.TB
	dir    string
	ttl    time.Duration
	etcd   *etcdtest.Cluster
	client *clientv3.Client
	rec    *recorder.Server

	// Fields that ordinaryEvent.prepare may change.
	endpoints []string    // passed to the nodes
	flags     []string    // of the nodes
	hosts     string      // the nodes' /etc/hosts; empty: the machine's
	relays    []*cpuRelay // in front of the members

	lag atomic.Pointer[peerLag] // for the proxies of relayPeers; nil while no member lags
}

// runOrdinaryEvent runs an event on a new cluster, and returns an error if a connection was closed.
func runOrdinaryEvent(t testing.TB, program string, event ordinaryEvent, ttl time.Duration) error {
	t.Helper()
	s := &eventCluster{t: t, dir: t.TempDir(), ttl: ttl, flags: []string{fleet.WaitForEtcdFlag, "--ttl=" + ttl.String()}}
	if os.Getenv(insideVariable) != "" {
		s.must(runCommands("ip", "link set lo up"))
	} else if event.needsNetwork {
		t.Skipf("LEFT OUT: it needs a network namespace, which requires %v", missingNetworkTools())
	}
	var err error
	s.rec, err = recorder.Start("127.0.0.1")
	s.must(err)
	t.Cleanup(s.rec.Close)
	s.etcd = etcdtest.Processes(t, memberCount, event.etcdFlags...)
	s.endpoints, s.client = s.etcd.Endpoints(), etcdtest.Client(t, s.etcd.Endpoints())
	for i := range eventResources {
		_, err := s.client.Put(t.Context(), "/drm/"+cluster.ResourcePath(resourceKey(resourceID(i))), fmt.Sprintf(`{"url": %q}`, s.rec.URL(resourceID(i))))
		s.must(err)
	}
	if event.prepare != nil {
		event.prepare(s)
	}
	nodes := s.startNodes(program)
	defer nodes.Close()

	began := time.Now()
	event.run(s)
	s.pause(ttl / 2) // the trust window of a node that has not recovered ends by then
	closed := 0
	for _, conn := range s.rec.Record().Conns {
		if conn.Closed.After(began) {
			closed++
		}
	}
	if closed > 0 {
		return fmt.Errorf("%d connections were closed; the log of one node ends with:\n%s", closed, nodes.Nodes()[0].Tail())
	}
	return nil
}

// startNodes starts the nodes, and waits until they hold all resources and have finished rebalancing.
func (s *eventCluster) startNodes(program string) *fleet.Fleet {
	nodes, err := fleet.New(fleet.Config{
		Program: program, Dir: s.dir, Client: s.client, Prefix: "/drm/", Endpoints: s.endpoints, Flags: s.flags, Prepare: s.mountHosts,
	})
	s.must(err)
	s.t.Cleanup(nodes.Close)
	for i := range eventNodes {
		_, err := nodes.Launch(nodeID(i+1), "--log-level=info")
		s.must(err)
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), retryTimeout)
	defer cancel()
	if !wait.Poll(ctx, func() bool { return s.isBalanced(ctx, nodes) }) {
		s.t.Fatalf("the nodes did not reach their shares in %v", retryTimeout)
	}
	for ever := -1; ever != s.rec.Record().Ever; s.pause(3 * time.Second) {
		s.must(s.rec.Wait(ctx, func(r recorder.Record) bool { return r.Held == eventResources }))
		ever = s.rec.Record().Ever
	}
	return nodes
}

// isBalanced reports whether every node holds its share. It fails the test if ctx has ended.
func (s *eventCluster) isBalanced(ctx context.Context, nodes *fleet.Fleet) bool {
	byNode, err := nodes.CountClaims(ctx)
	s.must(err)
	counts := slices.Collect(maps.Values(byNode))
	return len(counts) == eventNodes && slices.Max(counts)-slices.Min(counts) <= 1
}

func (s *eventCluster) clientOf(m *etcdtest.Member) *clientv3.Client {
	return etcdtest.Client(s.t, []string{m.Endpoint})
}

// pause sleeps for d, and fails the test if its context ends first.
func (s *eventCluster) pause(d time.Duration) { s.must(times.Sleep(s.t.Context(), d)) }

func (s *eventCluster) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// ordinaryEvent is a routine event in a healthy etcd cluster. It must not close any connection.
type ordinaryEvent struct {
	name        string
	description string
	// etcdFlags are added to the members' command lines.
	etcdFlags []string
	// prepare, if not nil, adjusts the cluster before its nodes start.
	prepare func(*eventCluster)
	// run causes the event, and returns when it has ended.
	run func(*eventCluster)
	// needsNetwork is set if the event needs root and a network namespace.
	needsNetwork bool
}

func ordinaryEvents() []ordinaryEvent {
	return []ordinaryEvent{
		{
			name: "network blip", description: "etcd requires authentication, and all its client packets are dropped for 3.2 s, three times",
			prepare: (*eventCluster).requireLogin, needsNetwork: true,
			run: func(s *eventCluster) { s.filterClients("drop", 3200*time.Millisecond) },
		},
		{
			name: "connections refused", description: "all connections to etcd are reset and refused for 3 s, three times",
			needsNetwork: true,
			run:          func(s *eventCluster) { s.filterClients("reject with tcp reset", 3*time.Second) },
		},
		{
			name: "stall with expensive handshakes", description: "etcd requires TLS, and each new connection blocks a member for 66 ms, as if sixty nodes shared its core. " +
				"All members stall for a fifth of the TTL",
			prepare: (*eventCluster).requireExpensiveTLS, run: (*eventCluster).stallRelays,
		},
		{
			name: "etcd moves to new addresses", description: "each member restarts with the same host name and a new IP address, like a pod",
			prepare: (*eventCluster).useNames, run: (*eventCluster).rollToNewAddresses, needsNetwork: true,
		},
		{
			name: "follower frozen behind a load balancer", description: "HAProxy is the only endpoint, and each follower in turn gets SIGSTOP for longer than the TTL",
			prepare: (*eventCluster).useLoadBalancer, run: (*eventCluster).freezeFollowers,
		},
		{
			name: "lagging follower", description: "the follower with the most watches gets the leader's messages at a third of their pace, until it is more than a TTL behind",
			prepare: (*eventCluster).relayPeers, run: (*eventCluster).lagFollower,
		},
		{
			name: "leader lost with an election timeout of 2 s", description: "SIGSTOP to the leader; the nodes have raised their TTL to match",
			etcdFlags: []string{"--election-timeout=2000"}, run: (*eventCluster).freezeLeader,
		},
		{
			name: "leader lost with an election timeout of 5 s", description: "the same",
			etcdFlags: []string{"--election-timeout=5000"}, run: (*eventCluster).freezeLeader,
		},
		{
			name: "defragmentation", description: "each member is defragmented as a follower, while leases are being granted",
			run: (*eventCluster).defragmentFollowers,
		},
	}
}

// requireLogin turns authentication on, with a role on the prefix for the nodes.
func (s *eventCluster) requireLogin() {
	ctx, c := s.t.Context(), s.client
	keep := func(_ any, err error) { s.must(err) }
	for _, name := range []string{"root", "drm"} {
		keep(c.RoleAdd(ctx, name))
		keep(c.UserAdd(ctx, name, "password"))
		keep(c.UserGrantRole(ctx, name, name))
	}
	keep(c.RoleGrantPermission(ctx, "drm", "/drm/", clientv3.GetPrefixRangeEnd("/drm/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	keep(c.AuthEnable(ctx))
	s.client = etcdtest.Client(s.t, s.endpoints, func(config *clientv3.Config) { config.Username, config.Password = "drm", "password" })
	s.flags = append(s.flags, "--user=drm:password")
}

// filterClients applies an nft verdict to the traffic of etcd's clients three times, for length each, at different
// offsets from the renewals. The members still reach each other.
func (s *eventCluster) filterClients(verdict string, length time.Duration) {
	var clientPorts []string
	for _, endpoint := range s.etcd.Endpoints() {
		clientPorts = append(clientPorts, portOf(endpoint))
	}
	table, set := "inet clients"+clientPorts[0], "{ "+strings.Join(clientPorts, ", ")+" }"
	s.must(runCommands("nft", "add table "+table, "add chain "+table+" in { type filter hook input priority 0; }"))
	rules := fmt.Sprintf("add rule %s in tcp dport %s %s", table, set, verdict)
	if verdict == "drop" {
		rules += fmt.Sprintf(" ; add rule %s in tcp sport %s drop", table, set)
	}
	for i := range 3 {
		s.must(runCommands("nft", rules))
		s.pause(length)
		s.must(runCommands("nft", "flush table "+table))
		s.pause(2*time.Second + time.Duration(i)*170*time.Millisecond)
	}
}

func portOf(endpoint string) string { return endpoint[strings.LastIndex(endpoint, ":")+1:] }

// useNames gives the members host names, in a hosts file that only the nodes see.
func (s *eventCluster) useNames() {
	s.hosts = filepath.Join(s.dir, "hosts")
	s.writeHosts()
	for i, m := range s.etcd.Members {
		s.endpoints[i] = fmt.Sprintf("http://etcd-%d.etcd:%s", i, portOf(m.Endpoint))
		m.Reconfigure("--advertise-client-urls=" + s.endpoints[i])
	}
}

func (s *eventCluster) writeHosts() {
	hosts := "127.0.0.1 localhost\n"
	for i, m := range s.etcd.Members {
		ip, _, _ := net.SplitHostPort(strings.TrimPrefix(m.Endpoint, "http://"))
		hosts += fmt.Sprintf("%s etcd-%d.etcd\n", ip, i)
	}
	s.must(os.WriteFile(s.hosts, []byte(hosts), 0o644)) // write in place: the nodes have bind-mounted this file
}

// mountHosts makes cmd run with s.hosts as its /etc/hosts, if s.hosts is set.
func (s *eventCluster) mountHosts(_ string, cmd *exec.Cmd) {
	if s.hosts != "" {
		cmd.Args = append([]string{"unshare", "--mount", "sh", "-c", `mount --bind "$0" /etc/hosts && exec "$@"`, s.hosts}, cmd.Args...)
		cmd.Path, cmd.Err = exec.LookPath("unshare")
	}
}

// rollToNewAddresses restarts each member in turn on another IP, under the same host name.
func (s *eventCluster) rollToNewAddresses() {
	for _, m := range s.etcd.Members {
		m.Kill()
		s.pause(2 * time.Second)
		m.Endpoint = "http://127.0.0.2:" + portOf(m.Endpoint)
		s.writeHosts()
		m.Reconfigure("--listen-client-urls=" + m.Endpoint)
		s.pause(4 * time.Second)
	}
}

// useLoadBalancer puts HAProxy in front of the members, which then advertise only its address. HAProxy sends no new
// connections to an unresponsive member, but leaves existing ones open.
func (s *eventCluster) useLoadBalancer() {
	address := ports.Take(s.t, "127.0.0.1")
	config := "defaults\n mode tcp\n timeout connect 1s\n timeout client 1h\n timeout server 1h\n" +
		"listen etcd\n bind " + address + "\n balance roundrobin\n option httpchk GET /version\n"
	for i, m := range s.etcd.Members {
		m.Reconfigure("--advertise-client-urls=http://" + address)
		config += fmt.Sprintf(" server m%d %s check inter 2s fall 2\n", i, strings.TrimPrefix(m.Endpoint, "http://"))
	}
	path := filepath.Join(s.dir, "haproxy.cfg")
	s.must(os.WriteFile(path, []byte(config), 0o644))
	haproxy := exec.CommandContext(s.t.Context(), servertest.FindProgram(s.t, "haproxy", "haproxy"), "-db", "-f", path)
	s.must(haproxy.Start())
	s.t.Cleanup(func() { _ = haproxy.Wait() }) // killed by the test's context
	s.endpoints = []string{"http://" + address}
}

// freezeFollowers stops each follower in turn for longer than the TTL.
func (s *eventCluster) freezeFollowers() {
	leader := s.etcd.Leader()
	for i, m := range s.etcd.Members {
		if i != leader {
			m.Stop()
			s.pause(s.ttl + time.Second)
			m.Cont()
			m.WaitReady()
		}
	}
}

// freezeLeader stops the leader with SIGSTOP, and waits until the other members have elected a new one. A split vote
// doubles that wait and is no ordinary event, so it skips the test.
func (s *eventCluster) freezeLeader() {
	leader := s.etcd.Leader()
	follower := s.etcd.Members[(leader+1)%memberCount]
	before := s.readRaftTerm(follower)
	s.etcd.Members[leader].Stop()
	follower.WaitReady()
	if rounds := s.readRaftTerm(follower) - before; rounds > 1 {
		s.t.Skipf("LEFT OUT: etcd's election took %d rounds", rounds)
	}
}

func (s *eventCluster) readRaftTerm(m *etcdtest.Member) uint64 {
	status, err := s.clientOf(m).Status(s.t.Context(), m.Endpoint)
	s.must(err)
	return status.RaftTerm
}

// defragmentFollowers defragments each member while it is a follower, as docs/etcd.md recommends, under a load of lease
// grants.
func (s *eventCluster) defragmentFollowers() {
	ctx, stop := context.WithCancel(s.t.Context())
	granting := make(chan struct{})
	go func() {
		defer close(granting)
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			_, _ = s.client.Grant(ctx, 5) // only load, so failures don't matter
		}
	}()
	for i, m := range s.etcd.Members {
		s.moveLeadershipFrom(i)
		_, err := s.client.Defragment(ctx, m.Endpoint)
		s.must(err)
	}
	stop()
	<-granting
}

// moveLeadershipFrom makes the next member the leader if the member with index i leads.
func (s *eventCluster) moveLeadershipFrom(i int) {
	if s.etcd.Leader() == i {
		next, err := s.client.Status(s.t.Context(), s.etcd.Members[(i+1)%memberCount].Endpoint)
		s.must(err)
		_, err = s.clientOf(s.etcd.Members[i]).MoveLeader(s.t.Context(), next.Header.MemberId)
		s.must(err)
	}
}
