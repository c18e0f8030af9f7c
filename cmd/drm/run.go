package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/footprint"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/supervise"
	"github.com/drm-cluster/drm/lease"
)

func newRun(p process) *cobra.Command {
	s := &settings{etcdSettings: etcdSettings{env: variables(p.env)}}
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a node: hold resources together with the other nodes",
		Long: "Run a node. This process becomes a small supervisor, which starts the worker that does everything.\n" +
			"When the worker crashes, the supervisor ends what it left behind and gives its leases back within\n" +
			"milliseconds, so that other nodes take over at once; restarting is left to systemd, Docker or Kubernetes.\n" +
			"If the supervisor is killed, the worker hands everything over. Only if both are gone do others wait, as --takeover says.",
		Example: "  drm run --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 --zone eu-1a --label disk=ssd\n" +
			"  ETCDCTL_ENDPOINTS=https://etcd:2379 DRM_NODE=a drm run",
		Args:        cobra.NoArgs,
		Annotations: map[string]string{daemon: "true"},
		RunE:        func(*cobra.Command, []string) error { return runSupervisor(p, s) },
	}
	s.define(cmd.Flags())
	return cmd
}

// runSupervisor starts the worker and returns when it, and all that it started, has ended.
func runSupervisor(p process, s *settings) error {
	n, err := openNode(p, s)
	if err != nil {
		return err
	}
	defer n.handler.Flush()
	cfg, err := s.etcd(n.log)
	if err != nil {
		return exits(exitConfig, err)
	}
	cfg.TendEvery = tendSeldom
	store, err := lease.Open(cfg)
	if err != nil {
		return exits(exitConfig, err)
	}
	defer store.Close()
	gone, release, err := supervise.OpenLifeline(s.lifelineFD)
	if err != nil {
		return exits(exitError, err)
	}
	defer release()
	cmd, err := s.newWorkerCmd()
	if err != nil {
		return exits(exitError, err)
	}
	code, err := supervise.Run(cmd, supervise.Options{
		Log: n.log, Signals: p.signals, Store: store, Reload: func() { n.reload(store) }, Lifeline: gone,
	})
	if err != nil {
		return exits(exitError, err)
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
	flags := append(s.arguments(), fmt.Sprintf("--%s=%d", guardFlag, supervise.GuardFD),
		fmt.Sprintf("--%s=%d", lifelineFlag, supervise.LifelineFD), fmt.Sprintf("--%s=%t", devFlag, s.dev))
	cmd := exec.Command(program)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if s.command != nil { // its commands inherit the environment, so that stays as it is
		cmd.Args = slices.Concat(cmd.Args, []string{"work", s.command.name}, flags, []string{"--"}, s.command.argv)
	} else {
		cmd.Args = slices.Concat(cmd.Args, []string{"worker"}, flags)
		cmd.Env = footprint.WorkerEnv(os.Environ(), s.debugListen != "")
	}
	return cmd, nil
}

// newWaitPolicy implements --wait-for-etcd: the node waits for an unreachable etcd for as long as patience lasts. With
// endless patience it also waits for an operator to fix any other error.
func newWaitPolicy(cfg lease.Config, patience waitLimit) node.WaitPolicy {
	began := time.Now()
	return func(err error) (bool, error) {
		err = reached(context.Background(), err, cfg)
		exit := new(codedError)
		unreachable := errors.As(err, &exit) && exit.code == exitUnreachable && !errors.Is(err, lease.ErrAlarm)
		return patience == forever || unreachable && time.Since(began) < time.Duration(patience), err
	}
}

// reached gives an error of the first request to etcd its exit code, and says what to do about it.
func reached(ctx context.Context, err error, cfg lease.Config) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return exits(exitError, errors.New("asked to end before etcd answered"))
	case errors.Is(err, lease.ErrAlarm):
		return exits(exitUnreachable, err)
	case errors.Is(err, lease.ErrUnfit), errors.Is(err, cluster.ErrRefused):
		return exits(exitConfig, err)
	}
	return exits(exitUnreachable, fmt.Errorf("etcd can't be reached at %s; name its members with --endpoints, DRM_ENDPOINTS or ETCDCTL_ENDPOINTS: %w",
		strings.Join(cfg.Endpoints, ","), err))
}
