package lease

import (
	"sync"

	"github.com/drm-cluster/drm/cluster"
)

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
