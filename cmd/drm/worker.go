package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/descriptors"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/kinds"
)

func newWorker(p process) *cobra.Command {
	s := &settings{env: parseEnv(p.env)}
	cmd := &cobra.Command{
		Use:         "worker",
		Short:       "Run the worker process of a node; started by drm run",
		Hidden:      true,
		Args:        cobra.NoArgs,
		Annotations: map[string]string{daemonAnnotation: "true"},
		RunE: func(*cobra.Command, []string) error {
			if s.reportFD == 0 {
				return withExitCode(exitUsage, errors.New("drm worker is started by drm run only"))
			}
			return runWorker(p, s, func(w *worker) error { return w.openForKinds(terminal.Raw(p.stdout)) })
		},
	}
	s.defineFlags(cmd.Flags())
	return cmd
}

// worker is the state of the process that holds a node's resources.
type worker struct {
	*nodeProcess
	member     *node.Node
	gc         *footprint.GCTuner
	reportPipe *supervise.Pipe
	listeners

	leaving    context.Context // canceled to make the node leave the cluster
	onOrphaned func()          // called when the supervisor has exited
}

// runWorker runs the node until it has left the cluster, after a signal or the exit of its supervisor. open must open
// the node and register its handlers.
func runWorker(p process, s *settings, open func(*worker) error) (err error) {
	n, err := newNodeProcess(p, s)
	if err != nil {
		return err
	}
	defer n.handler.Flush()
	logs.CaptureLibraries(n.log.Handler())
	gone, release, err := supervise.OpenLifeline(s.lifelineFD)
	if err != nil {
		return withExitCode(exitError, err)
	}
	defer release()
	reportPipe, err := supervise.OpenPipe(s.reportFD)
	if err != nil {
		return withExitCode(exitError, err)
	}
	supervise.ReportCrashes(supervise.CrashFD)
	reportPipe.Report(cluster.LeaseReport{}) // signal handlers are installed, so the supervisor may start forwarding
	leaving, drain := context.WithCancel(context.Background())
	defer drain()
	w := &worker{nodeProcess: n, gc: footprint.NewGCTuner(), reportPipe: reportPipe, leaving: leaving, onOrphaned: func() {}}
	if err := w.openListeners(); err != nil {
		return err
	}
	defer w.closeListeners()
	if err := open(w); err != nil {
		return withExitCode(exitConfig, err)
	}
	defer w.member.Close()
	err = w.serve(p.signals, gone, drain)
	if coded := new(codedError); errors.As(err, &coded) {
		return withExitCode(coded.code, err)
	}
	return withExitCode(exitError, err)
}

// openForKinds opens the node of drm run, with the built-in kinds.
func (w *worker) openForKinds(stdout io.Writer) error {
	if err := w.openNode(func(*slog.Logger) func(cluster.LeaseReport) { return w.reportPipe.NewChannel().Report }, 0); err != nil {
		return err
	}
	specs.ProtectFiles(w.envFile)
	w.member.AddListener(w.debugListen) // a heap profile has secrets
	kinds.Add((*drm.Node)(w.member), kinds.Options{
		Stdout: stdout, AllowPrivate: w.egressPrivate, AllowLoopback: w.egressLoopback,
		SinkDir: w.sinkDir, SecretDirs: w.secretDir, SecretEnv: w.secretEnv, MaxBacklog: w.maxBacklog, ResourceMetrics: w.resourceMetrics,
	})
	return nil
}

// openNode opens the node from the flags. newLeaseReporter and stopGrace are passed on to node.Config.
func (w *worker) openNode(newLeaseReporter func(*slog.Logger) func(cluster.LeaseReport), stopGrace time.Duration) error {
	cfg, err := w.etcdConfig(w.log)
	if err != nil {
		return err
	}
	cfg.TendEvery = memberPollInterval
	w.member, err = node.Open(context.Background(), node.Config{
		Self: cluster.Node{
			ID: w.node, Zone: w.zone, Labels: w.labels, Capacity: w.capacity, Weight: w.weight, NoBalance: w.balance == "off", Address: w.advertisedAddress(),
		},
		Etcd: cfg, WaitForEtcd: newWaitPolicy(cfg, w.etcdWait),
		TTL: w.ttl, TakeoverSlack: w.effectiveSlack(), DrainTimeout: w.drainTimeout, StopGrace: stopGrace,
		Log: slog.New(w.handler), Hosts: w.hosts, Environment: w.environment, Access: w.AccessOptions, Dev: w.dev,
		DescribeFlags: func() (map[string]string, []string) {
			return w.sharedFlags(), w.member.AccessWarnings(w.listener.Addr())
		},
		NewLeaseReporter: newLeaseReporter,
		Observe:          w.gc.Observe,
	})
	if err == nil {
		w.log = w.member.Log()
	}
	return err
}

// serve runs the node and its HTTP servers, and handles signals, until the node has left the cluster. drain must cancel
// w.leaving.
func (w *worker) serve(signals <-chan os.Signal, supervisorGone <-chan struct{}, drain func()) error {
	serving, stopServers := context.WithCancel(context.Background())
	var servers sync.WaitGroup
	defer servers.Wait()
	defer stopServers()
	failed := make(chan error, 3)
	footprint.SetRuntimeLimit()
	servers.Go(func() { w.gc.Run(serving) })
	if w.listener != nil {
		files, _ := descriptors.Read() // the kinds report a limit that cannot be read
		servers.Go(func() { failed <- w.member.Serve(serving, files.Listener(w.listener)) })
	}
	if w.probeListener != nil {
		servers.Go(func() { failed <- server.Serve(serving, w.probeListener, w.member.Probes()) })
	}
	if w.debugListen != "" {
		servers.Go(func() { failed <- server.Debug(serving, w.debugListen) })
	}
	refused := make(chan error, 1)
	if w.listener == nil && w.probeListener == nil {
		servers.Go(func() { refused <- awaitRefusedLogin(serving, w.member.Etcd().Trouble) })
	}
	ended := make(chan error, 1)
	go func() { ended <- w.member.Run(w.leaving) }()
	var failure error
	for stopRequests := 0; ; {
		select {
		case err := <-ended:
			if errors.Is(err, cluster.ErrDuplicate) {
				err = fmt.Errorf("%w; give this node a different --node", err)
			}
			return errors.Join(failure, err)
		case err := <-failed:
			w.log.Error("an HTTP server has stopped; leaving the cluster", "err", err)
			failure = err
			drain()
		case failure = <-refused:
			drain()
		case <-supervisorGone:
			supervisorGone = nil
			w.log.Warn("the supervisor has exited; leaving the cluster")
			w.onOrphaned()
			drain()
		case sig := <-signals:
			if sig == syscall.SIGHUP {
				w.reload(w.member.Etcd())
				continue
			}
			if stopRequests++; stopRequests == 2 {
				servers.Go(func() { _ = w.member.Close() }) // stops all resources immediately, which makes Run return
			}
			drain()
		}
	}
}

// listeners holds a node's HTTP listeners: one for the API, and one for health checks and metrics only.
type listeners struct {
	listener      net.Listener // may be nil
	probeListener net.Listener // may be nil
}

// openListeners opens the listeners for --listen and --metrics-listen.
func (w *worker) openListeners() (err error) {
	if w.servesHTTP() {
		w.listener, err = net.Listen("tcp", w.listen)
		if err != nil {
			return withExitCode(exitError, fmt.Errorf("serve HTTP: %w; choose another address with --listen", err))
		}
	}
	if w.probeListen != "" {
		w.probeListener, err = net.Listen("tcp", w.probeListen)
		if err != nil {
			return withExitCode(exitError, fmt.Errorf("serve metrics: %w; choose another address with --metrics-listen", err))
		}
		w.log.Info("serving health checks and metrics without authentication", "at", w.probeListener.Addr().String())
	}
	return nil
}

func (w *worker) closeListeners() {
	if w.listener != nil {
		w.listener.Close()
	}
	if w.probeListener != nil {
		w.probeListener.Close()
	}
}

// advertisedAddress returns the address at which other nodes reach this node's API, or "" if it has no listener.
// --advertise takes precedence. Otherwise it is the listener's address, with the host name in place of a wildcard.
func (w *worker) advertisedAddress() string {
	if w.listener == nil {
		return ""
	}
	host, port, err := net.SplitHostPort(w.listener.Addr().String())
	if err != nil {
		return w.listen
	}
	if w.advertise != "" {
		if _, _, err := net.SplitHostPort(w.advertise); err == nil {
			return w.advertise
		}
		return net.JoinHostPort(strings.Trim(w.advertise, "[]"), port)
	}
	if ip := net.ParseIP(host); ip.IsUnspecified() {
		if name, err := os.Hostname(); err == nil {
			host = name
		}
	}
	return net.JoinHostPort(host, port)
}
