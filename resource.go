package drm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/callback"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/state"
)

// ErrFenced means that this process has lost a resource or lock, and another process may already hold it.
var ErrFenced = errors.New("fenced: another process may have it by now")

// ErrUnknownOutcome means that Save got no response from etcd: the next holder may or may not load the value. The error
// also matches ErrFenced if the resource was lost meanwhile.
var ErrUnknownOutcome = state.ErrUnknownOutcome

// Resource is the resource that a Handler runs. Its methods may be called concurrently. On a Resource that a program
// constructs itself, Err, Save and Load return ErrFenced; use package drmtest to test a handler.
type Resource struct {
	Kind, ID string
	// Epoch is a fencing token: it increases with each call of Hold for this resource, in any process. Store it in
	// another system before reading from that system, and make each write depend on it, as examples/ledger does.
	Epoch int64
	Spec  json.RawMessage

	run    context.Context // the context of Hold
	held   context.Context // ends when this process may no longer act for the resource
	node   *node.Node
	claim  cluster.Claim
	pacer  limit.Pacer
	health *stall.Health

	runState  *state.RunState
	stateLock chan struct{} // a semaphore that guards runState and isSettled
	isSettled bool          // this run has looked for a prune to settle; see readOwnValue
}

// Err returns ErrFenced once this process may no longer act for the resource, and nil before. It checks the clock, so
// it is correct immediately after the process was paused. Call it right before each write to another system.
//
// While the process is short of CPU time, Err first lets lease renewals and other resources run. So a handler that calls
// it for each message can't starve them.
func (r *Resource) Err() error {
	r.pacer.Pace(r.run)
	defer r.node.Sandbox().Checkpoint(r.run)
	if r.held == nil || r.held.Err() != nil {
		return fmt.Errorf("%s/%s: %w", r.Kind, r.ID, ErrFenced)
	}
	return nil
}

// Save stores a value under a name for the resource's next holder, and returns when etcd has committed it. A []byte is
// stored as it is, any other value as JSON; keep it below 1 MiB. It is not encrypted. Save returns ErrFenced once this
// process has lost the resource. Nothing was written then, unless the error also matches ErrUnknownOutcome.
//
// Save returns when ctx ends, with one exception, so that a handler can save as it stops: once the ctx of Hold has
// ended, only a deadline of ctx counts.
func (r *Resource) Save(ctx context.Context, name string, value any) error {
	defer r.node.Sandbox().Checkpoint(r.run)
	text, err := encodeValue(value)
	if err != nil {
		return fmt.Errorf("save %s of %s/%s: %w", name, r.Kind, r.ID, err)
	}
	return r.writeState(ctx, "save", state.Change{Name: control.SavedDir + name, Value: text})
}

// saveGrace is how long Save keeps waiting for etcd after its context was cancelled, while Hold's context is still
// live.
const saveGrace = 100 * time.Millisecond

// writeState commits changes to the resource's stored state, and maps a lost claim to ErrFenced. action names the
// operation in errors.
func (r *Resource) writeState(ctx context.Context, action string, changes ...state.Change) error {
	if err := r.Err(); err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	ctx, cancel := r.writeContext(ctx)
	defer cancel()
	err := r.lockState(ctx)
	if err == nil {
		written := make(chan error, 1)
		go func() {
			defer r.unlockState()
			// Use r.held, not ctx: an abandoned write may still commit, so runState would refuse all later writes.
			written <- r.runState.Write(r.held, changes...)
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
	return fmt.Errorf("%s: %s/%s: %w", action, r.Kind, r.ID, err)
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

// lockState acquires the lock on r.runState. It returns an error if ctx ends first.
func (r *Resource) lockState(ctx context.Context) error {
	select {
	case r.stateLock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *Resource) unlockState() { <-r.stateLock }

// Load reads the value that this or an earlier holder has saved under a name. into must be a pointer. If there is no
// such value, Load leaves into unchanged and returns nil. Removing a resource deletes its values, but [Node.Sync] keeps
// them for ten minutes.
func (r *Resource) Load(ctx context.Context, name string, into any) error {
	defer r.node.Sandbox().Checkpoint(r.run)
	if r.held == nil {
		return fmt.Errorf("load: %w", r.Err())
	}
	found, err := r.loadValue(ctx, name)
	if found.Rev != 0 {
		err = decodeValue(found.Value, into)
	}
	if errors.Is(err, state.ErrFenced) {
		err = ErrFenced
	}
	if err != nil {
		return fmt.Errorf("load %s of %s/%s: %w", name, r.Kind, r.ID, err)
	}
	return nil
}

// loadValue calls readOwnValue with the lock on r.runState. That may write, which ctx must not interrupt, so
// loadValue stops waiting for it when ctx ends.
func (r *Resource) loadValue(ctx context.Context, name string) (state.Record, error) {
	if err := r.lockState(ctx); err != nil {
		return state.Record{}, err
	}
	var own state.Record
	read := make(chan error, 1)
	go func() {
		defer r.unlockState()
		var err error
		own, err = r.readOwnValue(ctx, name)
		read <- err
	}()
	select {
	case err := <-read:
		return own, err
	case <-ctx.Done():
		return state.Record{}, context.Cause(ctx)
	}
}

// Report sets the resource's state, such as "connected", and its current error, if any. They appear in Status, drm get,
// the API and the metrics within about a second, and an error makes the phase "troubled". Use few distinct states: each
// is a metric label, and each change is written to etcd. Report doesn't block.
//
// Reports also tell drm whether the handler works. After five seconds of "connected", "running" or "ready" without an
// error, earlier errors and the backoff are forgotten. "connecting", "reconnecting" and "dialing" keep an earlier error
// in place. With any other state, as without a report, a run counts as working after a minute. If the handler keeps
// reporting errors for a minute, the resource is tried in another process, unless the error is from [Permanent] or
// [RetryAfter]. A single error moves nothing.
func (r *Resource) Report(state string, err error) {
	if r.node == nil {
		return
	}
	err = callback.Call("Report", func() error { return err })
	r.health.RecordReport(state, err)
	r.claim.Report(cluster.Condition{State: state, Err: err})
	select {
	case <-r.run.Done(): // the report is about to be deleted
	default:
		r.node.Reporter().Set(r.claim.Key, r.claim.Epoch, state)
	}
}

// bytesPrefix precedes a saved []byte. It is JSON whitespace that encoding/json never writes, so bytes that hold JSON
// can be loaded into other types.
const bytesPrefix = "\t \t "

// encodeValue returns the stored form of a saved value: bytesPrefix and the bytes for a []byte, otherwise JSON.
func encodeValue(value any) ([]byte, error) {
	if raw, ok := value.([]byte); ok {
		return append([]byte(bytesPrefix), raw...), nil
	}
	return json.Marshal(value)
}

// decodeValue is the inverse of encodeValue.
func decodeValue(stored []byte, into any) error {
	target, ok := into.(*[]byte)
	if !ok || target == nil {
		return json.Unmarshal(stored, into)
	}
	raw, prefixed := bytes.CutPrefix(stored, []byte(bytesPrefix))
	if !prefixed {
		decodeUnprefixedBytes(stored, target)
		return nil
	}
	*target = bytes.Clone(raw)
	return nil
}
