// Package kinds adds drm's built-in resource kinds to a program that uses package drm: websocket and redis feeds, HTTP
// polls, webhooks, and sources that create resources from a list.
//
//	node, err := drm.Open(ctx, drm.Options{})
//	kinds.Add(node, kinds.Options{Receive: func(ctx context.Context, m kinds.Message) error { … }})
//	err = node.Run(ctx)
//
// "drm run" is built on this package. Importing it links the websocket, redis and NATS clients and the expression
// language; package drm alone links none of them.
package kinds

import (
	"context"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/feed/rates"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/descriptors"
	"github.com/drm-cluster/drm/internal/node/logs"
	nodemetrics "github.com/drm-cluster/drm/internal/node/metrics"
	"github.com/drm-cluster/drm/internal/node/server/deliveries"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/natsconn"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
	"github.com/drm-cluster/drm/sink"
)

// Message is one message that a resource has received.
type Message = sink.Message

// Options configures the built-in kinds of a node. With the zero value, the node runs all built-in kinds, writes
// messages to standard output unless a spec names a sink, and connects to public addresses only.
type Options struct {
	// Receive is called with the messages of resources whose sink has the type "receive", which run only on nodes that
	// set Receive, and of resources without a sink that run on this node. Messages of one resource arrive one at a time
	// and in order. After an error or a panic, the message is retried with backoff. An error from drm.Permanent rejects
	// the message: it is counted and dropped, or goes to the sink's dead_letter topic.
	//
	// Delivery is at least once: deduplicate by Message.ID. Message.Epoch is a fencing token that increases with each
	// holder. ctx ends when this node may no longer act for the resource.
	Receive func(ctx context.Context, m Message) error
	// ReceiveBatch takes the place of Receive for a destination that acknowledges many messages at once, such as Kafka
	// or a database. It gets the waiting messages of one resource, up to the sink's batch.max, and returns nil when all
	// are stored. It may keep the slice. Add panics if both callbacks are set.
	//
	// After an error or a panic, all messages are sent again, in smaller batches. An error from drm.Permanent rejects a
	// message only once it is alone in its batch.
	ReceiveBatch func(ctx context.Context, batch []Message) error
	// Stdout is the output of sinks of type stdout; default os.Stdout. It is not used if a callback is set.
	Stdout io.Writer

	// AllowPrivate lets resources connect to private networks, and AllowLoopback to this machine.
	AllowPrivate, AllowLoopback bool
	// SinkDir is the directory below which sinks of type file may write. If it is empty, file sinks are refused.
	SinkDir string
	// SecretDirs restricts the secret, certificate and key files that specs may name to these directories. If it is
	// empty, there is no restriction. The setting is process-wide: it applies to all nodes of the process.
	SecretDirs []string
	// MaxBacklog is how many events of a topic may wait for its fastest webhook. Beyond that, Node.Publish, the HTTP
	// API and topic sinks apply backpressure and accept no more events. With 0, only the budget of trim/topics limits
	// a topic.
	MaxBacklog int
	// ResourceMetrics selects the resources that get series of their own, at most 1,000 per node. Each entry is
	// KIND/ID, with the wildcards of path.Match. Add panics if one is malformed.
	ResourceMetrics []string
}

// Add registers all built-in kinds with a node. Call it once, before Run.
func Add(n *drm.Node, o Options) {
	if err := nodemetrics.CheckResourcePatterns(o.ResourceMetrics); err != nil {
		panic("drm: add kinds: ResourceMetrics: " + err.Error())
	}
	if o.Receive != nil && o.ReceiveBatch != nil {
		panic("drm: add kinds: Receive and ReceiveBatch are both set; set only one")
	}
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	(*node.Node)(n).Extend(o.newExtension)
}

// newExtension creates the runner of each kind, with the routes, metrics, services and clean-up that the runners need.
func (o Options) newExtension(env node.Env) node.Extension {
	resources.KeepFiles(env.OwnFiles...)
	if len(o.SecretDirs) > 0 {
		resources.AllowFiles(o.SecretDirs...)
	}
	var ext node.Extension
	var backlogs func() map[string]int
	counted, burst := metrics.Add(env.Metrics, Names()), &footprint.Burst{}
	if env.Etcd != nil {
		ext, backlogs = o.newTopicExtension(env), env.Topics.Backlogs
	}
	ext.Rates = rates.New(env.Node, backlogs)
	if env.Etcd != nil {
		counted.CollectBacklog(func() int { return env.Topics.Unread() + ext.Rates.SumStreamBacklogs() })
	}
	ext.Rates.MessageKinds = []string{httppoll.Kind, redis.Kind, webhook.Kind, websocket.Kind}
	ext.QueuedKinds = ext.Rates.MessageKinds
	if len(o.ResourceMetrics) > 0 {
		ext.Observers = append(ext.Observers, nodemetrics.CollectResources(env.Metrics.Registry(), o.ResourceMetrics, ext.Rates))
	}
	meter := counted.Meter()
	countConnect := meter.Connects
	meter.Rates = ext.Rates
	meter.Connects = func(kind, result string) { // on a busy machine, connects follow the starts by seconds
		countConnect(kind, result)
		burst.Count()
	}
	e := o.newDependencies(env, meter, ext.TopicFull)
	all := newRunners(e)
	if env.Etcd == nil {
		all[webhook.Kind], all[trim.Kind] = etcdOnlyRunner{all[webhook.Kind]}, etcdOnlyRunner{all[trim.Kind]}
	}
	ext.Runners, ext.Send = all, all[websocket.Kind].(*websocket.Runner).Send
	ext.Observers = append(ext.Observers, ext.Rates.Observe, burst.Observe)
	ext.Services = append(ext.Services, ext.Rates.Run, burst.Run, func(context.Context) error { e.etcd.startRefresh(); return nil })
	if o.Receive != nil || o.ReceiveBatch != nil {
		check := newReceiveCheck(env)
		ext.Labels = map[string]string{cluster.ReceiveLabel: "true"}
		ext.Observers, ext.Services = append(ext.Observers, check.observe), append(ext.Services, check.run)
	}
	trackRun, trackStop, readCertificates := resources.TrackCertificates()
	ext.Observers, ext.Certificates = append(ext.Observers, trackStop), readCertificates
	ext.BeforeRun = func(c cluster.Claim) {
		if all[c.Key.Kind] != nil {
			resources.TellFiles(c, e.log)
			trackRun(c)
		}
	}
	ext.Close = func() {
		defer e.etcd.close()
		e.clients.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := e.sinks.Close(ctx); err != nil {
			env.Log.Warn("close sinks", "err", err)
		}
	}
	return ext
}

// newTopicExtension returns the part of the extension that reads the event log, and so needs etcd.
func (o Options) newTopicExtension(env node.Env) node.Extension {
	webhooks, trimmer := webhook.NewOperator(env.Etcd), newTrimCreator(env.Etcd, env.Log)
	return node.Extension{
		RetryEvents: map[string]func(context.Context, string) (int, error){webhook.Kind: webhooks.Retry},
		Routes:      deliveries.Routes(webhooks),
		Services:    []func(context.Context) error{func(ctx context.Context) error { trimmer.run(ctx); return nil }},
		EnsureTrim:  trimmer.request,
		TopicFull:   trim.NewGate(env.Topics, env.Etcd, o.MaxBacklog, env.Log).Full,
	}
}

// newDependencies creates the clients, egress guard, rate limits and sinks that all runners share.
func (o Options) newDependencies(env node.Env, meter resources.Meter, topicFull func(context.Context, string) error) dependencies {
	files, err := descriptors.Read()
	if err != nil {
		env.Log.Warn("the open file limit is unknown, so no files are reserved for etcd", "err", err)
	} else if files.Limit > 0 {
		env.Log.Info("the open file limit bounds the connections of resources", "connections", files.Resources, "limit", files.Limit)
	}
	etcd := newEtcdAddresses(env.Etcd, env.Log)
	egressGuard := &resources.Guard{
		AllowLoopback: o.AllowLoopback, AllowPrivate: o.AllowPrivate, StoreNow: etcd.current,
		Descriptors: files.Resources, Meter: meter,
	}
	e := dependencies{
		origin: webhookOrigin(env.Etcd), userAgent: "drm/" + env.Version, store: env.Etcd, topics: env.Topics, book: env.Book, egressGuard: egressGuard,
		budgets: resources.NewBudgets(func() int { return env.Stats().Working }, meter),
		clients: post.NewClients(egressGuard), dialer: redisconn.NewDialer(egressGuard),
		meter: meter, log: slog.New(logs.Limit(env.Log.Handler())), allRunners: env.Runners, etcd: etcd, publish: env.Publish,
	}
	e.nats = natsconn.New(natsconn.Options{Guard: egressGuard, Name: e.userAgent + " " + env.Node, Log: e.log})
	e.pulls = pull.NewSet(pull.Options{Clients: e.clients, Budgets: e.budgets, Agent: e.userAgent, Meter: meter, Log: e.log})
	e.sinks = sink.NewSet(sink.Options{
		Stdout: o.Stdout, Receive: o.Receive, ReceiveBatch: o.ReceiveBatch, Clients: e.clients, NATS: e.nats, Redis: e.dialer, Dir: o.SinkDir,
		Publish: env.Publish, Full: topicFull, Meter: meter,
	})
	return e
}

// receiveCheck runs on a node with a Receive callback, and warns about each node that runs the built-in kinds without
// one. Such a node writes the messages of feeds without a sink to its own standard output.
type receiveCheck struct {
	env    node.Env
	joined chan struct{}
}

func newReceiveCheck(env node.Env) receiveCheck { return receiveCheck{env, make(chan struct{}, 1)} }

// observe triggers a check when this or another node joins. It doesn't block.
func (c receiveCheck) observe(e cluster.Event) {
	if e.Type == cluster.NodeJoined || e.Type == cluster.TermStarted {
		select {
		case c.joined <- struct{}{}:
		default:
		}
	}
}

// run checks the cluster after each join, until ctx ends.
func (c receiveCheck) run(ctx context.Context) error {
	warned := map[string]bool{}
	for {
		select {
		case <-c.joined:
			warned = warnOfNodesWithoutReceive(ctx, c.env, warned)
		case <-ctx.Done():
			return nil
		}
	}
}

// warnOfNodesWithoutReceive logs each node without a Receive callback that is not in warned, and returns the set of all
// such nodes.
func warnOfNodesWithoutReceive(ctx context.Context, env node.Env, warned map[string]bool) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	info, err := env.Cluster(ctx)
	if err != nil {
		return warned
	}
	without := map[string]bool{}
	for _, n := range info.Nodes {
		if n.Labels[cluster.ReceiveLabel] != "" || !slices.Contains(n.Kinds, websocket.Kind) {
			continue
		}
		without[n.ID] = true
		if !warned[n.ID] {
			env.Log.Warn("another node has no Receive callback: feeds without a sink that it holds go to its standard output",
				"peer", n.ID, "hint", `give those specs "sink": {"type": "receive"}`)
		}
	}
	return without
}

// trimCreator creates the resource trim/topics, which deletes old events and state. It waits until this node first
// stores state or publishes an event, so a cluster that does neither never has that resource.
type trimCreator struct {
	store     *lease.Store
	log       *slog.Logger
	once      sync.Once
	requested chan struct{}
}

// trimRetryInterval is the delay between attempts to create the trim resource.
const trimRetryInterval = 10 * time.Second

func newTrimCreator(store *lease.Store, log *slog.Logger) *trimCreator {
	return &trimCreator{store: store, log: log, requested: make(chan struct{})}
}

// request makes run create the trim resource. It doesn't block, and may be called any number of times.
func (t *trimCreator) request() { t.once.Do(func() { close(t.requested) }) }

// run waits for request, and then creates the trim resource unless it exists. It retries until ctx ends.
func (t *trimCreator) run(ctx context.Context) {
	select {
	case <-t.requested:
	case <-ctx.Done():
		return
	}
	retry := time.NewTicker(trimRetryInterval)
	defer retry.Stop()
	for {
		err := trim.Provide(ctx, t.store)
		if err == nil || ctx.Err() != nil {
			return
		}
		t.log.Warn("the trim resource, which deletes old events, can't be created; retrying", "err", err)
		select {
		case <-retry.C:
		case <-ctx.Done():
			return
		}
	}
}
