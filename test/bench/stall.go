//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// putSample is the start time and the latency of one put.
type putSample struct {
	at   time.Time
	took time.Duration
}

// revocation holds the puts of another client that were sampled while leases were revoked.
type revocation struct {
	puts         []putSample
	began, ended time.Time // of the revocation
}

// measureStall measures etcd alone. It revokes the leases of s.n keys while one client puts and three watch. etcd
// deletes all keys of a lease in one step that blocks other writes, which is why drm puts at most 1,000 claims on a
// lease.
func measureStall(ctx context.Context, s *inProcessStage) ([]row, error) {
	many, err := s.measureRevocation(ctx, "many", 1000)
	if err != nil {
		return nil, err
	}
	one, err := s.measureRevocation(ctx, "one", s.n)
	if err != nil {
		return nil, err
	}
	if err := s.b.writeChart("stall", func() chart { return stallChart(s.n, many, one) }); err != nil {
		return nil, err
	}
	own := secondsRow(fmt.Sprintf("%d claims vanish, 1,000 on a lease: slowest put of another client", s.n), s.n, many.slowestPut())
	return []row{own, secondsRow("  all of them on one lease", s.n, one.slowestPut()).baselineOf(own)}, nil
}

// slowestPut returns the highest latency of the puts that overlapped the revocation.
func (r revocation) slowestPut() (most time.Duration) {
	for _, p := range r.puts {
		if p.at.Before(r.ended) && p.at.Add(p.took).After(r.began) {
			most = max(most, p.took)
		}
	}
	return most
}

// measureRevocation creates the keys, perLease on each lease, and samples put latency while it revokes the leases.
func (s *inProcessStage) measureRevocation(ctx context.Context, name string, perLease int) (r revocation, err error) {
	prefix := s.scratch.Prefix + name + "/"
	leases, err := s.putOnLeases(ctx, prefix, perLease)
	if err != nil {
		return r, err
	}
	watching, unwatch := context.WithCancel(ctx)
	var group sync.WaitGroup
	for range nodes {
		events := s.client.Watch(watching, prefix, clientv3.WithPrefix())
		group.Go(func() {
			for range events { // until unwatch
			}
		})
	}
	putting, stop := context.WithCancel(ctx)
	var puts []putSample
	group.Go(func() { puts = s.probePuts(putting) })
	defer group.Wait()
	defer unwatch()
	defer stop()
	if err := sleep(ctx, 500*time.Millisecond); err != nil {
		return r, err
	}
	r.began = time.Now()
	if err := s.revokeAll(ctx, leases); err != nil {
		return r, err
	}
	r.ended = time.Now()
	if err := sleep(ctx, 500*time.Millisecond); err != nil {
		return r, err
	}
	stop()
	unwatch()
	group.Wait()
	r.puts = puts
	return r, nil
}

// revokeAll revokes the leases eight at a time, as drm does.
func (s *inProcessStage) revokeAll(ctx context.Context, leases []clientv3.LeaseID) error {
	errs := make([]error, len(leases))
	slots := make(chan struct{}, 8)
	var group sync.WaitGroup
	for i, id := range leases {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			if _, err := s.client.Revoke(ctx, id); err != nil {
				errs[i] = fmt.Errorf("revoke lease: %w", err)
			}
		})
	}
	group.Wait()
	return errors.Join(errs...)
}

// putOnLeases creates s.n keys under prefix, perLease on each lease, and returns the leases.
func (s *inProcessStage) putOnLeases(ctx context.Context, prefix string, perLease int) (leases []clientv3.LeaseID, err error) {
	for from := 0; from < s.n; from += perLease {
		granted, err := s.client.Grant(ctx, 600)
		if err != nil {
			return nil, fmt.Errorf("grant lease: %w", err)
		}
		leases = append(leases, granted.ID)
		for i := from; i < min(from+perLease, s.n); i += 100 {
			var ops []clientv3.Op
			for j := i; j < min(i+100, from+perLease, s.n); j++ {
				ops = append(ops, clientv3.OpPut(fmt.Sprintf("%sr%d", prefix, j), `{"node":"n1"}`, clientv3.WithLease(granted.ID)))
			}
			if _, err := s.client.Txn(ctx).Then(ops...).Commit(); err != nil {
				return nil, fmt.Errorf("put keys: %w", err)
			}
		}
	}
	return leases, nil
}

// probePuts puts one key about every millisecond until ctx ends, and returns the samples.
func (s *inProcessStage) probePuts(ctx context.Context) (puts []putSample) {
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for {
		at := time.Now()
		if _, err := s.client.Put(ctx, s.scratch.Prefix+"along", ""); err != nil {
			return puts // ctx has ended, or the caller will fail too
		}
		puts = append(puts, putSample{at, time.Since(at)})
		select {
		case <-again.C:
		case <-ctx.Done():
			return puts
		}
	}
}
