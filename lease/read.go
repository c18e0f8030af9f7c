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

// maxLookUp is how many keys are read in one request: what etcd takes by default.
const maxLookUp = 128

// onlyReads tells whether ops ask for nothing but reads, and of what.
func onlyReads(ops []cluster.Op) (paths []string, only bool) {
	for _, op := range ops {
		if op.Path != "" || len(op.If) > 0 {
			return nil, false
		}
		paths = append(paths, op.Read...)
	}
	return paths, true
}

// lookUp does ops that only read, all as of one revision. etcd answers a transaction of plain reads from one member,
// after a word with the leader; nested ones, as ops that write need them, go through the log, and every member reads
// all of it in turn.
func (s *Store) lookUp(ctx context.Context, ops []cluster.Op, paths []string) (answer cluster.Answer, err error) {
	found, rev, err := s.findWithStatuses(ctx, paths)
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

// findWithStatuses does as find at the newest revision. Only resources in trouble have a status, so for many of them it
// asks once what there is from the first to the last, and for each only if that is too much.
func (s *Store) findWithStatuses(ctx context.Context, paths []string) ([]cluster.Record, int64, error) {
	var statuses, others []string
	for _, path := range paths {
		if strings.HasPrefix(path, cluster.StatusRoot) {
			statuses = append(statuses, path)
		} else {
			others = append(others, path)
		}
	}
	if len(statuses) < manyOps || len(others) >= maxLookUp {
		return s.find(ctx, paths, 0)
	}
	between := &pb.RangeRequest{Key: s.key(slices.Min(statuses)), RangeEnd: s.key(slices.Max(statuses) + "\x00"), Limit: manyOps}
	response, err := s.readAlone(ctx, append(s.rangesOf(others, 0), rangeOp(between)))
	if err != nil {
		return nil, 0, err
	}
	rev, there := response.Header.Revision, response.Responses[len(others)].GetResponseRange()
	ofOthers := s.recordsIn(response, others, rev)
	var ofStatuses []cluster.Record
	if !there.More {
		ofStatuses = s.recordsAmong(there.Kvs, statuses, rev)
	} else if ofStatuses, _, err = s.find(ctx, statuses, rev); err != nil {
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

// recordsAmong returns the records of paths from a few keys that are all there is in their range.
func (s *Store) recordsAmong(kvs []*mvccpb.KeyValue, paths []string, rev int64) []cluster.Record {
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		found[i] = s.found(path, nil, rev)
		for _, kv := range kvs {
			if string(kv.Key[len(s.cfg.Prefix):]) == path {
				found[i] = s.record(kv)
			}
		}
	}
	return found
}

// Read returns the records of paths, any number of them, as of one revision; Deleted where there is nothing. It is
// linearizable.
func (s *Store) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	if len(paths) == 0 || len(paths) > maxLookUp {
		found, _, err := s.find(ctx, paths, 0)
		return found, s.explain("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	response, err := s.readJointly(ctx, s.rangesOf(paths, 0))
	if err != nil {
		return nil, s.explain("read keys", s.diagnoseOps(ctx, err, cluster.Op{Read: paths}))
	}
	return s.recordsIn(response, paths, response.Header.Revision), nil
}

// find reads the records of paths as of a revision, and returns it; 0 stands for the newest, which is read even if
// there are no paths.
func (s *Store) find(ctx context.Context, paths []string, at int64) (found []cluster.Record, rev int64, err error) {
	rev = at
	found = make([]cluster.Record, 0, len(paths))
	for len(found) < len(paths) || rev == 0 {
		next := paths[len(found):min(len(found)+maxLookUp, len(paths))]
		response, err := s.readAlone(ctx, s.rangesOf(next, rev))
		if err != nil {
			return nil, 0, err
		}
		if rev == 0 {
			rev = response.Header.Revision
		}
		found = append(found, s.recordsIn(response, next, rev)...)
	}
	return found, rev, nil
}

// rangesOf asks for paths as of a revision, 0 for the newest.
func (s *Store) rangesOf(paths []string, rev int64) []*pb.RequestOp {
	ranges := make([]*pb.RequestOp, len(paths))
	for i, path := range paths {
		ranges[i] = rangeOp(&pb.RangeRequest{Key: s.key(path), Revision: rev})
	}
	return ranges
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// recordsIn returns the records of paths from the response to their ranges.
func (s *Store) recordsIn(response *pb.TxnResponse, paths []string, rev int64) []cluster.Record {
	found := make([]cluster.Record, len(paths))
	for i, path := range paths {
		found[i] = s.found(path, response.Responses[i].GetResponseRange().Kvs, rev)
	}
	return found
}

// readAlone reads ranges by a request of their own. It may be done twice, so a member that is late costs little.
func (s *Store) readAlone(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	request := &pb.TxnRequest{Success: ranges}
	return ask(ctx, s, "read", slow, func(ctx context.Context, m *member) (*pb.TxnResponse, error) { return s.txnOn(ctx, m, request) })
}

// maxJoint is how many joint reads are under way: more than one, so that a slow one doesn't hold up everybody.
const maxJoint = 2

// jointReads lets reads that come at the same time share a request, which costs as much as twenty keys in it. A
// thousand resources that are taken over all read their state at once.
type jointReads struct {
	underWay chan struct{} // has an element for each request

	mu   sync.Mutex
	open *jointRead // waits for its turn, and can still be joined; nil: none
}

// jointRead is one request. Whoever came first sends it.
type jointRead struct {
	ranges   []*pb.RequestOp
	done     chan struct{}
	response *pb.TxnResponse // once done; nil if it failed
}

// join adds ranges to the request that is sent next, and tells where in it they begin.
func (j *jointReads) join(ranges []*pb.RequestOp) (r *jointRead, from int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.open == nil || len(j.open.ranges)+len(ranges) > maxLookUp {
		j.open = &jointRead{done: make(chan struct{})}
	}
	from = len(j.open.ranges)
	j.open.ranges = append(j.open.ranges, ranges...)
	return j.open, from
}

// seal lets nobody join a request any more: who came after it was sent could miss a write that they know of.
func (j *jointReads) seal(r *jointRead) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.open == r {
		j.open = nil
	}
}

// readJointly does as readAlone with at least one range, but may share its request. If that fails, each asks alone:
// nobody gets an error for what another may not read, or has stopped waiting for.
func (s *Store) readJointly(ctx context.Context, ranges []*pb.RequestOp) (*pb.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	r, from := s.joint.join(ranges)
	if from == 0 {
		if err := s.sendJoint(ctx, r); err != nil && (len(r.ranges) == len(ranges) || ctx.Err() != nil) {
			return nil, err
		}
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if r.response == nil {
		return s.readAlone(ctx, ranges)
	}
	return &pb.TxnResponse{Header: r.response.Header, Responses: r.response.Responses[from:][:len(ranges)]}, nil
}

// sendJoint sends a request when its turn has come.
func (s *Store) sendJoint(ctx context.Context, r *jointRead) error {
	defer close(r.done)
	select {
	case s.joint.underWay <- struct{}{}:
		defer func() { <-s.joint.underWay }()
	case <-ctx.Done(): // the read says so
	}
	s.joint.seal(r)
	response, err := s.readAlone(ctx, r.ranges)
	if err == nil {
		r.response = response
	}
	return err
}

// Revision reads the store's revision: everything committed before the call is at or below it.
func (s *Store) Revision(ctx context.Context) (int64, error) {
	rev, err := s.revision(ctx)
	return rev, s.explain("read the revision", err)
}

// revision reads the store's revision: everything committed before the call is at or below it.
func (s *Store) revision(ctx context.Context) (int64, error) {
	header, err := s.readHeader(ctx)
	return header.GetRevision(), err
}

// readHeader returns the header of the cheapest linearizable read.
func (s *Store) readHeader(ctx context.Context) (*pb.ResponseHeader, error) {
	answer, err := s.read(ctx, "read", &pb.RangeRequest{Key: s.key(cluster.ControlFirst), CountOnly: true})
	return answer.GetHeader(), err
}

// read does a linearizable read, judged by the pin.
func (s *Store) read(ctx context.Context, op string, request *pb.RangeRequest) (*pb.RangeResponse, error) {
	patience := s.patience()
	if op == "list" {
		patience = slow
	}
	return ask(ctx, s, op, patience, func(ctx context.Context, m *member) (*pb.RangeResponse, error) {
		before, err := s.pin.mark()
		if err != nil {
			return nil, err
		}
		var answer *pb.RangeResponse
		err = m.call(ctx, func(ctx context.Context) (err error) {
			answer, err = pb.NewKVClient(m.requests).Range(ctx, request)
			return err
		})
		if err != nil {
			return nil, err
		}
		return answer, s.pin.check(before, answer.Header)
	})
}
