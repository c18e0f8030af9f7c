package redisconn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// slowSentinelTimeout is how long a dial awaits a sentinel if another one has answered. A sentinel that exceeds it is
	// not awaited again until it has answered in time, so a dead machine causes one delay.
	slowSentinelTimeout = 500 * time.Millisecond
	// answerTTL is how long the last answer of an unreachable sentinel counts. It outlasts the ten seconds for which a
	// replaced master keeps its role.
	answerTTL = 30 * time.Second
	// maxPromotionWait limits the wait for a failover to name the new master, which takes about a second. A
	// longer dial_timeout replaces it.
	maxPromotionWait = 5 * time.Second
)

// sentinelWatcher compares the answers of all sentinels of one master, and ends the tenure of a master that they have
// replaced. All connections of a Dialer to that master share it.
type sentinelWatcher struct {
	*lifetime
	dialer  *Dialer
	target  Target
	timeout time.Duration
	views   []*sentinelView

	mu      sync.Mutex
	tenures map[string]*masterTenure // by the master's address
	changed chan struct{}            // closed and replaced when a view changes
}

// sentinelView is what is known of one sentinel. sentinelWatcher.mu protects all fields except the first three.
type sentinelView struct {
	addr        string
	requests    chan struct{}
	isResolving atomic.Bool // a query waits for the DNS lookup of addr

	sentinelAnswer           // the last one
	answeredAt     time.Time // when the query for that answer began
	switchedAt     time.Time // when the sentinel was last seen to name another master; zero if never
	promotingSince time.Time
	askedAt        time.Time // when the last finished query began
	err            error     // of the last finished query
	slow           bool      // see slowSentinelTimeout
}

// sentinelWatcherOf returns the watcher of t's master, whatever the user and database of t.
func (d *Dialer) sentinelWatcherOf(t *Target) *sentinelWatcher {
	shared := Target{URL: t.parsedURL().Scheme + "://", Sentinel: t.Sentinel, TLS: t.TLS, Network: t.Network, DialTimeout: t.DialTimeout}
	shared.Sentinel.Addrs = slices.Sorted(slices.Values(t.Sentinel.Addrs))
	return d.sentinels.ensureWatcher(&shared, func(l *lifetime) *sentinelWatcher {
		w := &sentinelWatcher{
			lifetime: l, dialer: d, target: shared, timeout: time.Duration(t.DialTimeout),
			tenures: map[string]*masterTenure{}, changed: make(chan struct{}),
		}
		for _, addr := range shared.Sentinel.Addrs {
			w.views = append(w.views, &sentinelView{addr: withPort(addr, sentinelPort), requests: make(chan struct{}, 1)})
		}
		l.run = func(ctx context.Context) {
			var following sync.WaitGroup
			for _, v := range w.views {
				following.Go(func() { w.followSentinel(ctx, v) })
			}
			following.Wait()
		}
		return w
	})
}

// requestQuery makes the sentinel's goroutine begin another query. Concurrent requests share one.
func (v *sentinelView) requestQuery() {
	select {
	case v.requests <- struct{}{}:
	default:
	}
}

// awaitRequest waits for requestQuery, at most for limit.
func (v *sentinelView) awaitRequest(ctx context.Context, limit time.Duration) {
	select {
	case <-v.requests:
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// recordAnswer records the outcome of a query that began at askedAt, and ends the tenures of replaced masters.
func (w *sentinelWatcher) recordAnswer(v *sentinelView, askedAt time.Time, a sentinelAnswer, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.signalChange()
	v.askedAt, v.err, v.slow = askedAt, err, err != nil || time.Since(askedAt) > slowSentinelTimeout
	if err != nil {
		return
	}
	if v.master != "" && v.master != a.master {
		v.switchedAt = askedAt
	}
	if !v.promoting {
		v.promotingSince = askedAt
	}
	v.sentinelAnswer, v.answeredAt = a, askedAt
	masters := w.rankMasters()
	for addr, tenure := range w.tenures {
		switch {
		case len(masters) > 0 && !slices.Contains(masters, addr):
			tenure.end(fmt.Errorf("the master has changed: the sentinels name %s instead of %s", masters[0], addr))
			delete(w.tenures, addr)
		case addr == a.master && !w.isPromoting():
			tenure.confirmedAt = askedAt
		}
	}
}

// rankMasters returns the addresses that no better-informed sentinel contradicts, the most often named one first. There
// are several only if the sentinels disagree and nothing shows which is right. The caller holds w.mu.
func (w *sentinelWatcher) rankMasters() (masters []string) {
	views := slices.DeleteFunc(slices.Clone(w.views), func(v *sentinelView) bool { return time.Since(v.answeredAt) > answerTTL })
	votes := map[string]int{}
	for _, v := range views {
		if !slices.ContainsFunc(views, v.lagsBehind) {
			if votes[v.master]++; votes[v.master] == 1 {
				masters = append(masters, v.master)
			}
		}
	}
	slices.SortStableFunc(masters, func(a, b string) int { return votes[b] - votes[a] })
	return masters
}

// lagsBehind reports whether other names another master and is better informed. The epoch decides; if that is equal or
// unknown, the sentinel that changed its answer last is right.
func (v *sentinelView) lagsBehind(other *sentinelView) bool {
	first, second := cmp.Compare(v.epoch, other.epoch), v.switchedAt.Compare(other.switchedAt)
	if !v.hasEpoch || !other.hasEpoch {
		first, second = second, first
	}
	return v.master != other.master && cmp.Or(first, second) < 0
}

// isPromoting reports whether a sentinel is promoting a replica that it does not name yet. The caller holds w.mu.
func (w *sentinelWatcher) isPromoting() bool {
	limit := max(maxPromotionWait, w.timeout)
	return slices.ContainsFunc(w.views, func(v *sentinelView) bool { return v.promoting && time.Since(v.promotingSince) < limit })
}

// askSentinels requests queries that begin after since, and waits until all have finished, or until one has succeeded
// and the rest are slow.
func (w *sentinelWatcher) askSentinels(ctx context.Context, since time.Time) {
	for _, v := range w.views {
		v.requestQuery()
	}
	defer time.AfterFunc(slowSentinelTimeout, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, v := range w.views {
			v.slow = v.slow || v.askedAt.Before(since)
		}
		w.signalChange()
	}).Stop()
	w.waitUntil(ctx, func() bool {
		answered := slices.ContainsFunc(w.views, func(v *sentinelView) bool { return !v.answeredAt.Before(since) })
		return !slices.ContainsFunc(w.views, func(v *sentinelView) bool { return v.askedAt.Before(since) && !(answered && v.slow) })
	})
}

// askConnectedSentinels requests a query of each sentinel whose last one has not failed, and waits until each has
// answered or failed. It awaits slow sentinels too, because only the leader of a failover may know of it.
func (w *sentinelWatcher) askConnectedSentinels(ctx context.Context) {
	since := time.Now()
	w.mu.Lock()
	for _, v := range w.views {
		if v.err == nil {
			v.requestQuery()
		}
	}
	w.mu.Unlock()
	w.waitUntil(ctx, func() bool {
		return !slices.ContainsFunc(w.views, func(v *sentinelView) bool { return v.err == nil && v.askedAt.Before(since) })
	})
}

// signalChange wakes the callers of waitUntil. The caller holds w.mu.
func (w *sentinelWatcher) signalChange() {
	close(w.changed)
	w.changed = make(chan struct{})
}

// waitUntil waits until reached returns true or ctx ends. It calls reached at least once, with w.mu held.
func (w *sentinelWatcher) waitUntil(ctx context.Context, reached func() bool) {
	for {
		w.mu.Lock()
		done, changed := reached(), w.changed
		w.mu.Unlock()
		if done {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
