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
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

const (
	nodes = 3
	// waitTimeout bounds each wait.
	waitTimeout = 2 * time.Minute
)

// bench holds what all parts share: the options and a build of drm. Its etcd belongs to the part being measured.
type bench struct {
	options
	dir            string
	program        string
	earlierProgram string // built from the commit that -beside names
	peerDir        string // has the peers that installPeers built
	etcd           []*helper
	client         *clientv3.Client
	stageCount     int
}

// newBench builds drm, and the -beside commit if set, in a temporary directory. The caller must call close.
func newBench(o options) (*bench, error) {
	if err := os.Setenv("CGO_ENABLED", "0"); err != nil { // measure drm as it is released
		return nil, fmt.Errorf("prepare: %w", err)
	}
	dir, err := os.MkdirTemp("", "drm-bench-")
	if err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	b := &bench{options: o, dir: dir}
	b.program, err = fleet.Build(dir)
	if err == nil && o.beside != "" {
		b.earlierProgram, err = buildEarlier(o.beside, dir)
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return b, nil
}

func (b *bench) close() error {
	return os.RemoveAll(b.dir)
}

// etcdCPUTime returns the CPU time that all etcd members have used so far.
func (b *bench) etcdCPUTime() (all time.Duration) {
	for _, member := range b.etcd {
		all += fleet.CPUTime(member.cmd.Process.Pid)
	}
	return all
}

// measure runs one part on a new cluster and a new etcd. Otherwise the history and the expiring leases of the previous
// part would distort it.
func (b *bench) measure(ctx context.Context, p part, n int) (rows []row, err error) {
	if p.scenarios != nil {
		return b.measureScenarios(ctx, p, n)
	}
	dir := filepath.Join(b.dir, "etcd")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, fmt.Errorf("prepare: %w", err)
	}
	defer os.RemoveAll(dir)
	b.etcd, b.client, err = startEtcd(dir, max(1, p.members))
	if err != nil {
		return nil, err
	}
	defer closeEtcd(b.etcd, b.client)
	switch {
	case p.inProcess != nil:
		return b.measureInProcess(ctx, p, n)
	case p.webhooks != nil:
		return b.measureWebhooks(ctx, p, n)
	}
	return b.measureFleet(ctx, p, n)
}

// measureScenarios runs the scenarios of p concurrently, and returns their rows in order.
func (b *bench) measureScenarios(ctx context.Context, p part, n int) ([]row, error) {
	rows, errs := make([][]row, len(p.scenarios)), make([]error, len(p.scenarios))
	var running sync.WaitGroup
	for i, scenario := range p.scenarios {
		running.Go(func() {
			own := *b
			own.dir, errs[i] = os.MkdirTemp(b.dir, p.name)
			if errs[i] == nil {
				rows[i], errs[i] = own.measure(ctx, part{name: "  " + p.name, fleet: scenario, members: p.members}, n)
			}
		})
	}
	running.Wait()
	return slices.Concat(rows...), errors.Join(errs...)
}

// buildEarlier builds drm at the given commit, in a new directory under below.
func buildEarlier(commit, below string) (program string, err error) {
	dir, err := os.MkdirTemp(below, "earlier")
	if err != nil {
		return "", fmt.Errorf("prepare: %w", err)
	}
	return fleet.BuildOf(commit, dir)
}

// hasConnectionField reports whether a build accepts "connection" in a webhook's spec. A build without the field always
// reuses connections.
func hasConnectionField(ctx context.Context, program string) bool {
	return acceptsSpec(ctx, program, "webhook", `{"url": "https://example.com/", "topics": ["t"], "connection": "reuse"}`)
}

// acceptsSpec reports whether a build finds spec valid.
func acceptsSpec(ctx context.Context, program, kind, spec string) bool {
	validate := exec.CommandContext(ctx, program, "validate", "--kind", kind, "-")
	validate.Stdin = strings.NewReader(spec)
	return validate.Run() == nil
}

// measureBothBuilds measures a part with the -beside build, if there is one, and then with the current build. It skips
// the earlier build for in-process parts, and if that build lacks the part's subcommand.
func (b *bench) measureBothBuilds(ctx context.Context, p part, n int) ([]row, error) {
	if b.earlierProgram == "" || p.inProcess != nil || p.command != "" && exec.CommandContext(ctx, b.earlierProgram, p.command, "--help").Run() != nil {
		return b.measure(ctx, p, n)
	}
	own := b.program
	b.program = b.earlierProgram
	before, err := b.measure(ctx, p, n)
	b.program = own
	if err != nil {
		return nil, fmt.Errorf("of %s: %w", b.beside, err)
	}
	rows, err := b.measure(ctx, p, n)
	for i := range min(len(rows), len(before)) {
		rows[i] = rows[i].withEarlier(before[i].Value)
	}
	return rows, err
}

// measureRounds measures a part p.rounds times, and returns one row for each figure.
func (b *bench) measureRounds(ctx context.Context, p part, n int) ([]row, error) {
	if p.workload != nil {
		return b.measureWorkload(ctx, p, n)
	}
	var rounds [][]row
	for range max(1, p.rounds) {
		rows, err := b.measureBothBuilds(ctx, p, n)
		if err != nil {
			return nil, err
		}
		rounds = append(rounds, rows)
	}
	return medianRows(rounds), nil
}

// medianRows returns one row for each figure. All rounds must list the figures in the same order.
func medianRows(rounds [][]row) []row {
	var figures [][]row
	for _, rows := range rounds {
		for i, r := range rows {
			if i == len(figures) {
				figures = append(figures, nil)
			}
			figures[i] = append(figures[i], r)
		}
	}
	var rows []row
	for _, figure := range figures {
		rows = append(rows, medianRow(figure))
	}
	return rows
}

// medianRow returns the median of a figure's rounds. If a round misses an exact goal, it returns that round instead.
func medianRow(rounds []row) row {
	var values, ratios, earlier []float64
	for _, r := range rounds {
		if r.Sense == "=" && !r.met() {
			return r
		}
		values, ratios = append(values, r.Value), append(ratios, r.Ratio)
		if r.Earlier != nil {
			earlier = append(earlier, *r.Earlier)
		}
	}
	r := rounds[0]
	r.Value, r.Ratio = median(values), median(ratios)
	if least, most := slices.Min(values), slices.Max(values); least != most {
		r.Range = []float64{least, most}
	}
	if earlier != nil {
		r.Earlier = new(median(earlier))
	}
	return r
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
