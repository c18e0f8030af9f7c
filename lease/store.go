package lease

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"

	"github.com/drm-cluster/drm/cluster"
)

// Store is a cluster.Store on etcd. All methods may be called concurrently.
type Store struct {
	cfg          Config
	tls          *reloadingCredentials // nil without TLS
	account      *account
	restore      *restoreDetector
	alarm        alarmState
	leaderTenure leaderTenure
	elections    elections
	readBatcher  readBatcher

	reconnects reconnectSignal

	members     atomic.Pointer[[]*member]
	membersMu   sync.Mutex             // held by whoever changes the members
	wakeMonitor chan struct{}          // has them looked at now
	preferred   atomic.Pointer[member] // that answered last

	rounds atomic.Int64 // begun
	minTTL atomic.Int64 // the shortest TTL renewed here, in nanoseconds; 0: none yet

	commits atomic.Int64 // that the log has told of

	ctx    context.Context // ends with Close
	cancel context.CancelCauseFunc
	work   sync.WaitGroup // goroutines that end with ctx
	close  func()
}

var _ cluster.Store = (*Store)(nil)

// Open returns a store of an etcd that need not be reachable yet; Check tells whether it is. The error is about
// the configuration.
func Open(cfg Config) (*Store, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg.withDefaults(), restore: newRestoreDetector(), wakeMonitor: make(chan struct{}, 1)}
	s.readBatcher.inFlight = make(chan struct{}, maxReadBatches)
	s.account = newAccount(s.cfg)
	s.members.Store(new([]*member))
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.close = sync.OnceFunc(s.closeOnce)
	if to, err := cfg.parseEndpoint(cfg.Endpoints[0]); err == nil && to.secure {
		s.tls, err = newReloadingCredentials(s.cfg)
		if err != nil {
			return nil, fmt.Errorf("configure etcd: %w", err)
		}
	}
	if err := s.setEndpoints(cfg.Endpoints); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	// Else all nodes of a cluster would begin with the same member, and stay there with their watches.
	s.preferred.Store(s.currentMembers()[rand.IntN(len(s.currentMembers()))])
	if s.cfg.TendEvery > 0 {
		s.work.Go(s.monitorEtcd)
	}
	return s, nil
}

func (s *Store) newMember(endpoint string) (*member, error) {
	var tls credentials.TransportCredentials
	if s.tls != nil {
		tls = s.tls
	}
	return newMember(s.cfg, endpoint, tls, s.account, s.reconnects.notify)
}

// Prefix is what every key of the cluster begins with; it ends in /.
func (s *Store) Prefix() string { return s.cfg.Prefix }

// Close ends every call in progress with ErrClosed and closes the connections. Leases live on until they expire.
// Closing again does nothing.
func (s *Store) Close() error {
	s.close()
	return nil
}

func (s *Store) closeOnce() {
	s.cancel(ErrClosed)
	s.work.Wait()
	for _, m := range s.currentMembers() {
		m.close()
	}
}

// withStoreCancel returns a context that ends with ctx and with the store.
func (s *Store) withStoreCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.ctx, func() { cancel(ErrClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

// withRequestTimeout returns a context for one request.
func (s *Store) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := s.withStoreCancel(ctx)
	ctx, done := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	return ctx, func() { done(); cancel() }
}

// slowHedgeDelay is how long a small write or a page may take before another member is asked too.
const slowHedgeDelay = time.Second

// Grant creates a lease. See cluster.Store.
func (s *Store) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	seconds := int64((ttl + time.Second - 1) / time.Second)
	var sent atomic.Int32
	granted, err := hedge(ctx, s, "grant", slowHedgeDelay, func(ctx context.Context, m *member) (int64, error) {
		sent.Add(1)
		var answer *pb.LeaseGrantResponse
		err := m.call(ctx, func(ctx context.Context) (err error) {
			answer, err = pb.NewLeaseClient(m.requests).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(id), TTL: seconds})
			return err
		})
		if errors.Is(err, rpctypes.ErrLeaseExist) && sent.Load() > 1 {
			return fetchGrantedTTL(ctx, m, id)
		}
		if err == nil {
			s.elections.observeGrant(answer.GetHeader().GetRaftTerm())
		}
		return answer.GetTTL(), err
	})
	if err != nil {
		return 0, s.wrapError(fmt.Sprintf("grant lease %v", id), err)
	}
	return time.Duration(granted) * time.Second, nil
}

// fetchGrantedTTL reads the TTL of a lease that an earlier attempt of the same call has granted.
func fetchGrantedTTL(ctx context.Context, m *member, id cluster.LeaseID) (int64, error) {
	var answer *pb.LeaseTimeToLiveResponse
	err := m.call(ctx, func(ctx context.Context) (err error) {
		answer, err = pb.NewLeaseClient(m.requests).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(id)})
		return err
	})
	if err == nil && answer.TTL < 0 {
		return 0, rpctypes.ErrLeaseNotFound
	}
	return answer.GetGrantedTTL(), err
}

// observeTTL notes a granted TTL: how long to wait for a renewal depends on the shortest.
func (s *Store) observeTTL(seconds int64) {
	ttl := seconds * int64(time.Second)
	for {
		before := s.minTTL.Load()
		if before != 0 && before <= ttl || s.minTTL.CompareAndSwap(before, ttl) {
			return
		}
	}
}

// Revoke ends a lease. See cluster.Store.
func (s *Store) Revoke(ctx context.Context, id cluster.LeaseID) error {
	_, err := hedge(ctx, s, "revoke", slowHedgeDelay, func(ctx context.Context, m *member) (struct{}, error) {
		err := m.call(ctx, func(ctx context.Context) error {
			_, err := pb.NewLeaseClient(m.requests).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(id)})
			return err
		})
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			err = nil
		}
		return struct{}{}, err
	})
	return s.wrapError(fmt.Sprintf("revoke lease %v", id), err)
}

// ClaimsPerLease returns how many claims nodes do best to put on one lease of this etcd, 0 for as many as ever. It asks
// one member.
//
// For a user who isn't root, etcd looks up the right to each key on a lease for every put on it. With as many claims as
// fit into one request it finds an empty lease each time.
func (s *Store) ClaimsPerLease(ctx context.Context) int {
	if s.cfg.User == "" && s.cfg.Cert == "" {
		return 0 // whoever has no name can do nothing while authentication is on
	}
	_, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.AuthenticateResponse, error) {
		answer, err := m.login.auth.Authenticate(ctx, &pb.AuthenticateRequest{}) // of nobody: only whether it is on is asked
		return answer, rpctypes.Error(err)
	})
	if errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return 0
	}
	return cluster.MaxCommit
}

// Share grants a lease that others may have granted already, and tells whether they had: then nothing was changed. It
// asks first, since etcd's log warns of each lease that is asked for twice.
func (s *Store) Share(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (existed bool, err error) {
	existed, err = hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (bool, error) {
		_, err := fetchGrantedTTL(ctx, m, id)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return false, nil
		}
		return err == nil, err
	})
	if existed || err != nil {
		return existed, s.wrapError(fmt.Sprintf("look for lease %v", id), err)
	}
	_, err = s.Grant(ctx, id, ttl)
	if errors.Is(err, rpctypes.ErrLeaseExist) {
		return true, nil
	}
	return false, err
}

// restoreDetector remembers which etcd this is: the cluster's id and the highest revision seen. etcd restored from a
// snapshot may keep its id, but its revision falls, and a watch that waits for a later one waits in silence.
//
// A breach voids the era in which it was found: everything fails with ErrRestored until a Follow begins the
// next era, because nothing that was learnt before may be acted on, and a listing is where a term starts. A
// store that nobody follows has no term, so there the next request begins the next era.
// Headers of keepalives and status are never judged: a member that lags answers them with an older revision.
type restoreDetector struct {
	mu         sync.Mutex
	era        *era
	restoreErr error
	clusterID  uint64
	rev        int64
	// followers counts the calls of Follow that have not been cancelled. One that has failed counts on: its caller may
	// still act on what it has seen.
	followers int
}

// era is the time during which the pin held.
type era struct {
	voided chan struct{} // closed when the store turned out to be another one
}

func newRestoreDetector() *restoreDetector {
	return &restoreDetector{era: &era{voided: make(chan struct{})}}
}

// currentEra returns the era that holds now, or why none does.
func (p *restoreDetector) currentEra() (*era, error) {
	m, err := p.checkpoint()
	return m.era, err
}

// checkpoint is what was known when a request was sent.
type checkpoint struct {
	era *era
	rev int64
}

// beginFollow starts a new era when the last one was voided, and returns the present one.
func (p *restoreDetector) beginFollow() *era {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followers++
	p.replaceVoidedEra()
	return p.era
}

// endFollow records that the caller of a Follow has cancelled it.
func (p *restoreDetector) endFollow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followers--
}

func (p *restoreDetector) replaceVoidedEra() {
	if p.restoreErr != nil {
		p.era, p.restoreErr, p.clusterID, p.rev = &era{voided: make(chan struct{})}, nil, 0, 0
	}
}

// checkpoint is to be taken before a request is sent: answers may come out of order, so what is seen while it is on its
// way proves nothing about it.
func (p *restoreDetector) checkpoint() (checkpoint, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.followers == 0 {
		p.replaceVoidedEra()
	}
	return checkpoint{p.era, p.rev}, p.restoreErr
}

// checkResponse judges the header of a linearizable answer.
func (p *restoreDetector) checkResponse(m checkpoint, h *pb.ResponseHeader) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.era != m.era:
		return fmt.Errorf("%w: this answer was asked for before", cluster.ErrRestored)
	case p.restoreErr != nil:
		return p.restoreErr
	case p.clusterID != 0 && h.ClusterId != p.clusterID:
		return p.voidEra("its cluster id was %x and is %x", p.clusterID, h.ClusterId)
	case h.Revision < m.rev:
		return p.voidEra("its revision was %d and is %d", m.rev, h.Revision)
	}
	p.clusterID, p.rev = h.ClusterId, max(p.rev, h.Revision)
	return nil
}

// observeWatch notes a revision of a watch in that era: it was committed, so later reads can't be below it.
func (p *restoreDetector) observeWatch(l *era, h *pb.ResponseHeader, rev int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.era != l || p.restoreErr != nil:
		return cluster.ErrRestored
	case p.clusterID != 0 && h.ClusterId != p.clusterID:
		return p.voidEra("its cluster id was %x and is %x", p.clusterID, h.ClusterId)
	}
	p.rev = max(p.rev, rev)
	return nil
}

// highestRevision returns the highest revision that is known to have been committed.
func (p *restoreDetector) highestRevision() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rev
}

// matchesCluster tells whether a cluster id is that of the store, as far as it is known.
func (p *restoreDetector) matchesCluster(cluster uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.clusterID == 0 || p.clusterID == cluster
}

func (p *restoreDetector) voidEra(format string, was, is any) error {
	p.restoreErr = fmt.Errorf("%w: "+format, cluster.ErrRestored, was, is)
	close(p.era.voided)
	return p.restoreErr
}
