package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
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

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// member is one etcd endpoint. It has separate channels for keepalives, watches and requests, so that neither a long
// listing nor a burst of events delays a renewal. The channels share one auth token. The etcd client's balancer isn't
// used because it keeps sending to a frozen member.
type member struct {
	endpoint   string
	tls        *memberTLS // nil without TLS
	login      *tokenSource
	configured atomic.Bool // listed in Config.Endpoints, not just discovered

	id, clusterID atomic.Uint64 // as the member last reported them; 0 if unknown

	keepalives, watches, requests *channel

	mu     sync.Mutex
	stream *keepaliveStream // nil before the first renewal
}

// newMember returns a member that is not connected yet. restored is called when one of its channels works again.
func newMember(cfg Config, endpoint string, tls *memberTLS, as *account, restored func()) (*member, error) {
	to, err := cfg.parseEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	transport := insecure.NewCredentials()
	if to.secure {
		transport = tls
	}
	// By default, gRPC would wait up to two minutes before it redials a dead member.
	retry := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: cfg.DialTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: cfg.PingEvery, Timeout: cfg.PingTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1)),
		grpc.WithDisableServiceConfig(),
	}
	options = append(options, cfg.DialOptions...)
	m := &member{endpoint: endpoint, tls: tls}
	dial := func() (*grpc.ClientConn, error) { return grpc.NewClient("dns:///"+to.address, options...) }
	for c, redial := range map[**channel]time.Duration{&m.keepalives: keepaliveRedialDelay, &m.watches: defaultRedialDelay, &m.requests: defaultRedialDelay} {
		*c, err = newChannel(dial, redial, restored)
		if err != nil {
			m.close()
			return nil, fmt.Errorf("connect to %s: %w", m.endpoint, err)
		}
	}
	m.login = newTokenSource(as, pb.NewAuthClient(m.requests))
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

// hedge sends an idempotent request as a hedged request, and returns the first success or non-retryable error. It
// starts with the preferred member. If that member fails or has not responded after delay, the next member is tried
// too, round robin, until ctx ends or the request timeout expires. A member that has not responded is tried again only
// once its connection is replaced. op names the request for Config.Observe.
func hedge[T any](ctx context.Context, s *Store, op string, delay time.Duration, call func(context.Context, *member) (T, error)) (value T, err error) {
	began := time.Now()
	defer func() { s.cfg.Observe(op, time.Since(began), err) }()
	type result struct {
		from  *member
		over  *connection
		value T
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()

	results := make(chan result)
	busy := map[*connection]bool{}
	next, attempts := s.preferred.Load(), 0
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			if m, conn := next, next.requests.current(); !busy[conn] {
				busy[conn] = true
				attempts++
				running.Go(func() {
					v, err := call(ctx, m)
					select {
					case results <- result{m, conn, v, err}:
					case <-ctx.Done():
					}
				})
			}
			next = s.nextMember(next)
			timer.Reset(delay)
		case a := <-results:
			busy[a.over] = false
			if a.err == nil {
				s.preferred.Store(a.from)
			}
			if a.err == nil || !isRetryable(a.err) {
				return a.value, a.err
			}
			if ctx.Err() == nil {
				err = a.err
			}
			timer.Reset(memberRetryDelay(attempts, len(s.currentMembers())))
		case <-ctx.Done():
			return value, contextError(ctx, err)
		}
	}
}

// memberRetryDelay returns the delay between a failed attempt and the next member's: zero until all members have been
// tried, then 50 to 150 ms.
func memberRetryDelay(attempts, members int) time.Duration {
	if attempts%members != 0 {
		return 0
	}
	return 50*time.Millisecond + rand.N(100*time.Millisecond)
}

// contextError returns the error of a request whose context has ended. last is the latest error of a member, if any.
func contextError(ctx context.Context, last error) error {
	if last == nil || errors.Is(last, context.Cause(ctx)) {
		return context.Cause(ctx)
	}
	cause := context.Cause(ctx)
	if errors.Is(cause, context.DeadlineExceeded) && (errors.Is(last, errNotSent) || codeOf(last) == codes.Unavailable) {
		return &shortError{shorten(last).Error(), []error{cause, last}} // the timeout is only a consequence
	}
	return fmt.Errorf("%w; last error: %w", cause, shorten(last))
}

// The store uses the configured endpoints and those in etcd's own member list. etcd's machines get replaced one by one,
// so a program that knew only the original endpoints would end up cut off from a healthy etcd. An advertised address
// may be unreachable from here or refer to another machine, so it is added only if the expected member responds there.

// currentMembers returns the members in use. The slice is immutable; a change replaces it.
func (s *Store) currentMembers() []*member { return *s.members.Load() }

// nextMember returns the member after m in round-robin order, or the first member if m has been dropped.
func (s *Store) nextMember(m *member) *member {
	all := s.currentMembers()
	return all[(slices.Index(all, m)+1)%len(all)]
}

// Reload applies the settings that may change at run time: endpoints, user, password, and the names and contents of the
// certificate files. Invalid settings change nothing. A login that etcd refuses is not an error: the previous login is
// used until etcd accepts the new one, so etcd and the settings may be changed in either order.
func (s *Store) Reload(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("%w; the previous settings stay in use", err)
	}
	to, err := cfg.parseEndpoint(cfg.Endpoints[0])
	if err != nil {
		return err
	}
	if to.secure != (s.tls != nil) {
		return errors.New("reload etcd's settings: enabling or disabling TLS takes a restart; the previous settings stay in use")
	}
	if s.tls != nil {
		cfg.Log = s.cfg.Log
		s.tls.cfg.Store(&cfg)
		if err := s.ReloadTLS(); err != nil {
			return err
		}
	}
	if s.account.setIdentity(identity{cfg.User, cfg.Password}) {
		for _, m := range s.currentMembers() {
			m.login.reset()
		}
	}
	return s.setEndpoints(cfg.Endpoints)
}

// setEndpoints replaces the configured endpoints. A formerly configured endpoint is dropped later, unless etcd lists
// it.
func (s *Store) setEndpoints(endpoints []string) error {
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	next := slices.Clone(s.currentMembers())
	for _, m := range next {
		m.configured.Store(slices.Contains(endpoints, m.endpoint))
	}
	for _, endpoint := range endpoints {
		if slices.ContainsFunc(next, func(m *member) bool { return m.endpoint == endpoint }) {
			continue
		}
		m, err := s.newMember(endpoint)
		if err != nil {
			return err
		}
		m.configured.Store(true)
		next = append(next, m)
	}
	s.members.Store(&next)
	select {
	case s.wakeMonitor <- struct{}{}:
	default:
	}
	return nil
}

// Endpoints returns the endpoints in use: the configured ones, and those discovered from etcd's member list.
func (s *Store) Endpoints() (all []string) {
	for _, m := range s.currentMembers() {
		all = append(all, m.endpoint)
	}
	return all
}

// monitorEtcd polls etcd's alarms and member list, and adds and drops members, until the store is closed.
func (s *Store) monitorEtcd() {
	ticker := time.NewTicker(s.cfg.TendEvery)
	defer ticker.Stop()
	var listed []*pb.Member
	for handshakeAt := time.Now(); ; {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		case <-s.wakeMonitor:
		}
		if s.tls != nil && time.Since(handshakeAt) >= handshakeInterval {
			handshakeAt = time.Now()
			s.repeatHandshakes(s.ctx)
		}
		s.refreshAlarm(s.ctx)
		answer, err := s.listMembers(s.ctx)
		if err == nil {
			listed = answer.Members
		}
		working := s.identifyMembers(s.ctx, s.currentMembers())
		s.addListedMembers(s.ctx, listed, working)
		if err == nil {
			s.dropUnlistedMembers(listed, working)
		}
	}
}

// listMembers reads etcd's member list linearizably, and records it for MemberURLs.
func (s *Store) listMembers(ctx context.Context) (*pb.MemberListResponse, error) {
	answer, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.MemberListResponse, error) {
		return m.listMembers(ctx, true)
	})
	if err == nil {
		s.lastList.Store(&memberList{answer.Members, Boottime()})
	}
	return answer, err
}

// memberList is etcd's member list, and the time at which it was received.
type memberList struct {
	members []*pb.Member
	at      cluster.Instant
}

// MemberURLs returns the client and peer URLs of all members that etcd lists, including learners and members that have
// not started. It sends a request only if the last list is older than twice Config.TendEvery. If that request fails, it
// returns the error together with the URLs of the last list.
func (s *Store) MemberURLs(ctx context.Context) (urls []string, err error) {
	if last := s.lastList.Load(); last == nil || Boottime().Sub(last.at) >= 2*s.cfg.TendEvery {
		_, err = s.listMembers(ctx)
	}
	if last := s.lastList.Load(); last != nil {
		for _, m := range last.members {
			urls = slices.Concat(urls, m.ClientURLs, m.PeerURLs)
		}
	}
	return urls, s.wrapError("list etcd's members", err)
}

// identifyMembers updates the member ID and cluster ID of each member, and returns the members that respond.
func (s *Store) identifyMembers(ctx context.Context, members []*member) (working []*member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	answered := make(chan *member, len(members))
	for _, m := range members {
		go func() {
			answer, err := m.listMembers(ctx, false)
			if err != nil {
				answered <- nil
				return
			}
			m.id.Store(answer.GetHeader().GetMemberId()) // a grpc-proxy responds without a header
			m.clusterID.Store(answer.GetHeader().GetClusterId())
			answered <- m
		}()
	}
	for range members {
		if m := <-answered; m != nil {
			working = append(working, m)
		}
	}
	return working
}

// addListedMembers adds each listed voting member that is not among working, at its first usable client URL.
func (s *Store) addListedMembers(ctx context.Context, listed []*pb.Member, working []*member) {
	for _, l := range listed {
		if l.IsLearner || slices.ContainsFunc(working, func(m *member) bool { return m.id.Load() == l.ID }) {
			continue
		}
		for _, endpoint := range l.ClientURLs {
			if s.tryAddMember(ctx, endpoint, l.ID) {
				break
			}
		}
	}
}

// tryAddMember adds endpoint if it is new and the member id of this cluster responds there. It reports whether it did.
func (s *Store) tryAddMember(ctx context.Context, endpoint string, id uint64) bool {
	if !s.isUsableEndpoint(endpoint) || slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return m.endpoint == endpoint }) {
		return false
	}
	m, err := s.newMember(endpoint)
	if err != nil {
		return false
	}
	if len(s.identifyMembers(ctx, []*member{m})) == 0 || m.id.Load() != id || !s.restore.matchesCluster(m.clusterID.Load()) {
		m.close()
		return false
	}
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	s.members.Store(new(append(slices.Clone(s.currentMembers()), m)))
	s.cfg.Log.Info("discovered an etcd member", "endpoint", endpoint)
	return true
}

// isUsableEndpoint reports whether an advertised address has the right scheme and can refer to its member from here. A
// member without a configured address advertises localhost, and a process that listens there on another machine must
// not receive the password.
func (s *Store) isUsableEndpoint(endpoint string) bool {
	to, err := s.cfg.parseEndpoint(endpoint)
	if err != nil || to.secure != (s.tls != nil) {
		return false
	}
	return !isLocalEndpoint(endpoint) || slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return isLocalEndpoint(m.endpoint) })
}

// isLocalEndpoint reports whether the host of endpoint is localhost, a loopback address or the unspecified address.
func isLocalEndpoint(endpoint string) bool {
	if !strings.Contains(endpoint, "://") {
		endpoint = "http://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	return u.Hostname() == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}

// dropUnlistedMembers removes the members that are neither configured nor listed by etcd, as long as another working
// member remains.
func (s *Store) dropUnlistedMembers(listed []*pb.Member, working []*member) {
	s.membersMu.Lock()
	defer s.membersMu.Unlock()
	next := slices.Clone(s.currentMembers())
	for _, m := range s.currentMembers() {
		known := m.configured.Load() || slices.ContainsFunc(listed, func(l *pb.Member) bool { return slices.Contains(l.ClientURLs, m.endpoint) })
		others := slices.ContainsFunc(next, func(other *member) bool { return other != m && slices.Contains(working, other) })
		if known || !others {
			continue
		}
		next = slices.DeleteFunc(next, func(other *member) bool { return other == m })
		s.cfg.Log.Info("dropped an endpoint that etcd no longer lists", "endpoint", m.endpoint)
		s.work.Go(func() {
			_ = times.Sleep(s.ctx, s.cfg.RequestTimeout) // lets requests in flight finish
			m.close()
		})
	}
	s.members.Store(&next)
	if best := s.preferred.Load(); !slices.Contains(next, best) {
		s.preferred.CompareAndSwap(best, next[0])
	}
}
