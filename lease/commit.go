package lease

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

// Commit does the ops in one transaction. See cluster.Store. What is wrong with the ops themselves is ErrRefused too.
func (s *Store) Commit(ctx context.Context, ops []cluster.Op) (answer cluster.Answer, err error) {
	if len(ops) == 0 {
		return cluster.Answer{}, nil
	}
	if err := checkOps(ops); err != nil {
		return cluster.Answer{}, fmt.Errorf("commit: %w: %w", cluster.ErrRefused, err)
	}
	if paths, only := readOnlyPaths(ops); only {
		answer, err := s.commitReads(ctx, ops, paths)
		return answer, s.wrapError("look up", s.diagnoseOps(ctx, err, ops...))
	}
	began, answered := time.Now(), s.traceCommit(ctx, ops)
	defer func() {
		s.cfg.Observe("commit", time.Since(began), err)
		answered(answer, err)
	}()
	seen := s.restore.highestRevision()
	answer, done, err := s.commitAll(ctx, ops)
	if err == nil && !done {
		answer, err = s.commitEach(ctx, ops)
	}
	if isNoSpace(err) {
		s.recordAlarm(s.alarmFromError(err))
		answer, err = s.resolveNoSpace(ctx, ops, seen, err)
	}
	return answer, s.wrapError("commit", s.diagnoseOps(ctx, err, ops...))
}

// commitAll does all ops if all their guards hold, and else none. They nearly always do, and one plain transaction
// costs etcd less than a nested one for each. It does nothing for ops with which that would gain little, or not fit.
func (s *Store) commitAll(ctx context.Context, ops []cluster.Op) (answer cluster.Answer, done bool, err error) {
	guards := 0
	for _, op := range ops {
		guards += len(op.If)
	}
	unfit := func(op cluster.Op) bool { return len(op.Read) > 0 || op.Path == "" }
	if len(ops) < minFlatOps || guards > cluster.MaxCommit || slices.ContainsFunc(ops, unfit) {
		return cluster.Answer{}, false, nil
	}
	request := &pb.TxnRequest{}
	for _, op := range ops {
		s.addOp(request, op)
	}
	response, err := s.sendTxn(ctx, request)
	if err != nil || !response.Succeeded {
		return cluster.Answer{}, false, err
	}
	return cluster.Answer{Rev: response.Header.Revision, Results: slices.Repeat([]cluster.Result{{Done: true}}, len(ops))}, true, nil
}

// minFlatOps is from how many ops on it pays to risk a request in vain.
const minFlatOps = 16

// commitEach does each op in a nested transaction, which reads the guarded keys if it fails.
func (s *Store) commitEach(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	request := &pb.TxnRequest{Success: make([]*pb.RequestOp, len(ops))}
	for i, op := range ops {
		nested := &pb.TxnRequest{}
		s.addOp(nested, op)
		for _, guard := range nested.Compare {
			nested.Failure = append(nested.Failure, getOp(guard.Key))
		}
		request.Success[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}}
	}
	response, err := s.sendTxn(ctx, request)
	if err != nil {
		return cluster.Answer{}, err
	}
	return s.decodeAnswer(ops, response), nil
}

func checkOps(ops []cluster.Op) error {
	if len(ops) > cluster.MaxCommit {
		return fmt.Errorf("%d ops in one request; %d is the most", len(ops), cluster.MaxCommit)
	}
	written := make(map[string]bool, len(ops))
	var lease cluster.LeaseID
	for _, op := range ops {
		parts := len(op.Read)
		if op.Path != "" {
			parts++
		}
		switch {
		case written[op.Path]:
			return fmt.Errorf("%s is written twice in one request; put the writes into two", op.Path)
		case len(op.If) > cluster.MaxParts || parts > cluster.MaxParts:
			return fmt.Errorf("the op on %q has %d guards and %d reads and writes; %d of each is the most",
				op.Path, len(op.If), parts, cluster.MaxParts)
		case op.Lease != 0 && (op.Delete || op.Path == ""):
			return fmt.Errorf("the op on %q names a lease but puts nothing", op.Path)
		case op.Lease != 0 && lease != 0 && op.Lease != lease:
			return fmt.Errorf("leases %v and %v in one request; a lease that is gone would fail the other's ops", lease, op.Lease)
		}
		if op.Path != "" {
			written[op.Path] = true
		}
		if op.Lease != 0 {
			lease = op.Lease
		}
	}
	return nil
}

// addOp adds the guards of an op to a transaction, and what is done if they hold.
func (s *Store) addOp(t *pb.TxnRequest, op cluster.Op) {
	for _, g := range op.If {
		key := s.key(g.Path)
		// An absent key compares as revision 0.
		t.Compare = append(t.Compare, &pb.Compare{
			Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: g.Rev},
		})
	}
	switch {
	case op.Path == "":
	case op.Delete:
		d := &pb.DeleteRangeRequest{Key: s.key(op.Path)}
		t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: d}})
	default:
		p := &pb.PutRequest{Key: s.key(op.Path), Value: op.Value, Lease: int64(op.Lease)}
		t.Success = append(t.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p}})
	}
	for _, path := range op.Read {
		t.Success = append(t.Success, getOp(s.key(path)))
	}
}

func getOp(key []byte) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: key}) }

// sendTxn sends a transaction until a member takes it: one that isn't connected, knows no leader, only learns or has too
// much to do certainly has not. After any other trouble nobody can tell, so it is not sent again.
func (s *Store) sendTxn(ctx context.Context, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	m := s.preferred.Load()
	for attempts := 1; ; attempts++ {
		response, err := s.sendTxnTo(ctx, m, request)
		if err == nil {
			s.preferred.Store(m)
			return response, nil
		}
		if ctx.Err() != nil {
			s.preferred.CompareAndSwap(m, s.nextMember(m)) // it may be frozen: let the next request try another
			return nil, contextError(ctx, err)
		}
		if !isTransientRejection(err) {
			return nil, err
		}
		m = s.nextMember(m)
		if times.Pause(ctx, memberRetryDelay(attempts, len(s.currentMembers()))) != nil {
			return nil, contextError(ctx, err)
		}
	}
}

var errNotSent = errors.New("not connected")

func (s *Store) sendTxnTo(ctx context.Context, m *member, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	if !m.requests.awaitConnected(ctx) {
		return nil, fmt.Errorf("%s: %w", m.endpoint, errNotSent)
	}
	var response *pb.TxnResponse
	before, err := s.restore.checkpoint()
	if err != nil {
		return nil, err
	}
	err = m.call(ctx, func(ctx context.Context) (err error) {
		response, err = pb.NewKVClient(m.requests).Txn(ctx, request)
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, s.restore.checkResponse(before, response.Header)
}

func (s *Store) decodeAnswer(ops []cluster.Op, response *pb.TxnResponse) cluster.Answer {
	a := cluster.Answer{Rev: response.Header.Revision, Results: make([]cluster.Result, len(ops))}
	for i, op := range ops {
		nested := response.Responses[i].GetResponseTxn()
		a.Results[i].Done = nested.Succeeded
		paths, ranges := op.Read, nested.Responses
		if !nested.Succeeded {
			paths = make([]string, len(op.If))
			for j, g := range op.If {
				paths[j] = g.Path
			}
		} else if op.Path != "" {
			ranges = ranges[1:]
		}
		for j, path := range paths {
			a.Results[i].Read = append(a.Results[i].Read, s.recordOrAbsent(path, ranges[j].GetResponseRange().Kvs, a.Rev))
		}
	}
	return a
}

// recordOrAbsent is the record of one path read at a revision.
func (s *Store) recordOrAbsent(path string, kvs []*mvccpb.KeyValue, rev int64) cluster.Record {
	if len(kvs) == 0 {
		return cluster.Record{Path: path, Rev: rev, Deleted: true}
	}
	return s.decodeRecord(kvs[0])
}

func (s *Store) decodeRecord(kv *mvccpb.KeyValue) cluster.Record {
	return cluster.Record{
		Path: string(kv.Key[len(s.cfg.Prefix):]), Value: kv.Value, Lease: cluster.LeaseID(kv.Lease),
		Rev: kv.ModRevision, Created: kv.CreateRevision,
	}
}

func (s *Store) key(path string) []byte { return []byte(s.cfg.Prefix + path) }

// etcd looks at its quota before a request and again when it is made. When only the second look finds no room left,
// etcd makes the write all the same, and answers that there is no space. Who took that for a refusal would publish an
// event twice. So what is there afterwards decides.

// errNoSpaceInDoubt says that etcd answered that there is no space, and that others have written since where it could be seen
// whether the write was made.
var errNoSpaceInDoubt = fmt.Errorf("%w: NOSPACE: there is no space left, and the write may have been made all the same", ErrAlarm)

// noSpaceInDoubt is errOpen where it can't be found out. The cause is text alone: that a question was refused doesn't say that
// the write was.
func noSpaceInDoubt(err error) error { return fmt.Errorf("%w: %s", errNoSpaceInDoubt, err.Error()) }

// resolveNoSpace returns the answer to ops for which etcd said that there is no space, if it has made them; seen is a
// revision from before. The error is the one given when nothing was written.
func (s *Store) resolveNoSpace(ctx context.Context, ops []cluster.Op, seen int64, noSpace error) (cluster.Answer, error) {
	var paths []string
	for _, op := range ops {
		if op.Path != "" && !op.Delete {
			paths = append(paths, op.Path)
		}
	}
	found, _, err := s.readAt(ctx, paths, 0)
	if err != nil {
		return cluster.Answer{}, noSpaceInDoubt(err)
	}
	inDoubt := false
	for _, op := range ops {
		if op.Path == "" || op.Delete {
			continue
		}
		current := found[0]
		found = found[1:]
		switch newer := !current.Deleted && current.Rev > seen; {
		case newer && current.Lease == op.Lease && bytes.Equal(current.Value, op.Value):
			return s.reconstructAnswer(ctx, ops, current.Rev)
		case newer:
			inDoubt = true
		}
	}
	if inDoubt {
		return cluster.Answer{}, errNoSpaceInDoubt
	}
	return cluster.Answer{}, noSpace
}

// reconstructAnswer puts together what etcd would have answered to ops that it did at a revision.
func (s *Store) reconstructAnswer(ctx context.Context, ops []cluster.Op, rev int64) (cluster.Answer, error) {
	var guarded, read []string
	for _, op := range ops {
		for _, g := range op.If {
			guarded = append(guarded, g.Path)
		}
		read = append(read, op.Read...)
	}
	before, _, err := s.readAt(ctx, guarded, rev-1)
	if err != nil {
		return cluster.Answer{}, noSpaceInDoubt(err)
	}
	after, _, err := s.readAt(ctx, read, rev)
	if err != nil {
		return cluster.Answer{}, noSpaceInDoubt(err)
	}
	answer := cluster.Answer{Rev: rev, Results: make([]cluster.Result, len(ops))}
	for i, op := range ops {
		result := cluster.Result{Done: true, Read: after[:len(op.Read):len(op.Read)]}
		for j, g := range op.If {
			if is := before[j]; is.Deleted != (g.Rev == 0) || !is.Deleted && is.Rev != g.Rev {
				result = cluster.Result{Read: before[:len(op.If):len(op.If)]}
				break
			}
		}
		answer.Results[i] = result
		before, after = before[len(op.If):], after[len(op.Read):]
	}
	return answer, nil
}

func isNoSpace(err error) bool { return errors.Is(err, rpctypes.ErrNoSpace) }

// The log at level debug tells every write before it is sent and again when it was answered, each with the time on
// CLOCK_BOOTTIME, which the processes of a machine share and nobody can set. From the logs of all nodes, those of nodes
// that were killed included, it can be put together afterwards what was done to a key and in what order it can have
// happened.
const (
	commitSent     = "commit sent"
	commitAnswered = "commit answered"
)

// tracedOp is an op as the log tells of it: never its value, which may hold what is nobody's business.
type tracedOp struct {
	Path   string          `json:"path"`
	Delete bool            `json:"delete,omitempty"`
	Lease  cluster.LeaseID `json:"lease,omitempty"`
	If     []cluster.Guard `json:"if,omitempty"`
}

// tracedResult is what became of one: done, or what was found under its guards instead.
type tracedResult struct {
	Done  bool          `json:"done,omitempty"`
	Found []tracedFound `json:"found,omitempty"`
}

type tracedFound struct {
	Path  string          `json:"path"`
	Rev   int64           `json:"rev"` // 0: absent
	Lease cluster.LeaseID `json:"lease,omitempty"`
}

// traceCommit tells of a Commit that is about to be sent, and returns what is to be called once it was answered.
func (s *Store) traceCommit(ctx context.Context, ops []cluster.Op) func(cluster.Answer, error) {
	if !s.cfg.Log.Enabled(ctx, slog.LevelDebug) {
		return func(cluster.Answer, error) {}
	}
	number := slog.Int64("commit", s.commits.Add(1))
	traced := make([]tracedOp, len(ops))
	for i, op := range ops {
		traced[i] = tracedOp{op.Path, op.Delete, op.Lease, op.If}
	}
	s.cfg.Log.LogAttrs(ctx, slog.LevelDebug, commitSent, number, boottimeAttr(), slog.Any("ops", traced))
	return func(a cluster.Answer, err error) {
		attrs := []slog.Attr{number, boottimeAttr()}
		if err != nil {
			attrs = append(attrs, slog.Bool("unknown", !errors.Is(err, cluster.ErrRefused) && !errors.Is(err, cluster.ErrLeaseNotFound)), slog.Any("err", err))
		} else {
			attrs = append(attrs, slog.Int64("rev", a.Rev), slog.Any("results", tracedResults(a)))
		}
		s.cfg.Log.LogAttrs(ctx, slog.LevelDebug, commitAnswered, attrs...)
	}
}

func tracedResults(a cluster.Answer) []tracedResult {
	traced := make([]tracedResult, len(a.Results))
	for i, r := range a.Results {
		traced[i].Done = r.Done
		if r.Done {
			continue
		}
		for _, rec := range r.Read {
			found := tracedFound{Path: rec.Path, Rev: rec.Rev, Lease: rec.Lease}
			if rec.Deleted {
				found.Rev = 0
			}
			traced[i].Found = append(traced[i].Found, found)
		}
	}
	return traced
}

func boottimeAttr() slog.Attr { return slog.Int64("boottime", int64(Boottime())) }
