//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/benchmark"
)

const (
	// subscriberRate is the usual number of events a second, for all subscribers together.
	subscriberRate = 40
	// trimSeconds is the period of trim. Traffic of that length pays for one round.
	trimSeconds = 60
)

// measureWarmTraffic is runTraffic after a warm-up of three seconds, whose lags it discards.
func (s *subscriberStage) measureWarmTraffic(ctx context.Context, rate, seconds int) (usage, error) {
	if _, err := s.runTraffic(ctx, rate, 3); err != nil {
		return usage{}, err
	}
	s.hosts.takeLags()
	return s.runTraffic(ctx, rate, seconds)
}

// measureSubscriberLag compares the lag of healthy subscribers before and after a tenth of all have broken.
func measureSubscriberLag(ctx context.Context, s *subscriberStage) (rows []row, err error) {
	const rate, seconds = 80, 40 // about 30 deliveries lie above the p99, and a hanging receiver can time out twice
	for i, what := range []string{"all subscribers healthy", "healthy subscribers beside 10 % broken ones"} {
		s.broken = i * s.n / 10
		if err := s.putSubscribers(ctx, 0, cmp.Or(s.broken, s.n)); err != nil {
			return nil, err
		}
		if _, err := s.measureWarmTraffic(ctx, rate, seconds); err != nil {
			return nil, err
		}
		lag := benchmark.SpreadOf(s.hosts.takeLags())
		rows = append(rows, valueRow(what+": lag, p99", s.n, lag.P99.Seconds()*1000, "ms"), valueRow("  p50", s.n, lag.P50.Seconds()*1000, "ms"))
	}
	return append(rows, valueRow("p99 lag beside broken subscribers / without them", s.n, rows[2].Value/rows[0].Value, "").atMost(1.5)), nil
}

// measureSubscriberGrowth compares the CPU time of the same traffic for a tenth of s.n subscribers, and for all.
func measureSubscriberGrowth(ctx context.Context, s *subscriberStage) (rows []row, err error) {
	var used [2]usage
	for i, n := range []int{max(1, s.n/10), s.n} {
		if err := s.putSubscribers(ctx, s.count, n); err != nil {
			return nil, err
		}
		if used[i], err = s.measureWarmTraffic(ctx, subscriberRate, trimSeconds); err != nil {
			return nil, err
		}
		rows = append(rows, used[i].listRows("own topics", n)...)
	}
	return append(rows, valueRow("CPU time per delivery / that with a tenth of the subscribers", s.n, used[1].cpu/used[0].cpu, "").atMost(1.3)), nil
}

// measureSharedTopic compares a topic for each subscriber with one topic that all filter. The shared topic gets a tenth
// of the rate, which at its goal is the same load.
func measureSharedTopic(ctx context.Context, s *subscriberStage) ([]row, error) {
	if err := s.putSubscribers(ctx, 0, s.n); err != nil {
		return nil, err
	}
	own, err := s.measureWarmTraffic(ctx, subscriberRate, trimSeconds/2)
	if err != nil {
		return nil, err
	}
	s.layout = filteredTopic
	if err := s.putSubscribers(ctx, 0, s.n); err != nil {
		return nil, err
	}
	shared, err := s.measureWarmTraffic(ctx, subscriberRate/10, trimSeconds)
	return append(slices.Concat(own.listRows("own topics", s.n), shared.listRows("a shared topic", s.n)),
		valueRow("etcd writes per event, shared topic / own topics", s.n, shared.writes/own.writes, "").atMost(2),
		valueRow("CPU time per event, shared topic / own topics", s.n, shared.cpu/own.cpu, "").atMost(10)), err
}

// listRows returns the rows for the usage per event with n subscribers.
func (u usage) listRows(what string, n int) []row {
	return []row{
		valueRow(what+": CPU time of the nodes and etcd per event", n, u.cpu, "ms"),
		valueRow("  etcd's part", n, u.etcdCPU, "ms"),
		valueRow("  etcd writes per event", n, u.writes, ""),
	}
}

// measureFanOutKill publishes four events to all subscribers, and kills a worker when an eighth of the deliveries have
// arrived. It returns an error unless each delivery then arrives or is in doubt.
func measureFanOutKill(ctx context.Context, s *subscriberStage) ([]row, error) {
	s.layout = broadcastTopic
	if err := s.putSubscribers(ctx, 0, s.n); err != nil {
		return nil, err
	}
	batch := []object{s.makeEvent(0), s.makeEvent(0), s.makeEvent(0), s.makeEvent(0)}
	total := len(batch) * s.n
	if err := s.publishEvents(ctx, 0, s.findTopic(0), batch...); err != nil {
		return nil, err
	}
	if err := s.awaitArrivals(ctx, total/8); err != nil {
		return nil, err
	}
	s.Nodes()[1].Worker.Kill()
	var doubts []arrival
	err := waitFor(ctx, "each delivery to arrive or be in doubt", func() (_ bool, err error) {
		if err := s.awaitQuiet(ctx); err != nil {
			return false, err
		}
		doubts, err = s.listDoubts(ctx)
		arrived, _ := s.hosts.countArrivals()
		return arrived+s.hosts.countMissing(doubts) == total, err
	})
	return []row{
		valueRow(fmt.Sprintf("kill -9 during a fan-out of %d deliveries: in doubt", total), s.n, float64(len(doubts)), ""),
		valueRow("  those that never arrived", s.n, float64(s.hosts.countMissing(doubts)), "").atMost(256),
	}, err
}

// listDoubts returns the deliveries that etcd records as in doubt.
func (s *subscriberStage) listDoubts(ctx context.Context) (doubts []arrival, err error) {
	keys, err := s.listStateKeys(ctx, "/doubt/")
	for _, key := range keys {
		webhook, _, _ := strings.Cut(key, "/")
		doubts = append(doubts, arrival{webhook, key[strings.LastIndex(key, "~")+1:]})
	}
	return doubts, err
}
