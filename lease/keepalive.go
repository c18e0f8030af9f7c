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

// patience is how long a round waits for one member before it asks the next one too.
func (s *Store) patience() time.Duration {
	return min(150*time.Millisecond, s.shortest()/10)
}

// giveUp is how long a round waits before it asks again, on new streams where the old ones are silent. An election
// takes about this long, and a follower that forwards to a leader which is frozen doesn't notice that there is a new
// one.
func (s *Store) giveUp() time.Duration {
	return min(time.Second, s.shortest()/8)
}

func (s *Store) shortest() time.Duration {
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
	ctx, cancel := s.joined(ctx)
	defer cancel()
	r := newRound(ids)
	n := s.rounds.Add(1)
	for {
		attempt, done := s.reconnects.until(ctx)
		if s.rounds.Load() == n {
			s.ask(attempt, r, ack)
		} else {
			s.gather(attempt, r, nil, ack) // the newest round asks for all; this one only listens
		}
		if len(r.left) > 0 {
			_ = times.Pause(attempt, roundPause(0, 1)) // so as not to spin when every member fails at once
		}
		done()
		if len(r.left) == 0 {
			return nil
		}
		if ctx.Err() != nil {
			return s.explain(fmt.Sprintf("renew %d of %d leases", len(r.left), len(ids)), unanswered(ctx, r.last()))
		}
	}
}

// ask sends what is left of a round to one member after the other, each time that no answer came for as long as
// patience.
func (s *Store) ask(ctx context.Context, r *round, ack func(cluster.Ack)) {
	whole, cancel := context.WithTimeout(ctx, s.giveUp())
	defer cancel()
	var used []*stream
	for _, st := range s.lineUp() {
		ids := r.remaining()
		if !st.request(r, ids) {
			st.from.keepalives.check()
			continue
		}
		used = append(used, st)
		step, cancel := context.WithTimeout(whole, s.patience())
		s.gather(step, r, st, ack)
		cancel()
		if len(r.left) == 0 || ctx.Err() != nil {
			return
		}
		st.from.keepalives.check()
	}
	for _, st := range used {
		s.gather(whole, r, st, ack)
	}
}

// lineUp returns a stream to each member: first to the one that answered last, and last to those that are late
// with an answer or have no working connection.
func (s *Store) lineUp() []*stream {
	now := Boottime()
	var prompt, late []*stream
	m := s.best.Load()
	for range s.all() {
		st := s.streamOf(m, now)
		if st.behind(now) > s.patience() || m.keepalives.failing.Load() {
			late = append(late, st)
		} else {
			prompt = append(prompt, st)
		}
		m = s.after(m)
	}
	return append(prompt, late...)
}

// streamOf returns the stream to a member, a new one when the last has ended, is silent or is on a connection that was
// replaced. The old stream is heard for as long as its answers are worth anything: the member may just be slow, and
// then the new stream is no faster.
func (s *Store) streamOf(m *member, now cluster.Instant) *stream {
	m.mu.Lock()
	defer m.mu.Unlock()
	// A stream that is behind by half of giveUp was asked in the round before.
	silent := m.stream != nil && (m.stream.behind(now) > s.giveUp()/2 || m.stream.conn != m.keepalives.current())
	if silent {
		old := m.stream
		time.AfterFunc(s.shortest(), func() { old.fail(errAbandoned) })
	}
	if m.stream == nil || silent || m.stream.over() {
		m.stream = s.openStream(m)
	}
	return m.stream
}

// gather passes answers on until the round is complete, the stream last asked, if there is one, has failed, or ctx
// ends.
func (s *Store) gather(ctx context.Context, r *round, st *stream, ack func(cluster.Ack)) {
	for {
		acks, from := r.take()
		for _, a := range acks {
			if !r.left[a.Lease] {
				continue
			}
			delete(r.left, a.Lease)
			if a.TTL > 0 {
				s.learn(int64(a.TTL / time.Second))
			}
			ack(a)
		}
		if from != nil {
			s.best.Store(from)
		}
		if len(r.left) == 0 || st != nil && st.over() {
			return
		}
		select {
		case <-r.wake:
		case <-ctx.Done():
			return
		}
	}
}

// round is one Renew. order and left belong to the goroutine that called Renew, the rest is shared with streams.
type round struct {
	order []cluster.LeaseID
	left  map[cluster.LeaseID]bool // not answered yet

	wake chan struct{}
	mu   sync.Mutex
	acks []cluster.Ack
	from *member // who answered last
	err  error   // of the stream that failed last
}

func newRound(ids []cluster.LeaseID) *round {
	r := &round{order: slices.Clone(ids), left: make(map[cluster.LeaseID]bool, len(ids)), wake: make(chan struct{}, 1)}
	for _, id := range ids {
		r.left[id] = true
	}
	return r
}

// remaining returns what is left, in the order in which to send it: what was first before comes last now,
// because it may be what holds up a stream.
func (r *round) remaining() []cluster.LeaseID {
	r.order = slices.DeleteFunc(r.order, func(id cluster.LeaseID) bool { return !r.left[id] })
	ids := slices.Clone(r.order)
	r.order = append(r.order[1:], r.order[0])
	return ids
}

func (r *round) take() ([]cluster.Ack, *member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	acks, from := r.acks, r.from
	r.acks, r.from = nil, nil
	return acks, from
}

func (r *round) last() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *round) answered(from *member, a cluster.Ack) {
	r.mu.Lock()
	r.acks, r.from = append(r.acks, a), from
	r.mu.Unlock()
	r.signal()
}

func (r *round) failed(err error) {
	r.mu.Lock()
	r.err = err
	r.mu.Unlock()
	r.signal()
}

func (r *round) signal() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// stream is one LeaseKeepAlive stream to one member. etcd answers a stream strictly in order, so the k-th answer
// for a lease answers the k-th request for that lease on that stream, and no other. A request for a lease that has
// expired is answered only when its revoke is done, and holds up everything behind it; so does a member that is
// frozen. Such a stream is abandoned, and what it might still say is never heard.
type stream struct {
	from      *member
	conn      *connection // of from.keepalives, when the stream was opened
	cancel    context.CancelFunc
	elections *elections

	mu    sync.Mutex
	queue []request // to be sent; the sender takes all of it
	wake  chan struct{}
	sent  map[cluster.LeaseID][]request // sent and unanswered, oldest first
	err   error                         // why the stream is over; nil while it lives
}

// request is one renewal of one lease.
type request struct {
	lease  cluster.LeaseID
	round  *round
	sentAt cluster.Instant // taken before it was sent; before that, when it was queued
}

// openStream starts a stream; it connects and logs in by itself.
func (s *Store) openStream(m *member) *stream {
	ctx, cancel := context.WithCancel(s.ctx)
	st := &stream{
		from: m, conn: m.keepalives.current(), cancel: cancel, elections: &s.elections,
		wake: make(chan struct{}, 1), sent: map[cluster.LeaseID][]request{},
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
func (st *stream) run(ctx context.Context, token string) error {
	// Without the demand for a leader, which would end the stream in every election.
	remote, err := pb.NewLeaseClient(st.from.keepalives).LeaseKeepAlive(withToken(ctx, token))
	if err != nil {
		return rpctypes.Error(err)
	}
	var receiver sync.WaitGroup
	defer receiver.Wait()
	defer st.cancel()
	receiver.Go(func() {
		err := st.receive(remote)
		if tokenRefused(err) {
			st.from.login.drop(token)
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
			r, ok := st.next()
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

// next takes a request from the queue and counts it as sent, as of now.
func (st *stream) next() (cluster.LeaseID, bool) {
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

func (st *stream) receive(remote pb.Lease_LeaseKeepAliveClient) error {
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
		if st.sent[id] = waiting[1:]; len(waiting) == 1 {
			delete(st.sent, id)
		}
		st.mu.Unlock()
		r.round.answered(st.from, cluster.Ack{
			Lease: id, SentAt: r.sentAt, TTL: time.Duration(answer.TTL) * time.Second,
			Elected: st.elections.observeRenewal(answer.GetHeader().GetRaftTerm()),
		})
	}
}

// request queues renewals of a round. It returns false when the stream is over.
func (st *stream) request(r *round, ids []cluster.LeaseID) bool {
	now := Boottime()
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.err != nil {
		return false
	}
	for _, id := range ids {
		st.queue = append(st.queue, request{id, r, now})
	}
	select {
	case st.wake <- struct{}{}:
	default:
	}
	return true
}

// behind returns how long the oldest unanswered request has waited, 0 when there is none.
func (st *stream) behind(now cluster.Instant) time.Duration {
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
func (st *stream) fail(err error) {
	defer st.cancel() // after err is recorded, because the receiver then fails with a cancellation error
	st.mu.Lock()
	if err == nil || st.err != nil {
		st.mu.Unlock()
		return
	}
	st.err = err
	rounds := map[*round]bool{}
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
		r.failed(err)
	}
}

// over tells whether the stream has ended.
func (st *stream) over() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.err != nil
}

// elections tracks the raft term in etcd's answers about leases, for cluster.Ack.Elected.
type elections struct {
	mu      sync.Mutex
	term    uint64
	noticed cluster.Instant // when the term last changed; 0: it hasn't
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
	return e.noticed
}

func (e *elections) setTerm(term uint64) {
	if e.term != 0 && e.term != term {
		e.noticed = Boottime()
	}
	e.term = term
}

// Only etcd's leader knows when a lease was last renewed, and a member asks whom it takes for the leader. One that was
// deposed while it stood still answers as if nothing had happened, and the header of the answer names the term of the
// member that was asked. So the question is put between two linearizable reads, which the leader itself confirms: when
// all three answers are of one member in one term, it was the leader of that term who knew.

// reign is the present leader's, as far as it has been seen.
type reign struct {
	mu    sync.Mutex
	term  uint64          // of raft
	since cluster.Instant // when it was first seen
}

// saw notes the term in which a linearizable read was answered, and returns for how long it has lasted at least. An
// older term is over.
func (r *reign) saw(term uint64) time.Duration {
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
	answer, err := ask(ctx, s, "read", slow, func(ctx context.Context, m *member) (cluster.Silence, error) {
		before, err := s.leaderSeenBy(ctx, m)
		if err != nil {
			return cluster.Silence{}, err
		}
		leases, err := m.silence(ctx, ids, before)
		if err != nil {
			return cluster.Silence{}, err
		}
		after, err := s.leaderSeenBy(ctx, m)
		if err == nil && !same(before, after) {
			err = errOtherLeader
		}
		return cluster.Silence{Leases: leases, Led: s.reign.saw(after.GetRaftTerm())}, err
	})
	return answer, s.explain(fmt.Sprintf("ask when %d leases were renewed", len(ids)), err)
}

// leaderSeenBy makes a linearizable read, whose header has the term of the leader that has confirmed it.
func (s *Store) leaderSeenBy(ctx context.Context, m *member) (*pb.ResponseHeader, error) {
	answer, err := s.txnOn(ctx, m, &pb.TxnRequest{Success: []*pb.RequestOp{read(s.key("claims/"))}})
	return answer.GetHeader(), err
}

func same(a, b *pb.ResponseHeader) bool {
	return a.GetMemberId() == b.GetMemberId() && a.GetRaftTerm() == b.GetRaftTerm()
}

// silence asks for each lease how long it has to live.
func (m *member) silence(ctx context.Context, ids []cluster.LeaseID, before *pb.ResponseHeader) ([]time.Duration, error) {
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
				if errs[i] == nil && !same(before, answer.Header) {
					errs[i] = errOtherLeader
				}
				silent[i] = silentFor(answer)
			}
		})
	}
	group.Wait()
	return silent, errors.Join(errs...)
}

// silentFor returns for how long at least a lease has not been renewed, -1 when that can't be told: a new leader gives
// every lease more than was granted, and of one that is gone nothing is known. What is left is told in whole seconds,
// rounded down.
func silentFor(answer *pb.LeaseTimeToLiveResponse) time.Duration {
	if left, granted := answer.GetTTL(), answer.GetGrantedTTL(); left >= 0 && left <= granted {
		return time.Duration(max(0, granted-left-1)) * time.Second
	}
	return -1
}
