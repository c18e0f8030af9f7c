package lease

import (
	"context"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/drm-cluster/drm/cluster"
)

// maxReadKeys is the maximum number of keys in one read request: etcd's default --max-txn-ops.
const maxReadKeys = 128

// readOnlyPaths reports whether ops have neither writes nor guards, and if so returns the paths that they read.
func readOnlyPaths(ops []cluster.Op) (paths []string, only bool) {
	for _, op := range ops {
		if op.Path != "" || len(op.If) > 0 {
			return nil, false
		}
		paths = append(paths, op.Read...)
	}
	return paths, true
}

// commitReads executes read-only ops at one revision. A single member serves a flat transaction of reads, after
// confirming with the leader. The nested transactions that writes need would go through the raft log, and every member
// would execute all their reads.
func (s *Store) commitReads(ctx context.Context, ops []cluster.Op, paths []string) (answer cluster.Answer, err error) {
	found, rev, err := s.readWithStatuses(ctx, paths)
	if err != nil {
		return cluster.Answer{}, err
	}
	answer = cluster.Answer{Rev: rev, Results: make([]cluster.Result, len(ops))}
	for i, op := range ops {
		answer.Results[i] = cluster.Result{Done: true, Read: found[:len(op.Read):len(op.Read)]}
		found = found[len(op.Read):]
	}
	return answer, nil
}

// readWithStatuses is like readAt for the newest revision, but cheaper for many status keys. Only failing resources
// have a status, so it reads the range from the first status path to the last, and reads single keys only if that range
// holds too many.
func (s *Store) readWithStatuses(ctx context.Context, paths []string) ([]cluster.Record, int64, error) {
	var statuses, others []string
	for _, path := range paths {
		if strings.HasPrefix(path, cluster.StatusRoot) {
			statuses = append(statuses, path)
		} else {
			others = append(others, path)
		}
	}
	if len(statuses) < minFlatOps || len(others) >= maxReadKeys {
		return s.readAt(ctx, paths, 0)
	}
	between := &pb.RangeRequest{Key: s.key(slices.Min(statuses)), RangeEnd: s.key(slices.Max(statuses) + "\x00"), Limit: minFlatOps}
	response, err := s.readUnbatched(ctx, append(s.rangeOps(others, 0), rangeOp(between)))
	if err != nil {
		return nil, 0, err
	}
	rev, span := response.Header.Revision, response.Responses[len(others)].GetResponseRange()
	ofOthers := s.decodeRecords(response, others, rev)
	var ofStatuses []cluster.Record
	if !span.More {
		ofStatuses = s.matchRecords(span.Kvs, statuses, rev)
	} else if ofStatuses, _, err = s.readAt(ctx, statuses, rev); err != nil {
		return nil, 0, err
	}
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		if strings.HasPrefix(path, cluster.StatusRoot) {
			found[i], ofStatuses = ofStatuses[0], ofStatuses[1:]
		} else {
			found[i], ofOthers = ofOthers[0], ofOthers[1:]
		}
	}
	return found, rev, nil
}

// matchRecords returns a record for each path. kvs must hold all keys that exist in the range of paths, and should be
// few.
func (s *Store) matchRecords(kvs []*mvccpb.KeyValue, paths []string, rev int64) []cluster.Record {
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		found[i] = s.recordOrAbsent(path, nil, rev)
		for _, kv := range kvs {
			if string(kv.Key[len(s.cfg.Prefix):]) == path {
				found[i] = s.decodeRecord(kv)
			}
		}
	}
	return found
}

// Read returns the records of any number of paths at one revision. The record of an absent key is marked Deleted. The
// read is linearizable.
func (s *Store) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	if len(paths) > maxReadKeys {
		found, _, err := s.readAt(ctx, paths, 0)
		return found, s.wrapError("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	response, err := s.readBatched(ctx, s.rangeOps(paths, 0))
	if err != nil {
		return nil, s.wrapError("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	return s.decodeRecords(response, paths, response.Header.Revision), nil
}

// readAt reads the records of paths at the revision at, and returns that revision. If at is 0 it uses the newest
// revision, which it reads even if there are no paths.
func (s *Store) readAt(ctx context.Context, paths []string, at int64) (found []cluster.Record, rev int64, err error) {
	if len(paths) == 0 && at == 0 { // etcd would serve an empty transaction without confirming the leader
		rev, err = s.readRevision(ctx)
		return nil, rev, err
	}
	rev = at
	found = make([]cluster.Record, 0, len(paths))
	for len(found) < len(paths) {
		next := paths[len(found):min(len(found)+maxReadKeys, len(paths))]
		response, err := s.readUnbatched(ctx, s.rangeOps(next, rev))
		if err != nil {
			return nil, 0, err
		}
		if rev == 0 {
			rev = response.Header.Revision
		}
		found = append(found, s.decodeRecords(response, next, rev)...)
	}
	return found, rev, nil
}

// rangeOps returns an operation for each path that reads it at rev, or at the newest revision if rev is 0.
func (s *Store) rangeOps(paths []string, rev int64) []*pb.RequestOp {
	ranges := make([]*pb.RequestOp, len(paths))
	for i, path := range paths {
		ranges[i] = rangeOp(&pb.RangeRequest{Key: s.key(path), Revision: rev})
	}
	return ranges
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// decodeRecords returns the records of paths from the response to their rangeOps.
func (s *Store) decodeRecords(response *pb.TxnResponse, paths []string, rev int64) []cluster.Record {
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		found[i] = s.recordOrAbsent(path, response.Responses[i].GetResponseRange().Kvs, rev)
	}
	return found
}

// readUnbatched reads ranges in a transaction of their own. The request is hedged, so a slow member costs little.
func (s *Store) readUnbatched(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	request := &pb.TxnRequest{Success: ranges}
	return hedge(ctx, s, "read", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.TxnResponse, error) { return s.sendTxnTo(ctx, m, request) })
}

// Revision returns etcd's current revision. Every write committed before the call is at or below it.
func (s *Store) Revision(ctx context.Context) (int64, error) {
	rev, err := s.readRevision(ctx)
	return rev, s.wrapError("read the revision", err)
}

// readRevision is Revision without the wrapping of errors.
func (s *Store) readRevision(ctx context.Context) (int64, error) {
	header, err := s.readHeader(ctx)
	return header.GetRevision(), err
}

// readHeader returns the header of the cheapest linearizable read.
func (s *Store) readHeader(ctx context.Context) (*pb.ResponseHeader, error) {
	answer, err := s.readRange(ctx, "read", s.newHeaderRequest())
	return answer.GetHeader(), err
}

func (s *Store) newHeaderRequest() *pb.RangeRequest {
	return &pb.RangeRequest{Key: s.key(cluster.ControlFirst), CountOnly: true}
}

// readRange sends a hedged linearizable read, and checks the response for signs of a restore. op names the request for
// Config.Observe.
func (s *Store) readRange(ctx context.Context, op string, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	delay := s.hedgeDelay()
	if op == "list" {
		delay = slowHedgeDelay
	}
	return hedge(ctx, s, op, delay, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
		return s.readRangeFrom(ctx, m, request)
	})
}

// readRangeFrom is one attempt of readRange, at m and without a timeout.
func (s *Store) readRangeFrom(ctx context.Context, m *member, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	before, err := s.restore.checkpoint()
	if err != nil {
		return nil, err
	}
	var response *pb.RangeResponse
	err = m.call(ctx, func(ctx context.Context) (err error) {
		response, err = pb.NewKVClient(m.requests).Range(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, s.checkLinearizable(before, response.Header)
}
