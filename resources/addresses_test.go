package resources

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// expectBlocked checks whether the egress guard refuses each address as etcd's. It opens no socket.
func expectBlocked(t *testing.T, a *addressSet, want bool, addresses ...string) {
	t.Helper()
	egressGuard := &egress.Guard{AllowLoopback: true, AllowPrivate: true, Store: a.current}
	for _, address := range addresses {
		err := egressGuard.Dialer(egress.Network{}).Control("tcp4", strings.TrimPrefix(address, "http://"), nil)
		if blocked, ok := errors.AsType[*egress.BlockedError](err); (ok && blocked.Reason == metrics.BlockStore) != want {
			t.Errorf("%s: %v; want it blocked as etcd: %v", address, err, want)
		}
	}
}

// refreshNow runs a refresh to its end, as the first dial does.
func refreshNow(a *addressSet) {
	a.refreshedAt, a.ready = time.Time{}, nil
	a.current()
}

// A store that has one endpoint and doesn't poll still leads to all members, and a failed listing forgets none.
func TestAllListedMembersAreBlocked(t *testing.T) {
	etcd := etcdtest.Processes(t, 2, "--strict-reconfig-check=false")
	var denied atomic.Bool
	deny := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if denied.Load() && method == pb.Cluster_MemberList_FullMethodName {
			return rpctypes.ErrGRPCPermissionDenied
		}
		return call(ctx, method, req, reply, cc, o...)
	}
	endpoints := etcd.Endpoints()[:1]
	store, err := lease.Open(lease.Config{Endpoints: endpoints, DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(deny)}})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var log strings.Builder
	a := newEtcdAddresses(store, slog.New(slog.NewTextHandler(&log, nil)))
	defer a.close()

	denied.Store(true)
	expectBlocked(t, a, true, endpoints...)
	denied.Store(false)
	refreshNow(a)
	unstarted := "http://" + ports.Take(t, "127.0.0.1")
	expectBlocked(t, a, true, etcd.Members[1].Endpoint)
	expectBlocked(t, a, false, unstarted)

	added, err := etcdtest.Client(t, endpoints).MemberAddAsLearner(t.Context(), []string{unstarted})
	if err != nil || len(added.Members) != 3 {
		t.Fatalf("added %v, %v; want a third member", added, err)
	}
	log.Reset()
	for range 3 { // the first listing succeeds
		refreshNow(a)
		for _, m := range added.Members {
			expectBlocked(t, a, true, append(m.PeerURLs, m.ClientURLs...)...)
		}
		denied.Store(true)
	}
	if n := strings.Count(log.String(), "permission denied"); n != 1 {
		t.Errorf("the failure is logged %d times; want once:\n%s", n, &log)
	}
}

// hosts is a table of names. The lookup of a missing name fails, and that of "slow" times out.
type hosts struct {
	sync.Map
	lookups atomic.Int32
}

func (h *hosts) lookUp(ctx context.Context, _, host string) (ips []netip.Addr, err error) {
	h.lookups.Add(1)
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	if host == "slow" {
		<-ctx.Done()
	}
	list, found := h.Load(host)
	if !found {
		return nil, errors.New("no such host")
	}
	for ip := range strings.FieldsSeq(list.(string)) {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	return ips, nil
}

// addressesOf returns the addresses of urls, on a machine that has 10.9.0.1 and 10.9.0.2.
func addressesOf(t *testing.T, names *hosts, log *strings.Builder, urls ...string) *addressSet {
	a := newEtcdAddresses(nil, slog.New(slog.NewTextHandler(log, nil)))
	a.listURLs = func(context.Context) ([]string, error) { return urls, nil }
	return onTestMachine(t, a, names)
}

func onTestMachine(t *testing.T, a *addressSet, names *hosts) *addressSet {
	t.Cleanup(a.close)
	a.lookUp = names.lookUp
	a.listInterfaces = func() ([]net.Addr, error) {
		mask := net.CIDRMask(24, 32)
		return []net.Addr{&net.IPNet{IP: net.IPv4(10, 9, 0, 1), Mask: mask}, &net.IPNet{IP: net.IPv4(10, 9, 0, 2), Mask: mask}}, nil
	}
	return a
}

func TestAddressesOfEtcdURLs(t *testing.T) {
	names := &hosts{}
	names.Store("many", "10.0.0.1 ::ffff:10.0.0.2 fd00::3 64:ff9b::a00:4")
	names.Store("here", "::ffff:10.9.0.1")
	for _, c := range []struct{ urls, blocked, allowed string }{
		{"many:2379", "10.0.0.1:2379 10.0.0.2:2379 [fd00::3]:2379 10.0.0.4:2379 [64:ff9b::a00:4]:2379", "10.0.0.1:2380 10.9.0.1:2379 127.0.0.1:2379"},
		{"http://10.0.0.1,https://10.0.0.2, 10.0.0.3:1 ", "10.0.0.1:80 10.0.0.2:443 10.0.0.3:1", "10.0.0.1:443 10.0.0.2:80"},
		{"http://127.0.0.1:2379", "10.9.0.1:2379 10.9.0.2:2379 127.0.0.2:2379", "10.9.0.3:2379 10.9.0.1:2380"},
		{"http://here:2379", "10.9.0.2:2379 127.0.0.1:2379 [::1]:2379 0.0.0.0:2379", "127.0.0.1:2380"},
		{"10.0.0.1:2379,http://0.0.0.0:2380", "10.0.0.1:2380 10.9.0.1:2380", "10.9.0.1:2379"},
		{"unix://here:2379,http://%", "", "10.9.0.1:2379"},
	} {
		a := addressesOf(t, names, &strings.Builder{}, strings.Split(c.urls, ",")...)
		expectBlocked(t, a, true, strings.Fields(c.blocked)...)
		expectBlocked(t, a, false, strings.Fields(c.allowed)...)
	}
}

// A name is resolved again, keeps its addresses while that fails, and is not held up by another name.
func TestEtcdNamesAreResolvedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names, log := &hosts{}, &strings.Builder{}
		a := addressesOf(t, names, log, "http://pod:2379", "http://slow:2379")
		expectBlocked(t, a, false, "10.0.0.1:2379", "10.0.0.2:2379")
		time.Sleep(time.Hour)
		if n := names.lookups.Load(); n != 2 {
			t.Errorf("%d lookups after two dials and an idle hour; want 2", n)
		}
		for _, ip := range []string{"10.0.0.1", "10.0.0.2"} {
			names.Store("pod", ip)
			began := time.Now()
			expectBlocked(t, a, true, ip+":2379", ip+":2379")
			if waited := time.Since(began); waited > refreshWait {
				t.Errorf("two dials waited %v; want at most %v", waited, refreshWait)
			}
			time.Sleep(time.Minute)
		}
		names.Delete("pod")
		expectBlocked(t, a, true, "10.0.0.2:2379")
		expectBlocked(t, a, false, "10.0.0.1:2379")
		a.close()
		if n := strings.Count(log.String(), "lookup=slow"); n != 1 {
			t.Errorf("the failure is logged %d times; want once", n)
		}
	})
}

// The first dial waits for the member list, even if etcd is slow.
func TestFirstDialWaitsForTheMemberList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := addressesOf(t, &hosts{}, &strings.Builder{})
		a.listURLs = func(context.Context) ([]string, error) {
			time.Sleep(4 * time.Second)
			return []string{"10.0.0.1:2380"}, nil
		}
		a.startRefresh()
		expectBlocked(t, a, true, "10.0.0.1:2380")
	})
}

// The guard refuses each node's API from the moment that the node is listed, and looks nothing up for other ports. The
// test opens no socket.
func TestNodesAreBlocked(t *testing.T) {
	hostname, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	names := &hosts{}
	names.Store("drm-2", "10.0.0.2")
	var apis atomic.Pointer[[]string]
	apis.Store(&[]string{"127.0.0.1:7376", "drm-2:7002"})
	a := newNodeAddresses(func() []string { return *apis.Load() }, slog.New(slog.DiscardHandler))
	onTestMachine(t, a.addressSet, names)
	dialer := (&egress.Guard{AllowLoopback: true, AllowPrivate: true, Nodes: a.withPort}).Dialer(egress.Network{})
	expect := func(isBlocked bool, addresses string) {
		t.Helper()
		for address := range strings.FieldsSeq(addresses) {
			if err := dialer.Control("tcp4", address, nil); (err != nil) != isBlocked || isBlocked && !strings.Contains(err.Error(), "use the sink event") {
				t.Errorf("%s: %v; want it blocked as a node's: %t", address, err, isBlocked)
			}
		}
	}
	expect(false, "127.0.0.1:8080 10.0.0.2:376 10.0.0.3:7003 127.0.0.1:7004")
	if n := names.lookups.Load(); n != 0 {
		t.Errorf("%d lookups for dials to other ports, want none", n)
	}
	expect(true, "127.0.0.1:7376 127.0.0.6:7376 [::1]:7376 0.0.0.0:7376 10.9.0.2:7376 10.0.0.2:7002 [::ffff:10.0.0.2]:7002")
	expect(false, "10.0.0.2:7376 127.0.0.1:7002")
	apis.Store(&[]string{"127.0.0.1:7376", "10.0.0.3:7003", hostname + ":7004"})
	expect(true, "10.0.0.3:7003 127.0.0.1:7004 10.9.0.1:7004")
	expect(false, "10.0.0.2:7002")
}
