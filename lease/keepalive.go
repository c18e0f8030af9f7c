package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// errAbandoned ends a stream that was silent for too long.
var errAbandoned = errors.New("the keepalive stream was silent for too long")

// hedgeDelay returns how long a renewal or a small read waits for one member before it also tries the next.
func (s *Store) hedgeDelay() time.Duration {
	return min(150*time.Millisecond, s.shortestTTL()/10)
}

// resendInterval returns how long a round waits before it resends its renewals, on new streams where the old ones are
// silent. An election takes about this long, and a follower that forwards to a frozen leader doesn't notice the new
// one.
func (s *Store) resendInterval() time.Duration {
	return min(time.Second, s.shortestTTL()/8)
}

// shortestTTL returns the shortest TTL that this store has renewed, or 8 s before the first renewal.
func (s *Store) shortestTTL() time.Duration {
	if ttl := time.Duration(s.minTTL.Load()); ttl > 0 {
		return ttl
	}
	return 8 * time.Second
}

// Renew renews leases once. See cluster.Store.
func (s *Store) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) (err error) {
	if len(ids) == 0 {
		return nil
	}
	if urgency == cluster.HighUrgency {
		s.heldAt.Store(int64(Boottime()))
	}
	began := time.Now()
	defer func() { s.cfg.Observe("renew", time.Since(began), err) }()
	ctx, cancel := s.withStoreCancel(ctx)
	defer cancel()
	r := newRenewalRound(ids)
	r.minRaftTerm = s.elections.confirmedRaftTerm()
	n := s.rounds.Add(1)
	for {
		attempt, done := s.reconnects.withCancelOnReconnect(ctx)
		if s.rounds.Load() == n {
			s.sendRound(attempt, r, ack)
		} else {
			s.collectAcks(attempt, r, nil, ack) // only the newest round resends; this one just waits
		}
		if len(r.pending) > 0 {
			_ = times.Sleep(attempt, memberRetryDelay(0, 1)) // avoids a busy loop when every member fails immediately
		}
		done()
		if len(r.pending) == 0 {
			return nil
		}
		if ctx.Err() != nil {
			return s.wrapError(fmt.Sprintf("renew %d of %d leases", len(r.pending), len(ids)), contextError(ctx, r.lastError()))
		}
	}
}

// sendRound sends the pending renewals of r to one member after another, moving on after each hedgeDelay without a
// complete response. It returns when r is complete, or after resendInterval at the latest.
func (s *Store) sendRound(ctx context.Context, r *renewalRound, ack func(cluster.Ack)) {
	whole, cancel := context.WithTimeout(ctx, s.resendInterval())
	defer cancel()
	var used []*keepaliveStream
	for _, st := range s.rankStreams() {
		ids := r.nextOrder()
		if !st.enqueue(r, ids) {
			st.member.keepalives.startCheck()
			continue
		}
		used = append(used, st)
		step, cancel := context.WithTimeout(whole, s.hedgeDelay())
		s.collectAcks(step, r, st, ack)
		cancel()
		if len(r.pending) == 0 || ctx.Err() != nil {
			return
		}
		st.member.keepalives.startCheck()
	}
	for _, st := range used {
		s.collectAcks(whole, r, st, ack)
	}
}

// rankStreams returns a stream for each member, starting with the preferred member. Members that are late with a
// response or have no working connection come last.
func (s *Store) rankStreams() []*keepaliveStream {
	now := Boottime()
	var healthy, late []*keepaliveStream
	m := s.preferred.Load()
	for range s.currentMembers() {
		st := s.ensureStream(m, now)
		if st.oldestWait(now) > s.hedgeDelay() || m.keepalives.failing.Load() {
			late = append(late, st)
		} else {
			healthy = append(healthy, st)
		}
		m = s.nextMember(m)
	}
	return append(healthy, late...)
}

// ensureStream returns the keepalive stream to m. It opens a new one if the last has ended, is silent, or uses a
// connection that was replaced. Responses on the old stream are accepted for one more TTL: the member may just be slow,
// and then the new stream is no faster.
func (s *Store) ensureStream(m *member, now cluster.Instant) *keepaliveStream {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A stream that has waited for half of resendInterval was used by the previous attempt.
	silent := m.stream != nil && (m.stream.oldestWait(now) > s.resendInterval()/2 || m.stream.conn != m.keepalives.current())
	if silent {
		old := m.stream
		time.AfterFunc(s.shortestTTL(), func() { old.fail(errAbandoned) })
	}
	if m.stream == nil || silent || m.stream.isClosed() {
		m.stream = s.openStream(m)
	}
	return m.stream
}

// collectAcks calls ack for the first response for each lease of r. It returns when r is complete, st (if not nil) has
// failed, or ctx ends.
func (s *Store) collectAcks(ctx context.Context, r *renewalRound, st *keepaliveStream, ack func(cluster.Ack)) {
	for {
		acks, from := r.drainAcks()
		for _, a := range acks {
			if !r.pending[a.Lease] {
				continue
			}
			delete(r.pending, a.Lease)
			if a.TTL > 0 {
				s.observeTTL(int64(a.TTL / time.Second))
			}
			ack(a)
		}
		if from != nil {
			s.preferred.Store(from)
		}
		if len(r.pending) == 0 || st != nil && st.isClosed() {
			return
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

// renewalRound is the state of one call of Renew. Only the calling goroutine accesses order and pending; the other
// fields are shared with the streams.
type renewalRound struct {
	order       []cluster.LeaseID
	pending     map[cluster.LeaseID]bool // leases without a response
	minRaftTerm uint64                   // responses from a lower raft term are discarded; constant once sent

	wake chan struct{}
	mu   sync.Mutex
	acks []cluster.Ack
	from *member // the member that responded last
	err  error   // error of the stream that failed last
}

func newRenewalRound(ids []cluster.LeaseID) *renewalRound {
	r := &renewalRound{order: slices.Clone(ids), pending: make(map[cluster.LeaseID]bool, len(ids)), wake: make(chan struct{}, 1)}
	for _, id := range ids {
		r.pending[id] = true
	}
	return r
}

// nextOrder returns the pending leases in the order in which to send them. Each call rotates the first lease to the
// end, because that lease may be the one that blocks a stream.
func (r *renewalRound) nextOrder() []cluster.LeaseID {
	r.order = slices.DeleteFunc(r.order, func(id cluster.LeaseID) bool { return !r.pending[id] })
	ids := slices.Clone(r.order)
	r.order = append(r.order[1:], r.order[0])
	return ids
}

// drainAcks removes and returns the acks received so far, and the member that sent the last one.
func (r *renewalRound) drainAcks() ([]cluster.Ack, *member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	acks, from := r.acks, r.from
	r.acks, r.from = nil, nil
	return acks, from
}

func (r *renewalRound) lastError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// recordAck stores an ack from a member and wakes the caller of Renew.
func (r *renewalRound) recordAck(from *member, a cluster.Ack) {
	r.mu.Lock()
	r.acks, r.from = append(r.acks, a), from
	r.mu.Unlock()
	r.signal()
}

// recordError stores the error of a stream and wakes the caller of Renew.
func (r *renewalRound) recordError(err error) {
	r.mu.Lock()
	r.err = err
	r.mu.Unlock()
	r.signal()
}

// signal wakes the caller of Renew without blocking.
func (r *renewalRound) signal() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// keepaliveStream is one LeaseKeepAlive stream to one member. etcd responds strictly in order, so the k-th response for
// a lease matches the k-th request for that lease on that stream. A request for an expired lease gets its response only
// when the revocation is done, and blocks all later ones; a frozen member does the same. Such a stream is abandoned,
// and its late responses are discarded.
type keepaliveStream struct {
	member    *member
	conn      *connection // the connection of member.keepalives when the stream was opened
	cancel    context.CancelFunc
	elections *elections

	mu    sync.Mutex
	queue []renewal // not sent yet
	wake  chan struct{}
	sent  map[cluster.LeaseID][]renewal // sent and without a response, oldest first
	err   error                         // why the stream has ended; nil while it is open
}

// renewal is one request to renew one lease.
type renewal struct {
	lease  cluster.LeaseID
	round  *renewalRound
	sentAt cluster.Instant // read just before sending; until then, the time of queueing
}

// openStream returns a new stream to m, which logs in and connects in the background.
func (s *Store) openStream(m *member) *keepaliveStream {
	ctx, cancel := context.WithCancel(s.ctx)
	st := &keepaliveStream{
		member: m, conn: m.keepalives.current(), cancel: cancel, elections: &s.elections,
		wake: make(chan struct{}, 1), sent: map[cluster.LeaseID][]renewal{},
	}
	s.work.Go(func() {
		limited, cancel := context.WithTimeout(s.ctx, s.cfg.DialTimeout)
		token, err := m.login.token(limited)
		cancel()
		if err == nil {
			err = st.run(ctx, token)
		}
		st.fail(err)
	})
	return st
}

// run opens the gRPC stream and sends queued renewals until the stream ends. It then waits for the receiver goroutine.
func (st *keepaliveStream) run(ctx context.Context, token string) error {
	// The stream doesn't require a leader, because that would end it in every election.
	remote, err := pb.NewLeaseClient(st.member.keepalives).LeaseKeepAlive(withToken(ctx, token))
	if err != nil {
		return rpctypes.Error(err)
	}
	var receiver sync.WaitGroup
	defer receiver.Wait()
	defer st.cancel()
	receiver.Go(func() {
		err := st.receive(remote)
		if isTokenRejected(err) {
			st.member.login.invalidate(token)
		}
		st.fail(err)
	})
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-st.wake:
		}
		for {
			r, ok := st.dequeue()
			if !ok {
				break
			}
			if err := remote.Send(&pb.LeaseKeepAliveRequest{ID: int64(r)}); err != nil {
				// Recv returns the actual error.
				return nil
			}
		}
	}
}

// dequeue moves the oldest queued renewal to sent, with the current time, and returns its lease.
func (st *keepaliveStream) dequeue() (cluster.LeaseID, bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if len(st.queue) == 0 {
		return 0, false
	}
	r := st.queue[0]
	st.queue = st.queue[1:]
	r.sentAt = Boottime()
	st.sent[r.lease] = append(st.sent[r.lease], r)
	return r.lease, true
}

// receive matches each response with its renewal and passes the ack to that renewal's round, until the stream fails.
func (st *keepaliveStream) receive(remote pb.Lease_LeaseKeepAliveClient) error {
	for {
		answer, err := remote.Recv()
		if err != nil {
			return rpctypes.Error(err)
		}
		id := cluster.LeaseID(answer.ID)
		st.mu.Lock()
		waiting := st.sent[id]
		if len(waiting) == 0 { // a late response on an abandoned stream
			st.mu.Unlock()
			continue
		}
		r := waiting[0]
		st.sent[id] = waiting[1:]
		if len(waiting) == 1 {
			delete(st.sent, id)
		}
		st.mu.Unlock()
		raftTerm := answer.GetHeader().GetRaftTerm()
		if raftTerm < r.round.minRaftTerm {
			r.round.recordError(errDeposed) // the renewal stays pending, and goes to the next member
			continue
		}
		r.round.recordAck(st.member, cluster.Ack{
			Lease: id, SentAt: r.sentAt, TTL: time.Duration(answer.TTL) * time.Second, Elected: st.elections.observeRenewal(raftTerm),
		})
	}
}

// enqueue queues a renewal of each lease for the round r. It returns false if the stream has ended.
func (st *keepaliveStream) enqueue(r *renewalRound, ids []cluster.LeaseID) bool {
	now := Boottime()
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.err != nil {
		return false
	}
	for _, id := range ids {
		st.queue = append(st.queue, renewal{id, r, now})
	}
	select {
	case st.wake <- struct{}{}:
	default:
	}
	return true
}

// oldestWait returns how long the oldest renewal without a response has waited, or 0 if there is none.
func (st *keepaliveStream) oldestWait(now cluster.Instant) time.Duration {
	st.mu.Lock()
	defer st.mu.Unlock()
	oldest := now
	if len(st.queue) > 0 {
		oldest = st.queue[0].sentAt
	}
	for _, waiting := range st.sent {
		oldest = min(oldest, waiting[0].sentAt)
	}
	return now.Sub(oldest)
}

// fail ends the stream and passes err to the waiting rounds. Only the first error counts.
func (st *keepaliveStream) fail(err error) {
	defer st.cancel() // after err is recorded, because the receiver then fails with a cancellation error
	st.mu.Lock()
	if err == nil || st.err != nil {
		st.mu.Unlock()
		return
	}
	st.err = err
	rounds := map[*renewalRound]bool{}
	for _, r := range st.queue {
		rounds[r.round] = true
	}
	for _, waiting := range st.sent {
		for _, r := range waiting {
			rounds[r.round] = true
		}
	}
	st.queue, st.sent = nil, nil
	st.mu.Unlock()
	for r := range rounds {
		r.recordError(err)
	}
}

// isClosed reports whether the stream has ended.
func (st *keepaliveStream) isClosed() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.err != nil
}

// Only etcd's leader knows when a lease was last renewed, and a member forwards the query to the node that it considers
// the leader. A leader that was deposed while frozen responds as if nothing had happened, and the response header has
// the raft term of the queried member. The query is therefore sent between two linearizable reads, which the leader
// itself confirms. If all three responses come from one member in one raft term, the leader of that raft term has
// served the query.

// errOtherLeader means that the leader changed during a query.
var errOtherLeader = errors.New("etcd's leader changed during the request")

// Silence returns how long each lease has gone without a renewal. See cluster.Store.
func (s *Store) Silence(ctx context.Context, ids []cluster.LeaseID) (cluster.Silence, error) {
	answer, err := hedge(ctx, s, "read", slowHedgeDelay, func(ctx context.Context, m *member) (cluster.Silence, error) {
		before, err := s.confirmLeader(ctx, m)
		if err != nil {
			return cluster.Silence{}, err
		}
		leases, err := m.fetchSilence(ctx, ids, before)
		if err != nil {
			return cluster.Silence{}, err
		}
		after, err := s.confirmLeader(ctx, m)
		if err == nil && !sameMemberAndRaftTerm(before, after) {
			err = errOtherLeader
		}
		return cluster.Silence{Leases: leases, Led: s.leaderTenure.observe(after.GetRaftTerm())}, err
	})
	return answer, s.wrapError(fmt.Sprintf("read the last renewal of %d leases", len(ids)), err)
}

// confirmLeader makes a linearizable read through m and returns its header, which has the raft term of the confirming
// leader.
func (s *Store) confirmLeader(ctx context.Context, m *member) (*pb.ResponseHeader, error) {
	answer, err := s.sendTxnTo(ctx, m, &pb.TxnRequest{Success: []*pb.RequestOp{getOp(s.key("claims/"))}})
	return answer.GetHeader(), err
}

func sameMemberAndRaftTerm(a, b *pb.ResponseHeader) bool {
	return a.GetMemberId() == b.GetMemberId() && a.GetRaftTerm() == b.GetRaftTerm()
}

// fetchSilence queries the remaining TTL of each lease, and returns minSilenceOf for each. It fails if a response comes
// from another member or raft term than before.
func (m *member) fetchSilence(ctx context.Context, ids []cluster.LeaseID, before *pb.ResponseHeader) ([]time.Duration, error) {
	const atOnce = 8
	silent, errs := make([]time.Duration, len(ids)), make([]error, len(ids))
	var group sync.WaitGroup
	for first := range min(atOnce, len(ids)) {
		group.Go(func() {
			for i := first; i < len(ids); i += atOnce {
				var answer *pb.LeaseTimeToLiveResponse
				errs[i] = m.call(ctx, func(ctx context.Context) (err error) {
					answer, err = pb.NewLeaseClient(m.requests).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(ids[i])})
					return err
				})
				if errs[i] == nil && !sameMemberAndRaftTerm(before, answer.Header) {
					errs[i] = errOtherLeader
				}
				silent[i] = minSilenceOf(answer)
			}
		})
	}
	group.Wait()
	return silent, errors.Join(errs...)
}

// minSilenceOf returns a lower bound on the time since a lease was last renewed. It returns -1 if there is none: a new
// leader extends every lease beyond its granted TTL, and an expired lease has no TTL. etcd rounds the remaining TTL
// down to whole seconds.
func minSilenceOf(answer *pb.LeaseTimeToLiveResponse) time.Duration {
	if left, granted := answer.GetTTL(), answer.GetGrantedTTL(); left >= 0 && left <= granted {
		return time.Duration(max(0, granted-left-1)) * time.Second
	}
	return -1
}
