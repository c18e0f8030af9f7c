package control

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// The nodes don't coordinate their sweeps. Each waits longer the more of them there are, so that together they sweep
// about every minSweepInterval, or less often if that would list more than one key per sweepTimePerKey.
const minSweepInterval, sweepTimePerKey = 15 * time.Second, 3 * time.Millisecond

// sweptRoots are the prefixes of the keys that can outlive a resource of a custom kind.
var sweptRoots = []string{stateRoot, AppliedRoot, cluster.StatusRoot, ReportRoot}

// Sweeper deletes the keys of removed resources of custom kinds, in a cluster where the resource trim/topics doesn't.
// Saved values without a prune mark go at once, and all other keys after eventlog.Grace. Each node with handlers has
// one Sweeper.
type Sweeper struct {
	Client     *Client
	CountNodes func() int
	OnError    func(error)

	waiting map[cluster.Key]gracePeriod
}

// gracePeriod is the wait before the keys of one removed resource are deleted. A later write begins a new one.
type gracePeriod struct {
	newestRev int64
	endsAt    time.Time
}

// Run sweeps until ctx ends, and then returns nil.
func (s *Sweeper) Run(ctx context.Context) error {
	for listed := 0; times.Sleep(ctx, s.chooseDelay(listed)) == nil; {
		var err error
		if listed, err = s.sweep(ctx); err != nil && ctx.Err() == nil {
			s.OnError(err)
		}
	}
	return nil
}

// chooseDelay returns the time until the next sweep, after one that has listed the given number of keys.
func (s *Sweeper) chooseDelay(listed int) time.Duration {
	delay := max(minSweepInterval, time.Duration(listed)*sweepTimePerKey) * time.Duration(max(s.CountNodes(), 1))
	delay = delay/2 + rand.N(delay)
	for _, period := range s.waiting {
		delay = min(delay, max(time.Until(period.endsAt), minSweepInterval))
	}
	return delay
}

// sweep deletes the keys that are due, and returns how many keys it has listed.
func (s *Sweeper) sweep(ctx context.Context) (listed int, err error) {
	trim, err := s.Client.readPaths(ctx, cluster.ClaimPath(eventlog.TrimKey), cluster.ResourcePath(eventlog.TrimKey))
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", eventlog.TrimKey, err)
	}
	if !trim[0].Deleted || isPaused(trim[1].Value) { // an operator pauses it to keep the state
		s.waiting = nil
		return 0, nil
	}
	orphans, listed, err := s.findOrphans(ctx)
	if err != nil {
		return listed, fmt.Errorf("list the keys of removed resources: %w", err)
	}
	for batch := range slices.Chunk(s.planDeletions(orphans), cluster.MaxCommit) {
		if _, err := s.Client.cfg.Store.Commit(ctx, batch); err != nil {
			return listed, fmt.Errorf("delete the keys of removed resources: %w", err)
		}
	}
	return listed, nil
}

// findOrphans returns the keys of the resources of custom kinds that have no spec, and how many keys it has listed.
func (s *Sweeper) findOrphans(ctx context.Context) (orphans map[cluster.Key][]cluster.Guard, listed int, err error) {
	existing := map[cluster.Key]bool{}
	err = s.Client.listRange(ctx, lease.Range{Below: specRoot, KeysOnly: true}, func(r cluster.Record) { existing[findOwner(r.Path)] = true })
	orphans, listed = map[cluster.Key][]cluster.Guard{}, len(existing)
	for _, root := range sweptRoots {
		if err != nil {
			break
		}
		err = s.Client.listRange(ctx, lease.Range{Below: root, KeysOnly: true}, func(r cluster.Record) {
			listed++
			if key := findOwner(r.Path); !existing[key] && !IsBuiltIn(key.Kind) {
				orphans[key] = append(orphans[key], cluster.Guard{Path: r.Path, Rev: r.Rev})
			}
		})
	}
	return orphans, listed, err
}

// planDeletions returns the deletions that are due, and records the grace periods of the other keys. A deletion fails
// if its resource has been put since, or still has a run.
func (s *Sweeper) planDeletions(orphans map[cluster.Key][]cluster.Guard) (ops []cluster.Op) {
	now, waiting := time.Now(), map[cluster.Key]gracePeriod{}
	for key, keys := range orphans {
		period, mark := s.waiting[key], cluster.Guard{Path: pruneMarkPath(key)}
		for _, k := range keys {
			if k.Rev > period.newestRev {
				period = gracePeriod{k.Rev, now.Add(eventlog.Grace)}
			}
			if k.Path == mark.Path {
				mark = k
			}
		}
		for _, k := range keys {
			guards := []cluster.Guard{k, {Path: cluster.ResourcePath(key)}, {Path: cluster.ClaimPath(key)}}
			switch {
			case !now.Before(period.endsAt):
			case mark.Rev == 0 && isSavedValue(key, k.Path):
				guards = append(guards, mark) // the listing may have missed a prune
			default:
				waiting[key] = period
				continue
			}
			ops = append(ops, cluster.Op{If: guards, Path: k.Path, Delete: true})
		}
	}
	s.waiting = waiting
	return ops
}
