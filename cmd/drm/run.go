package main

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/lease"
)

func newRun(p process) *cobra.Command {
	s := &settings{env: parseEnv(p.env)}
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a node",
		Long: "Run a node. A node claims its share of the resources in etcd, such as websockets, polls and webhooks,\n" +
			"and runs them. It takes over when another node dies. Start one on each machine, with the same etcd.\n\n" +
			"A node is two processes: a small supervisor, and a worker that holds the resources. If either dies,\n" +
			"other nodes take over immediately. Only if both die does failover wait for a timeout; see --takeover.\n" +
			"Restarting is left to systemd, Docker or Kubernetes.",
		Example: "  drm run --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 --zone eu-1a --label disk=ssd\n" +
			"  ETCDCTL_ENDPOINTS=https://etcd:2379 DRM_NODE=a drm run",
		Args:        cobra.NoArgs,
		Annotations: map[string]string{daemonAnnotation: "true"},
		RunE:        func(*cobra.Command, []string) error { return runSupervisor(p, s) },
	}
	s.defineFlags(cmd.Flags())
	return cmd
}

// runSupervisor starts the node's worker, and returns when the worker and all of its descendants have exited.
func runSupervisor(p process, s *settings) error {
	n, err := newNodeProcess(p, s)
	if err != nil {
		return err
	}
	defer n.handler.Flush()
	s.warnOfIgnoredVariables(n.log)
	cfg, err := s.etcdConfig(n.log)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	cfg.TendEvery = supervisorPollInterval
	store, err := lease.Open(cfg)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	defer store.Close()
	gone, release, err := supervise.OpenLifeline(s.lifelineFD)
	if err != nil {
		return withExitCode(exitError, err)
	}
	defer release()
	cmd, err := s.newWorkerCmd()
	if err != nil {
		return withExitCode(exitError, err)
	}
	code, err := supervise.Run(cmd, supervise.Options{
		Log: n.log, Signals: p.signals, Store: store, Lifeline: gone,
		Reload: func() { s.warnOfIgnoredVariables(n.log); n.reload(store) },
	})
	if err != nil {
		return withExitCode(exitError, err)
	}
	if code != exitOK {
		return &codedError{code: code}
	}
	return nil
}

// newWorkerCmd returns the command that starts the node's worker.
func (s *settings) newWorkerCmd() (*exec.Cmd, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	flags := append(s.workerArgs(), fmt.Sprintf("--%s=%d", reportFDFlag, supervise.ReportFD),
		fmt.Sprintf("--%s=%d", lifelineFlag, supervise.LifelineFD), fmt.Sprintf("--%s=%t", devFlag, s.dev))
	cmd := exec.Command(program)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if s.command != nil { // drm work: user commands inherit the environment, so leave it unchanged
		cmd.Args = slices.Concat(cmd.Args, []string{"work", s.command.name}, flags, []string{"--"}, s.command.argv)
	} else {
		cmd.Args = slices.Concat(cmd.Args, []string{"worker"}, flags)
		cmd.Env = footprint.WorkerEnv(os.Environ(), s.debugListen != "")
	}
	return cmd, nil
}

// nodeProcess is the state that a node's supervisor and worker both have: the validated settings and the log.
type nodeProcess struct {
	*settings
	log     *slog.Logger
	handler logs.Queue
	level   slog.LevelVar
}

// newNodeProcess validates s and sets up logging. The caller must flush the handler before it exits.
func newNodeProcess(p process, s *settings) (*nodeProcess, error) {
	if err := s.complete(); err != nil {
		return nil, withExitCode(exitConfig, err)
	}
	n := &nodeProcess{settings: s}
	n.level.Set(logs.Level(s.logLevel))
	n.handler = logs.NewQueue(logs.New(p.stderr, s.logFormat, &n.level))
	n.log = slog.New(n.handler).With("node", n.node)
	return n, nil
}

// reload handles SIGHUP: it rereads the env file, and applies the log level and the etcd settings. After an error the
// previous settings stay in use.
func (n *nodeProcess) reload(store *lease.Store) {
	err := n.settings.reload()
	var cfg lease.Config
	if err == nil {
		n.level.Set(logs.Level(n.logLevel))
		cfg, err = n.etcdConfig(n.log)
	}
	if err == nil {
		specs.ProtectFiles(cfg.Cert, cfg.Key) // the paths may have changed
		err = store.Reload(cfg)
	}
	if err != nil {
		n.log.Error("reload settings; keeping the previous ones", "err", err)
		return
	}
	n.log.Info("settings reloaded", "log_level", n.level.Level().String())
}
