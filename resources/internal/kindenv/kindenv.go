// Package kindenv holds the Env, which is everything that the built-in kinds share on one node.
package kindenv

import (
	"context"
	"io"
	"log/slog"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sample"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Config is what a node gives to the kinds. Each field is required unless its comment says otherwise. Without a node,
// start from Offline.
type Config struct {
	sink.Output

	Node    string        // the node's ID
	Agent   string        // the default User-Agent, such as drm/1.2.0
	Origin  string        // the cluster's name in WebHook-Request-Origin
	Etcd    *lease.Store  // nil in drmtest and offline, where neither webhook nor trim runs
	Topics  *eventlog.Log // nil if Etcd is
	Batcher *state.Batcher
	Publish eventlog.PublishFunc // also to a topic that is full
	// TopicFull returns an error while a topic takes no more events. It is nil if Etcd is.
	TopicFull    func(ctx context.Context, topic string) error
	WorkingNodes func() int                       // the nodes that share the cluster's rate limits
	Runners      func() map[string]cluster.Runner // of all kinds, including a program's own
	Guard        *egress.Guard
	Meter        metrics.Meter
	Log          *slog.Logger
	Sample       *sample.Run // nil except in drm validate --sample, where it gets all requests and messages
}

// Env is a Config with the connections and limits that are built on it. It is safe for concurrent use.
type Env struct {
	Config

	ConnectLimiter *pacing.ConnectLimiter
	HTTP           *httpclient.Pools
	NATS           *natsconn.Conns
	Redis          *redisconn.Dialer
	Sinks          *sink.Set
	Notices        *notice.Notifier // of all kinds but webhook, which has its own

	PollServers limit.Servers // admits the requests of polls and sources
}

// New returns the Env for c. It opens no connection, and starts no goroutine.
func New(c Config) *Env {
	e := &Env{
		Config: c, ConnectLimiter: pacing.NewConnectLimiter(c.WorkingNodes, c.Meter), HTTP: httpclient.NewPools(c.Guard, c.Sample),
		NATS: natsconn.New(c.Guard, c.Agent+" "+c.Node, c.Log), Redis: redisconn.NewDialer(c.Guard),
		Notices: notice.NewNotifier(c.Batcher, c.Publish, c.Log),
	}
	e.Sinks = sink.NewSet(sink.Options{
		Output: c.Output, HTTP: e.HTTP, NATS: e.NATS, Redis: e.Redis, Publish: c.Publish, Full: c.TopicFull, Meter: c.Meter, Sample: c.Sample,
	})
	return e
}

// Offline returns the Config for checking specs, for samples and for tests. It has the strictest egress guard, and
// discards all state, events, messages and logs. Writes of state wait until the caller runs its Batcher.
func Offline() Config {
	return Config{
		Agent: "drm/" + build.Current().Version, Origin: "drm", Batcher: state.New(state.EmptyStore{}, state.Options{}),
		Publish: func(_ context.Context, all []events.Event, _ bool) []events.Receipt {
			return make([]events.Receipt, len(all))
		},
		WorkingNodes: func() int { return 1 }, Runners: func() map[string]cluster.Runner { return nil },
		Guard: &egress.Guard{}, Stdout: io.Discard, Log: slog.New(slog.DiscardHandler),
	}
}
