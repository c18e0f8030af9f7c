package drm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/build"
	"github.com/drm-cluster/drm/internal/history"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/metrics"
	"github.com/drm-cluster/drm/internal/page"
	"github.com/drm-cluster/drm/internal/parts"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// Node is a process's part in a cluster. All methods may be called concurrently, but for Handle and HandleFunc, which
// come before Run.
type Node struct {
	o           Options
	environment page.Environment
	log         *slog.Logger
	logQueue    logs.Queue // under log
	store       parts.Store
	clock       func() cluster.Instant
	host        *parts.Host
	parts       *parts.Parts
	guard       func() func(cluster.Guarded) // one more that tells the supervisor of leases; nil inside: there is none
	name        func()                       // lets others have the ID
	stopExport  func()                       // removes the metrics from Options.Registerer
	close       func() error
	openedAt    time.Time
	closed      chan struct{} // closed by Close
	ending      sync.Mutex    // held to close that, and to begin with Run

	handlers map[string]cluster.Runner
	history  *history.History
	loop     atomic.Pointer[cluster.Loop]
	running  atomic.Bool
	over     sync.WaitGroup // Run
	locker   *cluster.Locker
}

// ErrClosed is returned by the methods of a Node that was closed.
var ErrClosed = lease.ErrClosed

// Open connects to etcd. It fails within seconds, and says what to do, if etcd is away or refuses; ctx bounds no more
// than that. Close the node when it is not needed any more.
func Open(ctx context.Context, o Options) (*Node, error) {
	environment, err := page.ParseEnvironment(o.Environment)
	if err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	n := &Node{
		o: o, environment: environment, host: parts.HostOf(ctx),
		openedAt: time.Now().UTC().Truncate(time.Millisecond), closed: make(chan struct{}), handlers: map[string]cluster.Runner{},
	}
	if n.o.Log == nil {
		n.o.Log = slog.Default()
	}
	n.logQueue = logs.NewQueue(n.o.Log.Handler())
	defer n.logQueue.Flush()
	program := build.This()
	n.o.Version = cmp.Or(n.o.Version, program.Version)
	if n.o.TTL == 0 {
		n.o.TTL = standardTTL
	}
	if need := cluster.TTLForSlack(n.o.TakeoverSlack); need > max(n.o.TTL, 0) {
		return nil, fmt.Errorf("open drm: Options.TakeoverSlack of %v needs an Options.TTL of %v or more", n.o.TakeoverSlack, need)
	}
	counts := metrics.New(metrics.Options{
		Version: n.o.Version, Revision: program.Revision, Log: slog.New(n.logQueue), DroppedLogs: n.logQueue.Dropped,
	})
	n.parts = &parts.Parts{
		Version: n.o.Version, Metrics: counts, Stats: n.stats, Cluster: n.clusterInfo,
		Runners: func() map[string]cluster.Runner { return n.handlers },
	}
	n.log = slog.New(counts.CountLogs(n.logQueue))
	if err := n.connect(ctx); err != nil {
		return nil, fmt.Errorf("open drm: %w", err)
	}
	if err := n.settleID(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("open drm: %w", err), n.close())
	}
	n.log = n.log.With("node", n.o.ID)
	counts.Name(n.o.ID)
	n.locker = n.newLocker()
	n.parts.Node, n.parts.Log = n.o.ID, n.log
	n.parts.Book = state.New(n.store, state.Options{Wrote: counts.Wrote, Opened: n.parts.Need, Log: n.log})
	if n.parts.Store != nil {
		n.parts.Topics = events.Open(n.parts.Store, events.Options{Log: n.log})
		n.parts.Publisher = events.NewPublisher(n.parts.Store)
		if n.host.Opened != nil {
			n.host.Opened(n.parts.Store, n.log)
		}
	}
	n.history = history.New(n.store, n.host.Access.Caller().WholeHistory)
	if n.o.Registerer != nil {
		if n.stopExport, err = counts.Export(n.o.Registerer); err != nil {
			return nil, errors.Join(fmt.Errorf("open drm: register metrics: %w", err), n.Close())
		}
	}
	n.opened()
	return n, nil
}

// connect opens the store.
func (n *Node) connect(ctx context.Context) error {
	if n.host.Memory != nil {
		n.store, n.clock, n.close = n.host.Memory, n.host.Clock, func() error { return nil }
		n.guard = func() func(cluster.Guarded) { return nil }
		return nil
	}
	cfg, err := n.o.etcd()
	if n.host.Etcd != nil {
		cfg, err = *n.host.Etcd, nil
	}
	if err != nil {
		return err
	}
	seen := &authorities{}
	cfg.TLS = seen.watch(cfg.TLS)
	watched := cfg.Observe
	cfg.Log, cfg.Notice = n.log, n.parts.Metrics.WatchRestart
	if n.o.ID != "" {
		cfg.Log = n.log.With("node", n.o.ID)
	}
	cfg.Observe = func(op string, took time.Duration, err error) {
		n.parts.Metrics.Request(op, took, err)
		if watched != nil {
			watched(op, took, err)
		}
	}
	store, err := lease.Open(cfg)
	if err != nil {
		return err
	}
	if n.host.Etcd == nil {
		if err := n.check(ctx, store, cfg.Endpoints); err != nil {
			return errors.Join(err, store.Close())
		}
	}
	n.store, n.parts.Store, n.parts.Endpoints = store, store, cfg.Endpoints
	n.clock, n.close = lease.Boottime, store.Close
	n.guard = func() func(cluster.Guarded) {
		if n.host.NewGuard != nil {
			return n.host.NewGuard()
		}
		return supervisor(cfg, seen.seen(), n.log)
	}
	return nil
}

// check asks etcd whether it will do.
func (n *Node) check(ctx context.Context, store *lease.Store, endpoints []string) error {
	ctx, cancel := within(ctx)
	defer cancel()
	warnings, err := store.Check(ctx)
	for _, w := range warnings {
		n.log.Warn(w)
	}
	if err == nil || errors.Is(err, lease.ErrUnfit) || errors.Is(err, lease.ErrAlarm) || errors.Is(err, cluster.ErrRefused) {
		return err
	}
	return fmt.Errorf("etcd can't be reached at %s; start it, or name its members in Options.Endpoints or ETCDCTL_ENDPOINTS: %w",
		strings.Join(endpoints, ","), err)
}

// ID is the node's name among the others.
func (n *Node) ID() string { return n.o.ID }

// Handler holds the resources of a kind. With a method Check(json.RawMessage) error beside Hold, specs are checked: a
// refused spec is reported in the log, the metrics and the API, and the last good spec keeps running. A Check that panics
// or takes over five seconds refuses that one spec.
type Handler interface {
	// Hold holds one resource until ctx ends, and is to return within a second then. If this process has lost its right
	// to the resource, it is ended otherwise, with code 70; else the next holder waits. context.Cause(ctx) says why ctx
	// has ended: cluster.ErrUnwanted if the resource was removed or paused, and so on.
	//
	// What it returns while ctx lives says how it goes on: nil, that all is done until the spec changes; an error made
	// by Permanent, that nothing can be done until then; any other, that it is to be tried again, for ever, with a
	// backoff of up to a minute. A panic is such an error, with its stack. An error or panic after ctx has ended is
	// logged and counted.
	Hold(ctx context.Context, r *Resource) error
}

// HandlerFunc is a function that is a Handler.
type HandlerFunc func(ctx context.Context, r *Resource) error

// Hold calls f.
func (f HandlerFunc) Hold(ctx context.Context, r *Resource) error { return f(ctx, r) }

// Handle has this process hold resources of a kind. It panics if the kind can't be one or has a Handler already, if h
// is nil, or if Run was called: all are mistakes in the program.
func (n *Node) Handle(kind string, h Handler) {
	switch err := cluster.CheckID(kind); {
	case err != nil:
		panic(fmt.Sprintf("drm: handle kind %q: %v", kind, err))
	case n.handlers[kind] != nil:
		panic(fmt.Sprintf("drm: handle kind %q: it has a handler already", kind))
	case h == nil:
		panic(fmt.Sprintf("drm: handle kind %q: the handler is nil", kind))
	case n.running.Load():
		panic(fmt.Sprintf("drm: handle kind %q: the node runs already", kind))
	}
	if m, ok := h.(parts.Maker); ok {
		n.handlers[kind] = m.Make(n.parts)
		return
	}
	n.handlers[kind] = &runner{n, h}
}

// HandleFunc is Handle for a function.
func (n *Node) HandleFunc(kind string, hold func(ctx context.Context, r *Resource) error) {
	if hold == nil {
		n.Handle(kind, nil)
	}
	n.Handle(kind, HandlerFunc(hold))
}

// Close ends what the node does. The contexts of all handlers and locks end at once, and Close waits until their
// functions have returned before it releases anything, so none of them may call it. Run returns too: to hand over what
// is held, end Run's ctx instead.
func (n *Node) Close() error {
	n.ending.Lock()
	first := !n.isClosed()
	if first {
		close(n.closed)
	}
	n.ending.Unlock()
	n.locker.Close()
	n.over.Wait()
	if !first {
		return nil
	}
	defer n.logQueue.Flush()
	if n.name != nil {
		n.name()
	}
	if n.stopExport != nil {
		n.stopExport()
	}
	n.forgotten()
	return n.close()
}

// outlivesNaps reports whether the process goes on after it was paused for longer than its leases are trusted. A
// supervised process is ended instead.
func (n *Node) outlivesNaps() bool { return n.host.NewGuard == nil && !supervised() }

func (n *Node) isClosed() bool {
	select {
	case <-n.closed:
		return true
	default:
		return false
	}
}

// hostName is the host's name, as far as it can be an ID.
func hostName() (string, error) {
	name, err := os.Hostname()
	if err == nil {
		err = cluster.CheckID(name)
	}
	if err != nil {
		return "", fmt.Errorf("use the host's name: %w; set Options.ID", err)
	}
	return name, nil
}
