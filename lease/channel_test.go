package lease

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// balancer routes new connections to one of several endpoints, as a load balancer or a DNS name does.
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
	if err := s.Renew(testContext(t), []cluster.LeaseID{id}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
		t.Fatal(err)
	}
}

// The existing connections stay open but go silent, while new ones would work.
func TestSilentConnectionsAreReplaced(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	frozen := newProxy(t, etcd.Endpoint)
	s, b := openBalanced(t, frozen.Endpoint)
	grant(t, s, 1<<16, time.Hour)
	renewOnce(t, s, 1<<16)
	f := follow(t, s)
	f.readToRevision(commit(t, s, put("claims/a/1")).Rev)

	b.to.Store(&etcd.Endpoint)
	frozen.dropResponses.Store(true)
	renewOnce(t, s, 1<<16)
	if _, err := s.Revision(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if received := f.readToRevision(commit(t, s, put("claims/a/2")).Rev); len(received) != 1 {
		t.Errorf("received %+v; want the one change, once", received)
	}
}

// A write is in flight when its connection is replaced. Its response still counts, and then the connection is closed.
func TestAReplacedConnectionFinishesItsCalls(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	slow := newProxy(t, etcd.Endpoint)
	s, b := openBalanced(t, slow.Endpoint)
	commit(t, s, put("claims/a/1"))
	requests := s.currentMembers()[0].requests
	old := requests.current()

	b.to.Store(&etcd.Endpoint)
	slow.delay.Store(int64(3 * time.Second))
	if answer := commit(t, s, put("claims/a/2")); !answer.Results[0].Done {
		t.Error("the write was not done")
	}
	wait.Until(t, "the connection to be replaced", func() bool { return requests.current() != old })
	select {
	case <-old.unused:
	case <-testContext(t).Done():
		t.Error("the old connection stays open")
	}
}

// slowServer responds to pings immediately, and never to other calls.
type slowServer struct {
	healthpb.UnimplementedHealthServer
	pings atomic.Int32
}

func (s *slowServer) Check(ctx context.Context, r *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if r.Service != "" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s.pings.Add(1)
	return &healthpb.HealthCheckResponse{}, nil
}

// A connection that has passed one check can fall silent while the same call still waits.
func TestAWaitingCallIsCheckedRepeatedly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, server, slow := bufconn.Listen(1<<16), grpc.NewServer(), &slowServer{}
		healthpb.RegisterHealthServer(server, slow)
		go func() { _ = server.Serve(listener) }() // Stop ends it
		t.Cleanup(server.Stop)
		c := open(t, []string{"127.0.0.1:1"}, func(c *Config) {
			c.DialOptions = []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) })}
		}).currentMembers()[0].requests

		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if _, err := healthpb.NewHealthClient(c).Check(ctx, &healthpb.HealthCheckRequest{Service: "slow"}); err == nil {
			t.Fatal("the call was answered")
		}
		synctest.Wait()
		pings := slow.pings.Load()
		if pings < 9 || pings > 20 {
			t.Errorf("%d pings while a call waited for 3 s; want 9 to 20", pings)
		}
		time.Sleep(time.Minute)
		if n := slow.pings.Load() - pings; n > 0 {
			t.Errorf("%d pings after the call had ended", n)
		}
	})
}
