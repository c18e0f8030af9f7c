// Package api is the HTTP side of a node that runs the built-in kinds: what every node serves, which package drm has as
// Node.Handler, and what webhooks and websockets add to it.
package api

import (
	"context"
	"log/slog"
	"net"
	"net/http"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/resources/webhook"
)

// Options says what a node's HTTP side is made of. Cluster, Metrics and Node are required.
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
	Access       *Access      // who may do what; nil: everybody everything
	Log          *slog.Logger // of what goes wrong in answering; nil: nowhere
}

// Cluster is what the HTTP side asks of the node.
type Cluster = server.Cluster

// Access decides who may do what on a node's HTTP port.
type Access = server.Access

// AccessOptions say who that is.
type AccessOptions = server.AccessOptions

// Caller calls nodes over HTTP, with what it has to show them.
type Caller = server.Caller

// NewCaller returns a caller with what is set in another.
func NewCaller(c Caller) *Caller { return server.NewCaller(c) }

// OpenAccess reads the files that they name.
func OpenAccess(o AccessOptions) (*Access, error) { return server.OpenAccess(o) }

// New returns the handler of everything that a node serves. It may be used concurrently.
func New(o Options) http.Handler { return server.New(o.all()) }

// NewProbes returns the handler of a node's health and metrics alone, for a listener of their own: whoever reaches that
// may see them.
func NewProbes(o Options) http.Handler { return server.NewProbes(o.all()) }

func (o Options) all() server.Options {
	return server.Options{
		Cluster: o.Cluster, Publish: o.Publish, Full: o.Full, Look: o.Look, More: Deliveries(o.Webhooks), Send: o.Send,
		Trouble: o.Trouble, Metrics: o.Metrics, Node: o.Node, Version: o.Version, Prefix: o.Prefix, AllowedHosts: o.AllowedHosts, Access: o.Access, Log: o.Log,
	}
}

// Serve answers requests on ln until ctx ends, then lets those under way finish for up to two seconds, cuts the
// rest, and returns nil. It closes ln. An error says that ln broke.
func Serve(ctx context.Context, ln net.Listener, handler http.Handler) error {
	return server.Serve(ctx, ln, handler)
}

// Debug serves Go's profiles under /debug/pprof/ at addr until ctx ends, then returns nil. It refuses an address
// that is not loopback: a heap profile holds secrets, and a CPU profile costs time.
func Debug(ctx context.Context, addr string) error { return server.Debug(ctx, addr) }
