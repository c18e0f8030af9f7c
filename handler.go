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
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/crash"
)

// ErrUnwanted is the cause of a handler's context if the resource was removed or paused.
var ErrUnwanted = cluster.ErrUnwanted

// Handler runs the resources of a kind. [Typed] and [HandlerFunc] make one from a function.
//
// A Handler that also has the method Check(json.RawMessage) error validates specs. An invalid spec is reported in the
// log, the metrics and the resource's status, and the last valid spec keeps running. A spec is also invalid if Check
// panics or takes over five seconds.
type Handler interface {
	// Hold runs one resource until ctx ends. ctx has the values of the context passed to Run, and context.Cause(ctx) is
	// the reason why it ended, such as ErrUnwanted.
	//
	// After ctx has ended, Hold must return within Options.StopTimeout. The next holder waits for that. If this process
	// has lost its lease and Hold is late, the process exits with code 70.
	//
	// If Hold returns earlier, its result decides the next step:
	//   - nil: the resource is done until its spec changes or Retry is called.
	//   - an error from Permanent: the resource is not retried until its spec changes or Retry is called.
	//   - an error from RetryAfter: the resource is retried after that delay.
	//   - any other error, or a panic: the resource is retried, with a backoff of up to a minute.
	Hold(ctx context.Context, r *Resource) error
}

// HandlerFunc adapts a function to the Handler interface.
type HandlerFunc func(ctx context.Context, r *Resource) error

// Hold calls f.
func (f HandlerFunc) Hold(ctx context.Context, r *Resource) error { return f(ctx, r) }

// Typed returns a Handler that decodes each spec into S, and calls the method Validate() error if S or *S has one.
// A spec that fails either step is invalid: Put and Sync on this node refuse it, and if another process stores it, the
// last valid spec keeps running.
//
// Specs are decoded with encoding/json, so unknown fields are ignored. See [Node.Put] for the reserved field names.
// Validate may fill in defaults, which hold then receives.
func Typed[S any](hold func(ctx context.Context, r *Resource, spec S) error) Handler {
	if hold == nil {
		return nil
	}
	return typedHandler[S](hold)
}

type typedHandler[S any] func(context.Context, *Resource, S) error

func (typedHandler[S]) Check(raw json.RawMessage) error {
	_, err := decodeSpec[S](raw)
	return err
}

func (h typedHandler[S]) Hold(ctx context.Context, r *Resource) error {
	spec, err := decodeSpec[S](r.Spec)
	if err != nil {
		return err
	}
	return h(ctx, r, spec)
}

// decodeSpec decodes and validates a spec.
func decodeSpec[S any](raw []byte) (spec S, err error) {
	if _, err := cluster.ReadShared(raw); err != nil {
		return spec, err
	}
	if raw = text.OrBytes(raw); string(bytes.TrimSpace(raw)) == "null" {
		raw = []byte("{}") // null would leave a pointer nil
	}
	if err := json.Unmarshal(raw, &spec); err != nil {
		return spec, fmt.Errorf("decode spec: %w", err)
	}
	for _, value := range []any{&spec, spec} {
		if validator, ok := value.(interface{ Validate() error }); ok {
			err = validator.Validate()
			break
		}
	}
	return spec, err
}

// Permanent marks a handler's error as one that retrying can't fix, such as a revoked account. The resource stays
// stopped until its spec changes or [Node.Retry] is called. Permanent(nil) is nil.
func Permanent(err error) error { return cluster.Permanent(err) }

// RetryAfter marks a handler's error with the delay that a server has named, as in a Retry-After header. The resource
// is retried after d instead of the usual backoff, even if it moves to another process meanwhile. Up to a tenth of d is
// added at random, but at most a second. A new spec or [Node.Retry] ends the wait.
//
// If d is not positive, the usual backoff applies. The result is an error even if err is nil.
func RetryAfter(d time.Duration, err error) error {
	if err == nil {
		err = errors.New("the handler requested a retry after a delay")
	}
	return callback.WithDelay(err, d)
}

// Handle registers the handler for a kind, so that this process runs its share of that kind's resources. Call it before
// Run. It panics if kind is invalid or already registered, if h is nil, or if Run was called.
func (n *Node) Handle(kind string, h Handler) { n.core().Handle(kind, n.newRunner(h)) }

// HandleFunc is [Node.Handle] for a function.
func (n *Node) HandleFunc(kind string, hold func(ctx context.Context, r *Resource) error) {
	n.Handle(kind, HandlerFunc(hold))
}

// Singleton runs hold in exactly one of the processes that declare the name, and fails over when that process dies. No
// Put is needed. Call it before Run; it panics as [Node.Handle] does.
//
// hold follows the rules of [Handler]. In particular, a worker must not return nil before ctx ends: the singleton is
// then done until it is retried, also for processes that start later.
//
// A singleton is the resource with the kind "singleton" and the ID name, so Get, Retry and drm pause work on it. If it
// is removed while a running process declares it, it starts afresh without its saved values. After deleting the
// declaration from a program, remove the resource, which otherwise stays pending.
func (n *Node) Singleton(name string, hold func(ctx context.Context, r *Resource) error) {
	n.core().Singleton(name, n.newRunner(HandlerFunc(hold)))
}

// runner adapts a Handler to cluster.Runner.
type runner struct {
	node    *node.Node
	handler Handler
}

// newRunner returns the runner for h, or nil if h is nil.
func (n *Node) newRunner(h Handler) cluster.Runner {
	if f, ok := h.(HandlerFunc); h == nil || ok && f == nil {
		return nil
	}
	return &runner{node: n.core(), handler: h}
}

// Check implements cluster.Runner.
func (r *runner) Check(spec json.RawMessage) error {
	if checker, ok := r.handler.(interface{ Check(json.RawMessage) error }); ok {
		return checker.Check(spec)
	}
	return nil
}

// Run implements cluster.Runner.
func (r *runner) Run(ctx context.Context, c cluster.Claim) error {
	r.node.Control().RequireRevision(c.Epoch)
	return r.node.Sandbox().Call(crash.LabelRun(ctx, c.Key), func(ctx context.Context) error { return r.callHandler(ctx, c) })
}

// callHandler calls Hold with a new Resource for the claim, and cleans up when Hold has returned.
func (r *runner) callHandler(ctx context.Context, c cluster.Claim) error {
	resource := &Resource{
		Kind: c.Key.Kind, ID: c.Key.ID, Epoch: c.Epoch, Spec: c.Spec,
		node: r.node, claim: c, run: ctx, held: c.Held, runState: r.node.Batcher().Open(c), stateLock: make(chan struct{}, 1),
		pacer: limit.NewPacer(ctx), health: c.Hooks.TrackHealth(),
	}
	defer resource.runState.Close()
	defer r.node.Reporter().Set(c.Key, c.Epoch, "")
	err := callback.Call("Hold", func() error { return r.handler.Hold(ctx, resource) })
	if cause := context.Cause(ctx); errors.Is(cause, cluster.ErrUnwanted) || errors.Is(cause, cluster.ErrChanged) {
		if err := resource.deleteSavedIfRemoved(); err != nil {
			r.node.Log().Info("the saved values of a stopped resource are left to a later sweep, if it was removed",
				"kind", c.Key.Kind, "resource", c.Key.ID, "err", err)
		}
	}
	return err
}
