package lease

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// fixedDNS resolves every name to the addresses of endpoints, always in the same order.
type fixedDNS []string

func (d fixedDNS) Build(_ resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	var state resolver.State
	for _, endpoint := range d {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: strings.TrimPrefix(endpoint, "http://")})
	}
	state.Endpoints = []resolver.Endpoint{{Addresses: state.Addresses}}
	return d, conn.UpdateState(state)
}

func (fixedDNS) Scheme() string                        { return "dns" }
func (fixedDNS) ResolveNow(resolver.ResolveNowOptions) {}
func (fixedDNS) Close()                                {}

// The first address accepts sockets, but its member has no leader.
func TestANameLeadsPastAMemberWithoutALeader(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, []string{"etcd.test:2379"})
	s.dns = fixedDNS{serveWithoutLeader(t, e), e.Endpoint}
	f := follow(t, s)
	f.readListing()
	grant(t, s, 1<<16, time.Hour)
	renewOnce(t, s, 1<<16)
	f.readToRevision(commit(t, s, put("claims/a/1")).Rev)
}

// serveWithoutLeader returns an endpoint of e that rejects the calls which require a leader, as a cut-off member does.
func serveWithoutLeader(t *testing.T, e *etcdtest.Server) string {
	return interceptAllCalls(t, e, func(call grpc.ServerStream) error {
		if len(metadata.ValueFromIncomingContext(call.Context(), rpctypes.MetadataRequireLeaderKey)) > 0 {
			return rpctypes.ErrGRPCNoLeader
		}
		return nil
	})[0]
}
