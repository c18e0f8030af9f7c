package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// acceptDelay is how long a resource must run without trouble for its spec to count as accepted. A holder records
// failures once a second, and starts a new run, under a new epoch, within two seconds.
const acceptDelay = 3 * time.Second

// Wait selects the resources that AwaitApplied waits for.
type Wait struct {
	Timeout time.Duration // 0: none
	Healthy bool          // all wanted resources, not only the unchecked ones
}

// isUnchecked reports whether ch writes a spec of a custom kind, which only its nodes can check. Trouble then counts as
// their refusal, whereas other resources have until the timeout to recover.
func (c *Client) isUnchecked(ch Change) bool {
	return ch.writesSpec() && c.cfg.Kind(ch.Kind).Check == nil
}

// selectAwaited returns the changes of a plan that AwaitApplied waits for.
func (c *Client) selectAwaited(p *Plan, w Wait) []Change {
	return slices.DeleteFunc(slices.Clone(p.Changes), func(ch Change) bool {
		return w.Timeout <= 0 || ch.New == nil || isPaused(ch.New) || !w.Healthy && !c.isUnchecked(ch)
	})
}

// PredictWait returns the errors of AwaitApplied that a dry run can foresee: those for kinds that no node runs.
func (c *Client) PredictWait(ctx context.Context, p *Plan, w Wait) error {
	changes := c.selectAwaited(p, w)
	if len(changes) == 0 {
		return nil
	}
	served, err := c.servedKinds(ctx)
	problems := []error{err}
	for _, ch := range changes {
		if err == nil && !served[ch.Kind] {
			problems = append(problems, fmt.Errorf("%s: it would be pending: no node runs its kind; --wait 0 accepts that", ch.Key))
		}
	}
	return errors.Join(problems...)
}

// servedKinds returns the kinds that at least one node runs.
func (c *Client) servedKinds(ctx context.Context) (map[string]bool, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return nil, fmt.Errorf("read nodes: %w", err)
	}
	served := map[string]bool{}
	for _, node := range s.Cluster().Nodes {
		for _, kind := range node.Kinds {
			served[kind] = true
		}
	}
	return served, nil
}

// AwaitApplied waits for the resources of an applied plan to run. It returns an error for each that is in trouble or
// has no holder at the end.
func (c *Client) AwaitApplied(ctx context.Context, p *Plan, w Wait) error {
	changes := c.selectAwaited(p, w)
	if len(changes) == 0 {
		return nil
	}
	var nextCheck time.Time
	var problems []error
	began, healthySince := time.Now(), time.Time{}
	epochs := make([]int64, len(changes))
	err := c.Watch(ctx, func(s *cluster.Snapshot) bool {
		if time.Now().Before(nextCheck) || slices.ContainsFunc(changes, func(ch Change) bool { return ch.rev > s.Rev() }) {
			return true
		}
		defer func() { nextCheck = time.Now().Add(200 * time.Millisecond) }() // a check reads every status
		infos := make([]cluster.ResourceInfo, len(changes))
		for i, ch := range changes {
			infos[i], _ = s.Resource(ch.Key)
			infos[i].Key = ch.Key
		}
		reports, err := c.Reports(ctx, infos...)
		if problems = nil; err != nil {
			problems = []error{err}
			return false
		}
		pending := false
		for i, r := range reports {
			if epochs[i] != r.Epoch {
				epochs[i], healthySince = r.Epoch, time.Time{}
			}
			ofOldSpec := r.Pending == nil && r.Status != nil && r.Status.SpecRev != 0 && r.Status.SpecRev < changes[i].rev
			waits := r.isWaitingToStart() || r.isStopping()
			if r.Reason() != "" && !r.Paused && r.Phase != Done && (!ofOldSpec || r.isStopping()) && (w.Healthy || !waits) {
				problems = append(problems, fmt.Errorf("%s: it was applied, but is %s: %s", r.Key, r.State, r.Reason()))
				pending = pending || r.Pending != nil || waits || !c.isUnchecked(changes[i])
			}
		}
		if len(problems) > 0 {
			healthySince = time.Time{}
		} else if healthySince.IsZero() {
			healthySince = time.Now()
		}
		decided := len(problems) > 0 && !pending || !healthySince.IsZero() && time.Since(healthySince) >= acceptDelay
		if w.Healthy && problems == nil { // a short timeout must not pass a resource that had no time to fail
			return !decided && time.Since(began) < w.Timeout+acceptDelay
		}
		return !decided && time.Since(began) < w.Timeout
	})
	return errors.Join(append(problems, err)...)
}
