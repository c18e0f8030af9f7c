// Package parts is what package drm shares with the rest of this module and with nobody else: what the built-in kinds
// get of their node, and what those who run a node may bring along.
package parts

import (
	"context"
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/metrics"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// Maker is a drm.Handler that holds its resources as package cluster has it, with the parts of its node. Its own Hold
// is never called.
type Maker interface {
	Make(*Parts) cluster.Runner
}

// Parts are what a node is made of. Those who make runners add to the fields below the first group, before the node
// runs.
type Parts struct {
	Node, Version string
	Endpoints     []string     // of etcd
	Store         *lease.Store // nil in memory
	Topics        *events.Log  // nil in memory
	Publisher     *events.Publisher
	Book          *state.Book
	Metrics       *metrics.Metrics
	Stats         func() cluster.Stats
	Cluster       func(context.Context) (cluster.ClusterInfo, error)
	Runners       func() map[string]cluster.Runner // all of the node's, once it runs
	Log           *slog.Logger

	Labels map[string]string                             // added to the node's own
	Begin  func(cluster.Claim)                           // told of each run before it begins; see cluster.Config
	Watch  []func(cluster.Event)                         // told what happens; must not block
	Beside []func(context.Context) error                 // run until the node has left; an error makes it leave
	After  []func()                                      // called when no runner is left
	Kept   func()                                        // told that something is kept of a resource, or published
	Full   func(ctx context.Context, topic string) error // why a topic takes no more events for now
	Routes []server.Route                                // that are served beside the node's own
	Send   func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	Rates  *rates.Rates // of what resources do; nil: they aren't counted
}

// Need tells that there is, or is about to be, something to delete one day.
func (p *Parts) Need() {
	if p.Kept != nil {
		p.Kept()
	}
}

// Backlogs returns what tells how many events wait for whom, nil in memory.
func (p *Parts) Backlogs() func() map[string]int {
	if p.Topics == nil {
		return nil
	}
	return p.Topics.Backlogs
}

// Publish publishes events.
func (p *Parts) Publish(ctx context.Context, es []events.Event) []events.Receipt {
	p.Need()
	return p.Publisher.Publish(ctx, es)
}

// Host is who runs a node and knows more than drm.Options can say. The zero Host is any program.
type Host struct {
	// Etcd is how to reach etcd, instead of what Options say. Open doesn't check it.
	Etcd *lease.Config
	// AwaitEtcd is called by Run before the node joins, while its HTTP handlers already answer. Its error ends Run.
	AwaitEtcd func(context.Context) error
	// Memory is the store of a test, instead of etcd, and Clock its time.
	Memory Store
	Clock  func() cluster.Instant
	// NewGuard returns a cluster.Config.Guard, a separate one each time.
	NewGuard func() func(cluster.Guarded)
	// Exit and Observe are those of a cluster.Config.
	Exit    func(error)
	Observe func(cluster.Event)
	// Access decides who may do what over HTTP; nil: everybody everything.
	Access *server.Access
	// Dev: the node is one of drm dev, whose page can have a worker killed.
	Dev bool
	// Routes are served beside the node's own.
	Routes []server.Route
	// Opened is told the store and the log, which counts its lines.
	Opened func(*lease.Store, *slog.Logger)
}

// Store is what a node needs of where its cluster lies.
type Store interface {
	cluster.Store
	state.Store
}

type hostKey struct{}

// In returns a context under which drm.Open opens a node for the host.
func (h *Host) In(ctx context.Context) context.Context { return context.WithValue(ctx, hostKey{}, h) }

// HostOf returns the host of a context, the zero Host if it has none.
func HostOf(ctx context.Context) *Host {
	if h, ok := ctx.Value(hostKey{}).(*Host); ok {
		return h
	}
	return &Host{}
}
