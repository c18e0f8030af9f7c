// Package node assembles a node from a Config: the store, the loop, metrics, history, locks and the HTTP handlers.
// Package drm, drm run, drmtest and the benchmarks all open their nodes here.
//
// The built-in kinds come as an Extension, so this package doesn't link them.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/metrics"
	"github.com/drm-cluster/drm/internal/node/page"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/state"
)

// DefaultTTL is the TTL of a node that sets none.
const DefaultTTL = 8 * time.Second

// Config configures a node. Fields without a comment are those of drm.Options.
type Config struct {
	// Self is the registration that the node publishes in etcd. Without an ID, the node uses the host name.
	Self cluster.Node

	// Etcd has the connection settings for etcd.
	Etcd lease.Config
	// WaitForEtcd, if set, moves the check of etcd from Open to the background: see Node.AwaitEtcd.
	WaitForEtcd WaitPolicy
	// SkipCheck omits the check of etcd, which waits for every member. With WaitForEtcd it does so only if a read
	// succeeds.
	SkipCheck bool
	// Memory is an in-memory store that a test uses instead of Etcd, and Clock is that store's clock.
	Memory control.Backend
	Clock  func() cluster.Instant
	// Sandbox is set by drmtest.
	Sandbox Sandbox

	TTL, TakeoverSlack, DrainTimeout, StopTimeout time.Duration
	// StopGrace is passed on as cluster.Config.StopGrace.
	StopGrace time.Duration
	// FencedHint is added to the log line before exit code 70.
	FencedHint string
	// OutageErrors is passed on as logs.Events.OutageErrors.
	OutageErrors []error

	Log         *slog.Logger
	Registerer  prometheus.Registerer
	Hosts       []string
	Environment string
	Access      server.AccessOptions
	// Dev marks a node of drm dev, whose page has a button that kills a worker.
	Dev bool
	// Routes are served in addition to the node's own.
	Routes []server.Route

	// NewGuard returns a callback that reports lease deadlines to the supervisor, a separate one each time. It is nil
	// if there is no supervisor.
	NewGuard func(*slog.Logger) func(cluster.Guarded)
	// Observe receives every cluster event, and must not block.
	Observe func(cluster.Event)
}

// Node is one member of a cluster. All methods may be called concurrently, except Handle and Extend, which come before
// Run. It has no exported fields, because drm.Node is defined as this type.
type Node struct {
	cfg         Config
	environment page.Environment
	openedAt    time.Time

	log      *slog.Logger
	logQueue logs.Queue // the handler behind log
	outage   *logs.Outage
	metrics  *metrics.Metrics
	access   *server.Access

	store     control.Backend
	clock     func() cluster.Instant
	etcd      *lease.Store      // nil in memory
	topics    *events.Log       // nil in memory
	publisher *events.Publisher // nil in memory
	book      *state.Book
	control   *control.Client
	api       *control.Client // for HTTP requests, which don't wait for etcd
	reporter  *control.Reporter
	history   *history.History
	locker    *cluster.Locker

	runners    map[string]cluster.Runner
	singletons singletons
	extension  Extension

	checked  chan struct{} // closed when the startup check of etcd has finished
	checkErr error         // the result of that check
	handles  atomic.Bool   // Handle was called

	loop    atomic.Pointer[cluster.Loop]
	running atomic.Bool
	runDone sync.WaitGroup
	closing sync.Mutex    // held to close closed, and to begin Run
	closed  chan struct{} // closed by Close
	cleanup []func()      // called by Close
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
	n.outage = logs.NewOutage(n.log)
	n.metrics.Name(n.ID())
	n.cfg.Access.Log = n.log
	n.access, err = server.OpenAccess(n.cfg.Access)
	if err != nil {
		return err
	}
	if n.cfg.Sandbox != nil {
		server.DisableCalls(n.access)
	}
	n.locker = n.newLocker()
	n.book = state.New(n.store, state.Options{Wrote: n.metrics.Wrote, Opened: n.ensureTrim, Restart: n.restartResource, Log: n.log})
	n.history = history.New(n.store, n.access.Caller().WholeHistory)
	operations := control.Config{Store: control.NewStore(n.store, n.clock), Kind: n.controlKind, Publish: n.publishEvents, TopicFull: n.topicFull}
	if n.etcd != nil {
		n.topics, n.publisher = events.Open(n.etcd, events.Options{Log: n.log}), events.NewPublisher(n.etcd)
		operations.StoreError = n.etcd.Trouble
	}
	n.api, n.reporter = control.New(operations), control.NewReporter(operations.Store)
	n.control = n.api.WithCheck(n.AwaitEtcd).WithConfig(n.configureLibraryClient)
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
	n.store, n.clock = n.etcd, lease.Boottime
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
		Exit: n.exitFenced, OutliveNaps: n.cfg.NewGuard == nil, NewGuard: n.newGuard,
		Follow: func(ctx context.Context, below string, out chan<- cluster.Batch) error {
			return n.store.FollowRange(ctx, lease.Range{Below: below, Few: true}, out)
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

// newGuard returns a callback that reports lease deadlines to the supervisor, or nil if there is no supervisor.
func (n *Node) newGuard() func(cluster.Guarded) {
	if n.cfg.NewGuard == nil {
		return nil
	}
	return n.cfg.NewGuard(n.log)
}

// ExitFenced is the exit code of a process whose handlers didn't stop before its lease ran out.
const ExitFenced = 70

// exitFenced terminates the process because a handler or a lock's function is still running when its lease can no
// longer be trusted.
func (n *Node) exitFenced(err error) {
	if n.Sandbox().Killed() {
		return
	}
	if n.cfg.FencedHint != "" {
		err = fmt.Errorf("%w; %s", err, n.cfg.FencedHint)
	}
	n.log.Error("fenced; ending the process: a function doesn't return, and another process may hold its resource or lock by now", "err", err)
	n.logQueue.FlushBeforeFencing()
	if n.cfg.Memory != nil {
		panic(fmt.Sprintf("drm: node %s: %v", n.ID(), err))
	}
	os.Exit(ExitFenced)
}

// ID returns the node's unique name in the cluster.
func (n *Node) ID() string { return n.cfg.Self.ID }

// Log returns the node's logger. The metrics count its lines.
func (n *Node) Log() *slog.Logger { return n.log }

// Control returns the client for operations on the node's cluster.
func (n *Node) Control() *control.Client { return n.control }

// Reporter returns the writer of the states that handlers report.
func (n *Node) Reporter() *control.Reporter { return n.reporter }

// Book returns the writer of resources' state.
func (n *Node) Book() *state.Book { return n.book }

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
	n.runDone.Wait()
	if !first {
		return nil
	}
	defer n.logQueue.Flush()
	return n.releaseAll()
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

const (
	// defaultStopTimeout is also the minimum: the stop timeout is part of the safety margin of a lease.
	defaultStopTimeout  = time.Second
	maxStopTimeout      = time.Hour
	defaultDrainTimeout = 20 * time.Second
)

// resolveTiming validates the durations of c, fills in their defaults and fits them to StopTimeout.
func (c *Config) resolveTiming() error {
	if c.StopTimeout < 0 || c.StopTimeout > maxStopTimeout {
		return fmt.Errorf("Options.StopTimeout is %v; it must be from 0 to %v", c.StopTimeout, maxStopTimeout)
	}
	c.StopTimeout = max(c.StopTimeout, defaultStopTimeout)
	c.TTL = fitTTL(cmp.Or(c.TTL, DefaultTTL), c.StopTimeout)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, defaultDrainTimeout+c.StopTimeout-defaultStopTimeout)
	// TTLForSlack assumes the default stop timeout. Under the same TTL, a longer one leaves at least as much slack.
	if need := cluster.TTLForSlack(c.TakeoverSlack); need > max(c.TTL, 0) {
		return fmt.Errorf("Options.TakeoverSlack of %v needs an Options.TTL of %v or more", c.TakeoverSlack, need)
	}
	return nil
}

// fitTTL raises ttl by whole seconds until a node with the given stop timeout tolerates as long an etcd outage as it
// would under ttl with the default stop timeout. Each extra second of stop costs about two.
func fitTTL(ttl, stop time.Duration) time.Duration {
	const election = time.Second // etcd's default; package cluster raises the TTL further for a longer one
	want := cluster.TrustWindow(ttl, election, defaultStopTimeout)
	ttl = max(ttl, 0) + 2*(stop-defaultStopTimeout).Truncate(time.Second)
	return ttl + time.Second*time.Duration(sort.Search(int(maxStopTimeout.Seconds()), func(extra int) bool {
		return cluster.TrustWindow(ttl+time.Duration(extra)*time.Second, election, stop) >= want
	}))
}

// ConfigFromOptions converts a drm.Options. Package drm sets it, so that drmtest shares the conversion although it is
// not exported.
var ConfigFromOptions func(options any) (Config, error)

// Sandbox runs the user's functions of a node in drmtest, which has to kill the node without ending the process.
type Sandbox interface {
	// Call calls f with a context like ctx. If the node is killed, Call returns immediately and abandons f.
	Call(ctx context.Context, f func(context.Context) error) error
	// Checkpoint blocks if ctx belongs to an abandoned function.
	Checkpoint(ctx context.Context)
	// Killed reports whether the node was killed.
	Killed() bool
}

// noSandbox is the Sandbox of a real process.
type noSandbox struct{}

func (noSandbox) Call(ctx context.Context, f func(context.Context) error) error { return f(ctx) }
func (noSandbox) Checkpoint(context.Context)                                    {}
func (noSandbox) Killed() bool                                                  { return false }

// Sandbox returns the node's Sandbox. Outside drmtest, and for a nil node, it only calls the functions.
func (n *Node) Sandbox() Sandbox {
	if n == nil || n.cfg.Sandbox == nil {
		return noSandbox{}
	}
	return n.cfg.Sandbox
}

// HasHandlers reports whether Run has anything to run.
func (n *Node) HasHandlers() bool { return len(n.runners) > 0 }

// Abandon unregisters the metrics of a killed node immediately. Its Close may block on an abandoned function.
func (n *Node) Abandon() { _ = n.releaseAll() } // only closing etcd can fail
