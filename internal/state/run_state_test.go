package state

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

func TestOnlyTheHolderWrites(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	var results []string
	b := runBatcher(t, s, Options{Wrote: func(r string, _ time.Duration) { results = append(results, r) }})
	c := claim(t, s, "a")
	rs := b.Open(c)
	if err := rs.Write(testContext(t), put("cursor", "1"), put("x/1", "…")); err != nil {
		t.Fatal(err)
	}
	if err := rs.Write(testContext(t), put("cursor", "2"), Change{Name: "x/1", Delete: true}, Change{Name: "x/2", Delete: true}); err != nil {
		t.Fatal(err)
	}
	next := b.Open(claim(t, s, "a"))
	if err := rs.Write(testContext(t), put("cursor", "3"), put("x/3", "…")); !errors.Is(err, ErrFenced) {
		t.Errorf("a write of the holder before: %v; want %v", err, ErrFenced)
	}
	records, err := next.Load(testContext(t))
	if err != nil || len(records) != 1 || string(records[0].Value) != "2" {
		t.Errorf("its successor finds %+v, %v; want the cursor at 2 alone", records, err)
	}
	if err := next.Write(testContext(t), put("cursor", "4")); err != nil {
		t.Error(err)
	}
	if want := []string{"done", "done", "fenced", "done"}; fmt.Sprint(results) != fmt.Sprint(want) {
		t.Errorf("reported %v; want %v", results, want)
	}
}

// A delayed copy of a request must not undo later writes.
func TestALateCopyOfAWriteFails(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	rs := runBatcher(t, s, Options{}).Open(claim(t, s, "a"))
	if err := rs.Write(testContext(t), put("cursor", "1")); err != nil {
		t.Fatal(err)
	}
	w := rs.newWrite(nil, []Change{put("x", "…")})
	late := w.buildOps() // sent, and then abandoned
	w.retried = true
	again := w.buildOps()
	for range 2 { // the second attempt doesn't know that the first has succeeded
		answer := commit(t, s, again...)
		v, ok := w.interpretResult(answer.Results[0], answer.Rev)
		if !ok || v.err != nil {
			t.Fatalf("repeated: %+v, %v", v, ok)
		}
		rs.fence.Rev = v.fence
	}
	if err := rs.Write(testContext(t), Change{Name: "x", Delete: true}); err != nil {
		t.Fatal(err)
	}
	if commit(t, s, late...).Results[0].Done || len(loadState(t, s, rs.key)) != 1 {
		t.Errorf("the late copy was taken: %v", loadState(t, s, rs.key))
	}
}

// responseLosingStore applies one commit, gives the claim to another node, and returns an error instead of the
// response.
type responseLosingStore struct {
	*lease.Store
	claim cluster.Claim
	lost  bool
}

func (s *responseLosingStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	answer, err := s.Store.Commit(ctx, ops)
	if s.lost || err != nil {
		return answer, err
	}
	s.lost = true
	_, err = s.Store.Commit(ctx, []cluster.Op{{Path: cluster.ClaimPath(s.claim.Key), Value: []byte(`{"node":"b"}`)}})
	return cluster.Answer{}, errors.Join(errors.New("no answer"), err)
}

func TestAWriteThatIsFencedWhenRepeated(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	c := claim(t, s, "a")
	b := New(&responseLosingStore{Store: s, claim: c}, Options{})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = b.Run(ctx) })
	err := b.Open(c).Write(testContext(t), put("cursor", "1"))
	if found := loadState(t, s, c.Key); found["cursor"] != "1" || !errors.Is(err, ErrFenced) || !errors.Is(err, ErrUnknownOutcome) {
		t.Errorf("the write was made (%v), and returned %v", found, err)
	}
}

// A write is retried while etcd is frozen. When etcd resumes, it receives all copies.
func TestAWriteOutlivesAFrozenStore(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Processes(t, 1)
	s := open(t, e.Endpoints(), func(c *lease.Config) { c.RequestTimeout = 300 * time.Millisecond })
	repeated := make(chan struct{}, 1)
	log := slog.New(slog.NewTextHandler(retryNotifier{repeated}, &slog.HandlerOptions{Level: slog.LevelDebug}))
	patient := open(t, e.Endpoints()) // for requests that are not retried
	rs := runBatcher(t, s, Options{Log: log}).Open(claim(t, patient, "a"))
	for round := range 3 {
		if err := rs.Write(testContext(t), put("cursor", "before"), put("x", "")); err != nil {
			t.Fatal(err)
		}
		e.Members[0].Stop()
		written := make(chan error, 1)
		write := func() {
			written <- rs.Write(testContext(t), put("cursor", fmt.Sprint(round)), Change{Name: "x", Delete: true})
		}
		go write()
		for n := 0; n < 2; {
			select {
			case <-repeated:
				n++
			case err := <-written:
				if err != nil {
					t.Fatal(err)
				}
				go write() // the previous write completed before etcd froze
			}
		}
		e.Members[0].Cont()
		if err := <-written; err != nil {
			t.Fatal(err)
		}
		if found := loadState(t, patient, rs.key); !maps.Equal(found, map[string]string{"cursor": fmt.Sprint(round)}) {
			t.Errorf("round %d: found %v", round, found)
		}
	}
	e.Members[0].Stop()
	ctx, cancel := context.WithCancel(t.Context())
	written := make(chan error, 1)
	go func() { written <- rs.Write(ctx, put("cursor", "lost")) }()
	<-repeated
	cancel()
	if err := <-written; !errors.Is(err, context.Canceled) {
		t.Errorf("given up on: %v", err)
	}
	e.Members[0].Cont()
	if err := rs.Write(testContext(t), put("cursor", "after")); !errors.Is(err, ErrUnsettled) {
		t.Errorf("after a write that was given up on: %v; want %v", err, ErrUnsettled)
	}
}

// retryNotifier is a log writer that signals its channel when a request is about to be retried.
type retryNotifier struct{ repeated chan struct{} }

func (w retryNotifier) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "trying again") {
		select {
		case w.repeated <- struct{}{}:
		default:
		}
	}
	return len(b), nil
}

func TestWaitingWritesAreBatched(t *testing.T) {
	t.Parallel()
	var commits atomic.Int32
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints(), func(c *lease.Config) {
		c.Observe = func(op string, _ time.Duration, _ error) {
			if op == "commit" {
				commits.Add(1)
			}
		}
	})
	b := runBatcher(t, s, Options{})
	const resources, rounds = 300, 5
	runStates := make([]*RunState, resources)
	for i := range runStates {
		runStates[i] = b.Open(claim(t, s, fmt.Sprint(i)))
		if err := runStates[i].Write(testContext(t), put("cursor", "0")); err != nil {
			t.Fatal(err)
		}
	}
	commits.Store(0)
	var writing sync.WaitGroup
	for i, rs := range runStates {
		writing.Go(func() {
			for round := range rounds {
				if err := rs.Write(testContext(t), put("cursor", fmt.Sprint(i+round)), put(fmt.Sprint("x/", round), "")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writing.Wait()
	if n := commits.Load(); n > resources*rounds/5 {
		t.Errorf("%d requests for %d writes", n, resources*rounds)
	}
	for i, rs := range runStates {
		if found := loadState(t, s, rs.key); len(found) != rounds+1 || found["cursor"] != fmt.Sprint(i+rounds-1) {
			t.Errorf("of %s was kept %v", rs.key, found)
		}
	}
}

func TestOneRefusedWriteHarmsNoOther(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	b := New(s, Options{})
	var good, bad []*pendingWrite
	for i := range 3 {
		good = append(good, b.Open(claim(t, s, fmt.Sprint("good", i))).newWrite(nil, []Change{put("x", "…")}))
	}
	huge := b.Open(claim(t, s, "bad"))
	bad = append(bad, huge.newWrite(nil, []Change{put("x", strings.Repeat("x", 2<<20))}))
	group := []*pendingWrite{good[0], bad[0], good[1], good[2]}
	for _, w := range group {
		w.ctx = testContext(t)
	}
	if left, err := b.commitOnce(testContext(t), group); len(left) != 0 || err != nil {
		t.Fatalf("left %d, %v", len(left), err)
	}
	for _, w := range good {
		if v := <-w.result; v.err != nil {
			t.Error(v.err)
		}
	}
	if v := <-bad[0].result; !errors.Is(v.err, cluster.ErrRefused) {
		t.Errorf("a write of 2 MiB: %v", v.err)
	}
	for _, wrong := range [][]Change{{put("a", ""), put("a", "")}, {put("", "")}, {put(fenceName, "")}, make([]Change, MaxChanges+1)} {
		if err := huge.Write(testContext(t), wrong...); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("%d changes, %q: %v", len(wrong), wrong[0].Name, err)
		}
	}
}
