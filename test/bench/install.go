//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/postgrestest"
)

// installPeers builds the peers of the named parts, and returns their directory, which is kept for later runs. It first
// checks that the programs they need are installed.
func installPeers(ctx context.Context, names []string) (string, error) {
	needed := map[*peer]bool{}
	for _, p := range parts {
		if p.workload == nil || !slices.Contains(names, p.name) {
			continue
		}
		if err := p.workload.checkPrograms(); err != nil {
			return "", fmt.Errorf("part %s: %w", p.name, err)
		}
		for _, peer := range p.workload.peers {
			needed[peer] = true
		}
	}
	root, err := builddir.Root()
	if err != nil {
		return "", err
	}
	dir, unlock, err := builddir.Lock("bench-peers")
	if err != nil {
		return "", err
	}
	defer unlock()
	for p := range needed {
		fmt.Fprintf(os.Stderr, "preparing %s\n", p.name)
		target := filepath.Join(dir, p.dir)
		cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", target, ".")
		if p == nodeScript { // a copy keeps node_modules out of the repository
			cmd = exec.CommandContext(ctx, "sh", "-c", `cp -R . "$0" && cd "$0" && npm install --ignore-scripts --no-audit`, target)
		}
		cmd.Dir = filepath.Join(root, "test", "bench", "peers", p.dir)
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("prepare %s: %w\n%s", p.name, err, out)
		}
	}
	return dir, nil
}

// checkPrograms returns an error for each missing program that the workload needs.
func (w *workload) checkPrograms() (err error) {
	if slices.Contains(w.peers, river) {
		_, err = postgrestest.FindPrograms()
	}
	if slices.Contains(w.peers, nodeScript) {
		err = errors.Join(err, checkProgram("node"), checkProgram("npm"))
	}
	if w.toRedis {
		err = errors.Join(err, checkProgram("redis-server"))
	}
	return err
}

func checkProgram(name string) error {
	if _, err := exec.LookPath(name); err != nil {
		return fmt.Errorf("%s is not on PATH; install it, or choose other parts with -only", name)
	}
	return nil
}
