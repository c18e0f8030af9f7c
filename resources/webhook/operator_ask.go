package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
)

// CheckRunning returns ErrNotRunning if the webhook of the report r has no run that could answer a request, and is
// not about to have one. A request would then only time out. A run whose receiver fails does answer.
func CheckRunning(r *control.Resource) error {
	s := r.Status
	hasStatus := s != nil && s.State == r.RecordedState && s.SpecRev == r.SpecRev
	switch {
	case r.Pending != nil && r.Pending.Reason != cluster.UnheldWaiting:
		return fmt.Errorf("%w: no node holds %s: %s", ErrNotRunning, r.Key, r.Reason())
	case r.Paused:
		return fmt.Errorf("%w: %s is paused, and is stopping; run drm resume %[2]s first", ErrNotRunning, r.Key)
	case hasStatus && (s.State == "invalid" && s.Rejected == "" || s.State == "quarantined"):
		return fmt.Errorf("%w: %s doesn't run: %s: %s", ErrNotRunning, r.Key, s.State, r.Reason())
	case hasStatus && s.State == "failed" && s.Epoch == r.Epoch: // the status may lag, but the next run has a new epoch
		return fmt.Errorf("%w: %s has failed and is backing off, which drm retry %[2]s ends: %s", ErrNotRunning, r.Key, r.Reason())
	}
	return nil
}

// Retry requests an immediate attempt for every waiting event, and returns the number of those events. Unless no event
// is waiting, it blocks as Execute does.
func (o *Operator) Retry(ctx context.Context, id string) (n int, err error) {
	p, err := o.Plan(ctx, id, Replay, Choice{All: Waiting})
	if err != nil || len(p.Events)+p.Gone+p.Withheld == 0 {
		return 0, err
	}
	return o.Execute(ctx, p)
}

// Execute submits a plan to the webhook's holder, and returns the number of events affected. These are only events of
// the plan, and only those that have not changed since. The number is 0 for the replay of a range of the log, where it
// is unknown. Execute updates p.Withheld, p.Unchecked and p.Gone.
//
// Execute blocks until the holder has stored the result. If ctx ends first, or the holder makes no progress for
// o.Timeout, the error is state.ErrUnanswered or state.ErrUnconfirmed, and names the holder. ErrRefused is wrapped with
// the holder's reason for the first event that it refuses, which doesn't stop the others. The events that were affected
// before an error stay so, and the error has their number.
func (o *Operator) Execute(ctx context.Context, p *Plan) (done int, err error) {
	var sum askResult
	var refusal error
	for i := 0; i < len(p.asks) && err == nil; i++ {
		if err = o.submit(ctx, p.id, p.asks[i], &sum); isListUnknown(err) {
			err = o.submitWithoutLists(ctx, p, i, &sum)
			break
		}
		if errors.Is(err, ErrRefused) {
			refusal, err = cmp.Or(refusal, err), nil
		}
	}
	if err = cmp.Or(err, refusal); err != nil && sum.Events > 0 {
		err = fmt.Errorf("done for %d of %d events; for the others: %w", sum.Events, len(p.Events), err)
	}
	p.Withheld, p.Unchecked = sum.Withheld, sum.Unchecked
	p.Gone = max(p.Gone, sum.Gone) // only the holder can look into a stream
	return sum.Events, err
}

// submit sends a request to the holder of the webhook id if the guards hold, and adds the numbers of its result to sum.
func (o *Operator) submit(ctx context.Context, id string, a Ask, sum *askResult, guards ...cluster.Guard) error {
	k := cluster.Key{Kind: Kind, ID: id}
	rev, err := state.SubmitAskWithin(ctx, o.Timeout, o.store, k, a, guards...)
	if err != nil {
		return err
	}
	result, err := o.readAskResult(context.WithoutCancel(ctx), k, rev) // the answer may have come as ctx ended
	if err != nil {
		return err
	}
	if result.Error == "" || a.Named { // 0.7 counts the event that it refuses
		sum.Events += result.Events
	}
	sum.Withheld += result.Withheld
	sum.Unchecked += result.Unchecked
	sum.Gone += result.Gone
	if result.Error != "" {
		return fmt.Errorf("%w: %s", ErrRefused, result.Error)
	}
	return nil
}

// readAskResult reads from the cursor the holder's result for the operator request with revision rev.
func (o *Operator) readAskResult(ctx context.Context, k cluster.Key, rev int64) (askResult, error) {
	found, err := o.store.Read(ctx, cluster.StatePath(k, cursorName))
	if err != nil {
		return askResult{}, fmt.Errorf("read the result for %s: %w", k, err)
	}
	var c cursor
	if err := json.Unmarshal(found[0].Value, &c); !found[0].Deleted && err == nil {
		for _, a := range c.Answers {
			if a.Rev == rev {
				return a, nil
			}
		}
	}
	return askResult{}, fmt.Errorf("read the result for %s: the holder deleted the request without storing a result; check the deliveries again", k)
}
