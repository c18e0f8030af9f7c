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
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/internal/times"
)

// member is one endpoint: a channel each for keepalives, watches and requests, so that neither a long listing nor
// a burst of events delays a renewal, and the login that they share. The etcd client's own balancer isn't used
// because it goes on asking a member that is frozen.
type member struct {
	endpoint   string
	login      *tokenSource
	configured atomic.Bool // by the operator, not by etcd

	id, clusterID atomic.Uint64 // which it is, of which etcd, as it last said; 0: it has not said yet

	keepalives, watches, requests *channel

	mu     sync.Mutex
	stream *keepaliveStream // of keepalives; nil before the first and after a failure
}

// newMember returns a member that is not connected yet. restored is called when one of its channels works again.
func newMember(cfg Config, endpoint string, tls credentials.TransportCredentials, as *account, restored func()) (*member, error) {
	to, err := cfg.parseEndpoint(endpoint)
	if err != nil {
		return nil, err
	}
	if !to.secure {
		tls = insecure.NewCredentials()
	}
	// gRPC would wait up to two minutes before it tries a dead member again.
	retry := backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(tls),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: cfg.DialTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: cfg.PingEvery, Timeout: cfg.PingTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1)),
		grpc.WithDisableServiceConfig(),
	}
	options = append(options, cfg.DialOptions...)
	m := &member{endpoint: endpoint}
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

// call does one unary request with a valid token: a request with a refused one wasn't looked at, so it is sent
// again after a new login. It asks that the member knows a leader, so that one which is cut off says so at once.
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

// withRequestMetadata adds to a request what etcd wants to know of it.
func withRequestMetadata(ctx context.Context, token string) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	return withToken(ctx, token)
}

func withToken(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
}

// listMembers reads the member's list of members, as it knows it or, linearizable, as it is. The answer's header tells who it
// is.
func (m *member) listMembers(ctx context.Context, linearizable bool) (answer *pb.MemberListResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewClusterClient(m.requests).MemberList(ctx, &pb.MemberListRequest{Linearizable: linearizable})
		return err
	})
	return answer, err
}

// fetchStatus is what the member says of itself. It answers also when it only learns, but some versions tell only root.
func (m *member) fetchStatus(ctx context.Context) (answer *pb.StatusResponse, err error) {
	err = m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewMaintenanceClient(m.requests).Status(ctx, &pb.StatusRequest{})
		return err
	})
	return answer, err
}

// isProxy tells whether this is etcd's grpc-proxy: of all that speaks etcd's API, it alone has no health service.
func (m *member) isProxy(ctx context.Context) bool {
	_, err := healthpb.NewHealthClient(m.requests).Check(ctx, &healthpb.HealthCheckRequest{})
	return status.Code(err) == codes.Unimplemented
}

// hedge does a request that may safely be done twice, and returns the first answer. It starts with the member that
// answered last; when that is silent for as long as patience, or fails, the next one is asked too, and so on round
// the members until ctx or the request timeout ends. A silent member is asked again once its connection is replaced.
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

// memberRetryDelay is how long to wait before the next member is asked after one has failed: not at all until all
// have failed, then a little.
func memberRetryDelay(attempts, members int) time.Duration {
	if attempts%members != 0 {
		return 0
	}
	return 50*time.Millisecond + rand.N(100*time.Millisecond)
}

// contextError is the error of a request whose time is over; last is the latest error of a member, if any.
func contextError(ctx context.Context, last error) error {
	if last == nil || errors.Is(last, context.Cause(ctx)) {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w; the last error was: %w", context.Cause(ctx), last)
}

// The members that are asked are those that the operator has named and those that etcd itself lists. etcd's machines
// are replaced one after the other, and a program that knew only the first three would be cut off in the end, while
// etcd is well. What etcd lists are addresses that others may not be able to reach, or that mean another machine from
// here; so only what answers, and is the member that it should be, is added.

// currentMembers returns the members; the slice is replaced when they change, and never changed.
func (s *Store) currentMembers() []*member { return *s.members.Load() }

// nextMember returns the next member in turn; the first one after a member that is gone.
func (s *Store) nextMember(m *member) *member {
	all := s.currentMembers()
	return all[(slices.Index(all, m)+1)%len(all)]
}

// Reload takes in what of the settings may change while the program runs: endpoints, user, password, and the names and
// contents of the certificate files. What can't work leaves everything as it was. A login that etcd refuses is no
// error: the one before is used until etcd takes the new one, in whichever order the two are changed.
func (s *Store) Reload(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("%w; the settings before stay in use", err)
	}
	to, err := cfg.parseEndpoint(cfg.Endpoints[0])
	if err != nil {
		return err
	}
	if to.secure != (s.tls != nil) {
		return errors.New("reload etcd's settings: to begin or to end speaking TLS takes a restart; the settings before stay in use")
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

// setEndpoints makes endpoints those that the operator has named. Those named before go when etcd doesn't list them.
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

// Endpoints returns where etcd is asked: those of the configuration at first, and others as its members come and go.
func (s *Store) Endpoints() (all []string) {
	for _, m := range s.currentMembers() {
		all = append(all, m.endpoint)
	}
	return all
}

// monitorEtcd follows etcd's list of members and its alarms until the store is closed.
func (s *Store) monitorEtcd() {
	ticker := time.NewTicker(s.cfg.TendEvery)
	defer ticker.Stop()
	var listed []*pb.Member
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		case <-s.wakeMonitor:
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

// listMembers reads etcd's list of its members.
func (s *Store) listMembers(ctx context.Context) (*pb.MemberListResponse, error) {
	return hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.MemberListResponse, error) {
		return m.listMembers(ctx, true)
	})
}

// identifyMembers asks members who they are, and returns those that answer.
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
			m.id.Store(answer.GetHeader().GetMemberId()) // a grpc-proxy answers without a header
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

// addListedMembers takes in members that etcd lists, that none of those who work is, and that can be reached from here.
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

// tryAddMember takes in the member at an address if it is the one that it should be.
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
	s.cfg.Log.Info("etcd has a member that can be asked too", "endpoint", endpoint)
	return true
}

// isUsableEndpoint tells whether an address that a member has published can mean that member from here. One that was never
// told its address publishes localhost, and whoever listens there on another machine must not be given a password.
func (s *Store) isUsableEndpoint(endpoint string) bool {
	to, err := s.cfg.parseEndpoint(endpoint)
	if err != nil || to.secure != (s.tls != nil) {
		return false
	}
	return !isLocalEndpoint(endpoint) || slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return isLocalEndpoint(m.endpoint) })
}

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

// dropUnlistedMembers forgets members that neither the operator nor etcd names any more, but never the last that works.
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
		s.cfg.Log.Info("etcd has a member no more", "endpoint", m.endpoint)
		s.work.Go(func() {
			_ = times.Pause(s.ctx, s.cfg.RequestTimeout) // for requests that are under way
			m.close()
		})
	}
	s.members.Store(&next)
	if best := s.preferred.Load(); !slices.Contains(next, best) {
		s.preferred.CompareAndSwap(best, next[0])
	}
}
