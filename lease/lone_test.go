package lease

import (
	"bytes"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// startPackaged returns the endpoint of an etcd that has started with a package's peer URL, from which its IDs follow.
func startPackaged(t *testing.T, name string) string {
	const peer = "http://localhost:2380" // is only advertised
	flags := []string{"--name=" + name, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=" + name + "=" + peer, "--bcrypt-cost=4"}
	return etcdtest.Processes(t, 1, flags...).Members[0].Endpoint
}

// hideFromPeers returns a flag that keeps a member's former peers from reaching it. Their messages can make it panic.
func hideFromPeers(t *testing.T) string {
	return "--listen-peer-urls=http://" + ports.Take(t, "127.0.0.1")
}

// requireOneClusterID fails the test unless all endpoints have the same cluster ID.
func requireOneClusterID(t *testing.T, endpoints ...string) {
	t.Helper()
	ids := map[uint64]bool{}
	for _, endpoint := range endpoints {
		header, err := fetchLocalHeader(testContext(t), etcdtest.Client(t, []string{endpoint}).ActiveConnection())
		if err != nil {
			t.Fatal(err)
		}
		ids[header.ClusterId] = true
	}
	if len(ids) != 1 {
		t.Fatalf("the cluster IDs are %v; want one", ids)
	}
}

// warningLog collects the warnings of stores.
type warningLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *warningLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *warningLog) configure(c *Config) {
	c.Log = slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (l *warningLog) requireNone(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.text.Len() > 0 {
		t.Errorf("want no warning, got:\n%s", &l.text)
	}
}

// awaitStatus waits until the member with index i serves s.
func awaitStatus(t *testing.T, s *Store, i int) {
	t.Helper()
	m := s.currentMembers()[i]
	wait.Until(t, m.endpoint+" to be used", func() bool {
		_, err := m.fetchStatus(testContext(t))
		return err == nil
	})
}

// growCluster returns a cluster that began with one member, and has n.
func growCluster(t *testing.T, n int) *etcdtest.Cluster {
	t.Helper()
	etcd := etcdtest.Processes(t, 1, "--strict-reconfig-check=false")
	for range n - 1 {
		etcd.Add(t, false).WaitReady()
	}
	return etcd
}

func TestLoneMembersWithOneClusterIDAreATie(t *testing.T) {
	t.Parallel()
	for name, needsLogin := range map[string]bool{"open": false, "a login": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := startPackaged(t, "a"), startPackaged(t, "b")
			if requireOneClusterID(t, a, b); needsLogin {
				enableAuth(t, []string{a})
				enableAuth(t, []string{b})
			}
			s := open(t, []string{a, b}, waitForBallots, withUser("drm", "pass"))
			_, checkErr := s.Check(testContext(t))
			_, grantErr := s.Grant(testContext(t), 1<<16, time.Hour)
			for _, err := range []error{checkErr, grantErr} {
				wantErrorContains(t, err, "none has a majority", "only member: a at", "only member: b at", a, b)
			}

			twice := open(t, []string{a, newProxy(t, a).Endpoint}, waitForBallots, withUser("drm", "pass"))
			commit(t, twice, put("claims/a/1"))
		})
	}
}

// The store begins while the cluster has one member. That member then comes back empty, as it first started.
func TestAWipedFirstMemberIsForeign(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := growCluster(t, 1)
	early := open(t, etcd.Endpoints(), waitForBallots, func(c *Config) { c.TendEvery = 100 * time.Millisecond })
	grant(t, early, 1<<16, time.Hour)
	etcd.Add(t, false).WaitReady()
	etcd.Add(t, false).WaitReady()
	wait.Until(t, "the new members to be discovered", func() bool { return len(early.Endpoints()) == 3 })
	awaitStatus(t, early, 1)
	unaware := open(t, etcd.Endpoints(), waitForBallots)
	commit(t, unaware, put("claims/a/1"))

	etcd.Members[0].Kill()
	wiped := etcd.Members[0].StartEmpty(hideFromPeers(t))
	wiped.WaitReady()
	requireOneClusterID(t, etcd.Endpoints()...)
	etcd.Members[1].WaitReady()
	etcd.Members[2].WaitReady()
	for _, s := range []*Store{early, open(t, etcd.Endpoints(), waitForBallots)} {
		s.preferred.Store(s.currentMembers()[0])
		commit(t, s, cluster.Op{Path: "claims/a/1", Lease: 1 << 16})
		awaitReview(t, s, 0)
	}

	etcd.Members[1].Kill()
	etcd.Members[2].Kill()
	awaitReview(t, unaware, 0)
	if _, err := unaware.currentMembers()[0].fetchStatus(testContext(t)); !errors.Is(err, ErrClustersDiffer) {
		t.Errorf("while the other members are down, the wiped one's status: %v; want %v", err, ErrClustersDiffer)
	}
	requireUntouched(t, &etcdtest.Server{Endpoint: wiped.Endpoint})
}

// A member that is forced to start alone keeps the cluster ID and the data, while the others still have a quorum.
func TestAMemberThatIsForcedAloneIsForeign(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	forced := (etcd.Leader() + 1) % 3
	running := open(t, etcd.Endpoints(), waitForBallots)
	commit(t, running, put("claims/a/1"))
	etcd.Members[forced].WaitReady()
	etcd.Members[forced].Reconfigure("--force-new-cluster", hideFromPeers(t))
	requireOneClusterID(t, etcd.Endpoints()...)
	for _, s := range []*Store{running, open(t, etcd.Endpoints(), waitForBallots)} {
		if err := s.awaitChoice(testContext(t)); err != nil {
			t.Fatal(err)
		}
		if awaitReview(t, s, forced); s.choice.cluster.Load().lone != "" {
			t.Errorf("the store uses %s; want the two other members", s.choice.cluster.Load())
		}
	}

	// The last of the others is in the state of a member that has been removed, and hasn't noticed.
	etcd.Members[(forced+1)%3].Kill()
	alone := open(t, []string{etcd.Members[forced].Endpoint})
	commit(t, alone, put("claims/a/2"))
	starting := open(t, etcd.Endpoints(), waitForBallots)
	last := starting.currentMembers()[(forced+2)%3].requests
	wait.Until(t, "the last member to lose its leader", func() bool {
		conn := last.acquire()
		defer last.release(conn)
		return errors.Is(last.member.ping(testContext(t), conn), rpctypes.ErrNoLeader)
	})
	if err := starting.awaitChoice(testContext(t)); err != nil || starting.choice.cluster.Load().lone == "" {
		t.Errorf("the store uses %v, %v; want the member that has a quorum", starting.choice.cluster.Load(), err)
	}
}

// A removed member runs for another second, and lists others than the member that remains.
func TestAClusterThatShrinksToOneMemberAndGrowsStaysTheSame(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd, log := growCluster(t, 2), &warningLog{}
	running := open(t, etcd.Endpoints(), waitForBallots, log.configure)
	f := follow(t, running)
	f.readToRevision(commit(t, running, put("claims/a/1")).Rev)
	awaitStatus(t, running, 1)

	removed := etcd.Members[1]
	status, err := running.currentMembers()[1].fetchStatus(testContext(t))
	if err == nil {
		_, err = etcdtest.Client(t, etcd.Endpoints()[:1]).MemberRemove(testContext(t), status.Header.MemberId)
	}
	if err != nil {
		t.Fatal(err)
	}
	starting := open(t, etcd.Endpoints(), waitForBallots, log.configure)
	if _, err := starting.Check(testContext(t)); err != nil {
		t.Errorf("check after a removal: %v", err)
	}
	removed.Kill()
	etcd.Members = etcd.Members[:1]
	etcd.Members[0].Reconfigure()
	awaitStatus(t, running, 0)
	f.readToRevision(commit(t, running, put("claims/a/2")).Rev)

	etcd.Add(t, false).WaitReady()
	for _, s := range []*Store{running, starting} {
		if err := s.Reload(Config{Endpoints: etcd.Endpoints()}); err != nil {
			t.Fatal(err)
		}
		awaitStatus(t, s, 2)
		awaitStatus(t, s, 0)
		f.readToRevision(commit(t, s, put("claims/a/3")).Rev)
	}
	log.requireNone(t)
}

func TestALoneMemberMayChangeItsAdvertisedAddress(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd, log := growCluster(t, 1), &warningLog{}
	only := etcd.Members[0]
	stores := []*Store{
		open(t, etcd.Endpoints(), waitForBallots, log.configure),
		open(t, []string{only.Endpoint, newProxy(t, only.Endpoint).Endpoint}, waitForBallots, log.configure),
	}
	var follows []*followRun
	for _, s := range stores {
		f := follow(t, s)
		f.readToRevision(commit(t, s, put("claims/a/1")).Rev)
		follows = append(follows, f)
	}
	only.Reconfigure("--advertise-client-urls=http://127.0.0.2:2379")
	for i, s := range stores {
		awaitStatus(t, s, 0)
		follows[i].readToRevision(commit(t, s, put("claims/a/2")).Rev)
	}
	log.requireNone(t)
}
