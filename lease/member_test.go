package lease

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func withMonitoring(c *Config) { c.TendEvery = 50 * time.Millisecond }

func usesEndpoint(s *Store, endpoint string) bool {
	return slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return m.endpoint == endpoint })
}

// A store configured with one member's address keeps working when that member is replaced.
func TestStoreFollowsMembershipChanges(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 2, "--strict-reconfig-check=false")
	first, second := etcd.Members[0], etcd.Members[1]
	s := open(t, []string{first.Endpoint}, withMonitoring)
	grant(t, s, 1<<16, time.Minute)
	wait.Until(t, "the other member to be found", func() bool { return usesEndpoint(s, second.Endpoint) })

	client, ctx := etcdtest.Client(t, []string{second.Endpoint}), testContext(t)
	members, err := client.MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members.Members {
		if slices.Contains(m.ClientURLs, first.Endpoint) {
			wait.Until(t, "the first member to be removed", func() bool {
				_, err := client.MemberRemove(ctx, m.ID)
				// removed by an attempt that got no response
				return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
			})
		}
	}
	first.Kill()
	wait.Until(t, "a write to get through after the election", func() bool {
		_, err := s.Commit(testContext(t), []cluster.Op{put("claims/a/1")})
		return err == nil
	})
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
		t.Errorf("renew: %v, %v", acks, err)
	}

	third := etcd.Add(t, false)
	wait.Until(t, "the new member to be found", func() bool { return usesEndpoint(s, third.Endpoint) })
	if !usesEndpoint(s, first.Endpoint) {
		t.Error("an endpoint that the operator has named is asked no more")
	}
	if err := s.Reload(Config{Endpoints: []string{third.Endpoint}}); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the member that is gone to be forgotten", func() bool { return !usesEndpoint(s, first.Endpoint) })
	if !usesEndpoint(s, second.Endpoint) {
		t.Error("a member that etcd lists is asked no more")
	}
	commit(t, s, put("claims/a/2"))
}

// MemberURLs sends no request while the last member list is recent.
func TestMemberURLsReuseTheLastList(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints(), func(c *Config) { c.TendEvery = time.Hour })
	wait.Until(t, "the first poll", func() bool { return s.lastList.Load() != nil })
	e.Stop()
	if urls, err := s.MemberURLs(testContext(t)); err != nil || len(urls) != 2 {
		t.Errorf("the URLs are %q, %v; want a client and a peer URL from the last poll", urls, err)
	}
}

// The address that a member advertises may be unusable from here.
func TestUnreachableAdvertisedAddressIsSkipped(t *testing.T) {
	for _, c := range []struct {
		known, listed string
		may           bool
	}{
		{"http://127.0.0.1:1", "http://localhost:2379", true},
		{"http://10.0.0.1:2379", "http://localhost:2379", false}, // localhost is another machine here
		{"http://10.0.0.1:2379", "http://0.0.0.0:2379", false},
		{"http://10.0.0.1:2379", "http://[::1]:2379", false},
		{"http://10.0.0.1:2379", "http://10.0.0.2:2379", true},
		{"http://10.0.0.1:2379", "https://10.0.0.2:2379", false},
		{"10.0.0.1:2379", "http://etcd-2:2379", true},
		{"10.0.0.1:2379", "unix:///run/etcd", false},
	} {
		if may := open(t, []string{c.known}).isUsableEndpoint(c.listed); may != c.may {
			t.Errorf("knowing %s, %s may be asked: %v", c.known, c.listed, may)
		}
	}
}

// A learner among the endpoints causes only a warning, even if it is tried first.
func TestLearnerIsSkipped(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	learner := etcd.Add(t, true)
	s := open(t, []string{learner.Endpoint, etcd.Members[0].Endpoint})
	first := func() { s.preferred.Store(s.currentMembers()[0]) }
	first()
	warnings, err := s.Check(testContext(t))
	if err != nil || !slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, "is a learner") }) {
		t.Errorf("check: %q, %v; want a warning of the learner", warnings, err)
	}
	first()
	f := follow(t, s)
	f.readListing()
	first()
	f.readToRevision(commit(t, s, put("claims/a/1")).Rev)
	first()
	grant(t, s, 1<<16, time.Minute)
	first()
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != time.Minute {
		t.Errorf("renew: %v, %v", acks, err)
	}
}

func TestAGRPCProxyIsNamed(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 1)
	for endpoint, proxied := range map[string]bool{etcdtest.Proxy(t, etcd.Endpoints()): true, etcd.Members[0].Endpoint: false} {
		s := open(t, []string{endpoint})
		warnings, err := s.Check(testContext(t))
		if received := strings.Contains(strings.Join(warnings, " "), "is etcd's grpc-proxy"); err != nil || received != proxied {
			t.Errorf("%s: %q, %v", endpoint, warnings, err)
		}
		if working, _ := s.identifyMembers(testContext(t), s.currentMembers()); len(working) != 1 {
			t.Errorf("%s is not known to answer", endpoint)
		}
	}
}

func TestReloadRejectsUnusableSettings(t *testing.T) {
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	for words, c := range map[string]Config{
		"no endpoints": {}, "a restart": {Endpoints: []string{"https://127.0.0.1:1"}}, "host and port": {Endpoints: []string{"x"}},
	} {
		wantErrorContains(t, s.Reload(c), words, "the previous settings stay in use")
	}
	commit(t, s, put("claims/a/1"))
}

// One call of Renew gets past a frozen member, whether that is the follower that served the renewals or the leader.
// TestRenewalDelayWithSilentMembers checks how soon.
func TestAFrozenMemberDoesNotEndALease(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	s := open(t, etcd.Endpoints(), func(c *Config) { c.PingEvery = time.Hour }) // gRPC never notices the frozen member
	ids := []cluster.LeaseID{1 << 16, 1<<16 | 1, 1<<16 | 2}
	for _, id := range ids {
		grant(t, s, id, time.Hour)
	}
	for role, afterLeader := range map[string]int{"follower": 1, "leader": 0} {
		if _, err := renew(t, s, waitLimit, ids...); err != nil {
			t.Fatal(err)
		}
		frozen := (etcd.Leader() + afterLeader) % 3
		s.preferred.Store(s.currentMembers()[frozen])
		etcd.Members[frozen].Stop()
		began := Boottime()
		acks, err := renew(t, s, waitLimit, ids...)
		etcd.Members[frozen].Cont()
		etcd.Members[frozen].WaitReady()
		for _, id := range ids {
			if a := acks[id]; err != nil || a.TTL <= 0 || a.SentAt < began {
				t.Fatalf("%s frozen: lease %v got %+v, %v; want a renewal sent after %v", role, id, a, err, began)
			}
		}
	}
}

// lateLeaseServer ignores the renewals that arrive before respondsFrom, and confirms later ones.
type lateLeaseServer struct {
	pb.UnimplementedLeaseServer
	respondsFrom time.Time
}

func (s *lateLeaseServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := stream.Recv()
		if err == nil && !time.Now().Before(s.respondsFrom) {
			err = stream.Send(&pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{RaftTerm: 1}, ID: r.ID, TTL: 3600})
		}
		if err != nil {
			return err
		}
	}
}

// A silent follower delays a renewal by the hedge delay. A silent leader silences all members until the election, and
// then delays it by at most the resend interval, the pause between two attempts, and a hedge delay.
func TestRenewalDelayWithSilentMembers(t *testing.T) {
	for role, c := range map[string]struct{ election, within time.Duration }{
		"follower": {0, 150 * time.Millisecond},
		"leader":   {2 * time.Second, (2000 + 1000 + 150 + 150) * time.Millisecond},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			endpoints := []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"}
			listeners := map[string]*bufconn.Listener{}
			for i, silence := range []time.Duration{time.Hour, c.election, c.election} {
				listener, server := bufconn.Listen(1<<16), grpc.NewServer()
				pb.RegisterLeaseServer(server, &lateLeaseServer{respondsFrom: began.Add(silence)})
				healthpb.RegisterHealthServer(server, &slowServer{})
				go func() { _ = server.Serve(listener) }() // Stop ends it
				t.Cleanup(server.Stop)
				listeners[endpoints[i]] = listener
			}
			dial := func(ctx context.Context, address string) (net.Conn, error) {
				return listeners[address].DialContext(ctx)
			}
			s := open(t, endpoints, func(c *Config) { c.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dial)} })
			s.preferred.Store(s.currentMembers()[0])
			acks, err := renew(t, s, time.Minute, 1<<16, 1<<16|1)
			if took := time.Since(began); err != nil || len(acks) != 2 || took > c.within {
				t.Errorf("%s silent: %d leases renewed after %v: %v; want 2 within %v", role, len(acks), took, err, c.within)
			}
		})
	}
}

// Commit and Follow also fail over from a frozen member. The keepalives determine which member responds.
func TestFollowMovesOnFromAFrozenMember(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	s := open(t, etcd.Endpoints())
	follower := (etcd.Leader() + 1) % 3
	s.preferred.Store(s.currentMembers()[follower])
	f := follow(t, s)
	f.readToRevision(commit(t, s, put("claims/a/1")).Rev)
	etcd.Members[follower].Stop()
	defer etcd.Members[follower].Cont()
	began := time.Now()
	grant(t, s, 1<<16, 60*time.Second)
	rev := commit(t, s, put("claims/a/2")).Rev
	received := f.readToRevision(rev)
	t.Logf("reported after %v", time.Since(began))
	if len(received) != 1 || received[0].Path != "claims/a/2" {
		t.Errorf("received %+v; want the one change, once", received)
	}
}

// A member that died before the store was opened is reported, although the store has never had its endpoint.
func TestALostMemberIsReported(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	leader := etcd.Leader()
	live, found, lost := etcd.Members[leader], etcd.Members[(leader+1)%3], etcd.Members[(leader+2)%3]
	lost.Kill()
	s := open(t, []string{live.Endpoint}, withMonitoring)
	expect := func(lostIsDown bool) {
		t.Helper()
		wait.UntilState(t, "the states of three endpoints", func() (bool, string) {
			errs := s.EndpointErrors()
			return len(errs) == 3 && errs[live.Endpoint] == nil && errs[found.Endpoint] == nil && (errs[lost.Endpoint] != nil) == lostIsDown, fmt.Sprint(errs)
		})
	}
	expect(true)
	lost.Restart()
	expect(false)
}

// Advertised addresses of which none works from here, as behind NAT, say nothing about their members.
func TestUnreachableAdvertisedAddressIsNoLostMember(t *testing.T) {
	listed := []*pb.Member{{ID: 1, ClientURLs: []string{"http://" + ports.Take(t, "127.0.0.1")}}}
	s, errs := open(t, []string{"127.0.0.1:1"}), map[string]error{}
	if s.addListedMembers(testContext(t), listed, s.currentMembers(), errs); len(errs) > 0 {
		t.Errorf("the errors are %v; want none", errs)
	}
}
