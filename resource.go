package drm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/callback"
	"github.com/drm-cluster/drm/state"
)

// ErrFenced says that this process may no longer act for a resource, or under a lock: another one has it, or may have
// it by now.
var ErrFenced = errors.New("fenced: another process may have it by now")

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

	held   context.Context // ends with the right to hold
	report func(cluster.Condition)

	page *state.Page
	turn chan struct{} // holds a token while somebody uses the page
}

// Err returns ErrFenced as soon as this process may no longer act for the resource, else nil. It asks the clock, not
// only what was heard from etcd, so that a process which was paused is told in its first instant. Ask it right before
// each write to somebody else.
func (r *Resource) Err() error {
	if r.held == nil || r.held.Err() != nil {
		return fmt.Errorf("%s/%s: %w", r.Kind, r.ID, ErrFenced)
	}
	return nil
}

// savedDir keeps what programs save apart from what drm itself stores of a resource.
const savedDir = "saved/"

// Save keeps a value as JSON under a name for whoever holds the resource next, and returns when etcd has it. It is
// ErrFenced once the resource is another's: then nothing was written. A ctx that was cancelled, as Hold's is when the
// resource is to move, keeps nothing from being saved while Hold has not returned; a deadline does. A value may have up
// to a megabyte.
func (r *Resource) Save(ctx context.Context, name string, value any) error {
	text, err := asJSON(value)
	if err != nil {
		return fmt.Errorf("save %s of %s/%s: %w", name, r.Kind, r.ID, err)
	}
	return r.write(ctx, "save", state.Change{Name: savedDir + name, Value: text})
}

func (r *Resource) write(ctx context.Context, what string, changes ...state.Change) error {
	if err := r.Err(); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	written := make(chan error, 1)
	r.turn <- struct{}{}
	go func() {
		defer func() { <-r.turn }()
		written <- r.page.Write(r.held, changes...) // not ctx: after one that was given up on, none can be told from it
	}()
	for over := ctx.Done(); ; {
		select {
		case err := <-written:
			if err != nil && (errors.Is(err, state.ErrFenced) || r.held.Err() != nil) {
				return fmt.Errorf("%s: %s/%s: %w", what, r.Kind, r.ID, ErrFenced)
			}
			return err
		case <-over:
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return fmt.Errorf("%s: %s/%s: %w; it may still be done", what, r.Kind, r.ID, context.Cause(ctx))
			}
			over = nil // Hold is to end, and this is the last that it has to say
		}
	}
}

// Load reads what a holder has saved under a name. If nothing was saved, into stays as it is and the error is nil.
func (r *Resource) Load(ctx context.Context, name string, into any) error {
	if r.held == nil {
		return fmt.Errorf("load: %w", r.Err())
	}
	r.turn <- struct{}{}
	found, err := r.page.Load(ctx)
	<-r.turn
	if err != nil {
		return err
	}
	for _, record := range found {
		if record.Name == savedDir+name {
			if err := json.Unmarshal(record.Value, into); err != nil {
				return fmt.Errorf("load %s of %s/%s: %w", name, r.Kind, r.ID, err)
			}
		}
	}
	return nil
}

// Report tells how the resource fares, in a word of the program's such as "connected", and what is wrong, if anything:
// drm get, the API and the metrics show it. Keep the words few, they are labels. It doesn't block.
func (r *Resource) Report(state string, err error) {
	if r.report != nil {
		r.report(cluster.Condition{State: state, Err: callback.Call("Report", func() error { return err })})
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
