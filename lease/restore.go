package lease

import (
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
)

// restoreDetector detects that etcd was restored or replaced, by tracking the cluster ID and the highest revision seen.
// A response with another ID arrives here only after reviewCluster has changed the store's cluster.
// An etcd restored from a snapshot may keep its ID, but its revision drops, and a watch for a later revision would
// block silently.
//
// A detected restore voids the current era. Every request then fails with ErrRestored until Follow begins the next era,
// because nothing read earlier may be acted on, and a node's term starts with a listing. A store without a Follow has
// no term, so its next request begins the next era.
//
// Headers of keepalive and status responses are never checked, because a lagging member sends them with an older
// revision.
type restoreDetector struct {
	mu         sync.Mutex
	era        *era
	restoreErr error
	clusterID  uint64
	rev        int64
	// followers counts the calls of Follow that have not been cancelled. A call that has failed still counts, because
	// its caller may still act on what it has seen.
	followers int
}

// era is a period in which no restore was detected.
type era struct {
	voided chan struct{} // closed when a restore is detected
}

func newRestoreDetector() *restoreDetector {
	return &restoreDetector{era: &era{voided: make(chan struct{})}}
}

// currentEra returns the current era, and an error if it has been voided.
func (d *restoreDetector) currentEra() (*era, error) {
	m, err := d.checkpoint()
	return m.era, err
}

// checkpoint is the era and the highest known revision at the time a request is sent.
type checkpoint struct {
	era *era
	rev int64
	at  cluster.Instant
}

// beginFollow records a call of Follow, starts a new era if the last one was voided, and returns the current era.
func (d *restoreDetector) beginFollow() *era {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.followers++
	d.replaceVoidedEra()
	return d.era
}

// endFollow records that the caller of Follow has cancelled it.
func (d *restoreDetector) endFollow() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.followers--
}

// replaceVoidedEra starts a new era if a restore was detected. The caller must hold d.mu.
func (d *restoreDetector) replaceVoidedEra() {
	if d.restoreErr != nil {
		d.era, d.restoreErr, d.clusterID, d.rev = &era{voided: make(chan struct{})}, nil, 0, 0
	}
}

// checkpoint returns the state with which checkResponse compares a response, and an error if the era is voided. Call it
// before sending the request: responses may arrive out of order, so revisions seen in the meantime prove nothing.
func (d *restoreDetector) checkpoint() (checkpoint, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.followers == 0 {
		d.replaceVoidedEra()
	}
	return checkpoint{d.era, d.rev, Boottime()}, d.restoreErr
}

// checkResponse compares the header of a linearizable response with the checkpoint m. It returns cluster.ErrRestored if
// the era has ended, the cluster ID has changed or the revision has dropped.
func (d *restoreDetector) checkResponse(m checkpoint, h *pb.ResponseHeader) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.era != m.era:
		return fmt.Errorf("%w: the request was sent before that", cluster.ErrRestored)
	case d.restoreErr != nil:
		return d.restoreErr
	case d.clusterID != 0 && h.ClusterId != d.clusterID:
		return d.voidEra("its cluster ID changed from %x to %x", d.clusterID, h.ClusterId)
	case h.Revision < m.rev:
		return d.voidEra("its revision dropped from %d to %d", m.rev, h.Revision)
	}
	d.clusterID, d.rev = h.ClusterId, max(d.rev, h.Revision)
	return nil
}

// observeWatch records a revision that a watch of era l has delivered. The revision is committed, so later reads can't
// be below it. It returns cluster.ErrRestored if the era has ended or the cluster ID has changed.
func (d *restoreDetector) observeWatch(l *era, h *pb.ResponseHeader, rev int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.era != l || d.restoreErr != nil:
		return cluster.ErrRestored
	case d.clusterID != 0 && h.ClusterId != d.clusterID:
		return d.voidEra("its cluster ID changed from %x to %x", d.clusterID, h.ClusterId)
	}
	d.rev = max(d.rev, rev)
	return nil
}

// reportChange voids the era, because the store has changed to another cluster with the same ID.
func (d *restoreDetector) reportChange(old, next fmt.Stringer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.restoreErr == nil {
		_ = d.voidEra("its cluster changed from %s to %s", old, next) // the next request returns the error
	}
}

// highestRevision returns the highest revision that is known to be committed.
func (d *restoreDetector) highestRevision() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rev
}

// voidEra ends the current era and returns an error with the evidence. The caller must hold d.mu.
func (d *restoreDetector) voidEra(format string, was, is any) error {
	d.restoreErr = fmt.Errorf("%w: "+format, cluster.ErrRestored, was, is)
	close(d.era.voided)
	return d.restoreErr
}
