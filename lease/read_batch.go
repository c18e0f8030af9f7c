package lease

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
)

// maxReadBatches is the maximum number of read batches in flight. It is above one so that a slow batch doesn't block
// all reads.
const maxReadBatches = 2

// readResult is the outcome of one batch of reads.
type readResult struct {
	ranges   int // of all callers
	response *pb.TxnResponse
	err      error
	timedOut bool // err is etcd's slowness, and so concerns all callers
}

// readBatched is like readUnbatched, but may share its request with concurrent reads, because a request costs as much
// as twenty keys in it. After a failover, a thousand resources read their state at the same time. ranges must not be
// empty.
//
// If the shared request fails, each caller retries alone, so that none gets an error for another's missing permission
// or cancellation. After a timeout they don't, because that would multiply the load on an etcd that is too slow
// already.
func (s *Store) readBatched(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	queuedAt := Boottime()
	r, from, err := s.readBatcher.Submit(ctx, ranges, func(all []*pb.RequestOp) readResult { return s.sendReadBatch(ctx, all, queuedAt) })
	switch {
	case err != nil:
		return nil, err
	case r.err == nil:
		return &pb.TxnResponse{Header: r.response.Header, Responses: r.response.Responses[from:][:len(ranges)]}, nil
	case r.timedOut, r.ranges == len(ranges), from == 0 && ctx.Err() != nil:
		return nil, r.err
	}
	return s.readUnbatched(ctx, ranges)
}

// sendReadBatch reads ranges with a whole request timeout. A long queue is no failure while etcd works it off, so the
// batch times out unsent only if no other has succeeded for a request timeout of its wait.
func (s *Store) sendReadBatch(ctx context.Context, ranges []*pb.RequestOp, queuedAt cluster.Instant) readResult {
	if Boottime().Sub(max(queuedAt, cluster.Instant(s.readAnsweredAt.Load()))) >= s.cfg.RequestTimeout {
		return readResult{ranges: len(ranges), err: context.DeadlineExceeded, timedOut: true}
	}
	response, err := s.readUnbatched(ctx, ranges)
	if err == nil {
		s.readAnsweredAt.Store(int64(Boottime()))
	}
	return readResult{len(ranges), response, err, ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded)}
}
