package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/dev"
	"github.com/drm-cluster/drm/internal/envfile"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/lease"
)

const (
	defaultEndpoints = dev.DefaultEtcdAddress
	// memberPollInterval is how often a node looks at etcd's list of members and at its alarms. Each look costs a few answers
	// from memory, and members may be replaced within seconds by a script.
	memberPollInterval = 3 * time.Second
	// supervisorPollInterval is the same for a supervisor, which needs etcd once, at the end. Where all members are others by then,
	// the node is found out as a lost machine is.
	supervisorPollInterval = time.Minute
)

// etcdSettings are how to reach etcd. All commands that do so are told it alike.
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

// defineFlags adds the flags of etcd, but for --env-file, which means more to a node.
func (s *etcdSettings) defineFlags(f *pflag.FlagSet) {
	s.defineConnectionFlags(f)
	f.StringVar(&s.prefix, "prefix", "/drm/", "of all keys of the cluster in etcd")
}

// defineConnectionFlags adds the flags that say how to reach etcd, whatever is done there.
func (s *etcdSettings) defineConnectionFlags(f *pflag.FlagSet) {
	s.flags, s.endpoints = f, listFlag{defaultEndpoints}
	f.Var(&s.endpoints, "endpoints", "etcd's members, host:port or URLs with commas between them")
	f.StringVar(&s.cacert, "cacert", "", "file of the authorities that etcd's certificate is checked against")
	f.StringVar(&s.cert, "cert", "", "file of the client certificate for etcd")
	f.StringVar(&s.key, "key", "", "file of the client certificate's key")
	f.StringVar(&s.user, "user", "", "etcd user, as name or name:password")
	f.StringVar(&s.password, "password", "", "password of the etcd user; others can read a command line, so better a variable or --env-file")
	f.BoolVar(&s.insecureSkipTLSVerify, "insecure-skip-tls-verify", false, "accept any certificate from etcd")
}

// etcdConfig is how to reach etcd: etcdctl's variables, those of the env file included, and what flags say instead.
func (s *etcdSettings) etcdConfig(log *slog.Logger) (lease.Config, error) {
	var file map[string]string
	if s.envFile != "" {
		var err error
		if file, err = envfile.Read(s.envFile); err != nil {
			return lease.Config{}, fmt.Errorf("read --env-file: %w", err)
		}
	}
	cfg, err := lease.FromEnv(func(name string) (string, bool) {
		value := cmp.Or(s.env[name], file[name])
		return value, value != ""
	})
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
	s.applyUserFlags(&cfg)
	if s.flags.Changed("insecure-skip-tls-verify") {
		cfg.InsecureSkipVerify = s.insecureSkipTLSVerify
	}
	cfg.Prefix, cfg.Log = s.prefix, log
	return cfg, cfg.Validate()
}

// applyUserFlags takes user and password from the flags; the user may bring its password along, as with etcdctl.
func (s *etcdSettings) applyUserFlags(cfg *lease.Config) {
	if s.flags.Changed("user") {
		name, password, both := strings.Cut(s.user, ":")
		cfg.User = name
		if both {
			cfg.Password = password
		}
	}
	if s.flags.Changed("password") {
		cfg.Password = s.password
	}
}

// newWaitPolicy implements --wait-for-etcd: the node waits for an unreachable etcd for as long as patience lasts. With
// endless patience it also waits for an operator to fix any other error.
func newWaitPolicy(cfg lease.Config, maxWait waitLimit) node.WaitPolicy {
	began := time.Now()
	return func(err error) (bool, error) {
		err = classifyConnectError(context.Background(), err, cfg)
		exit := new(codedError)
		unreachable := errors.As(err, &exit) && exit.code == exitUnreachable && !errors.Is(err, lease.ErrAlarm)
		return maxWait == forever || unreachable && time.Since(began) < time.Duration(maxWait), err
	}
}

// classifyConnectError gives an error of the first request to etcd its exit code, and says what to do about it.
func classifyConnectError(ctx context.Context, err error, cfg lease.Config) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return withExitCode(exitError, errors.New("asked to end before etcd answered"))
	case errors.Is(err, lease.ErrAlarm):
		return withExitCode(exitUnreachable, err)
	case errors.Is(err, lease.ErrUnfit), errors.Is(err, cluster.ErrRefused):
		return withExitCode(exitConfig, err)
	}
	return withExitCode(exitUnreachable, fmt.Errorf("etcd can't be reached at %s; name its members with --endpoints, DRM_ENDPOINTS or ETCDCTL_ENDPOINTS: %w",
		strings.Join(cfg.Endpoints, ","), err))
}
