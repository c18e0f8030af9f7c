// Package api assembles the HTTP side of a node from its parts, for programs that were written before package drm.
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
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/internal/server/deliveries"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// Options says what a node's HTTP side is made of. Cluster, Metrics and Node are required.
//
// Deprecated: Use drm.Options.
type Options struct {
	Cluster Cluster
	// Publish is that of an *events.Publisher.
	Publish func(context.Context, []events.Event) []events.Receipt
	// Full returns an error that says what to do when a topic takes no more events for now, else nil; nil: all always
	// do.
	Full func(ctx context.Context, topic string) error
	// Look is events.Look on the node's store.
	Look func(ctx context.Context, topic string, after *events.Position, most int) (events.Excerpt, error)
	// Webhooks shows what became of events, and has them sent or forgotten.
	Webhooks *webhook.Operator
	// Send is that of a *websocket.Runner.
	Send func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	// Trouble returns what keeps the store from doing what it is asked, though it answers, and what to do; nil for
	// nothing.
	Trouble func() error
	Metrics http.Handler
	Node    string // the node's id; also a name under which it may be called
	Version string // of the program
	Prefix  string // of drm's keys in the store, to name them in full; default /drm/
	// AllowedHosts are further names under which the node may be called, each with or without a port. One that begins
	// with a dot stands for every name that ends with it. localhost and IP addresses always may.
	AllowedHosts []string
	Access       *Access      // who may do what; nil: everybody has every permission but put
	Log          *slog.Logger // of what goes wrong in answering; nil: nowhere
}

// Cluster is what the HTTP side asks of the node: the methods of a *cluster.Loop and of its store. All may be called
// concurrently.
//
// Deprecated: Use drm.Node.Handler.
type Cluster struct {
	Stats     func() cluster.Stats
	Info      func(context.Context) (cluster.ClusterInfo, error)
	Resource  func(context.Context, cluster.Key) (cluster.ResourceInfo, bool, error)
	Resources func(ctx context.Context, kind string, after cluster.Key, limit int) ([]cluster.ResourceInfo, error)
	Find      func(ctx context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error)
	Commit    func(context.Context, []cluster.Op) (cluster.Answer, error)
	// List reads the keys whose paths begin with below; nil: the board has no phases, and locks are not served.
	List func(ctx context.Context, below string, each func(cluster.Record)) error
	// Look is cluster.Look on the node's store; nil: nothing is explained here, and no node cordoned or drained.
	Look func(context.Context) (*cluster.Snapshot, error)
}

// storeAdapter adapts a Cluster to control.Store, as far as the routes use that.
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

// Access decides who may do what on a node's HTTP port.
//
// Deprecated: Use drm.Options.Access.
type Access = server.Access

// AccessOptions say who that is.
//
// Deprecated: Use drm.Access.
type AccessOptions = server.AccessOptions

// Caller calls nodes over HTTP, with what it has to show them.
//
// Deprecated: Use an http.Client, as docs/api.md describes.
type Caller = server.Caller

// NewCaller returns a caller with what is set in another.
//
// Deprecated: Use an http.Client, as docs/api.md describes.
func NewCaller(c Caller) *Caller { return server.NewCaller(c) }

// OpenAccess reads the files that they name.
//
// Deprecated: Use drm.Options.Access.
func OpenAccess(o AccessOptions) (*Access, error) { return server.OpenAccess(o) }

// New returns the handler of everything that a node serves. It may be used concurrently.
//
// Deprecated: Use drm.Node.Handler.
func New(o Options) http.Handler { return server.New(o.serverOptions()) }

// NewProbes returns the handler of a node's health and metrics alone, for a listener of their own: whoever reaches that
// may see them.
//
// Deprecated: Use drm.Node.Probes.
func NewProbes(o Options) http.Handler { return server.NewProbes(o.serverOptions()) }

func (o Options) serverOptions() server.Options {
	c := o.Cluster
	all := server.Options{
		Cluster: server.Cluster{Stats: c.Stats, Info: c.Info, Resource: c.Resource, Resources: c.Resources, Find: c.Find},
		Control: control.New(control.Config{Store: storeAdapter{c}, Kind: o.controlKind, StoreError: o.Trouble, Publish: o.Publish, TopicFull: o.Full}),
		Look:    o.Look, More: deliveries.Routes(o.Webhooks), Send: o.Send, Trouble: o.Trouble, Metrics: o.Metrics,
		Node: o.Node, Version: o.Version, Prefix: o.Prefix, AllowedHosts: o.AllowedHosts, Access: o.Access, Log: o.Log,
	}
	if c.Look == nil {
		all.Without = []string{"/v1/resources/{kind}/{id}/explain", "/v1/nodes/{node}/cordon", "/v1/nodes/{node}/drain", "/v1/nodes/{node}/uncordon"}
	}
	if c.List == nil {
		all.Without = append(all.Without, "/v1/locks")
	}
	return all
}

func (o Options) controlKind(name string) control.Kind {
	if name != webhook.Kind || o.Webhooks == nil {
		return control.Kind{}
	}
	return control.Kind{Retry: o.Webhooks.Retry}
}

// Serve answers requests on ln until ctx ends, then lets those under way finish for up to two seconds, cuts the
// rest, and returns nil. It closes ln. An error says that ln broke.
//
// Deprecated: Use drm.Node.Serve.
func Serve(ctx context.Context, ln net.Listener, handler http.Handler) error {
	return server.Serve(ctx, ln, handler)
}

// Debug serves Go's profiles under /debug/pprof/ at addr until ctx ends, then returns nil. It refuses an address
// that is not loopback: a heap profile holds secrets, and a CPU profile costs time.
//
// Deprecated: Use net/http/pprof.
func Debug(ctx context.Context, addr string) error { return server.Debug(ctx, addr) }
