package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// snapshotTimeout bounds the reading of a snapshot, so that the web page reports an outage of etcd soon.
const snapshotTimeout = 5 * time.Second

// snapshotView answers the API's queries on a node without handlers, which has no loop and so no view of its own. It
// reads the whole cluster from the store, as drm get does, and only when a request needs that.
type snapshotView struct {
	control *control.Client
	self    string

	busy    chan struct{} // a semaphore that guards current
	current *snapshot     // nil once it has expired
}

// snapshot is the cluster at one revision. It is never modified.
type snapshot struct {
	info      cluster.ClusterInfo
	resources []cluster.ResourceInfo // in key order
}

func newSnapshotView(c *control.Client, self string) *snapshotView {
	return &snapshotView{control: c, self: self, busy: make(chan struct{}, 1)}
}

// readSnapshot returns a recent snapshot. Each is reused for a second plus four times as long as it took to read, so
// that clients that poll a large cluster keep etcd busy for at most a fifth of the time.
func (v *snapshotView) readSnapshot(ctx context.Context) (*snapshot, error) {
	select {
	case v.busy <- struct{}{}:
		defer func() { <-v.busy }()
	case <-ctx.Done():
		return nil, fmt.Errorf("read the cluster: %w", context.Cause(ctx))
	}
	if v.current != nil {
		return v.current, nil
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	began := time.Now()
	s, err := v.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	v.current = &snapshot{s.Cluster(), s.Resources("")}
	time.AfterFunc(time.Second+4*time.Since(began), func() {
		v.busy <- struct{}{}
		v.current = nil
		<-v.busy
	})
	return v.current, nil
}

// readCluster is like cluster.Loop.Cluster.
func (v *snapshotView) readCluster(ctx context.Context) (cluster.ClusterInfo, error) {
	s, err := v.readSnapshot(ctx)
	if err != nil {
		return cluster.ClusterInfo{}, err
	}
	info := s.info
	info.Self, info.Nodes = v.self, slices.Clone(info.Nodes)
	return info, nil
}

// readResource is like cluster.Loop.Resource.
func (v *snapshotView) readResource(ctx context.Context, key cluster.Key) (info cluster.ResourceInfo, known bool, err error) {
	s, err := v.readSnapshot(ctx)
	if err != nil {
		return info, false, err
	}
	i, known := s.findKey(key)
	if known {
		info = s.resources[i]
	}
	return info, known, nil
}

// readResources is like cluster.Loop.Resources.
func (v *snapshotView) readResources(ctx context.Context, kind string, after cluster.Key, limit int) (page []cluster.ResourceInfo, err error) {
	s, err := v.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	first, found := s.findKey(after)
	if found {
		first++
	}
	for i := first; i < len(s.resources) && len(page) < limit; i++ {
		if kind == "" || s.resources[i].Kind == kind {
			page = append(page, s.resources[i])
		}
	}
	return page, nil
}

// findKey returns the index in s.resources that key has or would have, and whether it is there.
func (s *snapshot) findKey(key cluster.Key) (int, bool) {
	return slices.BinarySearchFunc(s.resources, key, func(r cluster.ResourceInfo, key cluster.Key) int { return r.Compare(key) })
}
