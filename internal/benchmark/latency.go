package benchmark

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

// Latencies collects durations. It is safe for concurrent use, and its zero value is ready.
type Latencies struct {
	mu  sync.Mutex
	all []time.Duration
}

// Add records one duration.
func (l *Latencies) Add(took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, took)
}

// Spread summarises the durations added so far.
func (l *Latencies) Spread() Spread {
	l.mu.Lock()
	defer l.mu.Unlock()
	return SpreadOf(l.all)
}

// Spread summarises durations by their count, median, 99th percentile and maximum.
type Spread struct {
	Count         int
	P50, P99, Max time.Duration
}

// SpreadOf summarises durations, which need not be sorted.
func SpreadOf(all []time.Duration) Spread {
	sorted := slices.Sorted(slices.Values(all))
	at := func(share float64) time.Duration {
		if len(sorted) == 0 {
			return 0
		}
		return sorted[min(int(share*float64(len(sorted))), len(sorted)-1)]
	}
	return Spread{Count: len(all), P50: at(0.5), P99: at(0.99), Max: at(1)}
}

// Renewals grants a lease, renews it n times, and returns the latencies of the renewals.
func Renewals(ctx context.Context, store *lease.Store, n int) (Spread, error) {
	ids := []cluster.LeaseID{cluster.TermID(rand.Uint64N(1<<47-1) + 1).Lease(0)}
	if _, err := store.Grant(ctx, ids[0], time.Minute); err != nil {
		return Spread{}, err
	}
	var each Latencies
	for range n {
		at := time.Now()
		var ttl time.Duration
		err := store.Renew(ctx, ids, cluster.HighUrgency, func(a cluster.Ack) { ttl = a.TTL })
		if err == nil && ttl <= 0 {
			err = cluster.ErrLeaseNotFound
		}
		if err != nil {
			return Spread{}, fmt.Errorf("renew lease: %w", err)
		}
		each.Add(time.Since(at))
	}
	return each.Spread(), store.Revoke(ctx, ids[0])
}
