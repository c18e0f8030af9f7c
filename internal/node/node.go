// Package node assembles a node from a Config: the store, the loop, metrics, history, locks and the HTTP handlers.
// Package drm, drm run, drmtest and the benchmarks all open their nodes here.
//
// The built-in kinds come as an Extension, so this package doesn't link them.
//
//	config.go     Config, and the defaults of its durations
//	node.go       Open, the node's parts, and Close
//	etcd.go       the check of etcd at startup, outages and free space
//	id.go         choosing the node's ID
//	extension.go  registering runners and an Extension
//	singleton.go  the kind singleton
//	run.go        Run: the loop and the services beside it
//	queued.go     recording the runs of built-in kinds that wait for their turn
//	starting.go   runs of drm work, which count as starting until their first report
//	pending.go    logging why a resource is not running
//	cron.go       scheduled runs
//	fence.go      reporting deadlines to the supervisor, and exiting when one has passed
//	http.go       the HTTP handlers
//	condition.go  what the node reports to drm doctor
//	snapshot.go   the view of the cluster that a node without handlers serves
//	scrape.go     reading the schedules for the metrics
//	sandbox.go    the hooks for drmtest
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/page"
	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

// Node is one member of a cluster. All methods may be called concurrently, except Handle and Extend, which come before
// Run. It has no exported fields, because drm.Node is defined as this type.
type Node struct {
	cfg         Config
	environment page.Environment
	openedAt    time.Time

	log      *slog.Logger
	logQueue logs.Queue // the handler behind log
	outage   *logs.OutageLogger
	cpu      *limit.CPU // nil in memory
	shortage *logs.Shortage
	metrics  *metrics.Metrics
	access   *server.Access

	store      control.Backend
	clock      func() cluster.Instant
	sleepUntil func(context.Context, cluster.Instant) // on clock; nil with a store in memory
	etcd       *lease.Store                           // nil in memory
	topics     *eventlog.Log                          // nil in memory
	publisher  *eventlog.Publisher
	batcher    *state.Batcher
	control    *control.Client
	api        *control.Client // for HTTP requests, which don't wait for etcd
	reporter   *control.Reporter
	history    *history.History
	locker     *cluster.Locker
	schedules  *schedule.Group
	snapshots  *snapshotView

	runners    map[string]cluster.Runner
	singletons singletons
	extension  Extension

	checked  chan struct{} // closed when the startup check of etcd has finished
	checkErr error         // the result of that check
	handles  atomic.Bool   // Handle was called

	historyFailure atomic.Pointer[HistoryFailure]

	listening sync.Mutex // guards listeners
	listeners []string   // see AddListener

	loop    atomic.Pointer[cluster.Loop]
	running atomic.Bool
	tasks   sync.WaitGroup // Run and RunSchedule
	closing sync.Mutex     // held to close closed, and to add a task
	closed  chan struct{}  // closed by Close
	cleanup []func()       // called by Close

	lifetime context.Context // ends when Run has returned, or Close has stopped everything
	end      context.CancelCauseFunc
}

// Open connects to the store. ctx bounds only that. Close the node when it is no longer needed.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	environment, err := page.ParseEnvironment(cfg.Environment)
	if err != nil {
		return nil, err
	}
	program := build.Current()
	cfg.Self.Version = cmp.Or(cfg.Self.Version, program.Version)
	if err := cfg.resolveTiming(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, environment: environment, openedAt: time.Now().UTC().Truncate(time.Millisecond),
		logQueue: logs.NewQueue(cmp.Or(cfg.Log, slog.Default()).Handler()),
		closed:   make(chan struct{}), checked: make(chan struct{}), runners: map[string]cluster.Runner{},
	}
	n.lifetime, n.end = context.WithCancelCause(context.Background())
	defer n.logQueue.Flush()
	n.metrics = metrics.New(metrics.Options{
		Version: cfg.Self.Version, Revision: program.Revision, Log: slog.New(n.logQueue), DroppedLogs: n.logQueue.Dropped,
		CertificateExpiry: n.certificateExpiry, RecentCrashes: func() map[string]int { return n.history.RecentCrashes() },
	})
	n.log = slog.New(n.metrics.CountLogs(n.logQueue))
	if err := n.assembleParts(ctx); err != nil {
		return nil, errors.Join(err, n.releaseAll())
	}
	if cfg.WaitForEtcd != nil {
		n.startWaiting()
	} else {
		close(n.checked)
	}
	return n, nil
}

// assembleParts creates the node's store, locks, history and control clients. After an error, releaseAll frees the
// parts that exist.
func (n *Node) assembleParts(ctx context.Context) (err error) {
	if err := n.openStore(ctx); err != nil {
		return err
	}
	if err := n.chooseID(ctx); err != nil {
		return err
	}
	n.log = n.log.With("node", n.ID())
	if n.etcd != nil {
		n.cpu = limit.NewCPU(limit.CountLateGoroutines)
	}
	n.shortage = logs.NewShortage(n.log, n.cpu)
	n.outage = logs.NewOutageLogger(n.log, n.shortage)
	n.metrics.Name(n.ID())
	n.cfg.Access.Log = n.log
	n.access, err = server.OpenAccess(n.cfg.Access)
	if err != nil {
		return err
	}
	if n.cfg.Sandbox != nil {
		n.access.DisableCalls()
	}
	n.locker, n.schedules = n.newLocker(), schedule.NewGroup(n.store, n.cfg.TTL)
	n.batcher = state.New(n.store, state.Options{Wrote: n.metrics.Wrote, Opened: n.ensureTrim, Restart: n.restartResource, Log: n.log})
	operations := control.Config{Store: control.NewStore(n.store, n.clock), Kind: n.controlKind, Publish: n.publishEvents, TopicFull: n.topicFull}
	if n.etcd != nil {
		n.topics, n.publisher = eventlog.Open(n.etcd, eventlog.Options{Log: n.log, Memory: footprint.EventCacheSize()}), eventlog.NewPublisher(n.etcd)
		operations.Prefix, operations.StoreError, operations.ReadOwn = n.etcd.Prefix(), n.etcd.Trouble, n.readOwnResource
	} else {
		n.publisher = eventlog.NewMemoryPublisher(n.store)
	}
	n.api, n.reporter = control.New(operations), control.NewReporter(operations.Store)
	n.control = n.api.WithCheck(n.AwaitEtcd).WithConfig(n.configureLibraryClient)
	n.history = history.New(n.store, n.fetchHistory, n.api.Alarm)
	n.snapshots = newSnapshotView(n.api, n.ID())
	metrics.CollectAlarm(n.metrics, n.api.Alarm)
	metrics.CollectEndpoints(n.metrics, n.readEndpointErrors)
	n.metrics.CollectSchedules(newScheduleReader(n).readSchedules)
	n.metrics.CollectCertificates(n.Certificates)
	if n.cfg.Registerer != nil {
		unregister, err := n.metrics.Export(n.cfg.Registerer)
		if err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
		n.cleanup = append(n.cleanup, sync.OnceFunc(unregister))
	}
	return nil
}

// openStore opens the store, and checks etcd unless the configuration defers or skips that.
func (n *Node) openStore(ctx context.Context) (err error) {
	if n.cfg.Memory != nil {
		n.store, n.clock = n.cfg.Memory, n.cfg.Clock
		return nil
	}
	cfg := n.cfg.Etcd
	cfg.Log, cfg.Notice = n.log, n.metrics.WatchRestart
	if n.ID() != "" {
		cfg.Log = n.log.With("node", n.ID())
	}
	cfg.Observe = func(op string, took time.Duration, err error) {
		n.metrics.Request(op, took, err)
		n.trackOutage(took, err)
		if n.cfg.Etcd.Observe != nil {
			n.cfg.Etcd.Observe(op, took, err)
		}
	}
	n.etcd, err = lease.Open(cfg)
	if err != nil {
		return err
	}
	n.store, n.clock, n.sleepUntil = n.etcd, lease.Boottime, lease.SleepUntil
	if n.cfg.WaitForEtcd != nil || n.cfg.SkipCheck {
		return nil
	}
	ctx, cancel := withOpenTimeout(ctx)
	defer cancel()
	if err = n.checkEtcd(ctx); err != nil {
		_, err = WaitWhileUnreachable(cfg.Endpoints)(err)
	}
	return err
}

func (n *Node) certificateExpiry() time.Time {
	if n.etcd == nil {
		return time.Time{}
	}
	return n.etcd.CertificateExpiry()
}

// withOpenTimeout bounds one step of Open.
func withOpenTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, 8*time.Second, errors.New("no answer within 8s"))
}

// newLocker creates the Locker for Lock, TryLock and Cron, on the node's store and with the node's timing.
func (n *Node) newLocker() *cluster.Locker {
	return cluster.NewLocker(cluster.LockerConfig{
		Node: n.ID(), Store: n.store, Clock: n.clock, TTL: n.cfg.TTL, Slack: n.cfg.TakeoverSlack, StopBudget: n.cfg.StopTimeout,
		Exit: n.exitFenced, SurvivesSuspension: n.cfg.NewLeaseReporter == nil, NewLeaseReporter: n.newLeaseReporter,
		SleepUntil: n.sleepUntil, ReadPosition: n.store.ReadPosition,
		Follow: func(ctx context.Context, below string, after int64, out chan<- cluster.Batch) error {
			return n.store.FollowRange(ctx, lease.Range{Below: below, Few: true, After: after}, out)
		},
		Retrying: func(name string, err error) {
			log := n.log.Warn
			if n.outage.Active() || errors.Is(err, cluster.ErrTrustEnded) {
				log = n.log.Debug
			}
			log("waiting for a lock was interrupted; queueing again", "lock", name, "err", err)
		},
	})
}

// ID returns the node's unique name in the cluster.
func (n *Node) ID() string { return n.cfg.Self.ID }

// Log returns the node's logger. The metrics count its lines.
func (n *Node) Log() *slog.Logger { return n.log }

// Control returns the client for operations on the node's cluster.
func (n *Node) Control() *control.Client { return n.control }

// Reporter returns the writer of the states that handlers report.
func (n *Node) Reporter() *control.Reporter { return n.reporter }

// Batcher returns the writer of resources' state.
func (n *Node) Batcher() *state.Batcher { return n.batcher }

// Locker returns the node's locks.
func (n *Node) Locker() *cluster.Locker { return n.locker }

// Etcd returns the connection to etcd, nil in memory.
func (n *Node) Etcd() *lease.Store { return n.etcd }

// Close cancels all runners and locks without a hand-off, waits for them and for Run, and closes the store.
func (n *Node) Close() error {
	n.closing.Lock()
	first := !n.isClosed()
	if first {
		close(n.closed)
	}
	n.closing.Unlock()
	n.locker.Close()
	n.tasks.Wait()
	n.end(errEnded)
	if !first {
		return nil
	}
	defer n.logQueue.Flush()
	return n.releaseAll()
}

// addTask makes Close wait for tasks.Done. It returns false if the node is closed.
func (n *Node) addTask() bool {
	n.closing.Lock()
	defer n.closing.Unlock()
	if n.isClosed() {
		return false
	}
	n.tasks.Add(1)
	return true
}

// releaseAll runs the clean-up functions and closes the connection to etcd.
func (n *Node) releaseAll() error {
	for _, f := range n.cleanup {
		f()
	}
	if n.etcd == nil {
		return nil
	}
	return n.etcd.Close()
}

func (n *Node) isClosed() bool { return times.IsClosed(n.closed) }
