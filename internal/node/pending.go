package node

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// pendingLogger logs what would otherwise be silence: resources that no node can hold, and those that wait since
// they failed under an earlier process.
type pendingLogger struct {
	node *Node

	mu     sync.Mutex
	paused map[cluster.Key]int // claimed and not started yet, by how often that was seen

	told map[cluster.Key]string // why nobody holds a resource, as it was said
}

const (
	lookEvery = time.Second
	// tellMost is how many resources are named at a time: thousands wait for the same reason.
	tellMost = 10
)

// observe notes what was claimed and does not run yet.
func (l *pendingLogger) observe(e cluster.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e.Type {
	case cluster.Claimed:
		l.paused[e.Key] = 0
	case cluster.Started, cluster.Released, cluster.HandedOff, cluster.LostClaim, cluster.Quarantined, cluster.Invalid:
		delete(l.paused, e.Key)
	case cluster.TermEnded:
		clear(l.paused)
	}
}

// run looks until ctx ends.
func (l *pendingLogger) run(ctx context.Context) error {
	l.told = map[cluster.Key]string{}
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
		}
		l.pauses(ctx)
		l.unheld(ctx)
	}
}

// pauses tells of resources that this process has, and leaves alone for a while since they failed before.
func (l *pendingLogger) pauses(ctx context.Context) {
	var waiting []cluster.Key
	l.mu.Lock()
	for key, seen := range l.paused {
		if l.paused[key]++; seen == 1 {
			waiting = append(waiting, key)
		}
	}
	l.mu.Unlock()
	statuses, _ := l.node.control.Statuses(ctx, waiting[:min(len(waiting), tellMost)]) // without etcd there is nothing to add
	for key, s := range statuses {
		if s.NextTry.IsZero() {
			continue
		}
		l.node.log.Warn("not started yet: it failed before, and its pause between attempts goes on", "kind", key.Kind, "resource", key.ID,
			"attempts", s.Attempts, "next", s.NextTry, "err", s.Error, "hint", "drm retry tries it at once")
	}
}

// unheld tells of resources that no node can hold, once for each and each reason.
func (l *pendingLogger) unheld(ctx context.Context) {
	loop := l.node.loop.Load()
	stats := loop.Stats()
	lasting := 0
	for _, reason := range []string{cluster.UnheldKind, cluster.UnheldRequires, cluster.UnheldCapacity, cluster.UnheldNoNode, cluster.UnheldInvalid} {
		lasting += stats.Unheld[reason].Count
	}
	if lasting == 0 {
		clear(l.told)
		return
	}
	if !stats.Planned {
		return
	}
	info, err := loop.Cluster(ctx)
	if err != nil {
		return
	}
	now, said := map[cluster.Key]string{}, 0
	for _, p := range info.Examples {
		if p.Reason == cluster.UnheldWaiting || p.Reason == cluster.UnheldPaused || p.Reason == cluster.UnheldDeleted {
			continue
		}
		if l.told[p.Key] != p.Reason {
			if said == tellMost {
				continue // the next time
			}
			said++
			l.node.log.Warn("no node can hold a resource", "kind", p.Kind, "resource", p.ID, "reason", p.Reason, "why", p.Detail, "in_all", lasting)
		}
		now[p.Key] = p.Reason
	}
	l.told = now
}
