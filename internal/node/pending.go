package node

import (
	"context"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// pendingLogger logs why resources are not running when no event would: no node can hold them, or they are still in the
// backoff from a failure under an earlier holder.
type pendingLogger struct {
	node *Node

	mu         sync.Mutex
	notStarted map[cluster.Key]int // claimed but not started, with the number of checks that found them so

	logged map[cluster.Key]string // the reason last logged for each resource without a holder
}

const (
	pendingCheckInterval = time.Second
	// maxPendingLogged is how many resources one check logs, because thousands may wait for the same reason.
	maxPendingLogged = 10
)

// observe tracks the resources that are claimed but have not started.
func (l *pendingLogger) observe(e cluster.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e.Type {
	case cluster.Claimed:
		l.notStarted[e.Key] = 0
	case cluster.Started, cluster.Released, cluster.HandedOff, cluster.LostClaim, cluster.Quarantined, cluster.Invalid:
		delete(l.notStarted, e.Key)
	case cluster.TermEnded:
		clear(l.notStarted)
	}
}

// run checks for pending resources every second until ctx ends.
func (l *pendingLogger) run(ctx context.Context) error {
	l.logged = map[cluster.Key]string{}
	ticker := time.NewTicker(pendingCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		l.logBackoffs(ctx)
		l.logUnheld(ctx)
	}
}

// logBackoffs logs, once for each, the resources that this node has claimed but not started because of an earlier
// failure.
func (l *pendingLogger) logBackoffs(ctx context.Context) {
	var waiting []cluster.Key
	l.mu.Lock()
	for key, seen := range l.notStarted {
		l.notStarted[key]++
		if seen == 1 {
			waiting = append(waiting, key)
		}
	}
	l.mu.Unlock()
	// an outage is logged elsewhere
	statuses, _ := l.node.control.Statuses(ctx, waiting[:min(len(waiting), maxPendingLogged)])
	for key, s := range statuses {
		if s.NextTry.IsZero() {
			continue
		}
		l.node.log.Warn("resource not started yet: it failed before and is still in its backoff", "kind", key.Kind, "resource", key.ID,
			"attempts", s.Attempts, "next", s.NextTry, "err", s.Error, "hint", "drm retry starts it now")
	}
}

// logUnheld logs the resources that no node can hold, once for each resource and reason.
func (l *pendingLogger) logUnheld(ctx context.Context) {
	loop := l.node.loop.Load()
	stats := loop.Stats()
	lasting := 0
	for _, reason := range []string{cluster.UnheldKind, cluster.UnheldRequires, cluster.UnheldCapacity, cluster.UnheldNoNode, cluster.UnheldInvalid} {
		lasting += stats.Unheld[reason].Count
	}
	if lasting == 0 {
		clear(l.logged)
		return
	}
	if !stats.Planned {
		return
	}
	info, err := loop.Cluster(ctx)
	if err != nil {
		return
	}
	current, count := map[cluster.Key]string{}, 0
	for _, p := range info.Examples {
		if p.Reason == cluster.UnheldWaiting || p.Reason == cluster.UnheldPaused || p.Reason == cluster.UnheldDeleted {
			continue
		}
		if l.logged[p.Key] != p.Reason {
			if count == maxPendingLogged {
				continue // left for the next check
			}
			count++
			l.node.log.Warn("no node can hold a resource", "kind", p.Kind, "resource", p.ID, "reason", p.Reason, "why", p.Detail, "in_all", lasting)
		}
		current[p.Key] = p.Reason
	}
	l.logged = current
}
