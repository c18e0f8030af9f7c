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

// Node is a process's connection to a cluster. Its methods may be called concurrently, except Handle, HandleFunc and
// Singleton, which must come before Run.
type Node coreNode

// coreNode is the implementation of a Node. Packages kinds and drmtest convert between the two.
type coreNode = node.Node

func (n *Node) core() *node.Node { return (*node.Node)(n) }

// ErrClosed is returned by the methods of a Node that was closed.
var ErrClosed = lease.ErrClosed

// Open connects to etcd. Unless Options.WaitForEtcd is set, it fails within seconds if etcd is unreachable or denies
// access. ctx applies only to this call. Close the node when it is no longer needed.
func Open(ctx context.Context, o Options) (*Node, error) {
	cfg, err := o.nodeConfig()
	if err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	core, err := node.Open(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	n := (*Node)(core)
	n.register()
	return n, nil
}

// ID returns the node's name, which is unique in the cluster.
func (n *Node) ID() string { return n.core().ID() }

// Run joins the cluster and runs this process's share of the resources until ctx ends. It then hands them over to other
// processes, within Options.DrainTimeout, waits for the runs of [Node.Cron] that are in progress, within
// Options.FinishTimeout, and returns nil. Run continues through an outage of etcd. It returns an error if no handler is
// registered, or if another live process has this node's ID. Call it once.
func (n *Node) Run(ctx context.Context) error {
	err := n.core().Run(ctx)
	if errors.Is(err, cluster.ErrDuplicate) {
		return fmt.Errorf("run node: %w; set Options.ID to a unique name, or leave it empty", err)
	}
	return err
}

// Close cancels the contexts of all handlers and locks, waits for their functions to return, releases their resources
// and locks, and disconnects from etcd. Those functions must therefore not call Close. For a graceful shutdown, cancel
// the context of Run and wait for Run to return first.
func (n *Node) Close() error {
	defer n.unregister()
	return n.core().Close()
}

// Handler returns the HTTP handler for the node's health checks, metrics, API and web page, which docs/reference/api.md
// describes. It may be served before Run. Without Options.Access, it serves only loopback clients, apart from health
// and metrics.
func (n *Node) Handler() http.Handler { return n.core().Handler() }

// Probes returns an HTTP handler for only the health checks and metrics, for a port on which the API must not be
// exposed. It accepts any host name.
//
// A node with handlers is ready once Run has joined the cluster. A node without any, as for Cron or Lock alone, is
// ready while etcd answers. Therefore register handlers before serving Probes or Handler.
func (n *Node) Probes() http.Handler { return n.core().Probes() }

// Serve serves Handler on ln as drm run does, with TLS if Options.Access has a certificate. When ctx ends, it gives
// requests two seconds to finish, closes ln and returns nil.
func (n *Node) Serve(ctx context.Context, ln net.Listener) error { return n.core().Serve(ctx, ln) }
