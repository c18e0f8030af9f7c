package lease

import (
	"cmp"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
)

// ReadPosition returns the position of a key in the queue of a lock. See cluster.LockerConfig.
func (s *Store) ReadPosition(ctx context.Context, q cluster.PositionQuery) (cluster.Position, error) {
	keys := s.rangeKeys(Range{Below: q.Below})
	position, err := s.readPosition(ctx, keys, q)
	for errors.Is(err, rpctypes.ErrCompacted) || errors.Is(err, rpctypes.ErrFutureRev) { // the second after a restore
		q.At = 0
		position, err = s.readPosition(ctx, keys, q)
	}
	return position, s.wrapError("read the queue of a lock", s.diagnoseRange(ctx, err, keys))
}

// readPosition is one attempt of ReadPosition. etcd sorts the whole queue to find the key ahead. Without values, it
// does that in its index, so the value and the lease of that key are read afterwards.
func (s *Store) readPosition(ctx context.Context, keys keyRange, q cluster.PositionQuery) (cluster.Position, error) {
	ahead := &pb.RangeRequest{
		Key: keys.first, RangeEnd: keys.end, Revision: q.At, MaxCreateRevision: q.Created - 1, KeysOnly: true,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, Limit: 1,
	}
	if q.Head {
		ahead.SortOrder = pb.RangeRequest_ASCEND
	}
	own := []string{q.Path}
	response, err := s.readBatched(ctx, append(s.rangeOps(own, q.At), rangeOp(ahead)))
	if err != nil {
		return cluster.Position{}, err
	}
	rev, found := cmp.Or(q.At, response.Header.Revision), response.Responses[1].GetResponseRange()
	position := cluster.Position{Rev: rev, Own: s.decodeRecords(response, own, rev)[0]}
	if len(found.Kvs) == 0 {
		return position, nil
	}
	path := []string{s.decodeRecord(found.Kvs[0]).Path}
	if response, err = s.readBatched(ctx, s.rangeOps(path, rev)); err != nil {
		return cluster.Position{}, err
	}
	position.Ahead, position.IsHead = s.decodeRecords(response, path, rev)[0], q.Head || !found.More
	return position, nil
}
