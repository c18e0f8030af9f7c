// Package kinds has the built-in kinds of resource for programs that hold kinds of their own with package drm: feeds
// over websockets and redis, polls, webhooks, and the sources that list them.
//
//	node, err := drm.Open(ctx, drm.Options{})
//	kinds.Add(node, kinds.Options{Receive: func(ctx context.Context, m kinds.Message) error { … }})
//	err = node.Run(ctx)
//
// "drm run" is a program written with it. Importing this package links what the kinds speak: websockets, redis, NATS
// and expressions. Package drm alone links none of that.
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
	"github.com/drm-cluster/drm/internal/descriptors"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/internal/logs"
	nodemetrics "github.com/drm-cluster/drm/internal/metrics"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/internal/server/deliveries"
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

// Message is one thing that a resource received.
type Message = sink.Message

// Options says what the kinds of a node may do and where what they receive goes. The zero value holds everything, with
// standard output as the sink of specs that name none, and connects to public addresses only.
type Options struct {
	// Receive takes the messages of resources whose sink has the type "receive", which run only on nodes that have a
	// Receive, and of those without a sink that happen to run here. Messages of one resource come one at a time and in
	// order. After an error or a panic the same message comes again, with backoff. An error made by drm.Permanent
	// refuses the message: it is counted and dropped, or goes to the sink's dead_letter topic.
	//
	// A message may have come before: Message.ID tells, and Message.Epoch, which grows with each holder. ctx ends with
	// the right to hold the resource.
	Receive func(ctx context.Context, m Message) error
	// Stdout is written to by sinks of type stdout; default os.Stdout. With Receive there are none.
	Stdout io.Writer

	// AllowPrivate and AllowLoopback let resources connect to private networks, and to this machine.
	AllowPrivate, AllowLoopback bool
	// SinkDir is the directory below which sinks of type file may write; empty: nowhere.
	SinkDir string
	// SecretDirs are the directories below which the secrets, certificates and keys that specs name must lie; none:
	// anywhere. What a process can read is the same for all its nodes, so the limit applies to all of them.
	SecretDirs []string
	// MaxBacklog is how many events of a topic may wait for the quickest of its webhooks. Beyond that, Node.Publish, the
	// HTTP API and topic sinks take no more. 0: any number.
	MaxBacklog int
	// ResourceMetrics selects the resources that get series of their own, at most 1,000 per node. Each entry is KIND/ID,
	// with the wildcards of path.Match. Add panics if one is malformed.
	ResourceMetrics []string
}

// Add has a node hold all built-in kinds. Call it before the node runs, once.
func Add(n *drm.Node, o Options) {
	if err := nodemetrics.CheckResourcePatterns(o.ResourceMetrics); err != nil {
		panic("drm: add kinds: ResourceMetrics: " + err.Error())
	}
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	(*node.Node)(n).Extend(o.newExtension)
}

// newExtension creates the runner of each kind, and what the node serves, counts and closes for them.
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
		counted.CollectBacklog(env.Topics.Unread)
	}
	ext.Rates = rates.New(env.Node, backlogs)
	ext.Rates.MessageKinds = []string{httppoll.Kind, redis.Kind, webhook.Kind, websocket.Kind}
	if len(o.ResourceMetrics) > 0 {
		ext.Observers = append(ext.Observers, nodemetrics.CollectResources(env.Metrics.Registry(), o.ResourceMetrics, ext.Rates))
	}
	meter := counted.Meter()
	countConnect := meter.Connects
	meter.Rates = ext.Rates
	meter.Connects = func(kind, result string) { // on a busy machine they come seconds after their resources started
		countConnect(kind, result)
		burst.Count()
	}
	e := o.newDependencies(env, meter, ext.TopicFull)
	all := newRunners(e)
	ext.Runners, ext.Send = all, all[websocket.Kind].(*websocket.Runner).Send
	ext.Observers = append(ext.Observers, ext.Rates.Observe, burst.Observe)
	ext.Services = append(ext.Services, ext.Rates.Run, burst.Run)
	if o.Receive != nil {
		check := newReceiveCheck(env)
		ext.Labels = map[string]string{cluster.ReceiveLabel: "true"}
		ext.Observers, ext.Services = append(ext.Observers, check.observe), append(ext.Services, check.run)
	}
	ext.BeforeRun = func(c cluster.Claim) {
		if all[c.Key.Kind] != nil {
			resources.TellFiles(c, e.log)
		}
	}
	ext.Close = func() {
		e.clients.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := e.sinks.Close(ctx); err != nil {
			env.Log.Warn("close sinks", "err", err)
		}
	}
	return ext
}

// newTopicExtension returns the part of the extension that needs topics, which only etcd has.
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

// newDependencies creates what the runners share.
func (o Options) newDependencies(env node.Env, meter resources.Meter, topicFull func(context.Context, string) error) dependencies {
	files, err := descriptors.Read()
	if err != nil {
		env.Log.Warn("resources may open as many connections as there is room for", "err", err)
	} else if files.Limit > 0 {
		env.Log.Info("the limit of open files leaves room for connections of resources", "connections", files.Resources, "limit", files.Limit)
	}
	guard := &resources.Guard{
		AllowLoopback: o.AllowLoopback, AllowPrivate: o.AllowPrivate, StoreNow: (&etcdAddresses{store: env.Etcd, log: env.Log}).current,
		Descriptors: files.Resources, Meter: meter,
	}
	e := dependencies{
		origin: webhookOrigin(env.Etcd), userAgent: "drm/" + env.Version, store: env.Etcd, topics: env.Topics, book: env.Book, guard: guard,
		budgets: resources.NewBudgets(func() int { return env.Stats().Working }, meter),
		clients: post.NewClients(guard), dialer: redisconn.NewDialer(guard),
		meter: meter, log: slog.New(logs.Limit(env.Log.Handler())), allRunners: env.Runners,
	}
	if env.Etcd != nil {
		e.publish = env.Publish
	}
	e.nats = natsconn.New(natsconn.Options{Guard: guard, Name: e.userAgent + " " + env.Node, Log: e.log})
	e.pulls = pull.NewSet(pull.Options{Clients: e.clients, Budgets: e.budgets, Agent: e.userAgent, Meter: meter, Log: e.log})
	e.sinks = sink.NewSet(sink.Options{
		Stdout: o.Stdout, Receive: o.Receive, Clients: e.clients, NATS: e.nats, Redis: e.dialer, Dir: o.SinkDir,
		Publish: env.Publish, Full: topicFull, Meter: meter,
	})
	return e
}

// receiveCheck runs on a node with a Receive callback, and warns of each node that runs the built-in kinds without one:
// that node writes its share of the feeds without a sink to its own standard output.
type receiveCheck struct {
	env    node.Env
	joined chan struct{}
}

func newReceiveCheck(env node.Env) receiveCheck { return receiveCheck{env, make(chan struct{}, 1)} }

func (c receiveCheck) observe(e cluster.Event) {
	if e.Type == cluster.NodeJoined || e.Type == cluster.TermStarted {
		select {
		case c.joined <- struct{}{}:
		default:
		}
	}
}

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

// warnOfNodesWithoutReceive logs each such node that is not in warned, and returns all of them.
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

// trimCreator puts the resource that deletes what nobody needs any more, as soon as this node keeps something of a resource
// or publishes an event: a cluster in which nothing is ever kept need not know of it.
type trimCreator struct {
	store     *lease.Store
	log       *slog.Logger
	once      sync.Once
	requested chan struct{}
}

// trimRetryInterval is how long to wait before the resource is put again that etcd did not take.
const trimRetryInterval = 10 * time.Second

func newTrimCreator(store *lease.Store, log *slog.Logger) *trimCreator {
	return &trimCreator{store: store, log: log, requested: make(chan struct{})}
}

// request says that there is, or is about to be, something to delete one day.
func (t *trimCreator) request() { t.once.Do(func() { close(t.requested) }) }

// run puts the resource when it is needed, unless it is there, and goes on trying until ctx ends.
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
		t.log.Warn("the resource that deletes old events is missing; trying again", "err", err)
		select {
		case <-retry.C:
		case <-ctx.Done():
			return
		}
	}
}
