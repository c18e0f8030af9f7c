package state

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// maxInFlight is the maximum number of concurrent requests of a Book. It is above one so that a slow request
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
	rankProbe               // see Page.ProbeTokens; behind the records, so that no more are spent than can be stored
	rankRegular             // everything else
	rankLazy                // a write that may wait for shareInterval; see Page.WriteLazily
	numRanks
)

// batcher groups queued writes into requests. Only the goroutine of Run accesses its fields.
type batcher struct {
	b            *Book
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
func (d *batcher) run(ctx context.Context) {
	defer d.close()
	for {
		select {
		case w := <-d.b.writes:
			d.add(w)
		case took := <-d.done:
			d.inFlight--
			if took > slowRequest {
				d.withheld = min(d.withheld+1, maxInFlight-1)
			} else {
				d.withheld = max(d.withheld-1, 0)
			}
		case <-d.timer.C:
		case <-ctx.Done():
			return
		}
		for d.ops > 0 && d.inFlight+d.withheld < maxInFlight {
			if delay := d.findDelay(); delay > 0 {
				d.timer.Reset(delay)
				break
			}
			d.sendBatch(ctx)
		}
	}
}

// close waits for the requests in flight, and fails the queued writes with ErrClosed.
func (d *batcher) close() {
	d.sending.Wait()
	for _, w := range slices.Concat(d.queues[:]...) {
		w.result <- w.failure(ErrClosed)
	}
}

// add queues w.
func (d *batcher) add(w *pendingWrite) {
	if d.ops == 0 {
		d.waitingSince = time.Now()
	}
	d.queues[w.rank] = append(d.queues[w.rank], w)
	d.countOps(w, 1)
}

// countOps adds the ops of w to the counts, or subtracts them if sign is -1.
func (d *batcher) countOps(w *pendingWrite, sign int) {
	d.ops += sign * len(w.ops)
	if w.rank == rankLazy {
		d.lazyOps += sign * len(w.ops)
	}
}

// findDelay returns how long the queued writes wait for others. They don't if they fill a request, or if no request is
// in flight and they are not all lazy.
func (d *batcher) findDelay() time.Duration {
	switch {
	case d.ops >= maxOps:
		return 0
	case d.ops == d.lazyOps:
		return shareInterval - time.Since(d.sentAt)
	case d.inFlight == 0:
		return 0
	}
	return batchDelay - time.Since(d.waitingSince)
}

// sendBatch dequeues the writes that fit into one request, and commits them in a new goroutine.
func (d *batcher) sendBatch(ctx context.Context) {
	var group []*pendingWrite
	for r, queue := range d.queues {
		n := min(len(queue), maxOps-len(group))
		if rank(r) == rankProbe && len(d.queues[rankRegular])+len(d.queues[rankLazy]) > 0 {
			n = min(n, maxProbes)
		}
		group = append(group, queue[:n]...)
	}
	group = group[:countFitting(group)]
	for _, w := range group {
		d.queues[w.rank][0] = nil
		d.queues[w.rank] = d.queues[w.rank][1:]
		d.countOps(w, -1)
	}
	d.sentAt = time.Now()
	d.waitingSince = d.sentAt
	d.inFlight++
	d.sending.Go(func() {
		began := time.Now()
		d.b.commitWithRetries(ctx, group)
		d.done <- time.Since(began)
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
