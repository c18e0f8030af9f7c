package lease

import (
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
)

// pin remembers which etcd this is: the cluster's id and the highest revision seen. etcd restored from a
// snapshot may keep its id, but its revision falls, and a watch that waits for a later one waits in silence.
//
// A breach voids the era in which it was found: everything fails with ErrRestored until a Follow begins the
// next era, because nothing that was learnt before may be acted on, and a listing is where a term starts. A
// store that nobody follows has no term, so there the next request begins the next era.
// Headers of keepalives and status are never judged: a member that lags answers them with an older revision.
type pin struct {
	mu      sync.Mutex
	era     *era
	breach  error
	cluster uint64
	rev     int64
	// followers counts the calls of Follow that have not been cancelled. One that has failed counts on: its caller may
	// still act on what it has seen.
	followers int
}

// era is the time during which the pin held.
type era struct {
	voided chan struct{} // closed when the store turned out to be another one
}

func newPin() *pin { return &pin{era: &era{voided: make(chan struct{})}} }

// present returns the era that holds now, or why none does.
func (p *pin) present() (*era, error) {
	m, err := p.mark()
	return m.era, err
}

// mark is what was known when a request was sent.
type mark struct {
	era *era
	rev int64
}

// begin starts a new era when the last one was voided, and returns the present one.
func (p *pin) begin() *era {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followers++
	p.replaceVoidedEra()
	return p.era
}

// unfollow records that the caller of a Follow has cancelled it.
func (p *pin) unfollow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followers--
}

func (p *pin) replaceVoidedEra() {
	if p.breach != nil {
		p.era, p.breach, p.cluster, p.rev = &era{voided: make(chan struct{})}, nil, 0, 0
	}
}

// mark is to be taken before a request is sent: answers may come out of order, so what is seen while it is on its
// way proves nothing about it.
func (p *pin) mark() (mark, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.followers == 0 {
		p.replaceVoidedEra()
	}
	return mark{p.era, p.rev}, p.breach
}

// check judges the header of a linearizable answer.
func (p *pin) check(m mark, h *pb.ResponseHeader) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.era != m.era:
		return fmt.Errorf("%w: this answer was asked for before", cluster.ErrRestored)
	case p.breach != nil:
		return p.breach
	case p.cluster != 0 && h.ClusterId != p.cluster:
		return p.void("its cluster id was %x and is %x", p.cluster, h.ClusterId)
	case h.Revision < m.rev:
		return p.void("its revision was %d and is %d", m.rev, h.Revision)
	}
	p.cluster, p.rev = h.ClusterId, max(p.rev, h.Revision)
	return nil
}

// saw notes a revision of a watch in that era: it was committed, so later reads can't be below it.
func (p *pin) saw(l *era, h *pb.ResponseHeader, rev int64) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.era != l || p.breach != nil:
		return cluster.ErrRestored
	case p.cluster != 0 && h.ClusterId != p.cluster:
		return p.void("its cluster id was %x and is %x", p.cluster, h.ClusterId)
	}
	p.rev = max(p.rev, rev)
	return nil
}

// seen returns the highest revision that is known to have been committed.
func (p *pin) seen() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.rev
}

// is tells whether a cluster id is that of the store, as far as it is known.
func (p *pin) is(cluster uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cluster == 0 || p.cluster == cluster
}

func (p *pin) void(format string, was, is any) error {
	p.breach = fmt.Errorf("%w: "+format, cluster.ErrRestored, was, is)
	close(p.era.voided)
	return p.breach
}
