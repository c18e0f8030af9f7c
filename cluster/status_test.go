package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// faultyRunner is a rigRunner whose runs fail immediately while the node is faulty.
type faultyRunner struct {
	rigRunner
	sick      atomic.Bool
	permanent atomic.Bool // its errors are permanent
}

var errNodeFault = errors.New("no way out from here")

func (f *faultyRunner) Run(ctx context.Context, c cluster.Claim) error {
	switch {
	case f.sick.Load() && f.permanent.Load():
		return cluster.Permanent(errNodeFault)
	case f.sick.Load():
		return errNodeFault
	}
	return f.rigRunner.Run(ctx, c)
}

func (r *rig) startFaulty(name string) (*rigNode, *faultyRunner) {
	f := &faultyRunner{rigRunner: rigRunner{r, name}}
	n := r.start(name, clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
		c.Runners = map[string]cluster.Runner{"x": f}
	})
	return n, f
}

// nodeRecord returns a node's record from the store.
func (r *rig) nodeRecord(node string) (n cluster.Node) {
	record, _ := r.memory.Get(cluster.NodePath(node))
	if err := json.Unmarshal(record.Value, &n); err != nil {
		r.t.Fatal(err)
	}
	return n
}

// statuses returns the status records of all resources, by id.
func (r *rig) statuses() map[string]cluster.Status {
	all := map[string]cluster.Status{}
	for _, record := range r.memory.List("status/") {
		var s cluster.Status
		if err := json.Unmarshal(record.Value, &s); err != nil {
			r.t.Fatal(err)
		}
		all[record.Path[len("status/x/"):]] = s
	}
	return all
}

// A node on which everything fails hands most resources to the others, where they work, and marks itself as ailing. It
// restores its weight once it recovers. While it is empty, it is tested with two resources, which may not return.
func TestANodeWhereEverythingFailsShrinks(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 60)
		a, sick := r.startFaulty("a")
		b, _ := r.startFaulty("b")
		c, _ := r.startFaulty("c")
		defer r.end(a, b, c)
		time.Sleep(20 * time.Second)
		if n := r.running("a"); n != 20 {
			t.Fatalf("a runs %d before it is sick; want 20", n)
		}
		full := r.nodeRecord("a").Weight
		sick.sick.Store(true)
		for i := range 60 { // its resources restart and fail
			r.memory.Put(cluster.ResourcePath(rigKey(i)), `{"changed":true}`)
		}
		time.Sleep(10 * time.Minute)
		for at := 10 * time.Minute; at < 25*time.Minute; at += 5 * time.Second { // a is emptied and tested again
			if record := r.nodeRecord("a"); record.Ailing == nil || record.Weight >= full || record.Ailing.Of != full {
				t.Fatalf("after %v a says weight %d, %+v; want less than %d, and why", at, record.Weight, record.Ailing, full)
			}
			if n := r.running("b") + r.running("c"); n < 55 {
				t.Fatalf("after %v b and c run %d of 60", at, n)
			}
			time.Sleep(5 * time.Second)
		}
		if s := r.nodeRecord("b"); s.Ailing != nil || s.Weight != full {
			t.Errorf("b ails too: %+v", s.Ailing)
		}
		sick.sick.Store(false)
		time.Sleep(10 * time.Minute)
		if record := r.nodeRecord("a"); record.Ailing != nil || record.Weight != full || r.running("a") < 18 {
			t.Errorf("ten minutes after it is well a says weight %d, %+v, and runs %d", record.Weight, record.Ailing, r.running("a"))
		}
	})
}

// If resources fail on all nodes, the fault is external and no node lowers its weight. Each resource is retried on its
// holder.
func TestClusterWideFailureMarksNoNodeAsAiling(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 60)
		var nodes []*rigNode
		for _, name := range []string{"a", "b", "c", "d"} {
			n, f := r.startFaulty(name)
			f.sick.Store(true)
			nodes = append(nodes, n)
		}
		before := r.memory.Rev()
		for range 60 { // check often, because such a node would soon revert
			time.Sleep(10 * time.Second)
			for _, n := range nodes {
				if s := r.nodeRecord(n.name); s.Ailing != nil {
					t.Fatalf("%s ails: %+v", n.name, s.Ailing)
				}
			}
		}
		if writes := r.memory.Rev() - before; writes > 60*60 {
			t.Errorf("%d writes in ten minutes for 60 resources that fail", writes)
		}
		tried := 0
		for id, s := range r.statuses() {
			if tried = max(tried, len(s.Tried)); s.Attempts == 0 || s.Error == "" || len(s.Tried) > 3 {
				t.Errorf("%s: %+v", id, s)
			}
		}
		if tried > 1 {
			t.Errorf("a resource was tried on %d nodes, though all have the same failure", tried)
		}
		time.Sleep(30 * time.Minute)
		for id, s := range r.statuses() {
			if s.State == "quarantined" || r.nodeRecord(s.Node).Ailing != nil {
				t.Errorf("after forty minutes of failing %s is %s, on a node that ails: %+v", id, s.State, r.nodeRecord(s.Node).Ailing)
			}
		}
		r.end(nodes...)
	})
}

// The gauges show when a failure began, across holders, until the resource recovers.
func TestFailureAgeSurvivesMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		a, sick := r.startFaulty("a")
		sick.sick.Store(true)
		began := time.Now()
		time.Sleep(3 * time.Minute)
		b, too := r.startFaulty("b")
		too.sick.Store(true)
		time.Sleep(3 * time.Minute)
		a.leave()
		time.Sleep(3 * time.Minute)
		if since := b.loop.Stats().TroubledSince["x"]; since.Sub(began).Abs() > 10*time.Second {
			t.Errorf("in trouble since %v, want %v", since, began)
		}
		too.sick.Store(false)
		time.Sleep(3 * time.Minute)
		if since := b.loop.Stats().TroubledSince; len(since) > 0 || r.running("b") != 1 {
			t.Errorf("%d run and are in trouble since %v", r.running("b"), since)
		}
		r.end(b)
	})
}

// Retry restarts a permanently failed resource within a second and leaves a healthy one alone. A spec on a lease stays
// on it.
func TestRetry(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 2)
		a, f := r.startFaulty("a")
		f.permanent.Store(true)
		f.sick.Store(true)
		time.Sleep(time.Minute)
		f.sick.Store(false)
		time.Sleep(10 * time.Minute)
		if n := r.running("a"); n != 0 {
			t.Fatalf("%d permanently failed resources are running", n)
		}
		s, err := cluster.Retry(t.Context(), a.Client.Commit, rigKey(0))
		if err != nil || s == nil || s.State != "quarantined" {
			t.Fatalf("retry: %+v, %v", s, err)
		}
		time.Sleep(time.Second)
		if n := r.running("a"); n != 1 {
			t.Errorf("%d run a second after the retry; want the one", n)
		}
		time.Sleep(5 * time.Second)
		if _, noted := r.statuses()["r0"]; noted {
			t.Error("it runs, and trouble is noted still")
		}
		before := r.memory.Rev()
		if s, err := cluster.Retry(t.Context(), a.Client.Commit, rigKey(0)); err != nil || s != nil || r.memory.Rev() != before {
			t.Errorf("retry of a healthy resource: %+v, %v", s, err)
		}
		lease := cluster.TermID(7).Lease(1)
		if _, err := a.Client.Grant(t.Context(), lease, time.Hour); err != nil {
			t.Fatal(err)
		}
		op := cluster.Op{Path: cluster.ResourcePath(rigKey(1)), Value: []byte(`{"broken":true}`), Lease: lease}
		if _, err := a.Client.Commit(t.Context(), []cluster.Op{op}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		put, _ := r.memory.Get(op.Path)
		if s, err := cluster.Retry(t.Context(), a.Client.Commit, rigKey(1)); err != nil || s == nil {
			t.Fatalf("retry: %+v, %v", s, err)
		}
		if again, _ := r.memory.Get(op.Path); again.Rev <= put.Rev || again.Lease != lease {
			t.Errorf("the spec is on lease %v at revision %d; it was on %v at %d", again.Lease, again.Rev, lease, put.Rev)
		}
		if _, err := cluster.Retry(t.Context(), a.Client.Commit, rigKey(7)); !errors.Is(err, cluster.ErrNoResource) {
			t.Errorf("retry of a missing resource: %v", err)
		}
		r.end(a)
	})
}

// Ten thousand failing resources cause few transactions, and no node loses its term. A node writes at most 120 status
// records a second, in one request. The claim rewrites for retries, which backoff spreads over a minute, are batched
// too.
func TestTenThousandThatAllFail(t *testing.T) {
	long.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		const resources = 10_000
		r := newRig(t, 0)
		for i := range resources {
			r.memory.Put("resources/x/"+rigKey(i).ID, `{"broken":true}`)
		}
		var all []*rigNode
		for _, name := range []string{"a", "b", "c"} {
			all = append(all, r.start(name, clustertest.Network{}))
		}
		time.Sleep(90 * time.Second) // until all have reached the maximum backoff
		terms := map[string]string{}
		for _, n := range all {
			terms[n.name] = r.nodeRecord(n.name).Term.Lease(0).String()
		}
		before := r.memory.Rev()
		const seconds = 20
		time.Sleep(seconds * time.Second)
		a := (r.memory.Rev() - before) / seconds
		if a > 100 || a == 0 {
			t.Errorf("%d transactions a second; want 100 at most", a)
		}
		t.Logf("%d transactions a second", a)
		for _, n := range all {
			if term := r.nodeRecord(n.name).Term.Lease(0).String(); term != terms[n.name] {
				t.Errorf("%s has another term", n.name)
			}
		}
		if noted := len(r.statuses()); noted < resources*9/10 {
			t.Errorf("%d of %d are noted", noted, resources)
		}
		r.end(all...)
	})
}

// hangingRunner's runs don't return until the test releases them.
type hangingRunner struct {
	let  chan struct{}
	runs atomic.Int32
}

func (*hangingRunner) Check(json.RawMessage) error { return nil }

func (s *hangingRunner) Run(ctx context.Context, _ cluster.Claim) error {
	s.runs.Add(1)
	<-ctx.Done()
	<-s.let
	return context.Cause(ctx)
}

// A runner that doesn't stop when its spec changes is reported as stuck, once. The new spec runs after it has returned.
func TestStuckRunnerIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		runner := &hangingRunner{let: make(chan struct{})}
		var reported atomic.Int32
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) {
			c.Runners = map[string]cluster.Runner{"x": runner}
			c.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stuck && e.Key == rigKey(0) {
					reported.Add(1)
				}
			}
		})
		time.Sleep(5 * time.Second)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"changed":true}`)
		time.Sleep(3 * time.Second)
		if n := reported.Load(); n != 0 {
			t.Errorf("reported %d times within 3 s", n)
		}
		time.Sleep(20 * time.Second)
		if n := reported.Load(); n != 1 {
			t.Errorf("reported %d times after 23 s; want once", n)
		}
		close(runner.let)
		time.Sleep(5 * time.Second)
		if n := runner.runs.Load(); n != 2 {
			t.Errorf("run %d times; want again once it had stopped", n)
		}
		r.end(a)
	})
}

// The status of a resource that was removed while unheld is deleted.
func TestRemovingAnUnheldResourceDeletesItsStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"broken":true,"requires":{"disk":"fast"}}`)
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.Self.Labels = map[string]string{"disk": "fast"} })
		b := r.start("b", clustertest.Network{})
		time.Sleep(20 * time.Second)
		if len(r.statuses()) != 1 {
			t.Fatal("no trouble is noted")
		}
		a.Adjust(func(n *clustertest.Network) { n.CutRequests, n.CutAnswers = true, true }) // as if the machine were lost
		time.Sleep(30 * time.Second)
		r.memory.Delete(cluster.ResourcePath(rigKey(0)))
		time.Sleep(5 * time.Second)
		if left := append(r.memory.List("status/"), r.memory.List("state/x/")...); len(left) > 0 {
			t.Errorf("left behind: %s", left[0].Path)
		}
		a.Adjust(func(n *clustertest.Network) { n.CutRequests, n.CutAnswers = false, false })
		r.end(a, b)
	})
}

// A failing resource that is removed leaves no status record, even if deleting it needs retries.
func TestReleaseLeavesNoNote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"broken":true}`)
		var lose atomic.Int32
		loser := &lossyStore{lose: &lose}
		a := r.start("a", clustertest.Network{}, func(n *rigNode, c *cluster.Config) {
			loser.Store = n
			c.Store = loser
		})
		time.Sleep(20 * time.Second)
		if len(r.statuses()) != 1 {
			t.Fatal("no trouble is noted")
		}
		lose.Store(2)
		r.memory.Delete(cluster.ResourcePath(rigKey(0)))
		time.Sleep(30 * time.Second)
		if lose.Load() > 0 {
			t.Error("no deletion of the note was lost: the test shows nothing")
		}
		if left := append(r.memory.List("status/"), r.memory.List("claims/")...); len(left) > 0 {
			t.Errorf("left behind: %s", left[0].Path)
		}
		r.end(a)
	})
}

// lossyStore drops some requests that delete a status record.
type lossyStore struct {
	cluster.Store
	lose *atomic.Int32
}

func (l *lossyStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	for _, op := range ops {
		if op.Delete && strings.HasPrefix(op.Path, "status/") && l.lose.Add(-1) >= 0 {
			return cluster.Answer{}, context.DeadlineExceeded
		}
	}
	return l.Store.Commit(ctx, ops)
}

// selectiveRunner runs only some resources, and returns a NotHere error for the others.
type selectiveRunner struct {
	rigRunner
	may     func(cluster.Key) bool
	refused atomic.Int64
}

type notAllowed struct{}

func (notAllowed) Error() string { return "this node may not" }
func (notAllowed) NotHere() bool { return true }

func (p *selectiveRunner) Run(ctx context.Context, c cluster.Claim) error {
	if !p.may(c.Key) {
		p.refused.Add(1)
		return notAllowed{}
	}
	return p.rigRunner.Run(ctx, c)
}

// If nodes can't all run the same resources, each resource soon reaches a node that can, and is not moved back. No
// other resource is moved in its place.
func TestResourceReachesANodeThatCanRunIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 60)
		var keys []cluster.Key
		for i := range 60 {
			keys = append(keys, rigKey(i))
		}
		some := func(k cluster.Key) bool { return slices.Index(keys, k)%3 == 0 }
		a, b := r.start("a", clustertest.Network{}), r.start("b", clustertest.Network{})
		time.Sleep(10 * time.Second)
		few := &selectiveRunner{rigRunner: rigRunner{r, "c"}, may: some}
		c := r.start("c", clustertest.Network{}, func(_ *rigNode, c *cluster.Config) { c.Runners = map[string]cluster.Runner{"x": few} })
		time.Sleep(5 * time.Second) // until it has its share
		for began := time.Now(); r.running("a")+r.running("b")+r.running("c") < 60; time.Sleep(time.Second) {
			if time.Since(began) > 30*time.Second {
				t.Fatal("not all run half a minute after a node has joined that may not run all")
			}
		}
		time.Sleep(time.Minute)
		refused := few.refused.Load()
		time.Sleep(5 * time.Minute)
		if n := few.refused.Load(); n != refused {
			t.Errorf("c keeps receiving resources that it can't run: %d times, and then %d more", refused, n-refused)
		}
		if refused > 3*20 || r.running("c") == 0 {
			t.Errorf("c runs %d, and has refused %d runs; it is to be given its share of 20 once", r.running("c"), refused)
		}
		if n := len(r.statuses()); n != 0 {
			t.Errorf("%d are still in trouble", n)
		}
		r.end(a, b, c)
	})
}

func (r *rig) runsOf(id string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.runs[id]
}

// funcRunner counts runs like a rigRunner, and leaves the rest to a function.
type funcRunner struct {
	rigRunner
	run func(context.Context, cluster.Claim) error
}

func (r funcRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.rig.mu.Lock()
	r.rig.runs[c.Key.ID]++
	r.rig.mu.Unlock()
	return r.run(ctx, c)
}

func runWith(run func(context.Context, cluster.Claim) error) func(*rigNode, *cluster.Config) {
	return func(_ *rigNode, cfg *cluster.Config) {
		cfg.Runners["x"] = funcRunner{cfg.Runners["x"].(rigRunner), run}
	}
}

var finishImmediately = runWith(func(context.Context, cluster.Claim) error { return nil })

// Jobs finish just before their node stops, and the store is so slow that no status has been written by then.
func TestDoneJobsDoNotRunAgain(t *testing.T) {
	for name, end := range map[string]func(r *rig, a *rigNode){
		"handed off": func(_ *rig, a *rigNode) { a.leave() },
		// so that it can be stopped again
		"closed": func(_ *rig, a *rigNode) { a.quit(); a.abort = make(chan struct{}) },
		"lost soon after": func(_ *rig, a *rigNode) {
			time.Sleep(500 * time.Millisecond)
			a.Cut(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const jobs = 1200 // more than the requests in flight can carry
				r, finish := newRig(t, jobs), make(chan struct{})
				r.memory.Put(cluster.CordonPath("b"), "")
				slow := clustertest.Network{Request: clustertest.Span{Min: 20 * time.Millisecond}}
				a := r.start("a", slow, runWith(func(context.Context, cluster.Claim) error { <-finish; return nil }))
				b := r.start("b", clustertest.Network{}, finishImmediately)
				time.Sleep(10 * time.Second)
				close(finish)
				synctest.Wait()
				r.memory.Delete(cluster.CordonPath("b"))
				end(r, a)
				time.Sleep(30 * time.Second)
				again := 0
				for i := range jobs {
					again += r.runsOf(rigKey(i).ID) - 1
				}
				if again != 0 {
					t.Errorf("%d of %d jobs that were done ran again", again, jobs)
				}
				r.end(a, b)
			})
		})
	}
}

func TestTheSameSpecLeavesAJobDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, path := newRig(t, 1), cluster.ResourcePath(rigKey(0))
		a := r.start("a", clustertest.Network{}, finishImmediately)
		step := func(what string, held bool, runs int, do func()) {
			t.Helper()
			if !held {
				r.end(a)
			}
			do()
			if !held {
				a = r.start("a", clustertest.Network{}, finishImmediately)
			}
			time.Sleep(5 * time.Second)
			if got := r.runsOf("r0"); got != runs {
				t.Errorf("%s: it was run %d times, want %d", what, got, runs)
			}
		}
		step("at first", true, 1, func() {})
		step("put again", true, 1, func() { r.memory.Put(path, "{ }") })
		step("put again without a holder", false, 1, func() { r.memory.Put(path, "{}") })
		step("changed without a holder", false, 2, func() { r.memory.Put(path, `{"n":2}`) })
		step("removed and put without a holder", false, 3, func() { r.memory.Delete(path); r.memory.Put(path, `{"n":2}`) })
		step("changed", true, 4, func() { r.memory.Put(path, `{"n":3}`) })
		step("removed and put at once", true, 5, func() { r.memory.Delete(path); r.memory.Put(path, `{"n":3}`) })
		step("an invalid spec put", true, 5, func() { r.memory.Put(path, `{"weight":0}`) })
		r.end(a)
	})
}

// Each request runs a finished job once more, also on a node that has only inherited it.
func TestRestartRunsAFinishedJobOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		a := r.start("a", clustertest.Network{}, finishImmediately)
		time.Sleep(5 * time.Second)
		for want := 2; want <= 3; want++ {
			before, _ := r.memory.Get(cluster.ClaimPath(rigKey(0)))
			for range 2 {
				if err := a.loop.Restart(t.Context(), rigKey(0), before.Rev+1); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Second)
			}
			if runs, s := r.runsOf("r0"), r.status(rigKey(0)); runs != want || s.State != "done" || s.Epoch <= before.Rev {
				t.Errorf("got %d runs and the status %+v, want %d and done after epoch %d", runs, s, want, before.Rev)
			}
			r.end(a)
			a = r.start("a", clustertest.Network{}, finishImmediately)
			time.Sleep(5 * time.Second)
		}
		r.end(a)
	})
}

// A status written by release 0.2 has no hash of the spec.
func TestAJobThatAnEarlierVersionHasDone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		rev := r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}")
		r.memory.Put(cluster.StatusPath(rigKey(0)), fmt.Sprintf(`{"node":"old","state":"done","last_error":"","spec_revision":%d}`, rev))
		a := r.start("a", clustertest.Network{}, finishImmediately)
		time.Sleep(5 * time.Second)
		if runs, s := r.runsOf("r0"), r.status(rigKey(0)); runs != 0 || s.State != "done" || s.SpecHash == "" {
			t.Errorf("it was run %d times; its status is %+v", runs, s)
		}
		r.end(a)
	})
}

func TestFailingResourceIsRetriedIndefinitely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		rev := r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"broken":true}`)
		r.memory.Put(cluster.StatusPath(rigKey(0)), fmt.Sprintf( // as release 0.2 wrote it
			`{"node":"old","state":"quarantined","last_error":"given up after it failed 50 times in a row: broken","attempts":50,"spec_revision":%d}`, rev))
		a := r.start("a", clustertest.Network{})
		time.Sleep(15 * time.Minute)
		if runs, s := r.runsOf("r0"), r.status(rigKey(0)); runs < 15 || s.Attempts < 60 {
			t.Errorf("it was retried %d times in 15 minutes; its status is %+v", runs, s)
		}
		r.end(a)
	})
}

func TestErrorsWhileStoppingAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := errors.New("the disk is full")
		stops := []func(ctx context.Context) error{
			func(context.Context) error { return nil },
			func(ctx context.Context) error { return fmt.Errorf("read: %w", ctx.Err()) },
			context.Cause,
			func(context.Context) error { return full },
			func(ctx context.Context) error { return errors.Join(ctx.Err(), full) },
			func(context.Context) error { panic("a bug") },
		}
		const harmless = 3
		var reported sync.Map
		r := newRig(t, len(stops))
		a := r.start("a", clustertest.Network{}, runWith(func(ctx context.Context, c cluster.Claim) error {
			<-ctx.Done()
			return stops[c.Key.ID[1]-'0'](ctx)
		}), func(_ *rigNode, cfg *cluster.Config) {
			cfg.Observe = func(e cluster.Event) {
				if e.Type == cluster.Stopped && e.Err != nil {
					reported.Store(e.Key, e.Err)
				}
			}
		})
		time.Sleep(5 * time.Second)
		r.end(a)
		for i := range stops {
			if err, ok := reported.Load(rigKey(i)); ok != (i >= harmless) {
				t.Errorf("stop %d was reported with %v", i, err)
			}
		}
	})
}
