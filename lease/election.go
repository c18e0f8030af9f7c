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
	term      uint64
	noticedAt cluster.Instant // when the term last changed; 0 if it hasn't

	confirmed   uint64          // the term of the linearizable response whose request was sent last
	confirmedAt cluster.Instant // when that request was sent
}

// observeGrant records the term in which a grant was applied. After a restore, that may be lower than before.
func (e *elections) observeGrant(term uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setTerm(term)
}

// observeRenewal records the term of a renewal's response, and returns when the last election was noticed. It ignores a
// lower term, which comes from a member that lags.
func (e *elections) observeRenewal(term uint64) cluster.Instant {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.setTerm(max(term, e.term))
	return e.noticedAt
}

// setTerm stores term, and records the time if it differs from a known term. The caller must hold e.mu.
func (e *elections) setTerm(term uint64) {
	if e.term != 0 && e.term != term {
		e.noticedAt = Boottime()
	}
	e.term = term
}

// Package cluster trusts an ack only while linearizable reads succeed, because a deposed leader serves none. But reads
// and renewals may reach different members: behind a load balancer, each connection has its own. So an ack is discarded
// if its term is below that of a linearizable response. A member sets the term before it renews or forwards, so an ack
// with the current term never comes from an earlier leader.

// errDeposed means that a renewal's response was discarded.
var errDeposed = errors.New("the etcd member doesn't know the current leader")

// checkLinearizable records the term of a linearizable response to a request that was sent after the checkpoint. It
// returns cluster.ErrRestored if the response shows a restore.
func (s *Store) checkLinearizable(before checkpoint, h *pb.ResponseHeader) error {
	s.elections.observeLinearizable(before.at, h.GetRaftTerm())
	return s.restore.checkResponse(before, h)
}

// observeLinearizable records the term of a linearizable response to a request that was sent at sentAt. The latest
// request counts instead of the highest term, because a restore lowers the term.
func (e *elections) observeLinearizable(sentAt cluster.Instant, term uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if sentAt >= e.confirmedAt {
		e.confirmed, e.confirmedAt = term, sentAt
	}
}

// confirmedTerm returns the lowest term in which a renewal that is sent from now on may be acknowledged.
func (e *elections) confirmedTerm() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.confirmed
}

// leaderTenure tracks how long the current etcd leader has been observed.
type leaderTenure struct {
	mu    sync.Mutex
	term  uint64          // the raft term
	since cluster.Instant // when term was first seen
}

// observe records the term of a linearizable response, and returns a lower bound on how long the term has lasted. It
// returns 0 for an older term.
func (t *leaderTenure) observe(term uint64) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term > t.term {
		t.term, t.since = term, Boottime()
	}
	if term < t.term {
		return 0
	}
	return Boottime().Sub(t.since)
}
