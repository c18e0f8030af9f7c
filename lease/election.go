package lease

import (
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
)

// elections tracks the raft term in etcd's responses: that of lease responses for cluster.Ack.Elected, and that of
// linearizable responses to recognize the acks of a deposed leader.
type elections struct {
	mu        sync.Mutex
	raftTerm  uint64
	noticedAt cluster.Instant // when the raft term last changed; 0 if it hasn't

	confirmed   uint64          // the raft term of the linearizable response whose request was sent last
	confirmedAt cluster.Instant // when that request was sent
}

// observeGrant records the raft term in which a grant was applied. After a restore, that may be lower than before.
func (e *elections) observeGrant(raftTerm uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setRaftTerm(raftTerm)
}

// observeRenewal records the raft term of a renewal's response, and returns when the last election was noticed. It
// ignores a lower raft term, which comes from a member that lags.
func (e *elections) observeRenewal(raftTerm uint64) cluster.Instant {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setRaftTerm(max(raftTerm, e.raftTerm))
	return e.noticedAt
}

// setRaftTerm stores raftTerm, and records the time if it differs from a known raft term. The caller must hold e.mu.
func (e *elections) setRaftTerm(raftTerm uint64) {
	if e.raftTerm != 0 && e.raftTerm != raftTerm {
		e.noticedAt = Boottime()
	}
	e.raftTerm = raftTerm
}

// Package cluster trusts an ack only while linearizable reads succeed, because a deposed leader serves none. But reads
// and renewals may reach different members: behind a load balancer, each connection has its own. So an ack is discarded
// if its raft term is below that of a linearizable response. A member sets the raft term before it renews or forwards,
// so an ack with the current raft term never comes from an earlier leader.

// errDeposed means that a renewal's response was discarded.
var errDeposed = errors.New("the etcd member doesn't know the current leader")

// checkLinearizable records the raft term of a linearizable response to a request that was sent after the checkpoint.
// It returns cluster.ErrRestored if the response shows a restore.
func (s *Store) checkLinearizable(before checkpoint, h *pb.ResponseHeader) error {
	s.elections.observeLinearizable(before.at, h.GetRaftTerm())
	return s.restore.checkResponse(before, h)
}

// observeLinearizable records the raft term of a linearizable response to a request that was sent at sentAt. The latest
// request counts instead of the highest raft term, because a restore lowers the raft term.
func (e *elections) observeLinearizable(sentAt cluster.Instant, raftTerm uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if sentAt >= e.confirmedAt {
		e.confirmed, e.confirmedAt = raftTerm, sentAt
	}
}

// confirmedRaftTerm returns the lowest raft term in which a renewal that is sent from now on may be acknowledged.
func (e *elections) confirmedRaftTerm() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.confirmed
}

// leaderTenure tracks how long the current etcd leader has been observed.
type leaderTenure struct {
	mu       sync.Mutex
	raftTerm uint64
	since    cluster.Instant // when raftTerm was first seen
}

// observe records the raft term of a linearizable response, and returns a lower bound on how long the raft term has
// lasted. It returns 0 for an older raft term.
func (t *leaderTenure) observe(raftTerm uint64) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if raftTerm > t.raftTerm {
		t.raftTerm, t.since = raftTerm, Boottime()
	}
	if raftTerm < t.raftTerm {
		return 0
	}
	return Boottime().Sub(t.since)
}
