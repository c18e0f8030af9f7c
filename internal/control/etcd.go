package control

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/lease"
)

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
	client := Config{Store: NewStore(store, lease.Boottime), Prefix: store.Prefix(), StoreError: e.alarm, Publish: events.NewPublisher(store).Publish}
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
