package resources

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/httppoll"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sink"
	"github.com/drm-cluster/drm/resources/redis"
	"github.com/drm-cluster/drm/resources/source"
	"github.com/drm-cluster/drm/resources/trim"
	"github.com/drm-cluster/drm/resources/webhook"
	"github.com/drm-cluster/drm/resources/websocket"
)

// dependencies are the parts of a node that its runners share.
type dependencies struct {
	origin      string // sent as WebHook-Request-Origin in the validation handshake
	userAgent   string // the User-Agent header
	store       *lease.Store
	topics      *eventlog.Log
	book        *state.Book
	egressGuard *egress.Guard
	etcd        *addressSet
	nodes       *nodeAddresses
	budgets     *pacing.Budgets
	clients     *httpclient.Clients
	nats        *natsconn.Conns
	dialer      *redisconn.Dialer
	pulls       *polling.Set
	sinks       *sink.Set
	publish     func(context.Context, []events.Event) []events.Receipt
	meter       metrics.Meter
	log         *slog.Logger
	allRunners  func() map[string]cluster.Runner // returns all runners of the node, including custom kinds
}

// newRunners returns the runner of each built-in kind.
func newRunners(e dependencies) map[string]cluster.Runner {
	notices := notice.NewNotifier(e.book, e.publish, e.log)
	all := map[string]cluster.Runner{
		httppoll.Kind: httppoll.New(httppoll.Options{Pulls: e.pulls, Sinks: e.sinks, Book: e.book, Meter: e.meter, Log: e.log, Notices: notices}),
		redis.Kind: redis.New(redis.Options{
			Sinks: e.sinks, Book: e.book, Dialer: e.dialer, Budgets: e.budgets, Meter: e.meter, Log: e.log, Notices: notices,
		}),
		trim.Kind: trim.New(trim.Options{Store: e.store, Book: e.book, Log: e.topics, Meter: e.meter, Logger: e.log, NATS: e.nats}),
		webhook.Kind: webhook.New(webhook.Options{
			Log: e.topics, Book: e.book, Clients: e.clients, NATS: e.nats, Agent: e.userAgent, Host: e.origin, Meter: e.meter, Logger: e.log,
			Budgets: e.budgets, Publish: e.publish,
		}),
		websocket.Kind: websocket.New(websocket.Options{
			Sinks: e.sinks, Book: e.book, Clients: e.clients, Guard: e.egressGuard, Budgets: e.budgets, Meter: e.meter, Log: e.log, Notices: notices,
		}),
	}
	listable := slices.Sorted(maps.Keys(all)) // a source can create any kind except sources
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

// customKinds returns the kinds that the program has registered itself, sorted. A source may create these too.
func (d dependencies) customKinds(builtin []string) (kinds []string) {
	if d.allRunners == nil {
		return nil
	}
	for kind := range d.allRunners() {
		if kind != source.Kind && !slices.Contains(builtin, kind) {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	return kinds
}

// checkSpec validates both the kind's fields of a spec and the fields that all kinds share.
func checkSpec(r cluster.Runner, spec json.RawMessage) error {
	_, err := cluster.ReadShared(spec)
	return cmp.Or(r.Check(spec), err)
}

// webhookOrigin returns the cluster's name for receivers that allow senders by origin. It is derived from the key
// prefix, so it is the same on every node, and has the form of a host name.
func webhookOrigin(store *lease.Store) string {
	if store == nil {
		return "drm"
	}
	return cmp.Or(strings.ReplaceAll(strings.Trim(store.Prefix(), "/"), "/", "."), "drm")
}
