// Package control has every operation on a cluster, and the one report of a resource or node. The command line, the
// HTTP server and the library call it and only format the results, so they can't disagree.
//
//	cmd/drm ─────┐                       resource.go  the join of view, claim and status; phases
//	node/server ─┼─▶ Client ─▶ Store     filter.go    state filters and search
//	package drm ─┘                       nodes.go     nodes, including those that are down
//	                                     mirror.go    reports kept up to date by a watch
//
// Operations (spec.go, retry.go, apply.go, sync.go, drain.go, locks.go, publish.go) return values and print nothing.
// They need only the store, so they work without a live node. The package links no built-in kind: see Kind.
package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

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
	Watch(ctx context.Context, callback func(*cluster.Snapshot) (more bool)) error
	// WatchRecords is Watch with the records that a Mirror needs.
	WatchRecords(ctx context.Context, callback func(Step) (more bool)) error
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

func (s backendStore) Watch(ctx context.Context, callback func(*cluster.Snapshot) bool) error {
	return cluster.Watch(ctx, s.Backend, s.clock, callback)
}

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
	// Kind returns a kind by name, or the zero Kind if this program doesn't have it.
	Kind func(name string) Kind
	// StoreError returns why the store refuses writes although it answers, such as an alarm.
	StoreError func() error
	// Publish is the Publish method of an *events.Publisher.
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

func (s checkedStore) Watch(ctx context.Context, callback func(*cluster.Snapshot) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.Watch(ctx, callback)
}

func (s checkedStore) WatchRecords(ctx context.Context, callback func(Step) bool) error {
	if err := s.check(ctx); err != nil {
		return err
	}
	return s.Store.WatchRecords(ctx, callback)
}

// readPaths returns the record of each path, in order. It takes any number of paths.
func (c *Client) readPaths(ctx context.Context, paths ...string) ([]cluster.Record, error) {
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

// listRange calls each for every record in a range.
func (c *Client) listRange(ctx context.Context, r lease.Range, each func(cluster.Record)) error {
	return c.cfg.Store.List(ctx, r, func(b cluster.Batch) error {
		for _, record := range b.Records {
			each(record)
		}
		return nil
	})
}

// ParseKey validates a kind and an ID, and returns them as a resource key.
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

// Etcd is a Client with its own connection to etcd, for commands that run no node.
type Etcd struct {
	*Client
	store *lease.Store
	alarm func() error
}

// EtcdOptions are the optional settings of Dial.
type EtcdOptions struct {
	// Kind is Config.Kind; it gets the connection too.
	Kind func(store *lease.Store, name string) Kind
	// OnAlarm is called once if etcd is found to have raised an alarm.
	OnAlarm func(error)
}

// Dial opens a connection to etcd without waiting for it; see Ping.
func Dial(cfg lease.Config, o EtcdOptions) (*Etcd, error) {
	store, err := lease.Open(cfg)
	if err != nil {
		return nil, err
	}
	e := &Etcd{store: store, alarm: sync.OnceValue(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		alarm := store.Alarm(ctx)
		if alarm != nil && o.OnAlarm != nil {
			o.OnAlarm(alarm)
		}
		return alarm
	})}
	client := Config{Store: NewStore(store, lease.Boottime), StoreError: e.alarm, Publish: events.NewPublisher(store).Publish}
	if o.Kind != nil {
		client.Kind = func(name string) Kind { return o.Kind(store, name) }
	}
	e.Client = New(client)
	return e, nil
}

// Close closes the connection.
func (e *Etcd) Close() error { return e.store.Close() }

// Store returns the connection, for operations that belong to a kind.
func (e *Etcd) Store() *lease.Store { return e.store }

// Ping returns an error unless etcd responds. It needs a valid login, but no permission.
func (e *Etcd) Ping(ctx context.Context) error {
	_, err := e.readPaths(ctx, cluster.ControlFirst)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	}
	return err
}

// Snapshot returns the cluster as it is now, and checks for an alarm.
func (e *Etcd) Snapshot(ctx context.Context) (*cluster.Snapshot, error) {
	s, err := e.Client.Snapshot(ctx)
	if err == nil {
		_ = e.alarm() // an alarm is reported through OnAlarm
	}
	return s, err
}

// Events returns a part of a topic, as events.Look does.
func (e *Etcd) Events(ctx context.Context, topic string, after *events.Position, limit int) (events.Excerpt, error) {
	return events.Look(ctx, e.store, topic, after, limit)
}

// HasKind reports whether any resource is of the kind.
func (e *Etcd) HasKind(ctx context.Context, kind string) (bool, error) {
	n, _, err := e.store.Count(ctx, lease.Range{Below: kindPrefix(specRoot, kind)})
	return n > 0, err
}

// ResourceKeys returns the keys of all resources, in order. It reads no values.
func (c *Client) ResourceKeys(ctx context.Context) (keys []cluster.Key, err error) {
	err = c.listRange(ctx, lease.Range{Below: specRoot, KeysOnly: true}, func(r cluster.Record) {
		if place, err := cluster.ParsePath(r.Path); err == nil {
			keys = append(keys, place.Key)
		}
	})
	return keys, err
}

// NodeIDs returns the ids of the nodes that are registered or cordoned, in order.
func (c *Client) NodeIDs(ctx context.Context) ([]string, error) {
	return c.listNames(ctx, cluster.NodePath(""), cluster.CordonPath(""))
}

// Topics returns the topics that have events, in order.
func (c *Client) Topics(ctx context.Context) ([]string, error) { return c.listNames(ctx, events.Root) }

// listNames returns the distinct path elements that follow the roots.
func (c *Client) listNames(ctx context.Context, roots ...string) ([]string, error) {
	names := map[string]bool{}
	for _, root := range roots {
		err := c.listRange(ctx, lease.Range{Below: root, KeysOnly: true}, func(r cluster.Record) {
			name, _, _ := strings.Cut(strings.TrimPrefix(r.Path, root), "/")
			names[name] = true
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(names)), nil
}

// StoredKeys returns the records of everything that is stored for a resource. The spec, if there is one, is first.
func (c *Client) StoredKeys(ctx context.Context, key cluster.Key) ([]cluster.Record, error) {
	records, err := c.readPaths(ctx, cluster.ResourcePath(key), cluster.ClaimPath(key), cluster.StatusPath(key))
	records = slices.DeleteFunc(records, func(r cluster.Record) bool { return r.Deleted })
	for _, below := range []string{cluster.StatePath(key, ""), cluster.AskPath(key, "")} {
		if err == nil {
			err = c.listRange(ctx, lease.Range{Below: below, Few: true}, func(r cluster.Record) { records = append(records, r) })
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, err)
	}
	return records, nil
}
