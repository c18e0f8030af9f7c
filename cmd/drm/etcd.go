package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/dev"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

const (
	defaultEndpoints = dev.DefaultEtcdAddress
	// memberPollInterval is how often a node polls etcd's member list and alarms. A poll is cheap, because etcd serves
	// it from memory, and a script may replace members within seconds.
	memberPollInterval = 3 * time.Second
	// supervisorPollInterval replaces memberPollInterval in a supervisor, which needs etcd only when its worker exits.
	// If all members have been replaced since the last poll, the node fails over like a lost machine.
	supervisorPollInterval = time.Minute
)

// etcdSettings holds the etcd connection flags, which are the same for all commands.
type etcdSettings struct {
	endpoints             listFlag
	prefix                string
	cacert, cert, key     string
	user, password        string
	insecureSkipTLSVerify bool
	envFile               string
	flags                 *pflag.FlagSet
	env                   map[string]string
}

// defineFlags adds the connection flags and --prefix. Callers add --env-file, whose help differs between commands.
func (s *etcdSettings) defineFlags(f *pflag.FlagSet) {
	s.defineConnectionFlags(f)
	f.StringVar(&s.prefix, "prefix", "/drm/", "etcd key prefix of the cluster")
}

// defineConnectionFlags adds the flags for etcd's endpoints, TLS and authentication.
func (s *etcdSettings) defineConnectionFlags(f *pflag.FlagSet) {
	s.flags, s.endpoints = f, listFlag{defaultEndpoints}
	f.Var(&s.endpoints, "endpoints", "etcd endpoints, as comma-separated host:port pairs or URLs")
	f.StringVar(&s.cacert, "cacert", "", "CA file for verifying etcd's certificate")
	f.StringVar(&s.cert, "cert", "", "client certificate file for etcd")
	f.StringVar(&s.key, "key", "", "private key file for --cert")
	f.StringVar(&s.user, "user", "", "etcd user, as name or name:password")
	f.StringVar(&s.password, "password", "", "etcd password; prefer DRM_PASSWORD or --env-file, since other users can read command lines")
	f.BoolVar(&s.insecureSkipTLSVerify, "insecure-skip-tls-verify", false, "skip verification of etcd's certificate (insecure)")
}

// etcdConfig returns the validated etcd configuration. It starts from etcdctl's variables in the environment and the
// env file, and overrides them with the flags that are set.
func (s *etcdSettings) etcdConfig(log *slog.Logger) (lease.Config, error) {
	source := s.newLoginSource()
	cfg, err := source.readConfig()
	if err != nil {
		return cfg, err
	}
	if len(cfg.Endpoints) == 0 || s.flags.Changed("endpoints") {
		cfg.Endpoints = s.endpoints
	}
	override := func(flag string, field *string, value string) {
		if s.flags.Changed(flag) {
			*field = value
		}
	}
	override("cacert", &cfg.CACert, s.cacert)
	override("cert", &cfg.Cert, s.cert)
	override("key", &cfg.Key, s.key)
	if s.flags.Changed("insecure-skip-tls-verify") {
		cfg.InsecureSkipVerify = s.insecureSkipTLSVerify
	}
	cfg.Prefix, cfg.Log, cfg.RereadLogin = s.prefix, log, source.readLogin
	return cfg, cfg.Validate()
}

// newWaitPolicy implements --wait-for-etcd: the node waits up to maxWait for an unreachable etcd. If maxWait is
// forever, it also waits for an operator to fix any other error.
func newWaitPolicy(cfg lease.Config, maxWait waitLimit) node.WaitPolicy {
	began := time.Now()
	return func(err error) (bool, error) {
		err = classifyConnectError(context.Background(), err, cfg)
		exit := new(codedError)
		unreachable := errors.As(err, &exit) && exit.code == exitUnreachable && !errors.Is(err, lease.ErrAlarm)
		return maxWait == forever || unreachable && time.Since(began) < time.Duration(maxWait), err
	}
}

// classifyConnectError gives the error of the first etcd request an exit code. If etcd is unreachable, it adds how to
// set the endpoints.
func classifyConnectError(ctx context.Context, err error, cfg lease.Config) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return withExitCode(exitError, errors.New("interrupted before etcd responded"))
	case errors.Is(err, lease.ErrAlarm), errors.Is(err, certs.ErrRefused), errors.Is(err, lease.ErrClustersDiffer): // etcd has responded
		return withExitCode(exitUnreachable, err)
	case errors.Is(err, lease.ErrUnfit), errors.Is(err, cluster.ErrRefused):
		return withExitCode(exitConfig, err)
	}
	return withExitCode(exitUnreachable, fmt.Errorf("etcd can't be reached at %s (set with --endpoints, DRM_ENDPOINTS or ETCDCTL_ENDPOINTS): %w",
		strings.Join(cfg.Endpoints, ","), err))
}
