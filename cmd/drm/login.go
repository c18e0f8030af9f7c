package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// loginSource is where etcd's user and password come from. It is immutable, because the store reads it again from any
// goroutine when etcd refuses the login.
type loginSource struct {
	typed   map[string]string // the flags on the command line
	env     map[string]string
	envFile string
}

func (s *etcdSettings) newLoginSource() loginSource {
	typed := map[string]string{}
	s.flags.Visit(func(f *pflag.Flag) { typed[f.Name] = f.Value.String() })
	return loginSource{typed, s.env, s.envFile}
}

// readConfig returns the configuration from etcdctl's variables in the environment and the env file, with --user and
// --password applied. As in etcdctl, --user may be name:password.
func (s loginSource) readConfig() (lease.Config, error) {
	var file map[string]string
	if s.envFile != "" {
		var err error
		if file, _, err = parseEnvFile(s.envFile); err != nil {
			return lease.Config{}, fmt.Errorf("read --env-file: %w", err)
		}
	}
	lookUpVariable := func(name string) (string, bool) {
		value := cmp.Or(s.env[name], file[name])
		return value, value != ""
	}
	lookUpFlag := func(name string) (string, bool) {
		if value, ok := s.typed[name]; ok {
			return value, true
		}
		return lookUpVariable(envName(name))
	}
	cfg, err := lease.FromEnv(lookUpVariable)
	if user, ok := lookUpFlag("user"); ok {
		name, password, both := strings.Cut(user, ":")
		if cfg.User = name; both {
			cfg.Password = password
		}
	}
	if password, ok := lookUpFlag("password"); ok {
		cfg.Password = password
	}
	return cfg, err
}

// readLogin is a lease.Config.RereadLogin.
func (s loginSource) readLogin() (user, password string, err error) {
	cfg, err := s.readConfig()
	return cfg.User, cfg.Password, err
}

// maxRefusedLogin is how long a process without a port outlasts a refused login. It leaves time to update the env file
// after etcd's password.
const maxRefusedLogin = 20 * time.Second

// awaitRefusedLogin returns an error once trouble, which is lease.Store.Trouble, has reported a refused login for
// maxRefusedLogin. It returns nil when ctx ends.
//
// A process without a port then exits, because nothing else would show that it does no work, and a restart reads the
// environment again.
func awaitRefusedLogin(ctx context.Context, trouble func() error) error {
	for acceptedAt := time.Now(); times.Sleep(ctx, time.Second) == nil; {
		if err := trouble(); !errors.Is(err, rpctypes.ErrAuthFailed) {
			acceptedAt = time.Now()
		} else if time.Since(acceptedAt) >= maxRefusedLogin {
			return withExitCode(exitUnreachable, fmt.Errorf("exiting after %v, so that a restart reads the settings again: %w", maxRefusedLogin, err))
		}
	}
	return nil
}
