package lease

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// balancer gives new connections to one of several endpoints, as a load balancer or a name in DNS does.
type balancer struct {
	to    atomic.Pointer[string]
	dials atomic.Int32
}

// openBalanced opens a store whose one endpoint is a balancer. gRPC's own keepalive is too slow to matter in it.
func openBalanced(t *testing.T, first string) (*Store, *balancer) {
	b := &balancer{}
	b.to.Store(&first)
	return open(t, []string{first}, func(c *Config) {
		c.PingEvery, c.RequestTimeout = time.Hour, time.Hour
		c.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			b.dials.Add(1)
			return new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(*b.to.Load(), "http://"))
		})}
	}), b
}

func renewOnce(t *testing.T, s *Store, id cluster.LeaseID) {
	t.Helper()
	if err := s.Renew(timeout(t), []cluster.LeaseID{id}, func(cluster.Ack) {}); err != nil {
		t.Fatal(err)
	}
}

// The connections stay open and say nothing more, and new ones would work.
func TestSilentConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	frozen := newProxy(t, etcd.Endpoint)
	s, b := openBalanced(t, frozen.Endpoint)
	grant(t, s, 1<<16, time.Hour)
	renewOnce(t, s, 1<<16)
	f := follow(t, s)
	f.reaches(commit(t, s, put("claims/a/1")).Rev)

	b.to.Store(&etcd.Endpoint)
	frozen.deaf.Store(true)
	renewOnce(t, s, 1<<16)
	if _, err := s.Revision(timeout(t)); err != nil {
		t.Fatal(err)
	}
	if told := f.reaches(commit(t, s, put("claims/a/2")).Rev); len(told) != 1 {
		t.Errorf("told of %+v; want the one change, once", told)
	}
}

// A write is under way when its connection is replaced. Its answer still counts, and then the connection is closed.
func TestAReplacedConnectionFinishesItsCalls(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	slow := newProxy(t, etcd.Endpoint)
	s, b := openBalanced(t, slow.Endpoint)
	commit(t, s, put("claims/a/1"))
	requests := s.all()[0].requests
	old := requests.current()

	b.to.Store(&etcd.Endpoint)
	slow.late.Store(int64(3 * time.Second))
	if answer := commit(t, s, put("claims/a/2")); !answer.Results[0].Done {
		t.Error("the write was not done")
	}
	eventually(t, "the connection to be replaced", func() bool { return requests.current() != old })
	select {
	case <-old.unused:
	case <-timeout(t).Done():
		t.Error("the old connection stays open")
	}
}
