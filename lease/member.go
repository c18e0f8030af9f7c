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

// ask does a request that may safely be done twice, and returns the first answer. It starts with the member that
// answered last; when that is silent for as long as patience, or fails, the next one is asked too, and so on round
// the members until ctx or the request timeout ends. A silent member is asked again once its connection is replaced.
func ask[T any](ctx context.Context, s *Store, op string, patience time.Duration, call func(context.Context, *member) (T, error)) (value T, err error) {
	began := time.Now()
	defer func() { s.cfg.Observe(op, time.Since(began), err) }()
	type answer struct {
		from  *member
		over  *connection
		value T
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := s.bounded(ctx)
	defer cancel()

	answers := make(chan answer)
	busy := map[*connection]bool{}
	next, asked := s.best.Load(), 0
	turn := time.NewTimer(0)
	defer turn.Stop()
	for {
		select {
		case <-turn.C:
			if m, conn := next, next.requests.current(); !busy[conn] {
				busy[conn] = true
				asked++
				running.Go(func() {
					v, err := call(ctx, m)
					select {
					case answers <- answer{m, conn, v, err}:
					case <-ctx.Done():
					}
				})
			}
			next = s.after(next)
			turn.Reset(patience)
		case a := <-answers:
			busy[a.over] = false
			if a.err == nil {
				s.best.Store(a.from)
			}
			if a.err == nil || !elsewhere(a.err) {
				return a.value, a.err
			}
			if ctx.Err() == nil {
				err = a.err
			}
			turn.Reset(roundPause(asked, len(s.all())))
		case <-ctx.Done():
			return value, unanswered(ctx, err)
		}
	}
}

// roundPause is how long to wait before the next member is asked after one has failed: not at all until all
// have failed, then a little.
func roundPause(asked, members int) time.Duration {
	if asked%members != 0 {
		return 0
	}
	return 50*time.Millisecond + rand.N(100*time.Millisecond)
}

// unanswered is the error of a request whose time is over; last is the latest error of a member, if any.
func unanswered(ctx context.Context, last error) error {
	if last == nil || errors.Is(last, context.Cause(ctx)) {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w; the last error was: %w", context.Cause(ctx), last)
}

// The members that are asked are those that the operator has named and those that etcd itself lists. etcd's machines
// are replaced one after the other, and a program that knew only the first three would be cut off in the end, while
// etcd is well. What etcd lists are addresses that others may not be able to reach, or that mean another machine from
// here; so only what answers, and is the member that it should be, is added.

// all returns the members; the slice is replaced when they change, and never changed.
func (s *Store) all() []*member { return *s.members.Load() }

// after returns the next member in turn; the first one after a member that is gone.
func (s *Store) after(m *member) *member {
	all := s.all()
	return all[(slices.Index(all, m)+1)%len(all)]
}

// Reload takes in what of the settings may change while the program runs: endpoints, user, password, and the names and
// contents of the certificate files. What can't work leaves everything as it was. A login that etcd refuses is no
// error: the one before is used until etcd takes the new one, in whichever order the two are changed.
func (s *Store) Reload(cfg Config) error {
	if err := cfg.Validate(); err != nil {
		return fmt.Errorf("%w; the settings before stay in use", err)
	}
	to, err := cfg.parse(cfg.Endpoints[0])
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
	if s.account.change(identity{cfg.User, cfg.Password}) {
		for _, m := range s.all() {
			m.login.renew()
		}
	}
	return s.setEndpoints(cfg.Endpoints)
}

// setEndpoints makes endpoints those that the operator has named. Those named before go when etcd doesn't list them.
func (s *Store) setEndpoints(endpoints []string) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	next := slices.Clone(s.all())
	for _, m := range next {
		m.named.Store(slices.Contains(endpoints, m.endpoint))
	}
	for _, endpoint := range endpoints {
		if slices.ContainsFunc(next, func(m *member) bool { return m.endpoint == endpoint }) {
			continue
		}
		m, err := s.newMember(endpoint)
		if err != nil {
			return err
		}
		m.named.Store(true)
		next = append(next, m)
	}
	s.members.Store(&next)
	select {
	case s.nudge <- struct{}{}:
	default:
	}
	return nil
}

// Endpoints returns where etcd is asked: those of the configuration at first, and others as its members come and go.
func (s *Store) Endpoints() (all []string) {
	for _, m := range s.all() {
		all = append(all, m.endpoint)
	}
	return all
}

// tend follows etcd's list of members and its alarms until the store is closed.
func (s *Store) tend() {
	ticker := time.NewTicker(s.cfg.TendEvery)
	defer ticker.Stop()
	var listed []*pb.Member
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		case <-s.nudge:
		}
		s.tendAlarm(s.ctx)
		answer, err := s.memberList(s.ctx)
		if err == nil {
			listed = answer.Members
		}
		working := s.identify(s.ctx, s.all())
		s.add(s.ctx, listed, working)
		if err == nil {
			s.drop(listed, working)
		}
	}
}

// memberList reads etcd's list of its members.
func (s *Store) memberList(ctx context.Context) (*pb.MemberListResponse, error) {
	return ask(ctx, s, "check", slow, func(ctx context.Context, m *member) (*pb.MemberListResponse, error) {
		return m.list(ctx, true)
	})
}

// identify asks members who they are, and returns those that answer.
func (s *Store) identify(ctx context.Context, members []*member) (working []*member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	answered := make(chan *member, len(members))
	for _, m := range members {
		go func() {
			answer, err := m.list(ctx, false)
			if err != nil {
				answered <- nil
				return
			}
			m.id.Store(answer.GetHeader().GetMemberId()) // a grpc-proxy answers without a header
			m.cluster.Store(answer.GetHeader().GetClusterId())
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

// add takes in members that etcd lists, that none of those who work is, and that can be reached from here.
func (s *Store) add(ctx context.Context, listed []*pb.Member, working []*member) {
	for _, l := range listed {
		if l.IsLearner || slices.ContainsFunc(working, func(m *member) bool { return m.id.Load() == l.ID }) {
			continue
		}
		for _, endpoint := range l.ClientURLs {
			if s.addOne(ctx, endpoint, l.ID) {
				break
			}
		}
	}
}

// addOne takes in the member at an address if it is the one that it should be.
func (s *Store) addOne(ctx context.Context, endpoint string, id uint64) bool {
	if !s.reachable(endpoint) || slices.ContainsFunc(s.all(), func(m *member) bool { return m.endpoint == endpoint }) {
		return false
	}
	m, err := s.newMember(endpoint)
	if err != nil {
		return false
	}
	if len(s.identify(ctx, []*member{m})) == 0 || m.id.Load() != id || !s.pin.is(m.cluster.Load()) {
		m.close()
		return false
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	s.members.Store(new(append(slices.Clone(s.all()), m)))
	s.cfg.Log.Info("etcd has a member that can be asked too", "endpoint", endpoint)
	return true
}

// reachable tells whether an address that a member has published can mean that member from here. One that was never
// told its address publishes localhost, and whoever listens there on another machine must not be given a password.
func (s *Store) reachable(endpoint string) bool {
	to, err := s.cfg.parse(endpoint)
	if err != nil || to.secure != (s.tls != nil) {
		return false
	}
	return !local(endpoint) || slices.ContainsFunc(s.all(), func(m *member) bool { return local(m.endpoint) })
}

func local(endpoint string) bool {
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

// drop forgets members that neither the operator nor etcd names any more, but never the last that works.
func (s *Store) drop(listed []*pb.Member, working []*member) {
	s.changing.Lock()
	defer s.changing.Unlock()
	next := slices.Clone(s.all())
	for _, m := range s.all() {
		known := m.named.Load() || slices.ContainsFunc(listed, func(l *pb.Member) bool { return slices.Contains(l.ClientURLs, m.endpoint) })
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
	if best := s.best.Load(); !slices.Contains(next, best) {
		s.best.CompareAndSwap(best, next[0])
	}
}
