package lease

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// waitForBallots keeps a busy machine from making a responsive endpoint count as slow.
func waitForBallots(c *Config) { c.DialTimeout = time.Hour }

// requireUntouched fails the test if e has had a write or has a lease.
func requireUntouched(t *testing.T, e *etcdtest.Server) {
	t.Helper()
	client := etcdtest.Client(t, e.Endpoints())
	leases, err := client.Leases(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	if rev := leases.GetRevision(); rev != 1 || len(leases.Leases) > 0 {
		t.Errorf("the foreign etcd is at revision %d and has %d leases; want 1 and none", rev, len(leases.Leases))
	}
}

// listenSilently returns an endpoint that accepts connections and never responds, like a frozen member.
func listenSilently(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return "http://" + l.Addr().String()
}

func TestTheClusterOfMostEndpointsIsUsed(t *testing.T) {
	t.Parallel()
	own, foreign := etcdtest.Start(t), etcdtest.Start(t)
	endpoints := []string{foreign.Endpoint, own.Endpoint, newProxy(t, own.Endpoint).Endpoint}
	for first := range endpoints {
		s := open(t, endpoints, waitForBallots)
		s.preferred.Store(s.currentMembers()[first])
		id := cluster.LeaseID(first+1) << 16
		grant(t, s, id, time.Hour)
		preferForeign := func() { s.preferred.Store(s.currentMembers()[0]) }
		preferForeign()
		f := follow(t, s)
		f.readListing()
		preferForeign()
		f.readToRevision(commit(t, s, cluster.Op{Path: "claims/a/1", Lease: id}).Rev)
		preferForeign()
		if acks, err := renew(t, s, waitLimit, id); err != nil || acks[id].TTL != time.Hour {
			t.Errorf("renew: %+v, %v; want a TTL of an hour", acks, err)
		}
		if warnings, err := s.Check(testContext(t)); err != nil || len(warnings) > 0 {
			t.Errorf("check: %q, %v; want it to pass", warnings, err)
		}
		for endpoint, err := range s.EndpointErrors() {
			if want := endpoint == foreign.Endpoint; errors.Is(err, ErrClustersDiffer) != want {
				t.Errorf("the error of %s is %v; want it foreign: %v", endpoint, err, want)
			}
		}
	}
	requireUntouched(t, foreign)
}

// The vote needs no login, so an etcd with authentication isn't outvoted by an empty one.
func TestATieIsRefused(t *testing.T) {
	t.Parallel()
	own, foreign, late := startAuthEtcd(t), etcdtest.Start(t), "http://"+ports.Take(t, "127.0.0.1")
	s := open(t, []string{own.Endpoint, foreign.Endpoint, late}, waitForBallots, withUser("drm", "pass"))
	_, checkErr := s.Check(testContext(t))
	_, readErr := s.Read(testContext(t), "claims/a/1")
	_, commitErr := s.Commit(testContext(t), []cluster.Op{put("claims/a/1")})
	_, grantErr := s.Grant(testContext(t), 1<<16, time.Hour)
	for _, err := range []error{checkErr, readErr, commitErr, grantErr} {
		if !errors.Is(err, ErrClustersDiffer) {
			t.Errorf("the error is %v; want %v", err, ErrClustersDiffer)
		}
		wantErrorContains(t, err, "none has a majority", own.Endpoint, foreign.Endpoint)
	}
	if err := s.Reload(Config{Endpoints: []string{own.Endpoint}, User: "drm", Password: "pass"}); err != nil {
		t.Fatal(err)
	}
	commit(t, s, put("claims/a/1"))
	requireUntouched(t, foreign)
}

// A request would wait an hour for the dead endpoint, at which the store begins.
func TestTheVoteDoesNotWaitForOneDeadEndpoint(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	for _, live := range [][]string{{e.Endpoint}, {e.Endpoint, newProxy(t, e.Endpoint).Endpoint}} {
		s := open(t, slices.Concat([]string{listenSilently(t)}, live), waitForBallots)
		s.preferred.Store(s.currentMembers()[0])
		commit(t, s, put("claims/a/1"))
	}
}

func TestASlowMajorityIsNotOutvoted(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	stalled := open(t, []string{e.Endpoint, listenSilently(t), listenSilently(t)})
	wait.Until(t, "a vote in which only the foreign endpoint responds", func() bool {
		err := stalled.awaitChoice(testContext(t))
		if err == nil {
			t.Fatal("the store has chosen the only endpoint that responds; want it to wait for the others")
		}
		return strings.Contains(err.Error(), "accept connections but don't respond")
	})
	gone := open(t, []string{e.Endpoint, ports.Take(t, "127.0.0.1"), ports.Take(t, "127.0.0.1")})
	commit(t, gone, put("claims/a/1"))
}

// routes is a dialer that leads each of three endpoints to an etcd, or refuses it.
type routes [3]atomic.Pointer[proxy]

var routedEndpoints = []string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"}

// lead closes the connections to the endpoint with index i, and leads new ones to e, or refuses them if e is nil.
func (r *routes) lead(t *testing.T, i int, e *etcdtest.Server) {
	var next *proxy
	if e != nil {
		next = newProxy(t, e.Endpoint)
	}
	if old := r[i].Swap(next); old != nil {
		old.closeConnections()
	}
}

func (r *routes) configure(c *Config) {
	c.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if p := r[slices.Index(routedEndpoints, address)].Load(); p != nil {
			return new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(p.Endpoint, "http://"))
		}
		return nil, errors.New("connection refused")
	})}
}

// awaitReview waits until the members with the given indexes are found foreign, and a review has taken that into
// account.
func awaitReview(t *testing.T, s *Store, foreign ...int) {
	t.Helper()
	for _, i := range foreign {
		m := s.currentMembers()[i]
		wait.Until(t, m.endpoint+" to be found foreign", func() bool {
			_, _ = m.fetchStatus(testContext(t))
			return m.foreign.Load() != nil
		})
	}
	for range 2 { // the first may have begun earlier
		<-s.startVote().done
	}
}

func TestAStoreChangesItsClusterOnlyAfterARestore(t *testing.T) {
	t.Parallel()
	own, other, r := etcdtest.Start(t), etcdtest.Start(t), &routes{}
	for i := range r {
		r.lead(t, i, own)
	}
	s := open(t, routedEndpoints, waitForBallots, r.configure)
	grant(t, s, 1<<16, time.Hour)
	chosen := s.choice.cluster.Load()

	r.lead(t, 0, other)
	r.lead(t, 1, nil)
	r.lead(t, 2, nil)
	if awaitReview(t, s, 0); s.choice.cluster.Load() != chosen {
		t.Fatal("the store has changed its cluster while most endpoints were down; want it to wait for them")
	}

	r.lead(t, 2, own)
	wait.Until(t, "the third endpoint to respond", func() bool {
		_, err := s.currentMembers()[2].fetchStatus(testContext(t))
		return err == nil
	})
	r.lead(t, 1, other)
	if awaitReview(t, s, 1); s.choice.cluster.Load() != chosen {
		t.Fatal("the store has changed its cluster while an endpoint still had it; want it kept")
	}
	s.preferred.Store(s.currentMembers()[0])
	commit(t, s, cluster.Op{Path: "claims/a/1", Lease: 1 << 16}) // the other cluster would not find the lease
	requireUntouched(t, other)

	r.lead(t, 2, other)
	wait.Until(t, "the store to notice the restore", func() bool {
		_, err := s.Revision(testContext(t))
		return errors.Is(err, cluster.ErrRestored)
	})
	if rev := commit(t, s, put("claims/a/2")).Rev; rev != 2 {
		t.Errorf("a write after the restore has revision %d; want 2, the first of the new cluster", rev)
	}
}

// One connection to a load balancer leads to a wiped member, while another still has the store's cluster.
func TestAForeignMemberBehindABalancerIsAvoided(t *testing.T) {
	t.Parallel()
	own, foreign := etcdtest.Start(t), etcdtest.Start(t)
	first := newProxy(t, own.Endpoint)
	s, b := openBalanced(t, first.Endpoint)
	grant(t, s, 1<<16, time.Hour)
	b.to.Store(&own.Endpoint)
	renewOnce(t, s, 1<<16)
	chosen := s.choice.cluster.Load()

	b.to.Store(&foreign.Endpoint)
	first.closeConnections()
	if awaitReview(t, s, 0); s.choice.cluster.Load() != chosen {
		t.Fatal("the store has changed its cluster while a connection still had it; want it kept")
	}
	b.to.Store(&own.Endpoint)
	commit(t, s, cluster.Op{Path: "claims/a/1", Lease: 1 << 16})
	requireUntouched(t, foreign)
}

// A proxy that chooses a member for each request sends one to a foreign cluster, on a connection that was admitted.
func TestAForeignResponseIsDiscarded(t *testing.T) {
	t.Parallel()
	own, foreign := etcdtest.Start(t), etcdtest.Client(t, etcdtest.Start(t).Endpoints())
	var diverts atomic.Bool
	s := open(t, own.Endpoints(), func(c *Config) {
		c.DialOptions = []grpc.DialOption{grpc.WithStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, send grpc.Streamer, options ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			if strings.HasSuffix(method, "LeaseKeepAlive") && diverts.Swap(false) {
				return foreign.ActiveConnection().NewStream(ctx, desc, method)
			}
			return send(ctx, desc, conn, method, options...)
		})}
	})
	grant(t, s, 1<<16, time.Hour)
	diverts.Store(true)
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || acks[1<<16].TTL != time.Hour || diverts.Load() {
		t.Errorf("renew: %+v, %v; want a TTL of an hour, after one diverted stream", acks, err)
	}
}
