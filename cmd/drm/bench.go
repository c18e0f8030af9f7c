package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/dev"
	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/logs"
)

const (
	maxBenchNodes     = 100
	maxBenchResources = 1_000_000
)

// benchCommand holds the flags of drm bench, which measures the user's own etcd.
type benchCommand struct {
	*operator
	diagnose.Bench
	scratch string
	auth    bool
}

func newBench(p process) *cobra.Command {
	b := &benchCommand{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark claims and failover on an etcd, and check the TTL",
		Long: "Measure how fast nodes can claim resources and fail over on your etcd, and check that the TTL is\n" +
			"long enough for its latency.\n\n" +
			"The nodes run inside this process, under a random key prefix, and don't touch existing keys. The\n" +
			"benchmark's keys are removed at the end, also after an interrupt. If this process is killed, their\n" +
			"leases expire within 6m.\n\n" +
			"The benchmark loads etcd for several seconds. In production, run it off-peak or lower --resources.",
		Example: "  drm bench --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 --ttl 5s",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := b.validate(); err != nil {
				return withExitCode(exitConfig, err)
			}
			b.Progress = func(step string) { fmt.Fprintf(p.stderr, "drm bench: %s …\n", step) }
			if b.auth {
				return withExitCode(exitError, b.runInterruptible(b.compareAuth))
			}
			return b.runBench()
		},
	}
	f := cmd.Flags()
	b.defineConnectionFlags(f)
	f.StringVar(&b.envFile, envFileFlag, "", "file with DRM_ and ETCDCTL_ variables")
	b.defineOutputFlag(f)
	f.IntVar(&b.Nodes, "nodes", 3, "number of nodes")
	f.IntVar(&b.Resources, "resources", 10_000, "number of resources")
	f.DurationVar(&b.TTL, "ttl", node.DefaultTTL, "lease TTL to evaluate, as in drm run --ttl")
	f.StringVar(&b.scratch, "scratch", "", "empty key prefix to run under (default: /drm-bench- with a random suffix)")
	f.BoolVar(&b.auth, "auth", false, "measure the overhead of authentication instead, on temporary local etcd servers")
	return cmd
}

// validate checks the ranges of the flags.
func (b *benchCommand) validate() error {
	switch {
	case b.Nodes < 2 || b.Nodes > maxBenchNodes:
		return fmt.Errorf("--nodes is %d; it must be from 2 to %d, so that one can crash and the others take over", b.Nodes, maxBenchNodes)
	case b.Resources < 1 || b.Resources > maxBenchResources:
		return fmt.Errorf("--resources is %d; it must be from 1 to %d", b.Resources, maxBenchResources)
	case b.TTL <= 0 || b.TTL > time.Hour:
		return fmt.Errorf("--ttl is %v; it must be positive and at most 1h", b.TTL)
	}
	return nil
}

// runBench runs the benchmark under a scratch prefix and prints the result. A signal interrupts it.
func (b *benchCommand) runBench() error {
	log := slog.New(logs.New(b.stderr, "text", slog.LevelError)) // the result includes the warnings that matter
	cfg, err := b.etcdConfig(log)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	random := make([]byte, 4)
	_, _ = rand.Read(random) // never returns an error
	cfg.Prefix = cmp.Or(b.scratch, "/drm-bench-"+hex.EncodeToString(random)+"/")
	return b.runInterruptible(func(ctx context.Context) error {
		figures, err := b.Run(ctx, cfg)
		switch {
		case errors.As(err, &diagnose.CheckError{}):
			return b.suggestScratch(classifyConnectError(ctx, err, cfg))
		case errors.As(err, &diagnose.ConfigError{}):
			return withExitCode(exitConfig, err)
		case err == nil:
			err = b.printFigures(figures)
		}
		return withExitCode(exitError, err)
	})
}

// suggestScratch adds a hint about --scratch to err if etcd denied access to the default prefix.
func (b *benchCommand) suggestScratch(err error) error {
	var coded *codedError
	if errors.Is(err, cluster.ErrRefused) && errors.As(err, &coded) && b.scratch == "" {
		coded.err = fmt.Errorf("%w; or set --scratch to a prefix that the user can write", coded.err)
	}
	return err
}

// printFigures prints the benchmark's result as JSON, or as tables followed by the verdict on the TTL.
func (b *benchCommand) printFigures(r *diagnose.BenchResult) error {
	if b.output == "json" {
		return b.print(r, nil)
	}
	figure := func(v float64) string { return fmt.Sprintf("%.*f", decimalPlaces(v), v) }
	rows := [][]string{
		{"puts, etcd's own client", figure(r.PutsPerSecond) + "/s"},
		{fmt.Sprintf("claims, %d nodes", r.Nodes), fmt.Sprintf("%s/s, %s per put", figure(r.ClaimsPerSecond), figure(r.ClaimsPerSecond/r.PutsPerSecond))},
		{"takeover from a crashed node", fmt.Sprintf("%s in %s ms", terminal.Count(r.TakenOver, "resource"), figure(r.TakeoverMS))},
		{"bids lost", fmt.Sprint(r.BidsLost)},
		{"held twice", fmt.Sprint(r.HeldTwice)},
		{"terms lost", fmt.Sprint(r.TermsLost)},
		{"etcd's election timeout", fmt.Sprintf("%.1f s at most, from its minimum TTL of %g s", r.ElectionTimeout, r.LeastTTL)},
	}
	times := [][]string{{"MILLISECONDS", "P50", "P99", "MAX"}}
	for _, line := range []struct {
		what string
		diagnose.Spread
	}{
		{"linearizable read", r.ReadMS},
		{"put, including fsync", r.PutMS},
		{"renewal", r.RenewalMS},
		{"renewal under load", r.BusyRenewalMS},
	} {
		times = append(times, []string{line.what, figure(line.P50), figure(line.P99), figure(line.Max)})
	}
	for _, w := range r.Warnings {
		fmt.Fprintf(b.stderr, "drm: %s\n", terminal.Sanitize(w))
	}
	_, err := fmt.Fprintf(b.stdout, "%s\n%s\n%s\n", b.formatTable(rows), b.formatTable(times), r.TTL.Message)
	return err
}

// decimalPlaces returns the number of decimals that gives v about three significant digits.
func decimalPlaces(v float64) int {
	switch {
	case v >= 100:
		return 0
	case v >= 10:
		return 1
	}
	return 2
}

// compareAuth measures and prints the overhead of etcd authentication.
func (b *benchCommand) compareAuth(ctx context.Context) error {
	c, err := b.CompareAuth(ctx)
	if err != nil {
		return err
	}
	row := func(what string, without, with, ratio float64) []string {
		return []string{what, fmt.Sprintf("%.0f ms", without), fmt.Sprintf("%.0f ms", with), fmt.Sprintf("%.2f", ratio)}
	}
	return b.print(c, [][]string{
		{fmt.Sprintf("%d NODES, %d RESOURCES, %d TIMES", c.Nodes, c.Resources, diagnose.AuthRounds), "NO AUTHENTICATION", "A ROLE ON THE PREFIX", "RATIO"},
		row("all claimed", c.Without.ClaimsMS, c.With.ClaimsMS, c.Claims),
		row("taken over from a crashed node", c.Without.TakeoverMS, c.With.TakeoverMS, c.Takeover),
		row("etcd's CPU time for the takeover", c.Without.ProcessorMS, c.With.ProcessorMS, c.Processor),
	})
}

// newEtcd returns the hidden command that "drm bench --auth" starts to get a temporary etcd.
func newEtcd(p process) *cobra.Command {
	return &cobra.Command{
		Use:    "etcd",
		Short:  "Run a temporary etcd for drm bench --auth",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE:   func(*cobra.Command, []string) error { return withExitCode(exitError, dev.ServeEtcd(p.stdin, p.stdout)) },
	}
}
