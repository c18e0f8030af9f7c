package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/api"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/descriptors"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/parts"
	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/internal/supervise"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
)

func newWorker(p process) *cobra.Command {
	s := &settings{etcdSettings: etcdSettings{env: variables(p.env)}}
	cmd := &cobra.Command{
		Use:         "worker",
		Short:       "The part of a node that holds resources; started by drm run",
		Hidden:      true,
		Args:        cobra.NoArgs,
		Annotations: map[string]string{daemon: "true"},
		RunE: func(*cobra.Command, []string) error {
			if s.guardFD == 0 {
				return exits(exitUsage, errors.New("drm worker is started by drm run only"))
			}
			return work(p, s)
		},
	}
	s.define(cmd.Flags())
	return cmd
}

// worker is a program that holds the built-in kinds, written with package drm.
type worker struct {
	*node
	store   *lease.Store
	drm     *drm.Node
	garbage *garbage
	port
}

// work runs the worker until it is asked to end, by a signal or by the end of its supervisor.
func work(p process, s *settings) (err error) {
	n, err := openNode(p, s)
	if err != nil {
		return err
	}
	defer n.handler.Flush()
	logs.CaptureLibraries(n.log.Handler())
	gone, release, err := supervise.OpenLifeline(s.lifelineFD)
	if err != nil {
		return exits(exitError, err)
	}
	defer release()
	guard, err := supervise.OpenPipe(s.guardFD)
	if err != nil {
		return exits(exitError, err)
	}
	guard.Tell(cluster.Guarded{}) // from now on signals do what they should, and the supervisor may pass them on
	w := &worker{node: n, garbage: newGarbage()}
	if err := w.openPort(); err != nil {
		return err
	}
	defer w.closePort()
	if err := w.open(guard); err != nil {
		return exits(exitConfig, err)
	}
	defer w.drm.Close()
	kinds.Add(w.drm, kinds.Options{
		Stdout: p.stdout, AllowPrivate: w.egressPrivate, AllowLoopback: w.egressLoopback, SinkDir: w.sinkDir, MaxBacklog: w.maxBacklog,
	})
	err = w.serve(p.signals, gone)
	if coded := new(codedError); errors.As(err, &coded) {
		return exits(coded.code, err)
	}
	return exits(exitError, err)
}

// open opens the node as the flags say.
func (w *worker) open(guard *supervise.Pipe) error {
	cfg, err := w.etcd(w.log)
	if err != nil {
		return err
	}
	cfg.TendEvery = tendEvery
	w.limitFiles(cfg)
	host := &parts.Host{
		Etcd: &cfg, NewGuard: func() func(cluster.Guarded) { return guard.Next().Tell }, Exit: w.exit, Access: w.access, Dev: w.dev, Routes: []server.Route{w.conditionRoute()},
		Observe:   w.garbage.observe,
		AwaitEtcd: func(ctx context.Context) error { return awaitEtcd(ctx, w.store, cfg, w.log, w.etcdPatience) },
		Opened:    func(store *lease.Store, log *slog.Logger) { w.store, w.log = store, log },
	}
	w.drm, err = drm.Open(host.In(context.Background()), drm.Options{
		Prefix: w.prefix, ID: w.node.node, Zone: w.zone, Labels: w.labels, Capacity: w.capacity, Weight: w.weight,
		NoBalance: w.balance == "off",
		TTL:       w.ttl, TakeoverSlack: w.slack(), DrainTimeout: w.drainTimeout, Log: slog.New(w.handler),
		Address: w.address(), Hosts: w.hosts,
		Environment: w.environment,
	})
	return err
}

// limitFiles keeps from specs what the node itself is configured with, and all files outside of --secret-dir.
func (w *worker) limitFiles(cfg lease.Config) {
	resources.KeepFiles(w.envFile, cfg.Cert, cfg.Key)
	resources.AllowFiles(w.secretDir...)
	if len(w.secretDir) == 0 {
		w.log.Info("specs may name any file that this node can read, but for its own; --secret-dir sets bounds to that")
	}
}

// exit ends the process because a runner is still running when its lease can no longer be trusted.
func (w *worker) exit(err error) {
	w.log.Error("fenced; ending the process", "err", err)
	w.handler.FlushBeforeFencing()
	os.Exit(exitFenced)
}

// serve runs the node and the HTTP servers until the node has left.
func (w *worker) serve(signals <-chan os.Signal, gone <-chan struct{}) error {
	leave, drain := context.WithCancel(context.Background())
	defer drain()
	serving, shut := context.WithCancel(context.Background())
	var servers sync.WaitGroup
	defer servers.Wait()
	defer shut()
	failed := make(chan error, 3)
	servers.Go(func() { w.garbage.balance(serving) })
	files, _ := descriptors.Read() // the kinds tell when there is no limit to go by
	servers.Go(func() { failed <- api.Serve(serving, w.access.Listen(files.Listener(w.listener)), w.drm.Handler()) })
	if w.probeListener != nil {
		servers.Go(func() { failed <- api.Serve(serving, w.probeListener, w.drm.Probes()) })
	}
	if w.debugListen != "" {
		servers.Go(func() { failed <- api.Debug(serving, w.debugListen) })
	}
	ended := make(chan error, 1)
	go func() { ended <- w.drm.Run(leave) }()
	var broken error
	for asked := 0; ; {
		select {
		case err := <-ended:
			if errors.Is(err, cluster.ErrDuplicate) {
				err = fmt.Errorf("%w; give this one another --node", err)
			}
			return errors.Join(broken, err)
		case err := <-failed:
			w.log.Error("a part of the node ended; leaving", "err", err)
			broken = err
			drain()
		case <-gone:
			gone = nil
			w.log.Warn("the supervisor is gone; leaving")
			drain()
		case sig := <-signals:
			if sig == syscall.SIGHUP {
				w.reload(w.store)
				continue
			}
			if asked++; asked == 2 {
				servers.Go(func() { _ = w.drm.Close() }) // stops everything at once; Run returns
			}
			drain()
		}
	}
}
