package drm

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

// Node is a process's part in a cluster. All methods may be called concurrently, but for Handle and HandleFunc, which
// come before Run.
type Node node.Node

func (n *Node) core() *node.Node { return (*node.Node)(n) }

// ErrClosed is returned by the methods of a Node that was closed.
var ErrClosed = lease.ErrClosed

// Open connects to etcd. It fails within seconds, and says what to do, if etcd is away or refuses; ctx bounds no more
// than that. Close the node when it is not needed any more.
func Open(ctx context.Context, o Options) (*Node, error) {
	cfg, err := o.config()
	if err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	core, err := node.Open(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	n := (*Node)(core)
	n.opened()
	return n, nil
}

// ID is the node's name among the others.
func (n *Node) ID() string { return n.core().ID() }

// Handler holds the resources of a kind. With a method Check(json.RawMessage) error beside Hold, specs are checked: a
// refused spec is reported in the log, the metrics and the API, and the last good spec keeps running. A Check that panics
// or takes over five seconds refuses that one spec.
type Handler interface {
	// Hold holds one resource until ctx ends, and is to return within a second then. If this process has lost its right
	// to the resource, it is ended otherwise, with code 70; else the next holder waits. context.Cause(ctx) says why ctx
	// has ended: cluster.ErrUnwanted if the resource was removed or paused, and so on.
	//
	// What it returns while ctx lives says how it goes on: nil, that all is done until the spec changes; an error made
	// by Permanent, that nothing can be done until then; any other, that it is to be tried again, for ever, with a
	// backoff of up to a minute. A panic is such an error, with its stack. An error or panic after ctx has ended is
	// logged and counted.
	Hold(ctx context.Context, r *Resource) error
}

// HandlerFunc is a function that is a Handler.
type HandlerFunc func(ctx context.Context, r *Resource) error

// Hold calls f.
func (f HandlerFunc) Hold(ctx context.Context, r *Resource) error { return f(ctx, r) }

// Handle has this process hold resources of a kind. It panics if the kind can't be one or has a Handler already, if h
// is nil, or if Run was called: all are mistakes in the program.
func (n *Node) Handle(kind string, h Handler) {
	var r cluster.Runner
	if h != nil {
		r = &runner{n.core(), h}
	}
	n.core().Handle(kind, r)
}

// HandleFunc is Handle for a function.
func (n *Node) HandleFunc(kind string, hold func(ctx context.Context, r *Resource) error) {
	if hold == nil {
		n.Handle(kind, nil)
	}
	n.Handle(kind, HandlerFunc(hold))
}

// Run takes part until ctx ends, then hands over what this process holds and returns nil. It also returns when another
// live process has this node's ID. Call it once.
func (n *Node) Run(ctx context.Context) error {
	err := n.core().Run(ctx)
	if errors.Is(err, cluster.ErrDuplicate) {
		return fmt.Errorf("run node: %w; set Options.ID to a name that only this one has, or leave it empty", err)
	}
	return err
}

// Close ends what the node does. The contexts of all handlers and locks end at once, and Close waits until their
// functions have returned before it releases anything, so none of them may call it. Run returns too: to hand over what
// is held, end Run's ctx instead.
func (n *Node) Close() error {
	defer n.forgotten()
	return n.core().Close()
}

// Handler serves the node's health, metrics and API, for the program's own server: docs/api.md says what there is. It
// may be served before Run. Without Options.Access it is for loopback or a private network.
func (n *Node) Handler() http.Handler { return n.core().Handler() }

// Probes serves health and metrics alone, for a listener that more people reach than may use the API.
func (n *Node) Probes() http.Handler { return n.core().Probes() }

// Serve serves Handler on ln as drm run does, with TLS if Options.Access has a certificate. When ctx ends, it gives
// requests two seconds to finish, closes ln and returns nil.
func (n *Node) Serve(ctx context.Context, ln net.Listener) error { return n.core().Serve(ctx, ln) }
