package lease

import (
	"context"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/drm-cluster/drm/cluster"
)

// maxReadKeys is how many keys are read in one request: what etcd takes by default.
const maxReadKeys = 128

// readOnlyPaths tells whether ops ask for nothing but reads, and of what.
func readOnlyPaths(ops []cluster.Op) (paths []string, only bool) {
	for _, op := range ops {
		if op.Path != "" || len(op.If) > 0 {
			return nil, false
		}
		paths = append(paths, op.Read...)
	}
	return paths, true
}

// commitReads does ops that only read, all as of one revision. etcd answers a transaction of plain reads from one member,
// after a word with the leader; nested ones, as ops that write need them, go through the log, and every member reads
// all of it in turn.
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

// readWithStatuses does as find at the newest revision. Only resources in trouble have a status, so for many of them it
// asks once what there is from the first to the last, and for each only if that is too much.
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

// matchRecords returns the records of paths from a few keys that are all there is in their range.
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

// Read returns the records of paths, any number of them, as of one revision; Deleted where there is nothing. It is
// linearizable.
func (s *Store) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	if len(paths) == 0 || len(paths) > maxReadKeys {
		found, _, err := s.readAt(ctx, paths, 0)
		return found, s.wrapError("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	response, err := s.readBatched(ctx, s.rangeOps(paths, 0))
	if err != nil {
		return nil, s.wrapError("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	return s.decodeRecords(response, paths, response.Header.Revision), nil
}

// readAt reads the records of paths as of a revision, and returns it; 0 stands for the newest, which is read even if
// there are no paths.
func (s *Store) readAt(ctx context.Context, paths []string, at int64) (found []cluster.Record, rev int64, err error) {
	rev = at
	found = make([]cluster.Record, 0, len(paths))
	for len(found) < len(paths) || rev == 0 {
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

// rangeOps asks for paths as of a revision, 0 for the newest.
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

// decodeRecords returns the records of paths from the response to their ranges.
func (s *Store) decodeRecords(response *pb.TxnResponse, paths []string, rev int64) []cluster.Record {
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		found[i] = s.recordOrAbsent(path, response.Responses[i].GetResponseRange().Kvs, rev)
	}
	return found
}

// readUnbatched reads ranges by a request of their own. It may be done twice, so a member that is late costs little.
func (s *Store) readUnbatched(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	request := &pb.TxnRequest{Success: ranges}
	return hedge(ctx, s, "read", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.TxnResponse, error) { return s.sendTxnTo(ctx, m, request) })
}

// maxReadBatches is how many joint reads are under way: more than one, so that a slow one doesn't hold up everybody.
const maxReadBatches = 2

// readBatcher lets reads that come at the same time share a request, which costs as much as twenty keys in it. A
// thousand resources that are taken over all read their state at once.
type readBatcher struct {
	inFlight chan struct{} // has an element for each request

	mu   sync.Mutex
	open *readBatch // waits for its turn, and can still be joined; nil: none
}

// readBatch is one request. Whoever came first sends it.
type readBatch struct {
	ranges   []*pb.RequestOp
	done     chan struct{}
	response *pb.TxnResponse // once done; nil if it failed
}

// join adds ranges to the request that is sent next, and tells where in it they begin.
func (j *readBatcher) join(ranges []*pb.RequestOp) (r *readBatch, from int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.open == nil || len(j.open.ranges)+len(ranges) > maxReadKeys {
		j.open = &readBatch{done: make(chan struct{})}
	}
	from = len(j.open.ranges)
	j.open.ranges = append(j.open.ranges, ranges...)
	return j.open, from
}

// seal lets nobody join a request any more: who came after it was sent could miss a write that they know of.
func (j *readBatcher) seal(r *readBatch) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.open == r {
		j.open = nil
	}
}

// readBatched does as readAlone with at least one range, but may share its request. If that fails, each asks alone:
// nobody gets an error for what another may not read, or has stopped waiting for.
func (s *Store) readBatched(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	r, from := s.readBatcher.join(ranges)
	if from == 0 {
		if err := s.sendReadBatch(ctx, r); err != nil && (len(r.ranges) == len(ranges) || ctx.Err() != nil) {
			return nil, err
		}
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if r.response == nil {
		return s.readUnbatched(ctx, ranges)
	}
	return &pb.TxnResponse{Header: r.response.Header, Responses: r.response.Responses[from:][:len(ranges)]}, nil
}

// sendReadBatch sends a request when its turn has come.
func (s *Store) sendReadBatch(ctx context.Context, r *readBatch) error {
	defer close(r.done)
	select {
	case s.readBatcher.inFlight <- struct{}{}:
		defer func() { <-s.readBatcher.inFlight }()
	case <-ctx.Done(): // the read says so
	}
	s.readBatcher.seal(r)
	response, err := s.readUnbatched(ctx, r.ranges)
	if err == nil {
		r.response = response
	}
	return err
}

// Revision reads the store's revision: everything committed before the call is at or below it.
func (s *Store) Revision(ctx context.Context) (int64, error) {
	rev, err := s.readRevision(ctx)
	return rev, s.wrapError("read the revision", err)
}

// readRevision reads the store's revision: everything committed before the call is at or below it.
func (s *Store) readRevision(ctx context.Context) (int64, error) {
	header, err := s.readHeader(ctx)
	return header.GetRevision(), err
}

// readHeader returns the header of the cheapest linearizable read.
func (s *Store) readHeader(ctx context.Context) (*pb.ResponseHeader, error) {
	answer, err := s.readRange(ctx, "read", &pb.RangeRequest{Key: s.key(cluster.ControlFirst), CountOnly: true})
	return answer.GetHeader(), err
}

// readRange does a linearizable read, judged by the pin.
func (s *Store) readRange(ctx context.Context, op string, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	delay := s.hedgeDelay()
	if op == "list" {
		delay = slowHedgeDelay
	}
	return hedge(ctx, s, op, delay, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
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
		return response, s.restore.checkResponse(before, response.Header)
	})
}
