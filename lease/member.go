package lease

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// member is one endpoint: a channel each for keepalives, watches and requests, so that neither a long listing nor
// a burst of events delays a renewal, and the login that they share. The etcd client's own balancer isn't used
// because it goes on asking a member that is frozen.
type member struct {
	endpoint string
	login    *login
	named    atomic.Bool // by the operator, not by etcd

	id, cluster atomic.Uint64 // which it is, of which etcd, as it last said; 0: it has not said yet

	keepalives, watches, requests *channel

	mu     sync.Mutex
	stream *stream // of keepalives; nil before the first and after a failure
}

// newMember returns a member that is not connected yet. restored is called when one of its channels works again.
func newMember(cfg Config, endpoint string, tls credentials.TransportCredentials, as *account, restored func()) (*member, error) {
	to, err := cfg.parse(endpoint)
	if err != nil {
		return nil, err
	}
	if !to.secure {
		tls = insecure.NewCredentials()
	}
	// gRPC would wait up to two minutes before it tries a dead member again.
	again := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(tls),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: again, MinConnectTimeout: cfg.DialTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: cfg.PingEvery, Timeout: cfg.PingTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1)),
		grpc.WithDisableServiceConfig(),
	}
	options = append(options, cfg.DialOptions...)
	m := &member{endpoint: endpoint}
	dial := func() (*grpc.ClientConn, error) { return grpc.NewClient("dns:///"+to.address, options...) }
	for c, redial := range map[**channel]time.Duration{&m.keepalives: redialKeepalives, &m.watches: redialOthers, &m.requests: redialOthers} {
		if *c, err = newChannel(dial, redial, restored); err != nil {
			m.close()
			return nil, fmt.Errorf("connect to %s: %w", m.endpoint, err)
		}
	}
	m.login = newLogin(as, pb.NewAuthClient(m.requests))
	return m, nil
}

func (m *member) close() {
	for _, c := range []*channel{m.keepalives, m.watches, m.requests} {
		if c != nil {
			c.close()
		}
	}
	if m.login != nil {
		m.login.end()
	}
}

// call does one unary request with a valid token: a request with a refused one wasn't looked at, so it is sent
// again after a new login. It asks that the member knows a leader, so that one which is cut off says so at once.
func (m *member) call(ctx context.Context, do func(context.Context) error) error {
	for again := false; ; again = true {
		token, err := m.login.token(ctx)
		if err != nil {
			return err
		}
		err = rpctypes.Error(do(signed(ctx, token)))
		if !tokenRefused(err) || again {
			return err
		}
		m.login.drop(token)
	}
}

// signed adds to a request what etcd wants to know of it.
func signed(ctx context.Context, token string) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	return withToken(ctx, token)
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// list reads the member's list of members, as it knows it or, linearizable, as it is. The answer's header tells who it
// is.
func (m *member) list(ctx context.Context, linearizable bool) (answer *pb.MemberListResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewClusterClient(m.requests).MemberList(ctx, &pb.MemberListRequest{Linearizable: linearizable})
		return err
	})
	return answer, err
}

// status is what the member says of itself. It answers also when it only learns, but some versions tell only root.
func (m *member) status(ctx context.Context) (answer *pb.StatusResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewMaintenanceClient(m.requests).Status(ctx, &pb.StatusRequest{})
		return err
	})
	return answer, err
}

// proxied tells whether this is etcd's grpc-proxy: of all that speaks etcd's API, it alone has no health service.
func (m *member) proxied(ctx context.Context) bool {
	_, err := healthpb.NewHealthClient(m.requests).Check(ctx, &healthpb.HealthCheckRequest{})
	return status.Code(err) == codes.Unimplemented
}
