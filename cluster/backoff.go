package cluster

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	stableTerm    = 30 * time.Second       // a term that lasts this long resets the backoff
	promptLatency = 250 * time.Millisecond // a slower response suggests that the store has a backlog

	// The delay doubles with each level.
	maxFailureLevel = 3 // reached by failed terms alone: up to 8 s
	maxBacklogLevel = 4 // reached by slow reads: up to 16 s
)

// backoff spaces the attempts of a node or a Locker to begin a term. It is not safe for concurrent use.
//
// A failed attempt leaves leases behind, and etcd syncs its disk for each lease that it deletes while all other
// requests wait. On a slow disk that fails the attempts of other processes, which leave more leases, and the overload
// sustains itself. So after repeated failures the store must serve reads promptly for the whole delay. Reads wait
// behind the same backlog but don't add to it.
type backoff struct {
	started   time.Time     // when the current term began; zero: there is none
	failures  int           // since the last stable term
	level     int           // of the current delay
	until     time.Time     // when the current delay ends; zero: there is none
	tolerance time.Duration // the longest read that counts as prompt
}

// retryDelay returns a random delay of 0.2 to 1 s, doubled level times.
func retryDelay(level int) time.Duration {
	least := 200 * time.Millisecond << level
	return least + rand.N(4*least)
}

// recordStart records that a term has begun.
func (b *backoff) recordStart() { b.started = time.Now() }

// recordFailure starts a delay, because a term was lost or could not begin.
func (b *backoff) recordFailure() {
	if b.failures == 0 || !b.started.IsZero() && time.Since(b.started) >= stableTerm {
		*b = backoff{failures: 1}
	} else {
		*b = backoff{failures: b.failures + 1, level: min(b.level+1, maxFailureLevel)}
	}
	b.until, b.tolerance = time.Now().Add(retryDelay(b.level)), promptLatency
}

// awaitRetry returns nil when the next attempt may be made, or the cause of ctx. A later call continues the same delay.
// ttl is that of the term to begin.
func (b *backoff) awaitRetry(ctx context.Context, store Store, ttl time.Duration) error {
	for !b.until.IsZero() {
		if err := times.Sleep(ctx, min(retryInterval, time.Until(b.until))); err != nil {
			return err
		}
		if b.failures > 1 { // a single outage is no sign of overload
			b.checkBacklog(ctx, store, ttl/2)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !time.Now().Before(b.until) {
			b.until = time.Time{}
		}
	}
	return nil
}

// checkBacklog times one read, and restarts the delay if it was slow. A prompt error is left for the attempt to report.
func (b *backoff) checkBacklog(ctx context.Context, store Store, timeout time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := store.Commit(ctx, []Op{{Read: []string{UsedPath}}})
	if time.Since(began) < min(b.tolerance, timeout) {
		return
	}
	b.until = time.Now().Add(retryDelay(b.level))
	if err == nil { // the store is busy, not unreachable
		b.level = min(b.level+1, maxBacklogLevel)
		b.tolerance += b.tolerance / 8 // so that a store which is always slow is tried in the end
	}
}
