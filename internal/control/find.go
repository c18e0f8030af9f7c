package control

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// SnapshotFor returns a snapshot that describes one resource correctly, and may lack all others. For a resource that is
// held or paused, it reads only that resource and the nodes. Why another has no holder depends on the load of each
// node, and a name that is similar to a missing one can be any, so then it returns the whole cluster.
func (c *Client) SnapshotFor(ctx context.Context, key cluster.Key) (*cluster.Snapshot, error) {
	found, err := c.readPaths(ctx, cluster.ClaimPath(key), cluster.ResourcePath(key))
	part := partialListing{batch: cluster.Batch{Listing: true, Complete: true}}
	for _, r := range found {
		part.add(r)
	}
	for _, below := range []string{cluster.NodePath(""), cluster.CordonPath("")} {
		if err == nil {
			err = c.listRange(ctx, lease.Range{Below: below, Few: true}, part.add)
		}
	}
	var s *cluster.Snapshot
	if err == nil {
		s, err = cluster.TakeSnapshot(ctx, &part, func() cluster.Instant { return 1 })
	}
	if err != nil {
		return nil, fmt.Errorf("read cluster state: %w", err)
	}
	if info, known := s.Resource(key); known && (info.Pending == nil || info.Pending.Reason == cluster.UnheldPaused) {
		return s, nil
	}
	return c.Snapshot(ctx)
}

// partialListing is a cluster.Store for cluster.TakeSnapshot, whose control range has only the records that were added.
type partialListing struct {
	cluster.Store // nil: TakeSnapshot calls only Follow
	batch         cluster.Batch
}

func (p *partialListing) add(r cluster.Record) {
	p.batch.Rev = max(p.batch.Rev, r.Rev)
	if !r.Deleted {
		p.batch.Records = append(p.batch.Records, r)
	}
}

// Follow implements cluster.Store.
func (p *partialListing) Follow(ctx context.Context, out chan<- cluster.Batch) error {
	out <- p.batch
	<-ctx.Done()
	return context.Cause(ctx)
}
