package kinds

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/natsconn"
	"github.com/drm-cluster/drm/resources/post"
	"github.com/drm-cluster/drm/resources/pull"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/resources/source"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
	"github.com/drm-cluster/drm/sink"
	"github.com/drm-cluster/drm/state"
)

// dependencies is what runners have of their node.
type dependencies struct {
	origin     string // for whom receivers are asked for leave
	userAgent  string // what requests call themselves
	store      *lease.Store
	topics     *events.Log
	book       *state.Book
	guard      *resources.Guard
	budgets    *resources.Budgets
	clients    *post.Clients
	nats       *natsconn.Conns
	dialer     *redisconn.Dialer
	pulls      *pull.Set
	sinks      *sink.Set
	publish    func(context.Context, []events.Event) []events.Receipt
	meter      resources.Meter
	log        *slog.Logger
	allRunners func() map[string]cluster.Runner // all that the node runs, those of the program among them
}

// newRunners returns the runner of each kind.
func newRunners(e dependencies) map[string]cluster.Runner {
	notices := &notice.Notifier{Book: e.book, Publish: e.publish, Log: e.log}
	all := map[string]cluster.Runner{
		httppoll.Kind: httppoll.New(httppoll.Options{Pulls: e.pulls, Sinks: e.sinks, Book: e.book, Meter: e.meter, Notices: notices}),
		redis.Kind: redis.New(redis.Options{
			Sinks: e.sinks, Book: e.book, Dialer: e.dialer, Budgets: e.budgets, Meter: e.meter, Log: e.log, Notices: notices,
		}),
		trim.Kind: trim.New(trim.Options{Store: e.store, Book: e.book, Meter: e.meter, Logger: e.log}),
		webhook.Kind: webhook.New(webhook.Options{
			Log: e.topics, Book: e.book, Clients: e.clients, NATS: e.nats, Agent: e.userAgent, Host: e.origin, Meter: e.meter, Logger: e.log,
			Budgets: e.budgets, Publish: e.publish,
		}),
		websocket.Kind: websocket.New(websocket.Options{
			Sinks: e.sinks, Book: e.book, Clients: e.clients, Guard: e.guard, Budgets: e.budgets, Meter: e.meter, Log: e.log, Notices: notices,
		}),
	}
	listable := slices.Sorted(maps.Keys(all)) // all but sources themselves
	all[source.Kind] = source.New(source.Options{
		Pulls: e.pulls, Book: e.book, Kinds: listable, Others: func() []string { return e.customKinds(listable) }, Meter: e.meter,
		Notices: notices,
		Check: func(kind string, spec json.RawMessage) error {
			if runner := all[kind]; runner != nil {
				return checkSpec(runner, spec)
			}
			return checkSpec(e.allRunners()[kind], spec)
		},
	})
	return all
}

// customKinds are the kinds of the program itself, which a source may list too.
func (e dependencies) customKinds(builtin []string) (kinds []string) {
	if e.allRunners == nil {
		return nil
	}
	for kind := range e.allRunners() {
		if kind != source.Kind && !slices.Contains(builtin, kind) {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	return kinds
}

// checkSpec says what is wrong with a spec: with what all kinds share, or with the rest.
func checkSpec(r cluster.Runner, spec json.RawMessage) error {
	_, err := cluster.ReadShared(spec)
	return cmp.Or(r.Check(spec), err)
}

// webhookOrigin names a cluster for receivers that admit senders by name: the same whichever node sends, in the form of a
// host name.
func webhookOrigin(store *lease.Store) string {
	if store == nil {
		return "drm"
	}
	return cmp.Or(strings.ReplaceAll(strings.Trim(store.Prefix(), "/"), "/", "."), "drm")
}

// etcdAddresses are those of etcd's members, which no resource may connect to, as members come and go.
type etcdAddresses struct {
	store *lease.Store // nil: there is none
	log   *slog.Logger

	mu        sync.Mutex
	endpoints []string // that were looked up last
	resolved  []netip.AddrPort
}

func (a *etcdAddresses) current() []netip.AddrPort {
	if a.store == nil {
		return nil
	}
	endpoints := a.store.Endpoints()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(endpoints, a.endpoints) {
		a.endpoints, a.resolved = endpoints, resolveEndpoints(endpoints, a.log)
	}
	return a.resolved
}

func resolveEndpoints(endpoints []string, log *slog.Logger) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	var all []netip.AddrPort
	for _, endpoint := range endpoints {
		if !strings.Contains(endpoint, "://") {
			endpoint = "http://" + endpoint
		}
		u, err := url.Parse(endpoint)
		if err != nil {
			continue // the store refuses such an endpoint
		}
		port, err := net.DefaultResolver.LookupPort(ctx, "tcp", u.Port())
		if err != nil {
			continue
		}
		ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", u.Hostname())
		if err != nil {
			log.Warn("the egress guard does not know etcd by this name", "endpoint", u.Host, "err", err)
		}
		for _, ip := range ips {
			all = append(all, netip.AddrPortFrom(ip, uint16(port)))
		}
	}
	return all
}
