package node

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
)

// Env has the parts of a node that an Extension may use.
type Env struct {
	Node, Version string
	Etcd          *lease.Store  // nil in memory
	Topics        *eventlog.Log // nil in memory
	Batcher       *state.Batcher
	Control       *control.Client
	Metrics       *metrics.Metrics
	Log           *slog.Logger
	// OwnFiles are the files that configure the node, which no spec may read.
	OwnFiles []string

	Stats   func() cluster.Stats
	Cluster func(context.Context) (cluster.ClusterInfo, error)
	// APIs returns the host:port of every node's API. It doesn't block.
	APIs func() []string
	// Runners returns all runners of the node. Call it only while the node runs.
	Runners func() map[string]cluster.Runner
	// Publish publishes events, also to a topic that is full.
	Publish eventlog.PublishFunc
}

// Extension has the runners, routes and services that a set of kinds adds to a node. Each field may be empty.
type Extension struct {
	Runners map[string]cluster.Runner
	// QueuedKinds are the kinds among Runners whose runs take turns; see queuedRuns.
	QueuedKinds []string
	// RetryEvents is control.Kind.Retry, by kind.
	RetryEvents map[string]func(ctx context.Context, id string) (int, error)
	// Labels are added to the node's own.
	Labels map[string]string
	Routes []server.Route

	// Observers receive every cluster event, and must not block.
	Observers []func(cluster.Event)
	// Services run until the node has left the cluster. An error from one makes the node leave.
	Services []func(context.Context) error
	// BeforeRun is called on the goroutine of each run, before the runner.
	BeforeRun func(cluster.Claim)
	// Certificates returns the expiries of the certificates that the running resources use.
	Certificates func() []certs.Expiry
	// Close is called when the node has left and no runner remains.
	Close func()

	// EnsureTrim makes sure that the resource trim/topics exists. It is called before events or state are stored, and
	// must not block.
	EnsureTrim func()
	// TopicFull is control.Config.TopicFull.
	TopicFull func(ctx context.Context, topic string) error
	// Send, Token and Rates are those of server.Options.
	Send  func(ctx context.Context, id string, data []byte, binary bool) (epoch int64, err error)
	Token func(context.Context, cluster.Key) (control.Token, error)
	Rates *rates.Rates
}

// Extend adds the Extension that build returns. A node has at most one. Extend panics as Handle does.
func (n *Node) Extend(build func(Env) Extension) {
	if n.extension.Runners != nil {
		panic("drm: add kinds: the node has them already")
	}
	etcd, access := n.cfg.Etcd, n.cfg.Access
	extension := build(Env{
		Node: n.ID(), Version: n.cfg.Self.Version, Etcd: n.etcd, Topics: n.topics, Batcher: n.batcher, Control: n.api, Metrics: n.metrics, Log: n.log,
		OwnFiles: []string{etcd.Cert, etcd.Key, access.RightsFile, access.CertFile, access.KeyFile},
		Stats:    n.stats, Cluster: n.clusterInfo, APIs: n.listAPIs, Runners: func() map[string]cluster.Runner { return n.runners }, Publish: n.publishEvents,
	})
	queued := newQueuedRuns(n.reporter)
	extension.Observers, extension.Services = append(extension.Observers, queued.observe), append(extension.Services, queued.run)
	for _, kind := range slices.Sorted(maps.Keys(extension.Runners)) {
		runner := extension.Runners[kind]
		if slices.Contains(extension.QueuedKinds, kind) {
			runner = queued.track(runner)
		}
		n.Handle(kind, runner)
	}
	n.extension = extension
}

// Handle registers the runner for a kind. It panics if the kind is invalid or already has a runner, if runner is nil,
// or if Run was called.
func (n *Node) Handle(kind string, runner cluster.Runner) {
	n.checkRegistration("handle kind", kind, n.runners, runner)
	n.runners[kind] = runner
	n.handles.Store(true)
}

// checkRegistration panics unless runner may be added to registered under name.
func (n *Node) checkRegistration(action, name string, registered map[string]cluster.Runner, runner cluster.Runner) {
	switch err := cluster.CheckID(name); {
	case err != nil:
		panic(fmt.Sprintf("drm: %s %q: %v", action, name, err))
	case registered[name] != nil:
		panic(fmt.Sprintf("drm: %s %q: it has a handler already", action, name))
	case runner == nil:
		panic(fmt.Sprintf("drm: %s %q: the handler is nil", action, name))
	case n.running.Load():
		panic(fmt.Sprintf("drm: %s %q: the node runs already", action, name))
	}
}

// controlKind returns the validation and retry hooks of a kind, for the control layer.
func (n *Node) controlKind(name string) control.Kind {
	kind := control.Kind{Retry: n.extension.RetryEvents[name]}
	if runner := n.runners[name]; runner != nil {
		kind.Check = runner.Check
	}
	return kind
}

func (n *Node) ensureTrim() {
	if n.extension.EnsureTrim != nil {
		n.extension.EnsureTrim()
	}
}

func (n *Node) topicFull(ctx context.Context, topic string) error {
	if n.extension.TopicFull == nil {
		return nil
	}
	return n.extension.TopicFull(ctx, topic)
}

// publishEvents publishes events without checking the topics' backlogs, and returns a receipt for each.
func (n *Node) publishEvents(ctx context.Context, all []events.Event, isAdmitted bool) []events.Receipt {
	n.ensureTrim()
	return n.publisher.Publish(ctx, all, isAdmitted && n.extension.TopicFull != nil) // without it, topicFull checks nothing
}
