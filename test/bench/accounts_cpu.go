//go:build linux

package main

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
)

const (
	// idleWindow is how long idle accounts are measured, which is two rounds of their pings.
	idleWindow = 40 * time.Second
	// A starved node has starvedCores for starvationLength.
	starvedCores, starvationLength = 0.012, 5 * time.Minute
)

// messageLine matches a provider's message in a node's standard output.
var messageLine = regexp.MustCompile(`"celsius"`)

var accountCostScenarios = []func(context.Context, *stage) ([]row, error){
	func(ctx context.Context, s *stage) ([]row, error) { return measureAccountCost(ctx, s, provider.RSA) },
	func(ctx context.Context, s *stage) ([]row, error) { return measureAccountCost(ctx, s, provider.ECDSA) },
}

// measureAccountCost measures the CPU time of two workers for an account's start, idle minute and failover.
func measureAccountCost(ctx context.Context, s *stage, chain provider.Chain) ([]row, error) {
	a, err := startAccountStage(ctx, s, 2, accountSetup{traffic: usualTraffic, chain: chain})
	if err != nil {
		return nil, err
	}
	defer a.closeProviders()
	start := -a.sumWorkerCPUTime()
	if _, err := a.addAccounts(ctx, s.n); err != nil {
		return nil, err
	}
	start += a.sumWorkerCPUTime()
	idleMinute, err := a.measureIdleMinute(ctx)
	if err != nil {
		return nil, err
	}
	survivor := a.Nodes()[1].Worker.PID
	failover := -fleet.CPUTime(survivor)
	moved, _, err := a.killNode(ctx)
	if err != nil {
		return nil, err
	}
	failover += fleet.CPUTime(survivor)
	counts, err := a.readCounts(ctx)
	if err != nil {
		return nil, err
	}
	faults, err := a.countFaults(ctx)
	return append([]row{
		valueRow(fmt.Sprint(chain, " chain: CPU time per account of a start"), s.n, start.Seconds()*1000/float64(s.n), "ms"),
		valueRow("  of a failover", s.n, failover.Seconds()*1000/float64(max(moved, 1)), "ms"),
		valueRow("  of an idle minute", s.n, idleMinute*1000/float64(s.n), "ms"),
		valueRow("  idle accounts that fill a core", s.n, 60*float64(s.n)/idleMinute, ""),
		valueRow("  websockets that resumed a TLS session", s.n, 100*float64(counts.resumed)/float64(counts.handshakes), "%"),
	}, faults...), err
}

// measureIdleMinute waits for idleDelay, and returns the seconds of CPU time that the workers then use in a minute.
func (a *accountStage) measureIdleMinute(ctx context.Context) (float64, error) {
	if err := sleep(ctx, idleDelay); err != nil {
		return 0, err
	}
	before, began := a.sumWorkerCPUTime(), time.Now()
	err := sleep(ctx, idleWindow)
	return (a.sumWorkerCPUTime() - before).Seconds() / time.Since(began).Minutes(), err
}

// measureStarvedNode throttles a node when s.n accounts are connected, and a twelfth as many have yet to start.
func measureStarvedNode(ctx context.Context, s *stage) ([]row, error) {
	a, err := startAccountStage(ctx, s, 1, accountSetup{traffic: usualTraffic, chain: provider.ECDSA, logsMessages: true})
	if err != nil {
		return nil, err
	}
	defer a.closeProviders()
	specs, err := a.newSpecs(s.n + s.n/12)
	if err != nil {
		return nil, err
	}
	if err := a.PutAll(ctx, specs); err != nil {
		return nil, err
	}
	var before providerCounts
	err = waitAtInterval(ctx, 50*time.Millisecond, "the accounts to connect", func() (_ bool, err error) {
		before, err = a.readCounts(ctx)
		return before.open >= s.n, err
	})
	if err != nil {
		return nil, err
	}
	worker, lost := a.Nodes()[0].Worker, 0.0
	defer worker.LimitCPU(ctx, starvedCores)()
	deliveredBefore := a.countLogLines(messageLine)
	select {
	case <-worker.Ended():
		lost = 1
	case <-time.After(starvationLength):
	case <-ctx.Done(): // readCounts returns the error
	}
	after, err := a.readCounts(ctx)
	delivered := a.countLogLines(messageLine) - deliveredBefore
	return []row{
		valueRow(fmt.Sprintf("a node with %g cores for %v: workers lost", starvedCores, starvationLength), s.n, lost, "").exactly(0),
		valueRow("  connections closed", s.n, 100*float64(after.served-after.open)/float64(after.served), "%").atMost(1),
		valueRow("  messages delivered", s.n, 100*float64(delivered)/float64(max(after.messages-before.messages, 1)), "%").atLeast(85),
	}, err
}
