package lease

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// member is one etcd endpoint. It has separate channels for keepalives, watches and requests, so that neither a long
// listing nor a burst of events delays a renewal. The channels share one auth token. The etcd client's balancer isn't
// used because it keeps sending to a frozen member.
type member struct {
	store      *Store
	endpoint   string
	tls        *memberTLS // nil without TLS
	login      *tokenSource
	configured atomic.Bool // listed in Config.Endpoints, not just discovered

	id      atomic.Uint64                   // as the member last reported it; 0 if unknown
	foreign atomic.Pointer[clusterIdentity] // the last foreign cluster that has responded at the endpoint

	// dial returns a new connection, which calls onHandshake for each socket that the endpoint accepts.
	dial       func(onHandshake func(address string), more ...grpc.DialOption) (*connection, error)
	handshakes handshakeBackoff

	keepalives, watches, requests *channel

	mu     sync.Mutex
	stream *keepaliveStream // nil before the first renewal
}

// flowWindow is how many bytes etcd may send ahead of the reader, enough for 100 MiB/s at a round trip of 10 ms. Without
// a fixed size, gRPC measures the bandwidth with a ping and its answer after nearly every response.
const flowWindow = 1 << 20

// newMember returns a member for endpoint that is not connected yet.
func (s *Store) newMember(endpoint string) (*member, error) {
	to, err := s.cfg.parseEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	m := &member{store: s, endpoint: endpoint}
	transport := insecure.NewCredentials()
	if s.tls != nil {
		m.tls = &memberTLS{reloadingCredentials: s.tls, endpoint: endpoint, log: s.cfg.Log}
		transport = m.tls
	}
	retry := backoff.DefaultConfig
	retry.MaxDelay = maxReconnectDelay // the default is two minutes
	options := append([]grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: max(handshakeTimeout, s.cfg.DialTimeout)}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: s.cfg.PingEvery, Timeout: s.cfg.PingTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1)),
		grpc.WithDisableServiceConfig(),
		grpc.WithStaticStreamWindowSize(flowWindow), grpc.WithStaticConnWindowSize(flowWindow),
	}, s.cfg.DialOptions...)
	m.dial = func(onHandshake func(string), more ...grpc.DialOption) (*connection, error) {
		return newConnection("dns:///"+to.address, transport, slices.Concat(options, more), onHandshake)
	}
	for c, redial := range map[**channel]time.Duration{&m.keepalives: keepaliveRedialDelay, &m.watches: defaultRedialDelay, &m.requests: defaultRedialDelay} {
		*c, err = newChannel(m, redial)
		if err != nil {
			m.close()
			return nil, fmt.Errorf("connect to %s: %w", m.endpoint, err)
		}
	}
	m.login = newTokenSource(s.account, pb.NewAuthClient(m.requests))
	return m, nil
}

// close closes the member's channels and waits for a login in progress.
func (m *member) close() {
	for _, c := range []*channel{m.keepalives, m.watches, m.requests} {
		if c != nil {
			c.close()
		}
	}
	if m.login != nil {
		m.login.wait()
	}
}

// call runs one request with a valid auth token. etcd does not execute a request whose token it rejects, so call
// retries once after a new login. The request requires a leader, so that a partitioned member fails immediately.
func (m *member) call(ctx context.Context, do func(context.Context) error) error {
	for retried := false; ; retried = true {
		token, err := m.login.token(ctx)
		if err != nil {
			return err
		}
		err = rpctypes.Error(do(withRequestMetadata(ctx, token)))
		if !isTokenRejected(err) || retried {
			return err
		}
		m.login.invalidate(token)
	}
}

// withRequestMetadata adds the auth token and the require-leader flag to the outgoing metadata of ctx.
func withRequestMetadata(ctx context.Context, token string) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	return withToken(ctx, token)
}

// withToken adds the auth token, if there is one, to the outgoing metadata of ctx.
func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// listMembers reads the member list from m: its local copy, or the current list if linearizable is set. The response
// header identifies m.
func (m *member) listMembers(ctx context.Context, linearizable bool) (answer *pb.MemberListResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewClusterClient(m.requests).MemberList(ctx, &pb.MemberListRequest{Linearizable: linearizable})
		return err
	})
	return answer, err
}

// fetchStatus requests the member's status. Learners respond too, but some etcd versions allow the request only for
// root.
func (m *member) fetchStatus(ctx context.Context) (answer *pb.StatusResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewMaintenanceClient(m.requests).Status(ctx, &pb.StatusRequest{})
		return err
	})
	return answer, err
}

// isProxy reports whether the endpoint is etcd's grpc-proxy, the only server of etcd's API without a health service.
func (m *member) isProxy(ctx context.Context) bool {
	_, err := healthpb.NewHealthClient(m.requests).Check(ctx, &healthpb.HealthCheckRequest{})
	return status.Code(err) == codes.Unimplemented
}
