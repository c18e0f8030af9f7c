// Package api builds a node's HTTP server from its parts, for programs that were written before
// [github.com/drm-cluster/drm].
//
// Deprecated: Use drm.Node.Handler, Probes or Serve, with drm.Options.Access and kinds.Add.
package api

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/node/server/deliveries"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// Options configures a node's HTTP server. Cluster, Metrics and Node are required.
//
// Deprecated: Use drm.Options.
type Options struct {
	Cluster Cluster
	// Publish is the Publish method of an *events.Publisher.
	Publish func(context.Context, []events.Event) []events.Receipt
	// Full returns an error, with advice, while a topic accepts no more events. If Full is nil, topics are never full.
	Full func(ctx context.Context, topic string) error
	// Look reads the events of a topic: events.Look on the node's store.
	Look func(ctx context.Context, topic string, after *events.Position, most int) (events.Excerpt, error)
	// Webhooks lists, replays and drops the deliveries of webhooks.
	Webhooks *webhook.Operator
	// Send is the Send method of a *websocket.Runner.
	Send func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	// Trouble returns an error, with advice, while the store is reachable but unusable, and nil otherwise.
	Trouble func() error
	Metrics http.Handler
	Node    string // the node's ID, which is also an allowed host name
	Version string // the program's version
	Prefix  string // prefix of drm's etcd keys, for showing full keys; default /drm/
	// AllowedHosts are additional names that the Host header may have, each with or without a port. A name with a
	// leading dot matches all its subdomains. localhost and IP addresses are always allowed.
	AllowedHosts []string
	Access       *Access      // access control; if nil, every client has every permission but put
	Log          *slog.Logger // if nil, nothing is logged
}

// Cluster gives the HTTP server access to the node, through the methods of a *cluster.Loop and of its store. All must
// be safe for concurrent use.
//
// Deprecated: Use drm.Node.Handler.
type Cluster struct {
	Stats     func() cluster.Stats
	Info      func(context.Context) (cluster.ClusterInfo, error)
	Resource  func(context.Context, cluster.Key) (cluster.ResourceInfo, bool, error)
	Resources func(ctx context.Context, kind string, after cluster.Key, limit int) ([]cluster.ResourceInfo, error)
	Find      func(ctx context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error)
	Commit    func(context.Context, []cluster.Op) (cluster.Answer, error)
	// List reads the keys whose paths begin with below. If it is nil, the board has no phases, and neither locks
	// nor schedules are served.
	List func(ctx context.Context, below string, each func(cluster.Record)) error
	// Look is cluster.Look on the node's store. If it is nil, the explain, cordon, drain and uncordon routes are not
	// served.
	Look func(context.Context) (*cluster.Snapshot, error)
}

// storeAdapter adapts a Cluster to the part of control.Store that the routes use.
type storeAdapter struct{ c Cluster }

func (s storeAdapter) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return s.c.Commit(ctx, ops)
}

func (s storeAdapter) List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error {
	if s.c.List == nil {
		return errors.ErrUnsupported
	}
	var batch cluster.Batch
	if err := s.c.List(ctx, r.Below, func(r cluster.Record) { batch.Records = append(batch.Records, r) }); err != nil {
		return err
	}
	return each(batch)
}

// Watch calls see with one snapshot. It returns errors.ErrUnsupported if see wants more.
func (s storeAdapter) Watch(ctx context.Context, see func(*cluster.Snapshot) bool) error {
	snapshot, err := s.c.Look(ctx)
	if err == nil && see(snapshot) {
		return errors.ErrUnsupported
	}
	return err
}

func (storeAdapter) WatchRecords(context.Context, func(control.Step) bool) error {
	return errors.ErrUnsupported
}

func (storeAdapter) Silence(context.Context, []cluster.LeaseID) (cluster.Silence, error) {
	return cluster.Silence{}, errors.ErrUnsupported
}

// Deliveries returns the routes about the deliveries of webhooks.
//
// Deprecated: Use kinds.Add.
func Deliveries(webhooks *webhook.Operator) []server.Route { return deliveries.Routes(webhooks) }

// Access authenticates the clients of a node's HTTP port and determines their permissions.
//
// Deprecated: Use drm.Options.Access.
type Access = server.Access

// AccessOptions configure TLS and access control for a node's HTTP port.
//
// Deprecated: Use drm.Access.
type AccessOptions = server.AccessOptions

// Caller is an HTTP client that calls nodes with its credentials.
//
// Deprecated: Use an http.Client, as docs/reference/api.md describes.
type Caller = server.Caller

// NewCaller returns a Caller with the settings of c.
//
// Deprecated: Use an http.Client, as docs/reference/api.md describes.
func NewCaller(c Caller) *Caller { return server.NewCaller(c) }

// OpenAccess validates o and loads the files that it names.
//
// Deprecated: Use drm.Options.Access.
func OpenAccess(o AccessOptions) (*Access, error) { return server.OpenAccess(o) }

// New returns the handler of all routes of a node. It is safe for concurrent use.
//
// Deprecated: Use drm.Node.Handler.
func New(o Options) http.Handler { return server.New(o.serverOptions()) }

// NewProbes returns a handler of only the health and metrics routes, for a separate listener. It requires no
// authentication.
//
// Deprecated: Use drm.Node.Probes.
func NewProbes(o Options) http.Handler { return server.NewProbes(o.serverOptions()) }

// serverOptions converts o, and disables the routes for which o.Cluster lacks a function.
func (o Options) serverOptions() server.Options {
	c := o.Cluster
	all := server.Options{
		Cluster:   server.Cluster{Stats: c.Stats, Info: c.Info, Resource: c.Resource, Resources: c.Resources, Find: c.Find},
		Control:   control.New(control.Config{Store: storeAdapter{c}, Kind: o.controlKind, StoreError: o.Trouble, Publish: o.Publish, TopicFull: o.Full}),
		ReadTopic: o.Look, ExtraRoutes: deliveries.Routes(o.Webhooks), Send: o.Send, Trouble: o.Trouble, Metrics: o.Metrics,
		Node: o.Node, Version: o.Version, Prefix: o.Prefix, AllowedHosts: o.AllowedHosts, Access: o.Access, Log: o.Log,
	}
	if c.Look == nil {
		all.Without = []string{"/v1/resources/{kind}/{id}/explain", "/v1/nodes/{node}/cordon", "/v1/nodes/{node}/drain", "/v1/nodes/{node}/uncordon"}
	}
	if c.List == nil {
		all.Without = append(all.Without, "/v1/locks", "/v1/schedules")
	}
	return all
}

// controlKind returns the operations specific to a kind. Only webhooks have one: Retry.
func (o Options) controlKind(name string) control.Kind {
	if name != webhook.Kind || o.Webhooks == nil {
		return control.Kind{}
	}
	return control.Kind{Retry: o.Webhooks.Retry}
}

// Serve serves HTTP on ln until ctx ends. It then gives requests in progress up to two seconds, closes the remaining
// connections and ln, and returns nil. An error means that ln has failed.
//
// Deprecated: Use drm.Node.Serve.
func Serve(ctx context.Context, ln net.Listener, handler http.Handler) error {
	return server.Serve(ctx, ln, handler)
}

// Debug serves Go's profiles under /debug/pprof/ at addr until ctx ends, and then returns nil. It rejects an address
// that is not loopback, because a heap profile contains secrets and a CPU profile costs time.
//
// Deprecated: Use net/http/pprof.
func Debug(ctx context.Context, addr string) error { return server.Debug(ctx, addr) }
