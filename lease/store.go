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
	"google.golang.org/grpc/resolver"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
)

// Store is a cluster.Store on etcd. All methods may be called concurrently.
type Store struct {
	cfg          Config
	tls          *reloadingCredentials // nil without TLS
	dns          resolver.Builder
	account      *account
	choice       clusterChoice
	restore      *restoreDetector
	alarm        alarmState
	leaderTenure leaderTenure
	elections    elections

	readBatcher    *limit.Batcher[*pb.RequestOp, readResult]
	readAnsweredAt atomic.Int64 // the Instant at which a batch of reads last succeeded

	reconnects reconnectSignal
	nextProbe  atomic.Pointer[sharedProbe]

	members        atomic.Pointer[[]*member]
	membersMu      sync.Mutex                       // serializes changes of members
	wakeMonitor    chan struct{}                    // makes monitorEtcd poll immediately
	preferred      atomic.Pointer[member]           // the member that responded last
	lastList       atomic.Pointer[memberList]       // nil before the first listing
	endpointErrors atomic.Pointer[map[string]error] // for EndpointErrors; nil before the first poll

	rounds atomic.Int64 // number of renewal rounds started
	minTTL atomic.Int64 // the shortest TTL renewed, in nanoseconds; 0 before the first renewal
	heldAt atomic.Int64 // the Instant of the last renewal on which a resource or lock depends; 0 before the first

	commits atomic.Int64 // number of commits traced in the log

	ctx    context.Context // cancelled by Close
	cancel context.CancelCauseFunc
	work   sync.WaitGroup // goroutines that end with ctx
	close  func()
}

var _ cluster.Store = (*Store)(nil)

// Open returns a store without waiting for etcd; use Check to test the connection. It fails only for an invalid
// configuration.
func Open(cfg Config) (*Store, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Store{cfg: cfg.withDefaults(), restore: newRestoreDetector(), wakeMonitor: make(chan struct{}, 1)}
	s.readBatcher = limit.NewBatcher[*pb.RequestOp, readResult](maxReadKeys, maxReadBatches)
	s.account, s.dns = newAccount(s.cfg), resolver.Get("dns")
	s.members.Store(new([]*member))
	s.nextProbe.Store(newSharedProbe())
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
	// Start at random. Otherwise all nodes would begin with the same member and keep their watches there.
	s.preferred.Store(s.currentMembers()[rand.IntN(len(s.currentMembers()))])
	if s.cfg.TendEvery > 0 {
		s.work.Go(s.monitorEtcd)
	}
	return s, nil
}

// Prefix returns the prefix of all keys of the cluster. It ends in /.
func (s *Store) Prefix() string { return s.cfg.Prefix }

// Close fails every call in progress with ErrClosed and closes the connections. Leases remain until they expire.
// Further calls of Close do nothing.
func (s *Store) Close() error {
	s.close()
	return nil
}

func (s *Store) closeOnce() {
	s.choice.mu.Lock() // so that no vote starts during Wait
	s.cancel(ErrClosed)
	s.choice.mu.Unlock()
	s.work.Wait()
	for _, m := range s.currentMembers() {
		m.close()
	}
}

// withStoreCancel returns a child of ctx that is also cancelled, with ErrClosed, when the store is closed.
func (s *Store) withStoreCancel(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.ctx, func() { cancel(ErrClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

// withRequestTimeout is withStoreCancel with the request timeout as a deadline.
func (s *Store) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := s.withStoreCancel(ctx)
	ctx, done := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	return ctx, func() { done(); cancel() }
}

// slowHedgeDelay is the hedge delay of requests that may be slow, such as a small write or a page of a listing.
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

// fetchGrantedTTL returns the granted TTL of an existing lease in seconds, or rpctypes.ErrLeaseNotFound.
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

// observeTTL records the TTL of a renewed lease. The shortest TTL determines how long renewals wait for a member.
func (s *Store) observeTTL(seconds int64) {
	ttl := seconds * int64(time.Second)
	for {
		before := s.minTTL.Load()
		if before != 0 && before <= ttl || s.minTTL.CompareAndSwap(before, ttl) {
			return
		}
	}
}

// Revoke revokes a lease. See cluster.Store.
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

// ClaimsPerLease returns the recommended number of claims per lease for this etcd, or 0 for the default. It sends one
// request to find out whether authentication is enabled.
//
// For a user other than root, each put on a lease makes etcd check the permission for every key on that lease. If a
// lease takes only the claims of one request, it is empty at that check.
func (s *Store) ClaimsPerLease(ctx context.Context) int {
	if s.cfg.User == "" && s.cfg.Cert == "" {
		return 0 // an anonymous client only works if authentication is disabled
	}
	_, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.AuthenticateResponse, error) {
		// an empty login only tests whether authentication is enabled
		answer, err := m.login.auth.Authenticate(ctx, &pb.AuthenticateRequest{})
		return answer, rpctypes.Error(err)
	})
	if errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return 0
	}
	return cluster.MaxCommit
}

// Share grants a lease that other processes may have granted already, and reports whether it existed. An existing lease
// is not changed. Share looks the lease up first, because etcd logs a warning for each duplicate grant.
func (s *Store) Share(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (existed bool, err error) {
	existed, err = hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (bool, error) {
		_, err := fetchGrantedTTL(ctx, m, id)
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return false, nil
		}
		return err == nil, err
	})
	if existed || err != nil {
		return existed, s.wrapError(fmt.Sprintf("look up lease %v", id), err)
	}
	_, err = s.Grant(ctx, id, ttl)
	if errors.Is(err, rpctypes.ErrLeaseExist) {
		return true, nil
	}
	return false, err
}
