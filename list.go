package drm

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/lease"
)

// Status is one resource, who holds it and how it fares.
type Status struct {
	Kind, ID string
	Spec     json.RawMessage
	Holder   string    // ID of the node that holds it; empty: none does
	Since    time.Time // when it came there, by that node's clock; zero: not known
	Epoch    int64
	// State is the holder's own word while something is wrong, else "running"; without a holder "paused" or "pending".
	State  string
	Reason string // what is wrong, or why nobody holds it
}

const statePending = "pending"

// List returns the resources of a kind, or with "" of all, in the order of kind and ID. It reads the store, so that Run
// need not go on here.
func (n *Node) List(ctx context.Context, kind string) ([]Status, error) {
	of := cluster.Key{Kind: kind}
	if kind == "" {
		of = cluster.Key{}
	}
	all := map[cluster.Key]*Status{}
	read := func(below string, each func(key cluster.Key, r cluster.Record)) error {
		root := below[:len(below)-len(of.Kind)]
		if kind != "" {
			below += "/"
		}
		return n.store.List(ctx, lease.Range{Below: below}, func(b cluster.Batch) error {
			for _, r := range b.Records {
				if place, err := cluster.ParsePath("resources/" + r.Path[len(root):]); err == nil {
					each(place.Key, r)
				}
			}
			return nil
		})
	}
	err := read("resources/"+kind, func(key cluster.Key, r cluster.Record) {
		s := &Status{Kind: key.Kind, ID: key.ID, Spec: r.Value, State: statePending}
		if shared, err := cluster.ReadShared(r.Value); err == nil && shared.Paused {
			s.State = "paused"
		}
		all[key] = s
	})
	if err == nil {
		err = read("claims/"+kind, func(key cluster.Key, r cluster.Record) {
			if s := all[key]; s != nil {
				s.claimed(r)
			}
		})
	}
	if err == nil {
		err = read(cluster.StatusRoot+kind, func(key cluster.Key, r cluster.Record) {
			var trouble cluster.Status
			if s := all[key]; s != nil && json.Unmarshal(r.Value, &trouble) == nil && s.Holder != "" && trouble.Node == s.Holder {
				s.State, s.Reason = trouble.State, trouble.Error
			}
		})
	}
	if err == nil {
		err = n.explain(ctx, kind, all)
	}
	if err != nil {
		return nil, fmt.Errorf("list resources: %w", err)
	}
	list := make([]Status, 0, len(all))
	for _, s := range all {
		list = append(list, *s)
	}
	slices.SortFunc(list, func(a, b Status) int {
		return cluster.Key{Kind: a.Kind, ID: a.ID}.Compare(cluster.Key{Kind: b.Kind, ID: b.ID})
	})
	return list, nil
}

// explain says why nobody holds what is pending. For that the whole cluster is looked at, so it isn't if all is held.
func (n *Node) explain(ctx context.Context, kind string, all map[cluster.Key]*Status) error {
	pending := false
	for _, s := range all {
		pending = pending || s.State == statePending
	}
	if !pending {
		return nil
	}
	seen, err := cluster.Look(ctx, n.store, n.clock)
	if err != nil {
		return err
	}
	for _, info := range seen.Resources(kind) {
		if s := all[info.Key]; s != nil && s.State == statePending && info.Pending != nil {
			s.Reason = info.Pending.Detail
		}
	}
	return nil
}

// claimed takes in who holds the resource.
func (s *Status) claimed(r cluster.Record) {
	var claim cluster.ClaimValue
	if json.Unmarshal(r.Value, &claim) != nil || claim.Released {
		return
	}
	s.Holder, s.Epoch, s.State = claim.Node, r.Rev, "running"
	if s.Since = claim.Since; s.Since.IsZero() && claim.Stopped != nil { // the claim is of an older version
		s.Since = *claim.Stopped
	}
}

// Handler serves the node's health, metrics and API, for the program's own server: docs/api.md says what there is. It
// may be served before Run. Everything is for loopback or a private network.
func (n *Node) Handler() http.Handler { return server.New(n.served()) }

// Probes serves health and metrics alone, for a listener that more people reach than may use the API.
func (n *Node) Probes() http.Handler { return server.NewProbes(n.served()) }

// served is what the node's HTTP side is made of.
func (n *Node) served() server.Options {
	o := server.Options{
		Cluster: server.Cluster{
			Stats: n.stats,
			Info:  n.clusterInfo,
			Resource: func(ctx context.Context, key cluster.Key) (info cluster.ResourceInfo, known bool, err error) {
				err = n.ask(func(l *cluster.Loop) error { info, known, err = l.Resource(ctx, key); return err })
				return info, known, err
			},
			Resources: func(ctx context.Context, kind string, after cluster.Key, limit int) (page []cluster.ResourceInfo, err error) {
				err = n.ask(func(l *cluster.Loop) error { page, err = l.Resources(ctx, kind, after, limit); return err })
				return page, err
			},
			Find: func(ctx context.Context, keys []cluster.Key) (found []cluster.ResourceInfo, rev int64, err error) {
				err = n.ask(func(l *cluster.Loop) error { found, rev, err = l.Find(ctx, keys); return err })
				return found, rev, err
			},
			Commit: n.store.Commit,
			Look:   func(ctx context.Context) (*cluster.Snapshot, error) { return cluster.Look(ctx, n.store, n.clock) },
			List: func(ctx context.Context, below string, each func(cluster.Record)) error {
				return n.store.List(ctx, lease.Range{Below: below}, func(b cluster.Batch) error {
					for _, r := range b.Records {
						each(r)
					}
					return nil
				})
			},
		},
		Full: n.parts.Full, More: slices.Concat(n.parts.Routes, n.host.Routes), Send: n.parts.Send, Rates: n.parts.Rates, History: n.history, Metrics: n.parts.Metrics.Handler(),
		Node: n.o.ID, Version: n.o.Version, Prefix: n.o.Prefix, AllowedHosts: n.o.Hosts, Access: n.host.Access, Log: n.log,
		Environment: n.environment, Dev: n.host.Dev,
	}
	if n.parts.Store != nil {
		o.Publish, o.Trouble = n.parts.Publish, n.parts.Store.Trouble
		o.Look = func(ctx context.Context, topic string, after *events.Position, most int) (events.Excerpt, error) {
			return events.Look(ctx, n.parts.Store, topic, after, most)
		}
	}
	return o
}

func (n *Node) clusterInfo(ctx context.Context) (cluster.ClusterInfo, error) {
	info := cluster.ClusterInfo{Self: n.o.ID, Stale: n.stats().Stale}
	err := n.ask(func(l *cluster.Loop) (err error) { info, err = l.Cluster(ctx); return err })
	return info, err
}

// ask calls f with the loop. A node that waits for etcd at its start knows of nothing, and its answers are marked as
// stale.
func (n *Node) ask(f func(*cluster.Loop) error) error {
	if loop := n.loop.Load(); loop != nil {
		return f(loop)
	}
	if !n.isJoining() {
		return fmt.Errorf("the node doesn't run yet")
	}
	return nil
}
