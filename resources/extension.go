package resources

import (
	"context"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/descriptors"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/metrics/rates"
	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
)

// Message is one message that a resource has received.
type Message = sink.Message

// Options has the fields of kinds.Options.
type Options struct {
	Receive                     func(ctx context.Context, m Message) error
	ReceiveBatch                func(ctx context.Context, batch []Message) error
	Stdout                      io.Writer
	AllowPrivate, AllowLoopback bool
	SinkDir                     string
	SecretDirs, SecretEnv       []string
	MaxBacklog                  int
	ResourceMetrics             []string
}

// Add registers all built-in kinds with a node. Call it once, before Run.
func Add(n *node.Node, o Options) {
	if err := metrics.CheckResourcePatterns(o.ResourceMetrics); err != nil {
		panic("drm: add kinds: ResourceMetrics: " + err.Error())
	}
	if err := specs.CheckVariablePatterns(o.SecretEnv); err != nil {
		panic("drm: add kinds: SecretEnv: " + err.Error())
	}
	if o.Receive != nil && o.ReceiveBatch != nil {
		panic("drm: add kinds: Receive and ReceiveBatch are both set; set only one")
	}
	if o.Stdout == nil {
		o.Stdout = os.Stdout
	}
	n.Extend(o.newExtension)
}

// newExtension creates the runner of each kind, with the routes, metrics, services and clean-up that the runners need.
func (o Options) newExtension(env node.Env) node.Extension {
	specs.ProtectFiles(env.OwnFiles...)
	if len(o.SecretDirs) > 0 {
		specs.AllowFiles(o.SecretDirs...)
	}
	if len(o.SecretEnv) > 0 {
		specs.AllowVariables(o.SecretEnv...)
	}
	var ext node.Extension
	if env.Etcd != nil {
		ext = o.newTopicExtension(env)
	}
	meter := o.addMetrics(env, &ext)
	etcd, nodes := newEtcdAddresses(env.Etcd, env.Log), newNodeAddresses(env.APIs, env.Log)
	guard := &egress.Guard{
		AllowLoopback: o.AllowLoopback, AllowPrivate: o.AllowPrivate, Store: etcd.current, Nodes: nodes.withPort,
		Descriptors: readDescriptorLimit(env.Log), Meter: meter,
	}
	shared := kindenv.New(kindenv.Config{
		Node: env.Node, Agent: "drm/" + env.Version, Origin: webhookOrigin(env.Etcd),
		Etcd: env.Etcd, Topics: env.Topics, Batcher: env.Batcher, Publish: env.Publish,
		TopicFull: ext.TopicFull, WorkingNodes: func() int { return env.Stats().Working }, Runners: env.Runners, Guard: guard,
		Stdout: o.Stdout, Receive: o.Receive, ReceiveBatch: o.ReceiveBatch, Dir: o.SinkDir,
		Meter: meter, Log: slog.New(logs.Limit(env.Log.Handler())),
	})
	guard.FreeDescriptors = shared.HTTP.CloseKept
	all := newRunners(shared)
	if env.Etcd == nil {
		all[webhook.Kind], all[trim.Kind] = etcdOnlyRunner{all[webhook.Kind]}, etcdOnlyRunner{all[trim.Kind]}
	}
	ext.Runners, ext.Send, ext.Token = all, all[websocket.Kind].(*websocket.Runner).Send, shared.HTTP.Tokens.Token
	ext.Services = append(ext.Services, func(context.Context) error { etcd.startRefresh(); return nil })
	if o.Receive != nil || o.ReceiveBatch != nil {
		check := newReceiveCheck(env)
		ext.Labels = map[string]string{cluster.ReceiveLabel: "true"}
		ext.Observers, ext.Services = append(ext.Observers, check.observe), append(ext.Services, check.run)
	}
	trackRun, trackStop, readCertificates := egress.TrackCertificates()
	ext.Observers, ext.Certificates = append(ext.Observers, trackStop), readCertificates
	ext.BeforeRun = func(c cluster.Claim) {
		if all[c.Key.Kind] != nil {
			trackRun(c)
		}
	}
	ext.Close = func() {
		defer etcd.close()
		defer nodes.close()
		shared.HTTP.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := shared.Sinks.Close(ctx); err != nil {
			env.Log.Warn("close sinks", "err", err)
		}
	}
	return ext
}

// addMetrics adds the kinds' series and rates to a node's extension, and returns the Meter that updates them.
func (o Options) addMetrics(env node.Env, ext *node.Extension) metrics.Meter {
	var backlogs func() map[string]int
	meter, burst := metrics.NewMeter(env.Metrics, Names()), &footprint.Burst{}
	if env.Etcd != nil {
		backlogs = env.Topics.Backlogs
		env.Metrics.CollectBacklog(func() int { return env.Topics.Unread() + ext.Rates.SumStreamBacklogs() })
	}
	ext.Rates = rates.New(env.Node, backlogs)
	ext.Rates.MessageKinds = []string{httppoll.Kind, redis.Kind, webhook.Kind, websocket.Kind}
	ext.QueuedKinds = ext.Rates.MessageKinds
	if len(o.ResourceMetrics) > 0 {
		ext.Observers = append(ext.Observers, metrics.CollectResources(env.Metrics.Registry(), o.ResourceMetrics, ext.Rates))
	}
	ext.Observers = append(ext.Observers, ext.Rates.Observe, burst.Observe)
	ext.Services = append(ext.Services, ext.Rates.Run, burst.Run)
	meter.Rates, meter.Burst = ext.Rates, burst
	return meter
}

// newTopicExtension returns the part of the extension that reads the event log, and so needs etcd.
func (o Options) newTopicExtension(env node.Env) node.Extension {
	webhooks, trimmer := webhook.NewOperator(env.Etcd), newTrimCreator(env.Etcd, env.Log)
	return node.Extension{
		RetryEvents: map[string]func(context.Context, string) (int, error){webhook.Kind: webhooks.Retry},
		Routes:      deliveryRoutes(webhooks, env.Control),
		Services:    []func(context.Context) error{func(ctx context.Context) error { trimmer.run(ctx); return nil }},
		EnsureTrim:  trimmer.request,
		TopicFull:   trim.NewGate(env.Topics, env.Etcd, o.MaxBacklog, env.Log).Full,
	}
}

// readDescriptorLimit returns the number of open files at which resources get no more connections, or 0 for no limit.
func readDescriptorLimit(log *slog.Logger) int {
	files, err := descriptors.Read()
	if err != nil {
		log.Warn("the open file limit is unknown, so no files are reserved for etcd", "err", err)
	} else if files.Limit > 0 {
		log.Info("the open file limit bounds the connections of resources", "connections", files.Resources, "limit", files.Limit)
	}
	return files.Resources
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
		err := trim.CreateIfMissing(ctx, t.store)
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
