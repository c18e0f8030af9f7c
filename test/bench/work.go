//go:build linux

package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// Each worker prints lines that begin with the name of its resource. It counts as running from its first line on.
const (
	pythonWorker = `
import json, os, sys, time
r = json.load(sys.stdin)
n = (r["saved"] or {}).get("n", 0)
while True:
    n += 1
    print(r["id"], n, flush=True)
    with open(os.environ["DRM_SAVE"], "w") as f:
        json.dump({"n": n}, f)
    time.sleep(1)
`
	shellWorker = `read -r resource; echo "$DRM_RESOURCE"; exec sleep 600`
)

func measurePythonWork(ctx context.Context, s *stage) ([]row, error) {
	// python3 may be a version manager's script, whose cost would hide that of drm.
	python, err := exec.CommandContext(ctx, "python3", "-c", "import sys; print(sys.executable)").Output()
	if err != nil {
		return nil, fmt.Errorf("find python3: %w", err)
	}
	// -S skips the start-up hooks of installed packages, which would also hide drm's cost. -I ignores variables such as
	// PYTHONUNBUFFERED.
	return s.measureWork(ctx, "Python", strings.TrimSpace(string(python)), "-I", "-S", "-c", pythonWorker)
}

func measureShellWork(ctx context.Context, s *stage) ([]row, error) {
	return s.measureWork(ctx, "sh", "sh", "-c", shellWorker)
}

// measureWork compares the failover of drm work with starting as many processes without drm.
func (s *stage) measureWork(ctx context.Context, language string, command ...string) ([]row, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*waitTimeout)
	defer cancel()
	starting, killing, err := timePlainProcesses(ctx, s.n, command)
	if err != nil {
		return nil, err
	}
	failover, err := s.timeWorkFailover(ctx, command)
	if err != nil {
		return nil, err
	}
	drm := secondsRow("kill -9 of drm work's worker → all its "+language+" processes run on another node", s.n, failover)
	plain := secondsRow("  a plain loop starts as many", s.n, starting).baselineOf(drm)
	return []row{
		drm, plain, secondsRow("  killing those, not part of the baseline", s.n, killing),
		valueRow("  kill -9 / plain start", s.n, plain.Ratio, "").atMost(1.5),
	}, nil
}

// timeWorkFailover kills the worker of a node that holds all resources, and waits until a second node runs them.
func (s *stage) timeWorkFailover(ctx context.Context, command []string) (time.Duration, error) {
	specs := map[string]string{}
	for i := range s.n {
		specs[cluster.ResourcePath(cluster.Key{Kind: "job", ID: fmt.Sprintf("r%d", i)})] = "{}"
	}
	if err := s.PutAll(ctx, specs); err != nil {
		return 0, err
	}
	before, after := newStartCounter(s.n), newStartCounter(s.n)
	defer before.close()
	defer after.close()
	victim, err := s.startWorkNode(ctx, "n1", before.output, command)
	if err != nil {
		return 0, err
	}
	if err := before.wait(ctx); err != nil {
		return 0, fmt.Errorf("%w\n%s", err, victim.Tail())
	}
	successor, err := s.startWorkNode(ctx, "n2", after.output, command)
	if err != nil {
		return 0, err
	}
	if err := s.settle(ctx); err != nil {
		return 0, err
	}
	held, err := s.CountClaims(ctx)
	if err != nil {
		return 0, err
	}
	if held[victim.ID] != s.n {
		return 0, fmt.Errorf("resources moved before the kill: %v\n%s", held, victim.Tail())
	}
	began := time.Now()
	victim.Worker.Kill()
	if err := after.wait(ctx); err != nil {
		return 0, fmt.Errorf("%w\n%s", err, successor.Tail())
	}
	return time.Since(began), nil
}

// startWorkNode starts a drm work that has room for all resources and hands none off.
func (s *stage) startWorkNode(ctx context.Context, id string, stdout *os.File, command []string) (*fleet.Node, error) {
	s.Prepare = func(_ string, cmd *exec.Cmd) { cmd.Stdout = stdout }
	node, err := s.LaunchWork(id, "job", command, "--listen=127.0.0.1:0", "--balance=off", fmt.Sprintf("--capacity=%d", s.n))
	if err != nil {
		return nil, err
	}
	return node, node.Ready(ctx)
}

// timePlainProcesses starts n workers without waiting for any, and kills them once all run. They save to /dev/null.
func timePlainProcesses(ctx context.Context, n int, command []string) (starting, killing time.Duration, err error) {
	counter := newStartCounter(n)
	defer counter.close()
	ctx, kill := context.WithCancel(ctx)
	var started []*exec.Cmd
	defer func() {
		began := time.Now()
		kill()
		for _, cmd := range started {
			_ = cmd.Wait()
		}
		killing = time.Since(began)
	}()
	began := time.Now()
	for i := range n {
		cmd := exec.CommandContext(ctx, command[0], command[1:]...)
		cmd.Env = append(os.Environ(), fmt.Sprintf("DRM_RESOURCE=job/r%d", i), "DRM_SAVE="+os.DevNull)
		cmd.Stdin = strings.NewReader(fmt.Sprintf(`{"id": "r%d", "epoch": "1", "spec": {}, "saved": null}`, i))
		cmd.Stdout, cmd.Stderr = counter.output, os.Stderr
		if err := cmd.Start(); err != nil {
			return 0, 0, fmt.Errorf("start worker: %w", err)
		}
		started = append(started, cmd)
	}
	err = counter.wait(ctx)
	return time.Since(began), 0, err
}

// startCounter counts the resources whose workers have printed a line to output.
type startCounter struct {
	output   *os.File
	complete chan struct{}
}

func newStartCounter(want int) *startCounter {
	r, w, err := os.Pipe()
	exitOnError(err)
	c := &startCounter{output: w, complete: make(chan struct{})}
	go func() { // ends with the last worker, which would fail on a closed pipe
		defer r.Close()
		seen := map[string]bool{}
		for lines := bufio.NewScanner(r); len(seen) < want; {
			if !lines.Scan() {
				return
			}
			resource, _, _ := strings.Cut(lines.Text(), " ")
			seen[resource] = true
		}
		close(c.complete)
		_, _ = io.Copy(io.Discard, r)
	}()
	return c
}

func (c *startCounter) wait(ctx context.Context) error {
	select {
	case <-c.complete:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for all workers to start: %w", context.Cause(ctx))
	}
}

func (c *startCounter) close() { _ = c.output.Close() }
