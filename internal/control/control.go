// Package control has every operation on a cluster, and the one report of a resource or node. The command line, the
// HTTP server and the library call it and only format the results, so they can't disagree.
//
//	cmd/drm ─────────┐                       resource.go  the join of view, claim and status; phases
//	internal/server ─┼─▶ Client ─▶ Store     filter.go    the words that select resources
//	package drm ─────┘                       nodes.go     nodes, also those that are down
//	                                         mirror.go    reports kept up to date by a watch
//
// Operations (spec.go, retry.go, apply.go, sync.go, cordon.go, drain.go, publish.go) return values and print nothing.
// They need only the store, so they work without a live node. The package links no built-in kind: see Kind.
package control

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// Store is the part of the store that a Client uses.
type Store interface {
	Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error)
	List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error
	Silence(ctx context.Context, ids []cluster.LeaseID) (cluster.Silence, error)
	// Watch is cluster.Watch on this store.
	Watch(ctx context.Context, see func(*cluster.Snapshot) (more bool)) error
	// WatchRecords is Watch with the records that a Mirror needs.
	WatchRecords(ctx context.Context, see func(Step) (more bool)) error
}

// Backend is etcd, or the memory of package drmtest.
type Backend interface {
	cluster.Store
	state.Store
}

// NewStore returns the Store on a backend with the given clock.
func NewStore(b Backend, clock func() cluster.Instant) Store { return backendStore{b, clock} }

type backendStore struct {
	Backend
	clock func() cluster.Instant
}

func (s backendStore) Watch(ctx context.Context, see func(*cluster.Snapshot) bool) error {
	return cluster.Watch(ctx, s.Backend, s.clock, see)
}

// Kind is what a kind of resource adds to the operations. Each field may be nil.
type Kind struct {
	// Check returns what is wrong with a spec.
	Check func(spec json.RawMessage) error
	// Retry has a resource that is not in trouble retry its waiting events, and returns how many there were.
	Retry func(ctx context.Context, id string) (events int, err error)
}

// Config configures a Client. Only Store is required.
type Config struct {
	Store Store
	// Kind returns a kind by name, or the zero Kind if this program doesn't have it.
	Kind func(name string) Kind
	// StoreError returns why the store refuses writes although it answers, such as an alarm.
	StoreError func() error
	// Publish is that of an *events.Publisher.
	Publish func(context.Context, []events.Event) []events.Receipt
	// TopicFull returns an error while a topic takes no more events.
	TopicFull func(ctx context.Context, topic string) error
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

// Watch calls see with the cluster, and again after each change, until see returns false or ctx ends.
func (c *Client) Watch(ctx context.Context, see func(*cluster.Snapshot) (more bool)) error {
	return c.cfg.Store.Watch(ctx, see)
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

type checkedStore struct {
	Store
	check func(context.Context) error
}

func (s checkedStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	if err := s.check(ctx); err != nil {
		return cluster.Answer{}, err
	}
	return s.Store.Commit(ctx, ops)
}

func (s checkedStore) List(ctx context.Context, r lease.Range, each func(cluster.Batch) error) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.List(ctx, r, each)
}

func (s checkedStore) Watch(ctx context.Context, see func(*cluster.Snapshot) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.Watch(ctx, see)
}

func (s checkedStore) WatchRecords(ctx context.Context, see func(Step) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.WatchRecords(ctx, see)
}

// read returns the record of each path, in order. It takes any number of paths.
func (c *Client) read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	records := make([]cluster.Record, 0, len(paths))
	for batch := range slices.Chunk(paths, cluster.MaxCommit*cluster.MaxParts) {
		var ops []cluster.Op
		for few := range slices.Chunk(batch, cluster.MaxParts) {
			ops = append(ops, cluster.Op{Read: few})
		}
		answer, err := c.cfg.Store.Commit(ctx, ops)
		if err != nil {
			return nil, err
		}
		for _, result := range answer.Results {
			records = append(records, result.Read...)
		}
	}
	if len(records) != len(paths) {
		return nil, fmt.Errorf("the store returned %d records for %d keys", len(records), len(paths))
	}
	return records, nil
}

// list calls each for every record in a range.
func (c *Client) list(ctx context.Context, r lease.Range, each func(cluster.Record)) error {
	return c.cfg.Store.List(ctx, r, func(b cluster.Batch) error {
		for _, record := range b.Records {
			each(record)
		}
		return nil
	})
}

// ParseKey returns the key of a resource, or what is wrong with its kind or id.
func ParseKey(kind, id string) (cluster.Key, error) {
	if err := cluster.CheckID(kind); err != nil {
		return cluster.Key{}, fmt.Errorf("kind: %w", err)
	}
	return cluster.Key{Kind: kind, ID: id}, cluster.CheckID(id)
}

// splitPath splits a path of the form root/kind/id.
func splitPath(path string) (root string, key cluster.Key) {
	root, rest, _ := strings.Cut(path, "/")
	key.Kind, key.ID, _ = strings.Cut(rest, "/")
	return root + "/", key
}

// kindPrefix returns the prefix of the keys of one kind below root, or root itself if kind is empty.
func kindPrefix(root, kind string) string {
	if kind == "" {
		return root
	}
	return root + kind + "/"
}
