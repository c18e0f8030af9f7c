package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/httpx"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// scope holds what all components of one run share. Its fields don't change after the run has started, so any goroutine
// may use them.
type scope struct {
	*Runner
	ctx      context.Context // new work may start until it ends
	claim    cluster.Claim   // started work may continue until claim.Held ends
	spec     *spec
	source   source
	runState *state.RunState
	sender   *sender
	tokens   *tokens.Cache
	group    sync.WaitGroup // the run's goroutines, except the loop

	copied    chan string   // the refs of a stream's dead letters whose copies were accepted
	abandoned chan struct{} // closed when the loop no longer receives results
}

// runLogger returns a logger with the attributes that identify the run.
func (sc *scope) runLogger() *slog.Logger {
	return sc.env.Log.With("kind", Kind, "resource", sc.claim.Key.ID, "epoch", sc.claim.Epoch, "url", httpx.RedactURL(sc.spec.URL.Outline))
}

// loadEvent returns the event of d for an attempt or a probe. An event that is still in memory was selected by this
// run. The error may be errWithheld or eventlog.ErrGone.
func (sc *scope) loadEvent(d *delivery) (events.Event, error) {
	if d.event != nil {
		return *d.event, nil
	}
	return sc.spec.readSelected(sc.ctx, sc.source.Get, candidate{d.ref, d.match})
}

// makeAttempt sends e, the event of d, through gate if there is one. It runs on the request's goroutine.
func (sc *scope) makeAttempt(d *delivery, e events.Event, gate *intentGate) (outcome, error) {
	attempt := func(beforeWrite writeHook) outcome {
		return sc.sender.attempt(sc.claim.Held, e, d.attempt, sc.claim.Epoch, beforeWrite)
	}
	switch {
	case d.loginErr != nil:
		return outcome{effect: notSent, err: d.loginErr}, nil
	case gate == nil:
		return attempt(nil), nil
	}
	return gate.runAttempt(attempt)
}

// findTopicsAdded returns the position at which the spec gained the topics that old lacks. The spec may have been put
// several times since the revision last, for example while the webhook was paused. If etcd has compacted those
// versions, the result is the earliest possible position, which loses no event.
func (sc *scope) findTopicsAdded(ctx context.Context, old []string, last int64) (events.Position, error) {
	added, rev := subtract(sc.spec.Topics, old), sc.claim.SpecRev
	for len(added) > 0 && sc.spec.Start == startNow {
		before, err := sc.runState.ReadSpecAt(ctx, rev-1)
		switch {
		case errors.Is(err, lease.ErrForgotten):
			return events.Position{Rev: last}, nil
		case err != nil:
			return events.Position{}, err
		}
		var earlier struct {
			Topics []string `json:"topics"`
		}
		invalid := json.Unmarshal(before.Value, &earlier) != nil
		if before.Rev <= last || !invalid && len(subtract(added, earlier.Topics)) == len(added) {
			break
		}
		rev = before.Rev
	}
	return events.Position{Rev: rev}, nil
}

// findFirstEdit returns the position of the first valid spec after the revision last. If etcd has compacted that
// version, it returns the position of the oldest one that is left.
func (sc *scope) findFirstEdit(ctx context.Context, last int64) (events.Position, error) {
	first := events.Position{Rev: sc.claim.SpecRev}
	for rev := first.Rev; ; {
		before, err := sc.runState.ReadSpecAt(ctx, rev-1)
		switch {
		case errors.Is(err, lease.ErrForgotten):
			return first, nil
		case err != nil || before.Deleted || before.Rev <= last:
			return first, err
		}
		rev = before.Rev
		if _, err := parseSpec(before.Value); err == nil || cluster.IsTolerated(err) {
			first.Rev = rev
		}
	}
}

// explainGap turns a gap in the cluster's topics into a topicGapError, and returns any other err unchanged. It blocks
// until it has read trim's record or ctx ends.
func (sc *scope) explainGap(ctx context.Context, err error) error {
	topics, ok := sc.source.(*topicSource)
	if !ok || !errors.Is(err, eventlog.ErrGap) {
		return err
	}
	for {
		if found, readErr := sc.env.Batcher.Store().Read(ctx, cluster.StatePath(sc.claim.Key, TrimmedName)); readErr == nil {
			return &topicGapError{err, topics.subscription.CountLost(), parseTrimmed(found[0].Value, found[0].Rev)}
		}
		if stopped := fence.Wait(ctx, rereadDelay); stopped != nil {
			return stopped
		}
	}
}
