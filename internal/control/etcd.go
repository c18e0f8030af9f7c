package control

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/lease"
)

// Etcd is a Client with its own connection to etcd, for commands that run no node.
type Etcd struct {
	*Client
	store *lease.Store

	alarm       func() error // the first call queries etcd, and starts the poller
	lastAlarm   atomic.Pointer[error]
	poller      sync.WaitGroup
	stopPolling context.CancelFunc
}

// alarmPollInterval is how often a command that keeps running, such as drm get --watch, queries etcd's alarms.
const alarmPollInterval = 2 * time.Second

// EtcdOptions are the optional settings of Dial.
type EtcdOptions struct {
	// Kind is Config.Kind; it gets the connection too.
	Kind func(store *lease.Store, name string) Kind
	// OnAlarm is called once for each alarm that etcd is found to have raised, possibly on another goroutine.
	OnAlarm func(error)
}

// Dial opens a connection to etcd without waiting for it; see Ping.
func Dial(cfg lease.Config, o EtcdOptions) (*Etcd, error) {
	store, err := lease.Open(cfg)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	e := &Etcd{store: store, stopPolling: cancel}
	startPolling := sync.OnceFunc(func() {
		e.refreshAlarm(ctx, o.OnAlarm)
		e.poller.Go(func() {
			for times.Sleep(ctx, alarmPollInterval) == nil {
				e.refreshAlarm(ctx, o.OnAlarm)
			}
		})
	})
	e.alarm = func() error {
		startPolling()
		return *e.lastAlarm.Load()
	}
	client := Config{Store: NewStore(store, lease.Boottime), Prefix: store.Prefix(), StoreError: e.alarm, Publish: eventlog.NewPublisher(store).Publish}
	if o.Kind != nil {
		client.Kind = func(name string) Kind { return o.Kind(store, name) }
	}
	e.Client = New(client)
	return e, nil
}

// refreshAlarm queries etcd for an alarm, and passes a new one to onAlarm, which may be nil.
func (e *Etcd) refreshAlarm(ctx context.Context, onAlarm func(error)) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	alarm := e.store.Alarm(ctx)
	if last := e.lastAlarm.Swap(&alarm); alarm != nil && (last == nil || *last == nil) && onAlarm != nil {
		onAlarm(alarm)
	}
}

// Close closes the connection.
func (e *Etcd) Close() error {
	e.stopPolling()
	e.poller.Wait()
	return e.store.Close()
}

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

// SnapshotFor is Client.SnapshotFor, and checks for an alarm.
func (e *Etcd) SnapshotFor(ctx context.Context, key cluster.Key) (*cluster.Snapshot, error) {
	s, err := e.Client.SnapshotFor(ctx, key)
	if err == nil {
		_ = e.alarm() // an alarm is reported through OnAlarm
	}
	return s, err
}

// Events returns a part of a topic, as eventlog.ReadTopic does.
func (e *Etcd) Events(ctx context.Context, topic string, after *events.Position, limit int) (eventlog.Excerpt, error) {
	return eventlog.ReadTopic(ctx, e.store, topic, after, limit)
}

// HasKind reports whether any resource is of the kind.
func (e *Etcd) HasKind(ctx context.Context, kind string) (bool, error) {
	n, _, err := e.store.Count(ctx, lease.Range{Below: kindPrefix(specRoot, kind)})
	return n > 0, err
}
