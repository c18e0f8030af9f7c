package eventlog

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// recentAnswer keeps an answer of etcd for a second, so that a busy Publisher asks for it only that often.
type recentAnswer struct {
	mu      sync.Mutex
	askedAt time.Time
	value   bool
}

// get returns the kept answer, or else the result of ask.
func (a *recentAnswer) get(ask func() bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.askedAt) >= time.Second {
		a.value, a.askedAt = ask(), time.Now()
	}
	return a.value
}

// canCheckIDs reports whether the etcd user may read the reservations of ids. A role with only topics may not, and
// etcd would deny each write that has a reservation as its guard.
func (p *Publisher) canCheckIDs(ctx context.Context) bool {
	return p.mayReadIDs.get(func() bool {
		_, err := p.store.Read(ctx, TakenRoot)
		return !errors.Is(err, fs.ErrPermission)
	})
}

// needsLeases reports whether events must expire by a lease. Those that trim deletes need none, and a lease would
// outlive them, or delete them without a record of the loss.
func (p *Publisher) needsLeases(ctx context.Context) bool {
	return p.leases != nil && !p.trimmed.get(func() bool { return isTrimRunning(ctx, p.leases.store) })
}

// isTrimRunning reports whether a live node runs trim's kind, and its resource exists and isn't paused. It returns
// false if the etcd user may not read those keys.
func isTrimRunning(ctx context.Context, store *lease.Store) bool {
	canTrim := false
	err := store.List(ctx, lease.Range{Below: cluster.NodePath("")}, func(b cluster.Batch) error {
		for _, r := range b.Records {
			var n cluster.Node
			canTrim = canTrim || json.Unmarshal(r.Value, &n) == nil && slices.Contains(n.Kinds, TrimKey.Kind)
		}
		return nil
	})
	if err != nil || !canTrim {
		return false
	}
	found, err := store.Read(ctx, cluster.ResourcePath(TrimKey))
	if err != nil || found[0].Deleted {
		return false
	}
	shared, _ := cluster.ReadShared(found[0].Value) // the last valid spec keeps running
	return !shared.Paused
}
