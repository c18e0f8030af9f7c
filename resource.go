package drm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/state"
)

// ErrFenced says that this process may no longer act for a resource, or under a lock: another one has it, or may have
// it by now.
var ErrFenced = errors.New("fenced: another process may have it by now")

// ErrUnknownOutcome says that Save got no answer from etcd: the next holder may or may not load the value. The error
// also matches ErrFenced if the resource was lost meanwhile.
var ErrUnknownOutcome = state.ErrUnknownOutcome

// Permanent marks an error that no process can get past until the spec changes. Permanent(nil) is nil.
func Permanent(err error) error { return cluster.Permanent(err) }

// Resource is what a Handler is given: one resource, and the right to hold it. Its methods may be called concurrently.
// One that a program has made itself is nobody's, so that Err, Save and Load return ErrFenced: package drmtest gives
// real ones to tests.
type Resource struct {
	Kind, ID string
	// Epoch grows with each holder, and each time that Hold is called. Pass it on to whoever can refuse an older one.
	Epoch int64
	Spec  json.RawMessage

	run   context.Context // the ctx of Hold
	held  context.Context // ends with the right to hold
	node  *node.Node
	claim cluster.Claim

	page *state.Page
	turn chan struct{} // holds a token while somebody uses the page
}

// Err returns ErrFenced as soon as this process may no longer act for the resource, else nil. It asks the clock, not
// only what was heard from etcd, so that a process which was paused is told in its first instant. Ask it right before
// each write to somebody else.
func (r *Resource) Err() error {
	defer r.node.Sandbox().Checkpoint(r.run)
	if r.held == nil || r.held.Err() != nil {
		return fmt.Errorf("%s/%s: %w", r.Kind, r.ID, ErrFenced)
	}
	return nil
}

// Save stores a value as JSON under a name for the resource's next holder, and returns when etcd has it. A value may
// have up to a megabyte. Save returns ErrFenced once the resource is another's; nothing was written then, unless the
// error also matches ErrUnknownOutcome.
//
// Save returns when ctx ends, with one exception, so that a handler can save as it stops: once the ctx of Hold has
// ended, only a deadline of ctx counts.
func (r *Resource) Save(ctx context.Context, name string, value any) error {
	defer r.node.Sandbox().Checkpoint(r.run)
	text, err := asJSON(value)
	if err != nil {
		return fmt.Errorf("save %s of %s/%s: %w", name, r.Kind, r.ID, err)
	}
	return r.write(ctx, "save", state.Change{Name: control.SavedDir + name, Value: text})
}

// saveGrace is how long Save still waits for etcd when its context was cancelled while Hold goes on.
const saveGrace = 100 * time.Millisecond

func (r *Resource) write(ctx context.Context, what string, changes ...state.Change) error {
	if err := r.Err(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	ctx, cancel := r.writeContext(ctx)
	defer cancel()
	err := r.lockPage(ctx)
	if err == nil {
		written := make(chan error, 1)
		go func() {
			defer r.unlockPage()
			// Not ctx: a write that was abandoned may still commit, so the page would refuse all later ones.
			written <- r.page.Write(r.held, changes...)
		}()
		select {
		case err = <-written:
		case <-ctx.Done():
			err = fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnknownOutcome)
		}
	}
	switch {
	case err == nil:
		return nil
	case !errors.Is(err, state.ErrFenced) && r.held.Err() == nil:
	case errors.Is(err, ErrUnknownOutcome):
		err = fmt.Errorf("%w; %w", ErrFenced, ErrUnknownOutcome)
	default:
		err = ErrFenced
	}
	return fmt.Errorf("%s: %s/%s: %w", what, r.Kind, r.ID, err)
}

// writeContext returns a context that ends when a caller with ctx stops waiting for a write, as Save describes.
func (r *Resource) writeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	waiting, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-waiting.Done():
		case <-time.After(saveGrace):
			if r.run.Err() == nil {
				cancel(context.Cause(ctx))
			}
		}
	})
	bounded, release := waiting, context.CancelFunc(func() {})
	if deadline, ok := ctx.Deadline(); ok {
		bounded, release = context.WithDeadline(waiting, deadline)
	}
	return bounded, func() { stop(); release(); cancel(nil) }
}

// lockPage waits until nobody else uses the page, or until ctx ends.
func (r *Resource) lockPage(ctx context.Context) error {
	select {
	case r.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *Resource) unlockPage() { <-r.turn }

// loadAll reads everything that is stored for the resource.
func (r *Resource) loadAll(ctx context.Context) ([]state.Record, error) {
	if err := r.lockPage(ctx); err != nil {
		return nil, fmt.Errorf("load state of %s/%s: %w", r.Kind, r.ID, err)
	}
	defer r.unlockPage()
	return r.page.Load(ctx)
}

// Load reads what a holder has saved under a name. If nothing was saved, into stays as it is and the error is nil.
// Values that were saved before the resource was removed, by whatever means, are forgotten.
func (r *Resource) Load(ctx context.Context, name string, into any) error {
	defer r.node.Sandbox().Checkpoint(r.run)
	if r.held == nil {
		return fmt.Errorf("load: %w", r.Err())
	}
	found, err := r.loadAll(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(found, func(record state.Record) bool { return record.Name == control.SavedDir+name })
	if i < 0 {
		return nil
	}
	forgotten := false
	if found[i].Rev < r.claim.SpecRev { // the resource may have been deleted with etcdctl while nobody held it
		forgotten, err = r.node.Control().CreatedAfter(ctx, r.claim.Key, found[i].Rev)
	}
	if err == nil && !forgotten {
		err = json.Unmarshal(found[i].Value, into)
	}
	if err != nil {
		return fmt.Errorf("load %s of %s/%s: %w", name, r.Kind, r.ID, err)
	}
	return nil
}

// Report tells how the resource fares, in a word of the program's such as "connected", and what is wrong, if anything.
// drm get, List, the API and the metrics show the word as the state, within about a second; an error makes the phase
// troubled. Keep the words few: they are labels, and each change is written to etcd. Report doesn't block.
func (r *Resource) Report(state string, err error) {
	if r.node == nil {
		return
	}
	r.claim.Report(cluster.Condition{State: state, Err: callback.Call("Report", func() error { return err })})
	select {
	case <-r.run.Done(): // the report is about to be deleted
	default:
		r.node.Reporter().Set(r.claim.Key, r.claim.Epoch, state)
	}
}

// asJSON encodes a value; json.RawMessage and []byte are JSON already.
func asJSON(value any) ([]byte, error) {
	text, ok := value.([]byte)
	if !ok {
		return json.Marshal(value)
	}
	if !json.Valid(text) {
		return nil, fmt.Errorf("%.60q is not JSON", text)
	}
	return text, nil
}
