package node

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node/server"
)

// errEnded is the response to a request that needs the node after its lifetime.
var errEnded = server.NewHTTPError(http.StatusServiceUnavailable, "this node has shut down; try another node")

// Handler returns the handler of the node's health, metrics, API and web page.
func (n *Node) Handler() http.Handler { return server.New(n.serverOptions()) }

// Probes returns the handler of health and metrics alone.
func (n *Node) Probes() http.Handler { return server.NewProbes(n.serverOptions()) }

// Serve serves Handler on ln, with TLS if Config.Access has a certificate, until ctx ends.
func (n *Node) Serve(ctx context.Context, ln net.Listener) error {
	n.AddListener(ln.Addr().String())
	for _, warning := range n.AccessWarnings(ln.Addr()) {
		n.log.Warn(warning, "listen", ln.Addr().String())
	}
	return server.Serve(ctx, n.access.Listen(ln), n.Handler())
}

// AddListener records an address at which this process serves what no resource may reach. It ignores one without a port.
func (n *Node) AddListener(address string) {
	n.listening.Lock()
	defer n.listening.Unlock()
	if _, port, err := net.SplitHostPort(address); err == nil {
		n.listeners = append(n.listeners, "127.0.0.1:"+port) // for the egress guard, that stands for this machine
	}
}

// listAPIs implements Env.APIs. The node's own listeners may differ from the address that it advertises.
func (n *Node) listAPIs() []string {
	var advertised []string
	if loop := n.loop.Load(); loop != nil {
		advertised = loop.Addresses()
	}
	n.listening.Lock()
	defer n.listening.Unlock()
	return slices.Concat(advertised, n.listeners)
}

// AccessWarnings returns warnings about insecure settings for serving the API at an address.
func (n *Node) AccessWarnings(at net.Addr) []string { return n.access.Warnings(at) }

// serverOptions connects the HTTP server to this node's loop, control client, history and metrics.
func (n *Node) serverOptions() server.Options {
	o := server.Options{
		Cluster: server.Cluster{
			Stats: n.stats,
			Info: func(ctx context.Context) (cluster.ClusterInfo, error) {
				if !n.handles.Load() {
					return n.snapshots.readCluster(ctx)
				}
				return n.clusterInfo(ctx)
			},
			Resource: func(ctx context.Context, key cluster.Key) (info cluster.ResourceInfo, known bool, err error) {
				if !n.handles.Load() {
					return n.snapshots.readResource(ctx, key)
				}
				err = n.queryLoop(ctx, func(ctx context.Context, l *cluster.Loop) error {
					info, known, err = l.Resource(ctx, key)
					return err
				})
				return info, known, err
			},
			Resources: func(ctx context.Context, kind string, after cluster.Key, limit int) (page []cluster.ResourceInfo, err error) {
				if !n.handles.Load() {
					return n.snapshots.readResources(ctx, kind, after, limit)
				}
				err = n.queryLoop(ctx, func(ctx context.Context, l *cluster.Loop) error {
					page, err = l.Resources(ctx, kind, after, limit)
					return err
				})
				return page, err
			},
			Find: func(ctx context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error) {
				err = n.queryLoop(ctx, func(ctx context.Context, l *cluster.Loop) error {
					found, rev, err = l.Find(ctx, keys)
					return err
				})
				return found, rev, err
			},
		},
		Control: n.api, History: n.history, Metrics: n.metrics.Handler(), HasHandlers: n.handles.Load, ProbeStore: n.probeStore,
		ExtraRoutes: slices.Concat(n.extension.Routes, []server.Route{n.conditionRoute()}), Send: n.extension.Send, Token: n.extension.Token, Rates: n.extension.Rates,
		Node: n.ID(), Version: n.cfg.Self.Version, Prefix: n.cfg.Etcd.Prefix, Environment: n.environment, Dev: n.cfg.Dev,
		AllowedHosts: n.cfg.Hosts, Access: n.access, Log: n.log, ReadTopic: n.readTopic, Lifetime: n.lifetime,
	}
	if n.etcd != nil {
		o.Trouble = n.etcd.Trouble
	}
	return o
}

// readTopic is server.Options.ReadTopic.
func (n *Node) readTopic(ctx context.Context, topic string, after *events.Position, most int) (eventlog.Excerpt, error) {
	if n.etcd == nil {
		return eventlog.Excerpt{}, errors.New("reading a topic needs etcd; in drmtest, use Cluster.Events")
	}
	return n.topics.ReadTopic(ctx, topic, after, most)
}

// probeStore returns an error unless the node is open and a linearizable read, which needs a quorum, succeeds in time.
func (n *Node) probeStore(ctx context.Context) error {
	if err := n.checkOpen(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := n.store.Read(ctx, cluster.UsedPath)
	if err != nil && ctx.Err() != nil {
		return errNoAnswer
	}
	return err
}

// clusterInfo returns the loop's view of the cluster, or an empty, stale one while the node waits for etcd.
func (n *Node) clusterInfo(ctx context.Context) (cluster.ClusterInfo, error) {
	info := cluster.ClusterInfo{Self: n.ID(), Stale: n.stats().Stale}
	err := n.queryLoop(ctx, func(ctx context.Context, l *cluster.Loop) (err error) {
		info, err = l.Cluster(ctx)
		return err
	})
	return info, err
}

// readOwnResource implements control.Config.ReadOwn.
func (n *Node) readOwnResource(info cluster.ResourceInfo) (own cluster.ResourceInfo, held bool) {
	loop := n.loop.Load()
	if loop == nil || info.Holder != n.ID() || time.Since(loop.Stats().At) > probeTimeout { // an ended loop doesn't answer
		return own, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	own, known, err := loop.Resource(ctx, info.Key)
	return own, err == nil && known && own.Epoch == info.Epoch && own.Pending == nil
}

// queryLoop calls f with the loop. While the node waits for etcd at startup, it returns nil without calling f, so
// responses are empty and marked as stale. The context of f ends with the node, because an ended loop doesn't answer.
func (n *Node) queryLoop(ctx context.Context, f func(context.Context, *cluster.Loop) error) error {
	if loop := n.loop.Load(); loop != nil {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(n.lifetime, func() { cancel(errEnded) })()
		return f(ctx, loop)
	}
	if !n.isJoining() {
		return errors.New("the node isn't running yet")
	}
	return nil
}
