package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/crashloop"
)

const (
	// crashesBeforeHold is the number of crashes in a row from which a resource is held back. One is not enough: a
	// goroutine that serves many resources has the label of the one that started it.
	crashesBeforeHold = 3
	// The time for which a resource is held back doubles with each crash, from firstHold to maxHold.
	firstHold, maxHold = 2 * time.Minute, 24 * time.Hour
	// streakWindow is how long a resource must have been allowed to run without a crash for its count to start again.
	// It makes the crashes before a hold a crash loop. A resource that crashes less often does more good by running.
	streakWindow = crashloop.Window / (crashesBeforeHold - 1)
)

// streakName is the name of the streak in a resource's state. The status can't hold it, because that is deleted as soon
// as a run seems to work.
const streakName = "crashes"

// streak counts the crashes in a row that have named a resource.
type streak struct {
	Count   int       `json:"count"`
	NextTry time.Time `json:"next_try"` // from when the resource could run again after the last
}

// streaks has a streak for each version, as build.Identify names it in the supervisor, which has the binary of its
// worker.
type streaks struct {
	Versions map[string]streak `json:"versions"`
}

// addCrash counts a crash of a version. It returns for how long the resource is held back, and from which versions.
func (s streaks) addCrash(version string, now time.Time) (hold time.Duration, crashed []string) {
	maps.DeleteFunc(s.Versions, func(_ string, past streak) bool { return now.Sub(past.NextTry) > streakWindow })
	count := s.Versions[version].Count + 1
	if count >= crashesBeforeHold {
		hold = min(firstHold<<min(count-crashesBeforeHold, 16), maxHold)
	}
	s.Versions[version] = streak{Count: count, NextTry: now.Add(hold)}
	return hold, slices.DeleteFunc(slices.Sorted(maps.Keys(s.Versions)), func(v string) bool { return s.Versions[v].NextTry.Before(now) })
}

// status is the value of a status key, as a holder writes it for a run that has returned an error of drm.RetryAfter.
type status struct {
	cluster.Status
	RetryAfter cluster.Duration `json:"retry_after,omitempty"`
	Crashed    []string         `json:"crashed"` // a holder of another version ignores the status
}

// Record counts a crash of the worker that had the given term, and stores it as the resource's status. The next holder
// reads that, so Record must precede the end of the term. It does nothing unless the term still holds the resource, and
// returns for how long the resource is held back.
func Record(ctx context.Context, store cluster.Store, term cluster.TermID, c Cause) (hold time.Duration, err error) {
	claimPath, streakPath := cluster.ClaimPath(c.Key), cluster.StatePath(c.Key, streakName)
	found, err := store.Commit(ctx, []cluster.Op{{Read: []string{claimPath, cluster.ResourcePath(c.Key), streakPath}}})
	if err != nil {
		return 0, fmt.Errorf("read the crashes of %s: %w", c.Key, err)
	}
	claim, spec, stored := found.Results[0].Read[0], found.Results[0].Read[1], found.Results[0].Read[2]
	if claim.Deleted || claim.Lease.Term() != term || spec.Deleted {
		return 0, nil
	}
	if stored.Rev < spec.Created { // a removed resource had the same name
		stored.Value = nil
	}
	var holder cluster.ClaimValue
	_ = json.Unmarshal(claim.Value, &holder) // the worker has written it
	found, err = store.Commit(ctx, []cluster.Op{{Read: []string{cluster.NodePath(holder.Node)}}})
	if err != nil {
		return 0, fmt.Errorf("read the version of node %s: %w", holder.Node, err)
	}
	var node cluster.Node
	_ = json.Unmarshal(found.Results[0].Read[0].Value, &node) // likewise
	now := time.Now().UTC().Truncate(time.Millisecond)
	version := build.Identify(node.Version)
	var s streaks
	if json.Unmarshal(stored.Value, &s) != nil || s.Versions == nil {
		s.Versions = readUnversionedStreak(stored.Value, version)
	}
	hold, crashed := s.addCrash(version, now)
	own := s.Versions[version]
	streakValue, _ := json.Marshal(s) // strings, numbers and the current time always encode
	statusValue, _ := json.Marshal(status{cluster.Status{
		Node: holder.Node, Epoch: claim.Rev, State: "failed", Error: describeCrash(c, holder.Node, own.Count, hold),
		Attempts: own.Count, Since: now, NextTry: own.NextTry, SpecRev: spec.Rev,
	}, cluster.Duration(hold), crashed})
	held := []cluster.Guard{{Path: claimPath, Rev: claim.Rev}}
	answer, err := store.Commit(ctx, []cluster.Op{
		{If: held, Path: streakPath, Value: streakValue}, {If: held, Path: cluster.StatusPath(c.Key), Value: statusValue},
	})
	if err != nil {
		return 0, fmt.Errorf("record the crash of %s: %w", c.Key, err)
	}
	if !answer.Results[0].Done {
		return 0, nil
	}
	return hold, nil
}

// describeCrash returns the error of a resource that has crashed a process count times in a row.
func describeCrash(c Cause, node string, count int, hold time.Duration) string {
	text := fmt.Sprintf("one of its goroutines crashed the process of node %s, whose log has the stack: %s", node, c.What)
	if hold == 0 {
		return text
	}
	return fmt.Sprintf("held back for %v after %d crashes in a row, unless it is edited or retried with drm retry: %s", hold, count, text)
}
