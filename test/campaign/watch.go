//go:build linux

package campaign

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

// change is one watch event of a claim, a spec or a node's key.
type change struct {
	name    string // the key without its folder: KIND/ID, or a node's ID
	rev     int64
	lease   cluster.LeaseID // 0 if the key was deleted
	version int64           // etcd's version: the number of puts since the key was created
	seen    cluster.Instant

	node          string                  // of a claim: the holder
	process       cluster.ProcessIdentity // of a node's key
	leaving, over bool                    // of a node's key: the node shuts down gracefully; its term is marked as over
}

// keyWatch watches one folder of keys on all members concurrently. If one member misses a change, because it is frozen,
// killed or compacted, another reports it.
type keyWatch struct {
	folder string // with the cluster's prefix
	cancel context.CancelFunc
	group  sync.WaitGroup

	mu      sync.Mutex
	changes map[string]map[int64]change // by name and revision
}

// watchKeys watches from revision from until close is called. Each client must be connected to a single member.
func watchKeys(clients []*clientv3.Client, folder string, from int64) *keyWatch {
	ctx, cancel := context.WithCancel(context.Background())
	w := &keyWatch{folder: folder, cancel: cancel, changes: map[string]map[int64]change{}}
	for _, client := range clients {
		w.group.Go(func() { w.follow(ctx, client, from) })
	}
	return w
}

func (w *keyWatch) close() {
	w.cancel()
	w.group.Wait()
}

// follow records the changes that one member reports, and restarts the watch until ctx ends.
func (w *keyWatch) follow(ctx context.Context, client *clientv3.Client, from int64) {
	for ctx.Err() == nil {
		for answer := range client.Watch(ctx, w.folder, clientv3.WithPrefix(), clientv3.WithRev(from)) {
			seen := lease.Boottime()
			for _, e := range answer.Events {
				w.record(e, seen)
				from = e.Kv.ModRevision + 1
			}
			if errors.Is(answer.Err(), rpctypes.ErrCompacted) {
				from = max(from, answer.CompactRevision) // other members fill the gap, or accountFor reports it
			}
		}
	}
}

// record adds an event, unless another member has reported it.
func (w *keyWatch) record(e *clientv3.Event, seen cluster.Instant) {
	c := change{
		name: strings.TrimPrefix(string(e.Kv.Key), w.folder), rev: e.Kv.ModRevision, lease: cluster.LeaseID(e.Kv.Lease),
		version: e.Kv.Version, seen: seen,
	}
	var value struct {
		Node    string
		Leaving bool
		Over    *struct{}
		Life    cluster.ProcessIdentity
	}
	if json.Unmarshal(e.Kv.Value, &value) == nil {
		c.node, c.process, c.leaving, c.over = value.Node, value.Life, value.Leaving, value.Over != nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changes[c.name] == nil {
		w.changes[c.name] = map[int64]change{}
	}
	if _, known := w.changes[c.name][c.rev]; !known {
		w.changes[c.name][c.rev] = c
	}
}

// find returns the change of a key at a revision, if the watch has seen one.
func (w *keyWatch) find(name string, rev int64) (change, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c, known := w.changes[name][rev]
	return c, known
}

// all returns the changes of each key, sorted by revision.
func (w *keyWatch) all() map[string][]change {
	w.mu.Lock()
	defer w.mu.Unlock()
	all := make(map[string][]change, len(w.changes))
	for name, changes := range w.changes {
		all[name] = slices.SortedFunc(maps.Values(changes), func(a, b change) int { return cmp.Compare(a.rev, b.rev) })
	}
	return all
}

// catchUp lists the keys, and waits until the watch has seen the latest change of each.
func (w *keyWatch) catchUp(ctx context.Context, client *clientv3.Client) error {
	response, err := client.Get(ctx, w.folder, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return fmt.Errorf("list %s: %w", w.folder, err)
	}
	for _, kv := range response.Kvs {
		isKnown := func() bool {
			_, known := w.find(strings.TrimPrefix(string(kv.Key), w.folder), kv.ModRevision)
			return known
		}
		if !wait.Poll(ctx, isKnown) {
			return fmt.Errorf("revision %d of %s was not seen: %w", kv.ModRevision, kv.Key, ctx.Err())
		}
	}
	return nil
}
