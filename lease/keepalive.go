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
	"github.com/drm-cluster/drm/internal/times"
)

// errAbandoned ends a stream that was silent for too long.
var errAbandoned = errors.New("the keepalive stream was silent for too long")

// hedgeDelay is how long a round waits for one member before it asks the next one too.
func (s *Store) hedgeDelay() time.Duration {
	return min(150*time.Millisecond, s.shortestTTL()/10)
}

// resendInterval is how long a round waits before it asks again, on new streams where the old ones are silent. An election
// takes about this long, and a follower that forwards to a leader which is frozen doesn't notice that there is a new
// one.
func (s *Store) resendInterval() time.Duration {
	return min(time.Second, s.shortestTTL()/8)
}

func (s *Store) shortestTTL() time.Duration {
	if ttl := time.Duration(s.minTTL.Load()); ttl > 0 {
		return ttl
	}
	return 8 * time.Second
}

// Renew renews leases once. See cluster.Store.
func (s *Store) Renew(ctx context.Context, ids []cluster.LeaseID, ack func(cluster.Ack)) (err error) {
	if len(ids) == 0 {
		return nil
	}
	began := time.Now()
	defer func() { s.cfg.Observe("renew", time.Since(began), err) }()
	ctx, cancel := s.withStoreCancel(ctx)
	defer cancel()
	r := newRenewalRound(ids)
	n := s.rounds.Add(1)
	for {
		attempt, done := s.reconnects.withCancelOnReconnect(ctx)
		if s.rounds.Load() == n {
			s.sendRound(attempt, r, ack)
		} else {
			s.collectAcks(attempt, r, nil, ack) // the newest round asks for all; this one only listens
		}
		if len(r.pending) > 0 {
			_ = times.Pause(attempt, memberRetryDelay(0, 1)) // so as not to spin when every member fails at once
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

// sendRound sends what is left of a round to one member after the other, each time that no answer came for as long as
// patience.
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

// rankStreams returns a stream to each member: first to the one that answered last, and last to those that are late
// with an answer or have no working connection.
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

// ensureStream returns the stream to a member, a new one when the last has ended, is silent or is on a connection that was
// replaced. The old stream is heard for as long as its answers are worth anything: the member may just be slow, and
// then the new stream is no faster.
func (s *Store) ensureStream(m *member, now cluster.Instant) *keepaliveStream {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A stream that is behind by half of giveUp was asked in the round before.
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

// collectAcks passes answers on until the round is complete, the stream last asked, if there is one, has failed, or ctx
// ends.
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

// renewalRound is one Renew. order and left belong to the goroutine that called Renew, the rest is shared with streams.
type renewalRound struct {
	order   []cluster.LeaseID
	pending map[cluster.LeaseID]bool // not answered yet

	wake chan struct{}
	mu   sync.Mutex
	acks []cluster.Ack
	from *member // who answered last
	err  error   // of the stream that failed last
}

func newRenewalRound(ids []cluster.LeaseID) *renewalRound {
	r := &renewalRound{order: slices.Clone(ids), pending: make(map[cluster.LeaseID]bool, len(ids)), wake: make(chan struct{}, 1)}
	for _, id := range ids {
		r.pending[id] = true
	}
	return r
}

// nextOrder returns what is left, in the order in which to send it: what was first before comes last now,
// because it may be what holds up a stream.
func (r *renewalRound) nextOrder() []cluster.LeaseID {
	r.order = slices.DeleteFunc(r.order, func(id cluster.LeaseID) bool { return !r.pending[id] })
	ids := slices.Clone(r.order)
	r.order = append(r.order[1:], r.order[0])
	return ids
}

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

func (r *renewalRound) recordAck(from *member, a cluster.Ack) {
	r.mu.Lock()
	r.acks, r.from = append(r.acks, a), from
	r.mu.Unlock()
	r.signal()
}

func (r *renewalRound) recordError(err error) {
	r.mu.Lock()
	r.err = err
	r.mu.Unlock()
	r.signal()
}

func (r *renewalRound) signal() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// keepaliveStream is one LeaseKeepAlive stream to one member. etcd answers a stream strictly in order, so the k-th answer
// for a lease answers the k-th request for that lease on that stream, and no other. A request for a lease that has
// expired is answered only when its revoke is done, and holds up everything behind it; so does a member that is
// frozen. Such a stream is abandoned, and what it might still say is never heard.
type keepaliveStream struct {
	member    *member
	conn      *connection // of from.keepalives, when the stream was opened
	cancel    context.CancelFunc
	elections *elections

	mu    sync.Mutex
	queue []renewal // to be sent; the sender takes all of it
	wake  chan struct{}
	sent  map[cluster.LeaseID][]renewal // sent and unanswered, oldest first
	err   error                         // why the stream is over; nil while it lives
}

// renewal is one renewal of one lease.
type renewal struct {
	lease  cluster.LeaseID
	round  *renewalRound
	sentAt cluster.Instant // taken before it was sent; before that, when it was queued
}

// openStream starts a stream; it connects and logs in by itself.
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

// run sends what is queued until the stream ends, and joins the receiver.
func (st *keepaliveStream) run(ctx context.Context, token string) error {
	// Without the demand for a leader, which would end the stream in every election.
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
				// The reason is what the receiver gets.
				return nil
			}
		}
	}
}

// dequeue takes a request from the queue and counts it as sent, as of now.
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

func (st *keepaliveStream) receive(remote pb.Lease_LeaseKeepAliveClient) error {
	for {
		answer, err := remote.Recv()
		if err != nil {
			return rpctypes.Error(err)
		}
		id := cluster.LeaseID(answer.ID)
		st.mu.Lock()
		waiting := st.sent[id]
		if len(waiting) == 0 { // What an abandoned stream still says.
			st.mu.Unlock()
			continue
		}
		r := waiting[0]
		st.sent[id] = waiting[1:]
		if len(waiting) == 1 {
			delete(st.sent, id)
		}
		st.mu.Unlock()
		r.round.recordAck(st.member, cluster.Ack{
			Lease: id, SentAt: r.sentAt, TTL: time.Duration(answer.TTL) * time.Second,
			Elected: st.elections.observeRenewal(answer.GetHeader().GetRaftTerm()),
		})
	}
}

// enqueue queues renewals of a round. It returns false when the stream is over.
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

// oldestWait returns how long the oldest unanswered request has waited, 0 when there is none.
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

// isClosed tells whether the stream has ended.
func (st *keepaliveStream) isClosed() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.err != nil
}

// elections tracks the raft term in etcd's answers about leases, for cluster.Ack.Elected.
type elections struct {
	mu        sync.Mutex
	term      uint64
	noticedAt cluster.Instant // when the term last changed; 0: it hasn't
}

// observeGrant records the term in which a grant was applied. After a restore, that may be lower than before.
func (e *elections) observeGrant(term uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setTerm(term)
}

// observeRenewal records the term of a renewal's answer, and returns when the last election was noticed. It ignores a
// lower term, which comes from a member that lags.
func (e *elections) observeRenewal(term uint64) cluster.Instant {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setTerm(max(term, e.term))
	return e.noticedAt
}

func (e *elections) setTerm(term uint64) {
	if e.term != 0 && e.term != term {
		e.noticedAt = Boottime()
	}
	e.term = term
}

// Only etcd's leader knows when a lease was last renewed, and a member asks whom it takes for the leader. One that was
// deposed while it stood still answers as if nothing had happened, and the header of the answer names the term of the
// member that was asked. So the question is put between two linearizable reads, which the leader itself confirms: when
// all three answers are of one member in one term, it was the leader of that term who knew.

// leaderTenure is the present leader's, as far as it has been seen.
type leaderTenure struct {
	mu    sync.Mutex
	term  uint64          // of raft
	since cluster.Instant // when it was first seen
}

// observe notes the term in which a linearizable read was answered, and returns for how long it has lasted at least. An
// older term is over.
func (r *leaderTenure) observe(term uint64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if term > r.term {
		r.term, r.since = term, Boottime()
	}
	if term < r.term {
		return 0
	}
	return Boottime().Sub(r.since)
}

// errOtherLeader says that leaders changed while one was asked.
var errOtherLeader = errors.New("etcd has elected another leader meanwhile")

// Silence tells for how long leases have not been renewed. See cluster.Store.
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
		if err == nil && !sameMemberAndTerm(before, after) {
			err = errOtherLeader
		}
		return cluster.Silence{Leases: leases, Led: s.leaderTenure.observe(after.GetRaftTerm())}, err
	})
	return answer, s.wrapError(fmt.Sprintf("ask when %d leases were renewed", len(ids)), err)
}

// confirmLeader makes a linearizable read, whose header has the term of the leader that has confirmed it.
func (s *Store) confirmLeader(ctx context.Context, m *member) (*pb.ResponseHeader, error) {
	answer, err := s.sendTxnTo(ctx, m, &pb.TxnRequest{Success: []*pb.RequestOp{getOp(s.key("claims/"))}})
	return answer.GetHeader(), err
}

func sameMemberAndTerm(a, b *pb.ResponseHeader) bool {
	return a.GetMemberId() == b.GetMemberId() && a.GetRaftTerm() == b.GetRaftTerm()
}

// fetchSilence asks for each lease how long it has to live.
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
				if errs[i] == nil && !sameMemberAndTerm(before, answer.Header) {
					errs[i] = errOtherLeader
				}
				silent[i] = minSilenceOf(answer)
			}
		})
	}
	group.Wait()
	return silent, errors.Join(errs...)
}

// minSilenceOf returns for how long at least a lease has not been renewed, -1 when that can't be told: a new leader gives
// every lease more than was granted, and of one that is gone nothing is known. What is left is told in whole seconds,
// rounded down.
func minSilenceOf(answer *pb.LeaseTimeToLiveResponse) time.Duration {
	if left, granted := answer.GetTTL(), answer.GetGrantedTTL(); left >= 0 && left <= granted {
		return time.Duration(max(0, granted-left-1)) * time.Second
	}
	return -1
}
