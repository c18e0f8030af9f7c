package drmtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

const (
	// requestTimeout is the default of lease.Config.RequestTimeout.
	requestTimeout = 5 * time.Second
	// pollInterval is how soon a link notices that the store is reachable again, or that a followed range has changed.
	pollInterval = 50 * time.Millisecond
	// idlePollInterval is how often a followed range is listed while it has no key on a lease, and no link writes. It
	// lets a test of a daily schedule simulate weeks.
	idlePollInterval = 5 * time.Second
)

// link is a node's connection to the store, and its clock. Both block while the node is paused.
type link struct {
	cluster *Cluster
	client  *clustertest.Client
	process *process
	cut     atomic.Bool
	paused  atomic.Pointer[chan struct{}] // closed when the pause ends; nil: not paused
	leases  sync.Map                      // the IDs of the leases requested or renewed since the last cut, pause or outage
}

// setCut disconnects the link from the store, or reconnects it.
func (l *link) setCut(cut bool) {
	l.leases.Clear()
	l.client.Cut(cut)
	l.cut.Store(cut)
}

func (l *link) isConnected() bool { return !l.cut.Load() && l.cluster.restartStore.Load() == nil }

func (l *link) pause() { l.paused.CompareAndSwap(nil, new(make(chan struct{}))) }

func (l *link) resume() {
	if resumed := l.paused.Swap(nil); resumed != nil {
		l.leases.Clear()
		close(*resumed)
	}
}

func (l *link) awaitResume() {
	if resumed := l.paused.Load(); resumed != nil {
		<-*resumed
	}
}

// clock returns the node's current time. It blocks while the node is paused.
func (l *link) clock() cluster.Instant {
	l.awaitResume()
	return l.client.Clock()
}

// sendRequest calls send once the store is reachable. Like a request to etcd, it fails after requestTimeout.
func (l *link) sendRequest(ctx context.Context, send func(context.Context) error) error {
	defer l.process.parkIfAbandoned(ctx)
	defer l.awaitResume()
	l.awaitResume()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for ; !l.process.Killed(); l.awaitResume() {
		if l.isConnected() {
			return send(ctx)
		}
		if err := times.Sleep(ctx, pollInterval); err != nil {
			return fmt.Errorf("the store is unreachable: %w", err)
		}
	}
	return lease.ErrClosed
}

// Follow implements cluster.Store.
func (l *link) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	defer l.process.parkIfAbandoned(ctx)
	l.awaitResume()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-l.process.killed:
			cancel()
		case <-ctx.Done():
		}
	}()
	if err := l.client.Follow(ctx, out); !l.process.Killed() {
		return err
	}
	return lease.ErrClosed
}

// Grant implements cluster.Store.
func (l *link) Grant(ctx context.Context, id cluster.LeaseID, ttl time.Duration) (granted time.Duration, err error) {
	defer l.leases.Store(id, true)
	err = l.sendRequest(ctx, func(ctx context.Context) error {
		granted, err = l.client.Grant(ctx, id, ttl)
		return err
	})
	return granted, err
}

// Renew implements cluster.Store.
func (l *link) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	for _, id := range ids {
		l.leases.Store(id, true)
	}
	return l.sendRequest(ctx, func(ctx context.Context) error {
		return l.client.Renew(ctx, ids, urgency, func(a cluster.Ack) {
			l.awaitResume()
			ack(a)
		})
	})
}

// Silence implements cluster.Store.
func (l *link) Silence(ctx context.Context, ids []cluster.LeaseID) (silence cluster.Silence, err error) {
	err = l.sendRequest(ctx, func(ctx context.Context) error {
		silence, err = l.client.Silence(ctx, ids)
		return err
	})
	return silence, err
}

// Revoke implements cluster.Store.
func (l *link) Revoke(ctx context.Context, id cluster.LeaseID) error {
	if l.process.Killed() {
		return nil // the lease stays; an error would only make the node retry before it closes
	}
	return l.sendRequest(ctx, func(ctx context.Context) error { return l.client.Revoke(ctx, id) })
}

// Commit implements cluster.Store.
func (l *link) Commit(ctx context.Context, ops []cluster.Op) (answer cluster.Answer, err error) {
	err = l.sendRequest(ctx, func(ctx context.Context) error {
		answer, err = l.client.Commit(ctx, ops)
		if slices.ContainsFunc(ops, func(op cluster.Op) bool { return op.Path != "" }) {
			l.cluster.notifyWrite()
		}
		return err
	})
	return answer, err
}

// ReadPosition implements control.Backend.
func (l *link) ReadPosition(ctx context.Context, q cluster.PositionQuery) (position cluster.Position, err error) {
	err = l.sendRequest(ctx, func(ctx context.Context) error {
		position, err = l.client.ReadPosition(ctx, q)
		return err
	})
	return position, err
}

// Read implements state.Store.
func (l *link) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	var found []cluster.Record
	for batch := range slices.Chunk(paths, cluster.MaxParts) {
		answer, err := l.Commit(ctx, []cluster.Op{{Read: batch}})
		if err != nil {
			return nil, err
		}
		found = append(found, answer.Results[0].Read...)
	}
	return found, nil
}

// List implements state.Store.
func (l *link) List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error {
	if err := l.sendRequest(ctx, context.Cause); err != nil {
		return fmt.Errorf("list %s: %w", r.Below, err)
	}
	listing, err := l.cluster.memory.ListAt(r.Below, r.At)
	if err != nil {
		return err
	}
	for i := 0; r.KeysOnly && i < len(listing.Records); i++ {
		listing.Records[i].Value = nil
	}
	return each(listing)
}

// FollowRange implements state.Store by polling. Like a watch on etcd, it outlasts an outage.
func (l *link) FollowRange(ctx context.Context, r lease.Range, out chan<- cluster.Batch) error {
	var last cluster.Batch
	deliver := func(listing cluster.Batch) error {
		b := cluster.Batch{Records: diffListings(last, listing), Rev: listing.Rev, Listing: last.Rev == 0, Complete: last.Rev == 0}
		last, r = listing, lease.Range{Below: r.Below} // KeysOnly and At apply only to the first listing
		if b.Listing || len(b.Records) > 0 {
			select {
			case out <- b:
			case <-ctx.Done():
			}
		}
		return nil
	}
	for {
		written := *l.cluster.written.Load()
		if l.cluster.memory.Rev() != last.Rev || l.process.Killed() {
			if err := l.List(ctx, r, deliver); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
		}
		if err := times.Sleep(ctx, pollInterval); err != nil {
			return err
		}
		if l.cluster.memory.Rev() == last.Rev && !slices.ContainsFunc(last.Records, func(r cluster.Record) bool { return r.Lease != 0 }) {
			select {
			case <-written:
			case <-time.After(idlePollInterval):
			case <-l.process.killed:
			case <-ctx.Done():
			}
		}
	}
}

// notifyWrite wakes the calls of FollowRange that are idle.
func (c *Cluster) notifyWrite() { close(*c.written.Swap(new(make(chan struct{})))) }

// diffListings returns the puts and deletions between two listings of a range.
func diffListings(before, after cluster.Batch) (changes []cluster.Record) {
	exists := make(map[string]bool, len(after.Records))
	for _, r := range after.Records {
		exists[r.Path] = true
		if r.Rev > before.Rev {
			changes = append(changes, r)
		}
	}
	for _, r := range before.Records {
		if !exists[r.Path] {
			changes = append(changes, cluster.Record{Path: r.Path, Rev: after.Rev, Deleted: true})
		}
	}
	return changes
}
