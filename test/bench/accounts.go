//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/internal/testing/provider"
)

const (
	// providerOutage is how long the provider refuses the accounts.
	providerOutage = time.Minute
)

// traffic is what a connected account does.
type traffic struct{ messagePeriod, pingInterval time.Duration }

var (
	usualTraffic = traffic{time.Minute, 20 * time.Second}
	// With usualTraffic, 100,000 accounts, their providers and etcd would need nearly two cores before any other
	// starts.
	lightTraffic = traffic{10 * time.Minute, 200 * time.Second}
)

// measureAccounts times the cold start of s.n linked accounts and the failover of a third, each beside a plain client.
func measureAccounts(ctx context.Context, s *stage) ([]row, error) {
	a, err := startAccountStage(ctx, s, nodes, accountSetup{traffic: usualTraffic, chain: provider.RSA})
	if err != nil {
		return nil, err
	}
	defer a.closeProviders()
	plainStart, err := a.timePlainClients(ctx, s.n, nodes, true)
	if err != nil {
		return nil, err
	}
	plainFailover, err := a.timePlainClients(ctx, s.n/nodes, nodes-1, false)
	if err != nil {
		return nil, err
	}
	cold, err := a.addAccounts(ctx, s.n)
	if err != nil {
		return nil, err
	}
	each, err := a.measureMemoryEach(ctx)
	if err != nil {
		return nil, err
	}
	moved, failover, err := a.killNode(ctx)
	if err != nil {
		return nil, err
	}
	rows := compareWithPlain("linked accounts, cold start → all connected", s.n, cold, plainStart)
	rows = append(rows, compareWithPlain(fmt.Sprintf("kill -9 of a worker → its %d accounts connected", moved), s.n, failover, plainFailover)...)
	faults, err := a.countFaults(ctx)
	return append(append(rows, valueRow("memory per connected account", s.n, each/(1<<10), "KiB")), faults...), err
}

func compareWithPlain(what string, n int, took, plain time.Duration) []row {
	drm := secondsRow(what, n, took)
	baseline := secondsRow("  a plain client", n, plain).baselineOf(drm)
	return []row{drm, baseline, valueRow("  drm / the plain client", n, baseline.Ratio, "")}
}

// measureAccountGrowth links a tenth of s.n accounts, and then the rest. It compares the nodes' CPU time until they are
// connected, and their memory afterwards, for each account.
func measureAccountGrowth(ctx context.Context, s *stage) ([]row, error) {
	a, err := startAccountStage(ctx, s, countNodesFor(s.n), accountSetup{traffic: usualTraffic, chain: provider.RSA})
	if err != nil {
		return nil, err
	}
	defer a.closeProviders()
	var rows []row
	var used time.Duration
	for _, n := range []int{s.n / 10, s.n} {
		before := a.sumWorkerCPUTime()
		if _, err := a.addAccounts(ctx, n); err != nil {
			return nil, err
		}
		used += a.sumWorkerCPUTime() - before
		each, err := a.measureMemoryEach(ctx)
		if err != nil {
			return nil, err
		}
		rows = append(rows, valueRow("CPU time per account until all are connected", n, used.Seconds()*1000/float64(n), "ms"),
			valueRow("memory per connected account", n, each/(1<<10), "KiB"))
	}
	faults, err := a.countFaults(ctx)
	return append(append(rows,
		valueRow("CPU time per account / that of a tenth as many", s.n, rows[2].Value/rows[0].Value, "").atMost(1.3),
		valueRow("memory per account / that of a tenth as many", s.n, rows[3].Value/rows[1].Value, "").atMost(1.3)), faults...), err
}

// measureAccountOutage starts s.n accounts, kills a node, and takes the provider down for providerOutage.
func measureAccountOutage(ctx context.Context, s *stage) ([]row, error) {
	a, err := startAccountStage(ctx, s, countNodesFor(s.n)+1, accountSetup{traffic: lightTraffic, chain: provider.RSA})
	if err != nil {
		return nil, err
	}
	defer a.closeProviders()
	cold, err := a.addAccounts(ctx, s.n)
	if err != nil {
		return nil, err
	}
	moved, failover, err := a.killNode(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := a.countFaults(ctx)
	if err != nil {
		return nil, err
	}
	rows = append([]row{
		secondsRow("linked accounts, cold start → all connected", s.n, cold),
		secondsRow(fmt.Sprintf("kill -9 of a worker → its %d accounts connected", moved), s.n, failover),
	}, rows...)
	before, recovery, err := a.playOutage(ctx)
	if err != nil {
		return nil, err
	}
	after, err := a.readCounts(ctx)
	return append(rows,
		secondsRow("end of the provider's outage → all connected", s.n, recovery),
		valueRow("  handshakes for each account", s.n, float64(after.handshakes-before.handshakes)/float64(s.n), "").atMost(1.2),
		valueRow("  refresh tokens lost", s.n, float64(after.spent), "").exactly(0),
		valueRow("  leases lost", s.n, float64(a.countLogLines(leaseLossLine)), "").exactly(0)), err
}

// countNodesFor returns how many nodes hold n accounts within the usual limit of open files.
func countNodesFor(n int) int { return max(nodes, (n+maxPerProcess-1)/maxPerProcess) }
