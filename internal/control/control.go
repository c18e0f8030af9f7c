// Package control has every operation on a cluster, and the one report of a resource or node. The command line, the
// HTTP server and the library call it and only format the results, so they can't disagree.
//
//	cmd/drm ─────┐                       resource.go  the join of view, claim and status; phases
//	node/server ─┼─▶ Client ─▶ Store     filter.go    state filters and search
//	package drm ─┘                       nodes.go     nodes, including those that are down
//	                                     machine.go   what else runs on a node's machine
//	                                     alarm.go     the name and the text of an alarm of etcd
//	                                     mirror.go    reports kept up to date by a watch
//	                                     follower.go  the watch behind a Mirror
//	                                     cache.go     Get, answered from a Mirror
//	                                     keys.go      parsing and listing keys
//	                                     store.go     the Store interface, and reads in batches
//	                                     same.go      whether two specs are the same
//	                                     request.go   whether they request the same, apart from credentials
//	                                     manager.go   what apply, Sync and a source do with a resource
//	                                     change.go    their writes, in batches
//	                                     origin.go    whether a resource was pruned and put back
//	                                     account.go   whether a stored position is of another account
//	                                     find.go      a snapshot for one resource
//	                                     reporter.go  storing the states that handlers report
//	                                     saved.go     which saved values belong to a resource
//	                                     sweep.go     deleting what removed custom resources have left
//	                                     balance.go   pending moves, corrected for crash loops
//	                                     legacy.go    digests and schedules of earlier releases
//	                                     limit.go     parsing --limit
//	                                     states.go    the states of connections and polls
//	                                     holder.go    what only a holder answers: sends and access tokens
//	                                     etcd.go      a Client with its own connection
//
// Schedules have a stored record (schedule_record.go, once_record.go) and one report (schedule_report.go).
//
// Operations (spec.go, pause.go, retry.go, trigger.go, apply.go, apply_wait.go, sync.go, cordon.go, drain.go, locks.go,
// once.go, schedule.go, publish.go) return values and print nothing. They need only the store, so they work without a
// live node. The package links no built-in kind: see Kind.
package control

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// Kind has the hooks that a kind of resource adds to the operations. Each field may be nil.
type Kind struct {
	// Check validates a spec.
	Check func(spec json.RawMessage) error
	// Retry makes a resource that is not in trouble retry its waiting events, and returns their number.
	Retry func(ctx context.Context, id string) (events int, err error)
}

// Config configures a Client. Only Store is required.
type Config struct {
	Store Store
	// Prefix is that of the cluster's keys, for advice that names a key; default /drm/.
	Prefix string
	// Kind returns a kind by name, or the zero Kind if this program doesn't have it.
	Kind func(name string) Kind
	// StoreError returns why the store refuses writes although it answers, such as an alarm.
	StoreError func() error
	// ReadOwn returns a resource as this process's node sees it, or false unless that node holds it. It may be nil, and
	// is called only during an alarm.
	ReadOwn func(cluster.ResourceInfo) (cluster.ResourceInfo, bool)
	// Publish is the Publish method of an *eventlog.Publisher.
	Publish eventlog.PublishFunc
	// TopicFull returns an error while a topic takes no more events.
	TopicFull func(ctx context.Context, topic string) error
	// HideLastLines leaves the last line of a command's standard error out of errors, because it may quote a secret.
	HideLastLines bool
}

// Client operates one cluster. Its methods may be called concurrently.
type Client struct {
	cfg   Config
	cache *cache
}

// New returns a Client.
func New(cfg Config) *Client {
	if cfg.Kind == nil {
		cfg.Kind = func(string) Kind { return Kind{} }
	}
	if cfg.StoreError == nil {
		cfg.StoreError = func() error { return nil }
	}
	cfg.Prefix = cmp.Or(cfg.Prefix, "/drm/")
	cache := newCache()
	cfg.Store = cachedStore{cfg.Store, cache}
	return &Client{cfg, cache}
}

// Snapshot returns the cluster as it is now.
func (c *Client) Snapshot(ctx context.Context) (snapshot *cluster.Snapshot, err error) {
	err = c.Watch(ctx, func(s *cluster.Snapshot) bool {
		snapshot = s
		return false
	})
	return snapshot, err
}

// Watch calls callback with a snapshot of the cluster, and again after each change, until callback returns false or ctx
// ends.
func (c *Client) Watch(ctx context.Context, callback func(*cluster.Snapshot) (more bool)) error {
	return c.cfg.Store.Watch(ctx, callback)
}

// WithConfig returns a Client whose Config is modified by change, which may wrap the Store but not replace it. Get on
// either Client reflects the writes of both.
func (c *Client) WithConfig(change func(*Config)) *Client {
	cfg := c.cfg
	change(&cfg)
	return &Client{cfg, c.cache}
}

// WithCheck returns a Client that calls check before each read, write or watch of the store, and fails with its error.
func (c *Client) WithCheck(check func(context.Context) error) *Client {
	return c.WithConfig(func(cfg *Config) { cfg.Store = checkedStore{cfg.Store, check} })
}
