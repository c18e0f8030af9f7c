package lease

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestCommitEachOpSucceedsOrFailsAlone(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	grant(t, s, 1<<16, time.Minute)
	first := commit(t, s, put("claims/a/1"))
	a := commit(t, s,
		cluster.Op{If: []cluster.Guard{{Path: "claims/a/1"}}, Path: "claims/a/1", Value: []byte("lost"), Lease: 1 << 16},
		cluster.Op{If: []cluster.Guard{{Path: "claims/a/2"}}, Path: "claims/a/2", Value: []byte("won"), Lease: 1 << 16, Read: []string{"claims/a/1", "nodes/n"}},
		cluster.Op{If: []cluster.Guard{{Path: "claims/a/1", Rev: first.Rev}}, Read: []string{"claims/a/1"}},
	)
	if a.Rev != first.Rev+1 {
		t.Errorf("revision %d after %d; want one more", a.Rev, first.Rev)
	}
	lost, won, looked := a.Results[0], a.Results[1], a.Results[2]
	if lost.Done || len(lost.Read) != 1 || lost.Read[0].Rev != first.Rev || string(lost.Read[0].Value) != "claims/a/1" {
		t.Errorf("the op with the wrong guard: %+v; want it not done and the record that is there", lost)
	}
	if !won.Done || len(won.Read) != 2 || won.Read[0].Path != "claims/a/1" || !won.Read[1].Deleted || won.Read[1].Rev != a.Rev {
		t.Errorf("the op with the right guard: %+v; want it done, with both records read", won)
	}
	if !looked.Done || len(looked.Read) != 1 {
		t.Errorf("the op that only reads: %+v", looked)
	}
	deleted := commit(t, s, cluster.Op{If: []cluster.Guard{{Path: "claims/a/2", Rev: a.Rev}}, Path: "claims/a/2", Delete: true})
	if !deleted.Results[0].Done {
		t.Errorf("deleting at revision %d: %+v; want it done", a.Rev, deleted)
	}
}

func TestCommitAsManyOpsAsPromised(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	var ops []cluster.Op
	for i := range cluster.MaxCommit {
		ops = append(ops, cluster.Op{Path: fmt.Sprintf("claims/a/%d", i), If: make([]cluster.Guard, 0, cluster.MaxParts)})
		for j := range cluster.MaxParts {
			ops[i].If = append(ops[i].If, cluster.Guard{Path: fmt.Sprintf("claims/b/%d-%d", i, j)})
		}
	}
	for i, r := range commit(t, s, ops...).Results {
		if !r.Done {
			t.Fatalf("op %d of %d was not done", i, len(ops))
		}
	}
	if a, err := s.Commit(t.Context(), nil); err != nil || len(a.Results) != 0 {
		t.Errorf("no ops: %+v, %v; want nothing", a, err)
	}
}

func TestCommitRefusesInvalidOps(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	for name, c := range map[string]struct {
		ops  []cluster.Op
		want error
		word string
	}{
		"a path twice":     {[]cluster.Op{put("claims/a/1"), put("claims/a/1")}, cluster.ErrRefused, "claims/a/1 is written twice"},
		"two leases":       {[]cluster.Op{{Path: "claims/a/1", Lease: 1}, {Path: "claims/a/2", Lease: 2}}, cluster.ErrRefused, "leases 1 and 2"},
		"too many":         {make([]cluster.Op, cluster.MaxCommit+1), cluster.ErrRefused, "121 ops"},
		"too many guards":  {[]cluster.Op{{If: make([]cluster.Guard, cluster.MaxParts+1)}}, cluster.ErrRefused, "9 guards"},
		"lease on nothing": {[]cluster.Op{{Path: "claims/a/1", Delete: true, Lease: 1}}, cluster.ErrRefused, "writes no value"},
		"no such lease":    {[]cluster.Op{put("claims/a/1"), {Path: "claims/a/2", Lease: 99}}, cluster.ErrLeaseNotFound, "lease not found"},
		"too large":        {[]cluster.Op{{Path: "claims/a/1", Value: bytes.Repeat([]byte("x"), 1600<<10)}}, cluster.ErrRefused, "--max-request-bytes"},
		"far too large":    {[]cluster.Op{{Path: "claims/a/1", Value: bytes.Repeat([]byte("x"), 3<<20)}}, cluster.ErrRefused, "--max-request-bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := s.Commit(testContext(t), c.ops)
			if !errors.Is(err, c.want) {
				t.Errorf("%v; want %v", err, c.want)
			}
			wantErrorContains(t, err, c.word)
		})
	}
	if r := commit(t, s, cluster.Op{Read: []string{"claims/a/1", "claims/a/2"}}).Results[0]; !r.Read[0].Deleted || !r.Read[1].Deleted {
		t.Errorf("something of a refused request was written: %+v", r)
	}
}

func TestCommitReturnsTheErrorOfItsContext(t *testing.T) {
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	s, direct := open(t, []string{p.Endpoint}), open(t, e.Endpoints())
	commit(t, s, put("claims/a/1"))
	p.dropResponses.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	end := make(chan error, 1)
	go func() {
		_, err := s.Commit(ctx, []cluster.Op{put("claims/a/2")})
		end <- err
	}()
	wait.Until(t, "the write", func() bool {
		return !commit(t, direct, cluster.Op{Read: []string{"claims/a/2"}}).Results[0].Read[0].Deleted
	})
	cancel()
	if err := <-end; !errors.Is(err, context.Canceled) {
		t.Errorf("a commit that was cancelled: %v", err)
	}
}

// The response is lost, and then the connection.
func TestCommitWithoutAnAnswerIsUnknownAndNotSentAgain(t *testing.T) {
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	s, direct := open(t, []string{p.Endpoint, e.Endpoint}), open(t, e.Endpoints())
	s.preferred.Store(s.currentMembers()[0])
	commit(t, s, put("claims/a/1"))
	p.dropResponses.Store(true)
	end := make(chan error, 1)
	go func() {
		_, err := s.Commit(testContext(t), []cluster.Op{{If: []cluster.Guard{{Path: "claims/a/2"}}, Path: "claims/a/2"}})
		end <- err
	}()
	wait.Until(t, "the write", func() bool {
		return !commit(t, direct, cluster.Op{Read: []string{"claims/a/2"}}).Results[0].Read[0].Deleted
	})
	p.closeConnections()
	if err := <-end; err == nil || errors.Is(err, cluster.ErrRefused) || errors.Is(err, cluster.ErrLeaseNotFound) {
		t.Errorf("a commit without an answer: %v; want an error that leaves it open", err)
	}
}

func TestCommitSkipsADeadMember(t *testing.T) {
	s := open(t, []string{"http://127.0.0.1:1", etcdtest.Start(t).Endpoint})
	s.preferred.Store(s.currentMembers()[0])
	began := time.Now()
	commit(t, s, put("claims/a/1"))
	t.Logf("first commit after %v", time.Since(began))
}

// Many ops are first tried as one transaction. A failed guard still fails only its own op.
func TestOneOfManyOpsFailsAlone(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	first := commit(t, s, put("claims/a/7"))
	var ops []cluster.Op
	for i := range 2 * minFlatOps {
		op := put(fmt.Sprint("claims/a/", i))
		op.If = []cluster.Guard{{Path: op.Path}}
		ops = append(ops, op)
	}
	answer := commit(t, s, ops...)
	for i, r := range answer.Results {
		want := answer.Rev
		if i == 7 {
			want = first.Rev
		}
		there := commit(t, s, cluster.Op{Read: []string{ops[i].Path}}).Results[0].Read[0]
		if r.Done == (i == 7) || there.Deleted || there.Rev != want {
			t.Errorf("op %d is done: %v, and has left %+v", i, r.Done, there)
		}
	}
}

// The statuses of many resources are found, whether none has one, the first and the last, or all.
func TestStatusesAreFoundAmongMany(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	var reads, all []cluster.Op
	there := map[string]bool{}
	for i := range cluster.MaxCommit {
		key := cluster.Key{Kind: "a", ID: fmt.Sprintf("%03d", i)}
		reads = append(reads, cluster.Op{Read: []string{cluster.ResourcePath(key), cluster.StatusPath(key)}})
		all = append(all, put(cluster.StatusPath(key)))
	}
	for _, puts := range [][]cluster.Op{{put("resources/a/005"), put("status/a/005-other")}, {all[0], all[len(all)-1]}, all} {
		commit(t, s, puts...)
		for _, op := range puts {
			there[op.Path] = true
		}
		for i, r := range commit(t, s, reads...).Results {
			for j, path := range reads[i].Read {
				if got := r.Read[j]; got.Path != path || got.Deleted == there[path] || there[path] && string(got.Value) != path {
					t.Fatalf("among %d keys %s is read as %+v", len(there), path, got)
				}
			}
		}
	}
}

// etcd may return NOSPACE after it has applied a write. The store determines the outcome, so that the caller neither
// repeats the write nor wrongly assumes success.
func TestWriteAppliedDespiteNoSpaceIsDetected(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	grant(t, s, 1<<16, time.Minute)
	here := commit(t, s, put("claims/a/here")).Rev
	for name, ops := range map[string][]cluster.Op{
		"one":     {{If: []cluster.Guard{{Path: "claims/a/1"}}, Path: "claims/a/1", Value: []byte("x"), Lease: 1 << 16}},
		"no lock": {{Path: "claims/a/2", Value: []byte("x")}},
		"some": {
			{If: []cluster.Guard{{Path: "claims/a/here"}}, Path: "claims/a/here", Value: []byte("x")},
			{If: []cluster.Guard{{Path: "claims/a/here", Rev: here}}, Path: "claims/a/3", Value: []byte("y"), Read: []string{"claims/a/here", "claims/a/none"}},
			{If: []cluster.Guard{{Path: "claims/a/here", Rev: here}}, Path: "claims/a/gone", Delete: true},
		},
	} {
		seen := s.restore.highestRevision()
		answer, err := s.resolveNoSpace(testContext(t), ops, seen, rpctypes.ErrNoSpace)
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s, not made: %+v, %v; want the refusal", name, answer, err)
		}
		made := commit(t, s, ops...)
		answer, err = s.resolveNoSpace(testContext(t), ops, seen, rpctypes.ErrNoSpace)
		if err != nil || fmt.Sprint(answer) != fmt.Sprint(made) {
			t.Errorf("%s, applied:\n%+v, %v; want etcd's response:\n%+v", name, answer, err, made)
		}
	}
	// Another client has written since.
	if _, err := s.resolveNoSpace(testContext(t), []cluster.Op{{If: []cluster.Guard{{Path: "claims/a/1"}}, Path: "claims/a/1", Value: []byte("z")}}, here, rpctypes.ErrNoSpace); !errors.Is(err, errNoSpaceInDoubt) {
		t.Errorf("with another write there: %v; want it left open", err)
	}
}

// An alarm is reported for as long as it is active, even if no client writes.
func TestAlarmIsReportedWhileActive(t *testing.T) {
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints(), withMonitoring)
	for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		e.SetAlarm(t, pb.AlarmRequest_ACTIVATE, alarm)
		wait.Until(t, "the alarm to be known", func() bool { return s.Trouble() != nil })
		wantErrorContains(t, s.Trouble(), alarm.String(), "runbooks.md#drmetcdalarm")
		if _, err := s.Commit(testContext(t), []cluster.Op{put("claims/a/1")}); !errors.Is(err, ErrAlarm) || !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("%v: commit: %v; want it refused for the alarm", alarm, err)
		}
		e.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, alarm)
		wait.Until(t, "the alarm to be over", func() bool { return s.Trouble() == nil })
		commit(t, s, put("claims/a/1"))
	}
}

// The debug log shows what was written, with its lease, guards, outcome and time, but never a value.
func TestDebugLogShowsWrites(t *testing.T) {
	var text bytes.Buffer
	s := open(t, etcdtest.Start(t).Endpoints(), func(c *Config) {
		c.Log = slog.New(slog.NewJSONHandler(&text, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	grant(t, s, 1<<16, time.Minute)
	text.Reset()
	secret := cluster.Op{Path: "claims/a/1", Value: []byte("secret"), Lease: 1 << 16}
	rev := commit(t, s, secret).Rev
	commit(t, s, cluster.Op{Path: "claims/a/1", Delete: true, If: []cluster.Guard{{Path: "claims/a/1", Rev: 1}}})
	secret.Lease = 2 << 16
	if _, err := s.Commit(testContext(t), []cluster.Op{secret}); err == nil {
		t.Fatal("a put on a lease that doesn't exist was done")
	}
	if strings.Contains(text.String(), "secret") {
		t.Errorf("a value is in the log:\n%s", &text)
	}
	type line struct {
		Msg      string
		Commit   int64
		Boottime cluster.Instant
		Rev      int64
		Unknown  bool
		Ops      []tracedOp
		Results  []tracedResult
	}
	var lines []line
	for raw := range strings.Lines(text.String()) {
		var l line
		if err := json.Unmarshal([]byte(raw), &l); err != nil {
			t.Fatalf("%v in %s", err, raw)
		}
		lines = append(lines, l)
	}
	if len(lines) != 6 {
		t.Fatalf("there are %d lines, want two for each of three commits:\n%s", len(lines), &text)
	}
	for i := 0; i < len(lines); i += 2 {
		sent, answered := lines[i], lines[i+1]
		if sent.Msg != commitSent || answered.Msg != commitAnswered || sent.Commit != answered.Commit || sent.Boottime >= answered.Boottime {
			t.Errorf("%+v was answered by %+v", sent, answered)
		}
	}
	if op := lines[0].Ops[0]; op.Path != "claims/a/1" || op.Lease != 1<<16 || !lines[1].Results[0].Done || lines[1].Rev != rev {
		t.Errorf("the put at revision %d is logged as %+v and %+v", rev, lines[0], lines[1])
	}
	found := lines[3].Results[0].Found
	if op := lines[2].Ops[0]; !op.Delete || op.If[0].Rev != 1 || len(found) != 1 || found[0].Rev != rev || found[0].Lease != 1<<16 {
		t.Errorf("the failed delete is logged as %+v and %+v", lines[2], lines[3])
	}
	if lines[5].Unknown || lines[5].Rev != 0 {
		t.Errorf("the refused write is logged as %+v", lines[5])
	}
}
