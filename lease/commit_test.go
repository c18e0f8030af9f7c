package lease

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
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

func TestCommitRefusesWhatCannotBe(t *testing.T) {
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
		"lease on nothing": {[]cluster.Op{{Path: "claims/a/1", Delete: true, Lease: 1}}, cluster.ErrRefused, "puts nothing"},
		"no such lease":    {[]cluster.Op{put("claims/a/1"), {Path: "claims/a/2", Lease: 99}}, cluster.ErrLeaseNotFound, "lease not found"},
		"too large":        {[]cluster.Op{{Path: "claims/a/1", Value: bytes.Repeat([]byte("x"), 1600<<10)}}, cluster.ErrRefused, "--max-request-bytes"},
		"far too large":    {[]cluster.Op{{Path: "claims/a/1", Value: bytes.Repeat([]byte("x"), 3<<20)}}, cluster.ErrRefused, "--max-request-bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := s.Commit(timeout(t), c.ops)
			if !errors.Is(err, c.want) {
				t.Errorf("%v; want %v", err, c.want)
			}
			says(t, err, c.word)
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
	p.deaf.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	end := make(chan error, 1)
	go func() {
		_, err := s.Commit(ctx, []cluster.Op{put("claims/a/2")})
		end <- err
	}()
	eventually(t, "the write", func() bool {
		return !commit(t, direct, cluster.Op{Read: []string{"claims/a/2"}}).Results[0].Read[0].Deleted
	})
	cancel()
	if err := <-end; !errors.Is(err, context.Canceled) {
		t.Errorf("a commit that was cancelled: %v", err)
	}
}

// The answer is lost and then the connection.
func TestCommitWithoutAnAnswerIsUnknownAndNotSentAgain(t *testing.T) {
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	s, direct := open(t, []string{p.Endpoint, e.Endpoint}), open(t, e.Endpoints())
	s.best.Store(s.all()[0])
	commit(t, s, put("claims/a/1"))
	p.deaf.Store(true)
	end := make(chan error, 1)
	go func() {
		_, err := s.Commit(timeout(t), []cluster.Op{{If: []cluster.Guard{{Path: "claims/a/2"}}, Path: "claims/a/2"}})
		end <- err
	}()
	eventually(t, "the write", func() bool {
		return !commit(t, direct, cluster.Op{Read: []string{"claims/a/2"}}).Results[0].Read[0].Deleted
	})
	p.cut()
	if err := <-end; err == nil || errors.Is(err, cluster.ErrRefused) || errors.Is(err, cluster.ErrLeaseNotFound) {
		t.Errorf("a commit without an answer: %v; want an error that leaves it open", err)
	}
}

func TestCommitPassesOverADeadMember(t *testing.T) {
	s := open(t, []string{"http://127.0.0.1:1", etcdtest.Start(t).Endpoint})
	s.best.Store(s.all()[0])
	began := time.Now()
	commit(t, s, put("claims/a/1"))
	t.Logf("first commit after %v", time.Since(began))
}

// Many ops are first tried as one. A guard that doesn't hold still costs only its own op.
func TestOneOfManyOpsFailsAlone(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	first := commit(t, s, put("claims/a/7"))
	var ops []cluster.Op
	for i := range 2 * manyOps {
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
