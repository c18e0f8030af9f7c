//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/drm-cluster/drm/measure"
	"github.com/drm-cluster/drm/test/builddir"
)

// wrapper is a program that runs a command under a named lock.
type wrapper struct {
	title   string
	program string
	local   bool                                 // the lock is a file, and etcd is not used
	args    func(endpoint, lock string) []string // the arguments before the command
}

// newCommand prepares the wrapper to run command. It ignores the cluster that the user's shell is set up for.
func (w wrapper) newCommand(ctx context.Context, endpoint, lock string, command ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, w.program, append(w.args(endpoint, lock), command...)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "DRM_") || strings.HasPrefix(v, "ETCDCTL_")
	})
	return cmd
}

// findEtcdWrappers returns drm exec and etcdctl lock, in that order, with the same TTL and otherwise their defaults.
func (s *stage) findEtcdWrappers(ctx context.Context) ([]wrapper, error) {
	etcdctl, err := exec.LookPath("etcdctl")
	if err != nil {
		if etcdctl, err = buildEtcdctl(ctx); err != nil {
			return nil, err
		}
	}
	return []wrapper{
		{title: "drm exec", program: s.Program, args: func(endpoint, lock string) []string {
			return []string{"exec", lock, "--endpoints=" + endpoint, "--ttl=" + s.b.ttl.String(), "--"}
		}},
		{title: "etcdctl lock", program: etcdctl, args: func(endpoint, lock string) []string {
			return []string{"lock", lock, "--endpoints=" + endpoint, fmt.Sprintf("--ttl=%.0f", s.b.ttl.Seconds()), "--"}
		}},
	}, nil
}

// buildEtcdctl builds and caches the etcdctl that matches drm's etcd client. It uses a module of its own, because
// go install refuses the replace directives in etcdctl's go.mod.
func buildEtcdctl(ctx context.Context) (string, error) {
	dir, unlock, err := builddir.Lock("etcdctl-" + version.Version)
	if err != nil {
		return "", err
	}
	defer unlock()
	program := filepath.Join(dir, "etcdctl")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	build := exec.CommandContext(ctx, "sh", "-c", `rm -f go.mod && go mod init build && go get "$0@v$1" && go build -o etcdctl "$0"`,
		"go.etcd.io/etcd/etcdctl/v3", version.Version)
	build.Dir = dir
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build etcdctl, which is not on PATH: %w\n%s", err, out)
	}
	return program, nil
}

// measureExec times "true" under a free lock. The wrappers take turns, so that other load affects both alike.
func measureExec(ctx context.Context, s *stage) ([]row, error) {
	const warmUps, runs = 5, 200
	wrappers, err := s.findEtcdWrappers(ctx)
	if err != nil {
		return nil, err
	}
	var elapsed, used [2][]time.Duration
	for range warmUps + runs {
		for i, w := range wrappers {
			cmd := w.newCommand(ctx, s.Client.Endpoints()[0], "job", "true")
			began := time.Now()
			if out, err := cmd.CombinedOutput(); err != nil {
				return nil, fmt.Errorf("run %s: %w\n%s", w.title, err, out)
			}
			elapsed[i] = append(elapsed[i], time.Since(began))
			used[i] = append(used[i], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		}
	}
	medianRow := func(what string, times []time.Duration) row {
		return count(what, 1, 1000*measure.SpreadOf(times[warmUps:]).P50.Seconds(), "ms")
	}
	drm := medianRow(fmt.Sprintf("drm exec NAME -- true, median of %d", runs), elapsed[0])
	etcdctl := medianRow("  etcdctl lock NAME -- true", elapsed[1]).against(drm)
	return []row{
		drm, medianRow("    processor time", used[0]), etcdctl, medianRow("    processor time", used[1]),
		count("  drm exec / etcdctl lock", 1, etcdctl.Ratio, "").atMost(2),
	}, nil
}
