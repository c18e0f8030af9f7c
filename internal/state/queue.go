package state

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// maxInFlight is the maximum number of concurrent requests of a Batcher. It is above one so that a slow request
	// doesn't block all writes.
	maxInFlight = 4
	// slowRequest is the duration of a request after which one fewer is kept in flight. etcd applies writes in order,
	// and the read that lets a node renew its leases waits for all that are queued there.
	slowRequest = 500 * time.Millisecond
	// maxProbes limits the probes in a request while other writes wait. As many token records follow them, which leaves
	// a third of each request to the others.
	maxProbes = maxOps / 3
	// batchDelay is how long a write waits for others to batch with, while requests are in flight.
	batchDelay = 10 * time.Millisecond
	// shareInterval is the least time between the previous request and one that has only writes of rankLazy.
	shareInterval = 50 * time.Millisecond
	// maxOps limits the ops in one request, unless a single write has more. Each op has two guards, and up to this many
	// the store can send a flat transaction, which costs etcd less than nested ones.
	maxOps = cluster.MaxCommit / 2
	// maxBytes limits the size of one request, unless a single write is larger. etcd's limit is 1.5 MiB.
	maxBytes = 1 << 20
	// minRetryDelay and maxRetryDelay bound the backoff before a request with an unknown outcome is resent.
	minRetryDelay, maxRetryDelay = 50 * time.Millisecond, time.Second
)

// rank orders the queued writes. Those of one rank are sent oldest first.
type rank int

const (
	rankTokens  rank = iota // a token record, whose refresh token can't be fetched again
	rankProbe               // see RunState.ProbeTokens; behind the records, so that no more are spent than can be stored
	rankRegular             // everything else
	rankLazy                // a write that may wait for shareInterval; see RunState.WriteLazily
	numRanks
)

// writeQueue groups queued writes into requests. Only the goroutine of Run accesses its fields.
type writeQueue struct {
	b            *Batcher
	queues       [numRanks][]*pendingWrite
	ops, lazyOps int // the number of queued ops, and those among them of rankLazy
	waitingSince time.Time
	sentAt       time.Time // of the last request
	inFlight     int
	withheld     int                // of the maxInFlight places, because requests were slow
	done         chan time.Duration // receives the duration of each finished request
	timer        *time.Timer        // fires when the next batch may be due
	sending      sync.WaitGroup
}

// run receives writes and sends them in batches until ctx ends.
func (q *writeQueue) run(ctx context.Context) {
	defer q.close()
	for {
		select {
		case w := <-q.b.writes:
			q.add(w)
		case took := <-q.done:
			q.inFlight--
			if took > slowRequest {
				q.withheld = min(q.withheld+1, maxInFlight-1)
			} else {
				q.withheld = max(q.withheld-1, 0)
			}
		case <-q.timer.C:
		case <-ctx.Done():
			return
		}
		for q.ops > 0 && q.inFlight+q.withheld < maxInFlight {
			if delay := q.findDelay(); delay > 0 {
				q.timer.Reset(delay)
				break
			}
			q.sendBatch(ctx)
		}
	}
}

// close waits for the requests in flight, and fails the queued writes with ErrClosed.
func (q *writeQueue) close() {
	q.sending.Wait()
	for _, w := range slices.Concat(q.queues[:]...) {
		w.result <- w.failure(ErrClosed)
	}
}

// add queues w.
func (q *writeQueue) add(w *pendingWrite) {
	if q.ops == 0 {
		q.waitingSince = time.Now()
	}
	q.queues[w.rank] = append(q.queues[w.rank], w)
	q.countOps(w, 1)
}

// countOps adds the ops of w to the counts, or subtracts them if sign is -1.
func (q *writeQueue) countOps(w *pendingWrite, sign int) {
	q.ops += sign * len(w.ops)
	if w.rank == rankLazy {
		q.lazyOps += sign * len(w.ops)
	}
}

// findDelay returns how long the queued writes wait for others. They don't if they fill a request, or if no request is
// in flight and they are not all lazy.
func (q *writeQueue) findDelay() time.Duration {
	switch {
	case q.ops >= maxOps:
		return 0
	case q.ops == q.lazyOps:
		return shareInterval - time.Since(q.sentAt)
	case q.inFlight == 0:
		return 0
	}
	return batchDelay - time.Since(q.waitingSince)
}

// sendBatch dequeues the writes that fit into one request, and commits them in a new goroutine.
func (q *writeQueue) sendBatch(ctx context.Context) {
	var group []*pendingWrite
	for r, queue := range q.queues {
		n := min(len(queue), maxOps-len(group))
		if rank(r) == rankProbe && len(q.queues[rankRegular])+len(q.queues[rankLazy]) > 0 {
			n = min(n, maxProbes)
		}
		group = append(group, queue[:n]...)
	}
	group = group[:countFitting(group)]
	for _, w := range group {
		q.queues[w.rank][0] = nil
		q.queues[w.rank] = q.queues[w.rank][1:]
		q.countOps(w, -1)
	}
	q.sentAt = time.Now()
	q.waitingSince = q.sentAt
	q.inFlight++
	q.sending.Go(func() {
		began := time.Now()
		q.b.commitWithRetries(ctx, group)
		q.done <- time.Since(began)
	})
}

// countFitting returns how many of the first writes fit into one request, at least one.
func countFitting(writes []*pendingWrite) int {
	ops, size := 0, 0
	for i, w := range writes {
		o, s := w.size()
		if ops, size = ops+o, size+s; i > 0 && (ops > maxOps || size > maxBytes) {
			return i
		}
	}
	return len(writes)
}
