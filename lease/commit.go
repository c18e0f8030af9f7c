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
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// Commit executes ops in one transaction. See cluster.Store. Invalid ops also cause cluster.ErrRefused.
func (s *Store) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return s.commit(ctx, ops, func() (cluster.Answer, error) {
		if len(ops) >= minFlatOps {
			if answer, err := s.commitAll(ctx, ops); err != nil || answer.Results != nil {
				return answer, err
			}
		}
		return s.commitEach(ctx, ops)
	})
}

// CommitAll is like Commit, but applies all ops or none. In the second case the answer has no Results: a guard has
// failed, an op reads, or ops have more than cluster.MaxCommit guards.
func (s *Store) CommitAll(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return s.commit(ctx, ops, func() (cluster.Answer, error) { return s.commitAll(ctx, ops) })
}

// commit checks ops, calls send to execute them, and explains its error.
func (s *Store) commit(ctx context.Context, ops []cluster.Op, send func() (cluster.Answer, error)) (answer cluster.Answer, err error) {
	if len(ops) == 0 {
		return cluster.Answer{}, nil
	}
	if err := checkOps(ops); err != nil {
		return cluster.Answer{}, fmt.Errorf("commit: %w: %w", cluster.ErrRefused, err)
	}
	if paths, only := readOnlyPaths(ops); only {
		answer, err := s.commitReads(ctx, ops, paths)
		return answer, s.wrapError("read keys", s.diagnoseOps(ctx, err, ops...))
	}
	began, answered := time.Now(), s.traceCommit(ctx, ops)
	defer func() {
		s.cfg.Observe("commit", time.Since(began), err)
		answered(answer, err)
	}()
	seen := s.restore.highestRevision()
	answer, err = send()
	if isNoSpace(err) {
		s.recordAlarm(s.alarmFromError(err))
		answer, err = s.resolveNoSpace(ctx, ops, seen, err)
	}
	return answer, s.wrapError("commit", s.diagnoseOps(ctx, err, ops...))
}

// commitAll tries ops as one flat transaction, which applies all of them if all guards hold and none otherwise. The
// guards nearly always hold, and a flat transaction costs etcd less than a nested one for each op. It sends nothing if
// ops don't fit into a flat transaction. The answer has Results only if ops were applied.
func (s *Store) commitAll(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	needsNesting := func(op cluster.Op) bool { return len(op.Read) > 0 || op.Path == "" }
	if slices.ContainsFunc(ops, needsNesting) {
		return cluster.Answer{}, nil
	}
	request := &pb.TxnRequest{}
	for i, op := range ops {
		if i > 0 && slices.Equal(op.If, ops[i-1].If) {
			op.If = nil // the transaction already has these guards
		}
		s.addOp(request, op)
		if len(request.Compare) > cluster.MaxCommit {
			return cluster.Answer{}, nil
		}
	}
	response, err := s.sendTxn(ctx, request)
	if err != nil || !response.Succeeded {
		return cluster.Answer{}, err
	}
	return cluster.Answer{Rev: response.Header.Revision, Results: slices.Repeat([]cluster.Result{{Done: true}}, len(ops))}, nil
}

// minFlatOps is the number of ops from which a combined request is worth the risk of needing a second one.
const minFlatOps = 16

// commitEach executes each op in its own nested transaction, which reads the guarded keys if a guard fails.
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

// checkOps returns an error if ops exceed the limits of one request, write a key twice or misuse leases.
func checkOps(ops []cluster.Op) error {
	if len(ops) > cluster.MaxCommit {
		return fmt.Errorf("%d ops in one request; the limit is %d", len(ops), cluster.MaxCommit)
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
			return fmt.Errorf("%s is written twice in one request; split the writes into two requests", op.Path)
		case len(op.If) > cluster.MaxParts || parts > cluster.MaxParts:
			return fmt.Errorf("the op on %q has %d guards and %d reads and writes; the limit is %d of each",
				op.Path, len(op.If), parts, cluster.MaxParts)
		case op.Lease != 0 && (op.Delete || op.Path == ""):
			return fmt.Errorf("the op on %q names a lease but writes no value", op.Path)
		case op.Lease != 0 && lease != 0 && op.Lease != lease:
			return fmt.Errorf("leases %v and %v in one request; an expired lease would fail the other's ops", lease, op.Lease)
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

// addOp adds the guards of op to the conditions of t, and its write and reads to the success branch.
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

// getOp returns an operation that reads one key.
func getOp(key []byte) *pb.RequestOp { return rangeOp(&pb.RangeRequest{Key: key}) }

// sendTxn sends a transaction at most once. It moves on to the next member only if the error proves that nothing was
// applied: the member is not connected, has no leader, is a learner or is overloaded. After any other error the outcome
// is unknown, so the transaction is not resent.
func (s *Store) sendTxn(ctx context.Context, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	m, err := s.firstMember(ctx)
	if err != nil {
		return nil, err
	}
	for attempts := 1; ; attempts++ {
		response, err := s.sendTxnTo(ctx, m, request)
		if err == nil {
			s.preferred.Store(m)
			return response, nil
		}
		if ctx.Err() != nil {
			// the member may be frozen, so the next request starts with another
			s.preferred.CompareAndSwap(m, s.nextMember(m))
			return nil, contextError(ctx, err)
		}
		if !isTransientRejection(err) {
			return nil, err
		}
		m = s.nextMember(m)
		if times.Sleep(ctx, memberRetryDelay(attempts, len(s.currentMembers()))) != nil {
			return nil, contextError(ctx, err)
		}
	}
}

// errNotSent means that a request was not sent because its member is not connected, or is foreign.
var errNotSent = errors.New("no connection")

// markNotSent makes err, which has kept a call from being sent, match errNotSent. If ctx has ended, it returns the
// error that gRPC would return.
func markNotSent(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return &shortError{err.Error(), []error{err, errNotSent}}
}

// explainNotSent returns errNotSent for m, with the reason if that is a certificate.
func (m *member) explainNotSent() error {
	if refusal := m.tls.recentRefusal(); refusal != nil {
		return fmt.Errorf("%w to %w", errNotSent, refusal)
	}
	return fmt.Errorf("%w to %s", errNotSent, m.endpoint)
}

// sendTxnTo sends a transaction to one member, and checks the response for signs of a restore. It returns errNotSent if
// the member is not connected.
func (s *Store) sendTxnTo(ctx context.Context, m *member, request *pb.TxnRequest) (*pb.TxnResponse, error) {
	if !m.requests.awaitConnected(ctx) {
		return nil, m.explainNotSent()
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
	return response, s.checkLinearizable(before, response.Header)
}

// decodeAnswer converts the response to commitEach's transaction into one result for each op.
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

// recordOrAbsent returns the record of a path that was read at rev. The record is marked Deleted if kvs is empty.
func (s *Store) recordOrAbsent(path string, kvs []*mvccpb.KeyValue, rev int64) cluster.Record {
	if len(kvs) == 0 {
		return cluster.Record{Path: path, Rev: rev, Deleted: true}
	}
	return s.decodeRecord(kvs[0])
}

// decodeRecord converts an etcd key-value pair into a record, whose path lacks the store's prefix.
func (s *Store) decodeRecord(kv *mvccpb.KeyValue) cluster.Record {
	return cluster.Record{
		Path: string(kv.Key[len(s.cfg.Prefix):]), Value: kv.Value, Lease: cluster.LeaseID(kv.Lease),
		Rev: kv.ModRevision, Created: kv.CreateRevision,
	}
}

func (s *Store) key(path string) []byte { return []byte(s.cfg.Prefix + path) }

// etcd checks its quota before a request and again when it applies the request. If only the second check fails, etcd
// applies the write and still returns NOSPACE. A caller that took this for a refusal would publish an event twice, so
// the outcome is determined by reading the keys.

// errNoSpaceInDoubt means that etcd returned NOSPACE and it is unknown whether the write was applied, for example
// because the keys have been overwritten since.
var errNoSpaceInDoubt = fmt.Errorf("%w: NOSPACE: there is no space left, but the write may have been applied", ErrAlarm)

// noSpaceInDoubt returns errNoSpaceInDoubt for a failed read of the keys. It includes err only as text, because a
// refused read does not mean that the write was refused.
func noSpaceInDoubt(err error) error { return fmt.Errorf("%w: %s", errNoSpaceInDoubt, err.Error()) }

// resolveNoSpace determines whether etcd has applied ops although it returned the error noSpace. If so, it returns
// their answer. If nothing was written it returns noSpace, and otherwise errNoSpaceInDoubt. seen is a revision from
// before the commit.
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

// reconstructAnswer builds the answer to ops that etcd applied at rev, by reading their guards at rev-1 and their reads
// at rev.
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

// At level debug, every commit is logged before it is sent and again after its response. Both lines have the time on
// CLOCK_BOOTTIME, which all processes of a machine share and which can't be set. The logs of all nodes, including
// killed ones, are then enough to reconstruct the writes to a key and their possible orders.
const (
	commitSent     = "commit sent"
	commitAnswered = "commit answered"
)

// tracedOp is an op as it is logged. It omits the value, which may contain secrets.
type tracedOp struct {
	Path   string          `json:"path"`
	Delete bool            `json:"delete,omitempty"`
	Lease  cluster.LeaseID `json:"lease,omitempty"`
	If     []cluster.Guard `json:"if,omitempty"`
}

// tracedResult is the logged result of an op: either it was done, or Found has the state of its guarded keys.
type tracedResult struct {
	Done  bool          `json:"done,omitempty"`
	Found []tracedFound `json:"found,omitempty"`
}

type tracedFound struct {
	Path  string          `json:"path"`
	Rev   int64           `json:"rev"` // 0 if the key is absent
	Lease cluster.LeaseID `json:"lease,omitempty"`
}

// traceCommit logs a commit that is about to be sent, and returns a function that logs its outcome.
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

// tracedResults converts the results of a commit for the log.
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
