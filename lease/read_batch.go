package lease

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/times"
)

// maxReadBatches is the maximum number of read batches in flight. It is above one so that a slow batch doesn't block
// all reads.
const maxReadBatches = 2

// readBatcher combines concurrent reads into one request, because a request costs as much as twenty keys in it. After a
// failover, a thousand resources read their state at the same time.
type readBatcher struct {
	inFlight limit.Slots // one for each request

	mu         sync.Mutex
	open       *readBatch // the batch that still accepts reads; nil if there is none
	answeredAt time.Time  // when a batch last succeeded
}

// readBatch is one combined request. The caller that joined it first sends it.
type readBatch struct {
	ranges []*pb.RequestOp
	done   chan struct{}
	// Set before done is closed. Both are nil if the request failed for a reason that may concern only one caller.
	response *pb.TxnResponse
	timeout  error
}

// join adds ranges to the open batch, and returns the batch and the index of the first added range.
func (b *readBatcher) join(ranges []*pb.RequestOp) (r *readBatch, from int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == nil || len(b.open.ranges)+len(ranges) > maxReadKeys {
		b.open = &readBatch{done: make(chan struct{})}
	}
	from = len(b.open.ranges)
	b.open.ranges = append(b.open.ranges, ranges...)
	return b.open, from
}

// seal closes r to further reads, and returns when a batch last succeeded. A read that joined after the batch was sent
// could miss a write that its caller knows of.
func (b *readBatcher) seal(r *readBatch) (answeredAt time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.open == r {
		b.open = nil
	}
	return b.answeredAt
}

// readBatched is like readUnbatched, but may share its request with concurrent reads. ranges must not be empty. If the
// shared request fails, each caller retries alone, so that none gets an error for another's missing permission or
// cancellation. After a timeout they don't, because that would multiply the load on an etcd that is too slow already.
func (s *Store) readBatched(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	r, from := s.readBatcher.join(ranges)
	if from == 0 {
		if err := s.sendReadBatch(ctx, r, time.Now()); err != nil && (len(r.ranges) == len(ranges) || ctx.Err() != nil) {
			return nil, err
		}
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	switch {
	case r.timeout != nil:
		return nil, r.timeout
	case r.response == nil:
		return s.readUnbatched(ctx, ranges)
	}
	return &pb.TxnResponse{Header: r.response.Header, Responses: r.response.Responses[from:][:len(ranges)]}, nil
}

// sendReadBatch waits for a free slot, seals r and sends it with a whole request timeout. A long queue is no failure
// while etcd works it off, so r times out unsent only if no batch has succeeded for a request timeout of its wait.
func (s *Store) sendReadBatch(ctx context.Context, r *readBatch, queuedAt time.Time) error {
	defer close(r.done)
	b := &s.readBatcher
	if release, err := b.inFlight.Acquire(ctx); err == nil { // otherwise readUnbatched returns the error
		defer release()
	}
	if time.Since(times.Later(queuedAt, b.seal(r))) >= s.cfg.RequestTimeout {
		r.timeout = context.DeadlineExceeded
		return r.timeout
	}
	response, err := s.readUnbatched(ctx, r.ranges)
	switch {
	case err == nil:
		r.response = response
		b.mu.Lock()
		defer b.mu.Unlock()
		b.answeredAt = time.Now()
	case ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded):
		r.timeout = err
	}
	return err
}
