package history_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control/history"
	"github.com/drm-cluster/drm/lease"
)

// rig is an in-memory cluster of real nodes, each with its own history. Create it inside a synctest bubble.
type rig struct {
	t      *testing.T
	memory *clustertest.Memory
	nodes  map[string]*node
	group  sync.WaitGroup
	pause  time.Duration // how long settle waits
	alarm  atomic.Pointer[string]
	older  []history.Entry // added to each history that a node fetches
}

type node struct {
	*history.History
	client *clustertest.Client
	end    context.CancelFunc
	abort  chan struct{}
}

func newRig(t *testing.T, resources ...string) *rig {
	r := &rig{t: t, memory: clustertest.NewMemory(1), nodes: map[string]*node{}, pause: 30 * time.Second}
	r.alarm.Store(new(""))
	for _, id := range resources {
		r.put(id, `{}`)
	}
	t.Cleanup(func() {
		for _, n := range r.nodes {
			n.end()
		}
		r.group.Wait()
	})
	return r
}

func (r *rig) put(id, spec string) { r.memory.Put("resources/x/"+id, spec) }

// start starts a node and lets the cluster settle. The node can fetch the history of any live node.
func (r *rig) start(id string) *node {
	r.t.Helper()
	n := &node{client: r.memory.Client(id), abort: make(chan struct{})}
	n.client.Cut(false)
	n.client.Adjust(func(net *clustertest.Network) {
		net.Request = clustertest.Span{Min: time.Millisecond, Max: time.Millisecond}
	})
	n.History = history.New(r, func(ctx context.Context, other cluster.Node, rev int64) (*history.Result, error) {
		if o := r.nodes[other.ID]; o != nil && o.WaitForRevision(ctx, rev) {
			fetched := overHTTP(r.t, o.Query(history.Query{Moves: 1000}))
			fetched.Entries = append(fetched.Entries, r.older...)
			return fetched, nil
		}
		return nil, errors.New("it says nothing")
	}, func() string { return *r.alarm.Load() })
	loop, err := cluster.New(cluster.Config{
		Self: cluster.Node{ID: id, Address: "its address"}, Store: n.WrapStore(n.client), Clock: n.client.Clock, Abort: n.abort,
		Runners: map[string]cluster.Runner{"x": runner{}}, Observe: n.Observe,
	})
	if err != nil {
		r.t.Fatal(err)
	}
	ctx, end := context.WithCancel(context.Background())
	remembering, forget := context.WithCancel(context.Background())
	n.end = end
	r.nodes[id] = n
	r.group.Go(func() { _ = n.Run(remembering) })
	r.group.Go(func() {
		defer forget()
		if err := loop.Run(ctx); err != nil {
			r.t.Errorf("%s ends: %v", id, err)
		}
	})
	r.settle()
	return n
}

// settle waits until no resource moves any more.
func (r *rig) settle() {
	time.Sleep(r.pause)
	synctest.Wait() // the nodes have read r.nodes
}

// writeKey writes each value to path, or deletes the key for an empty value, and lets the cluster settle each time.
func (r *rig) writeKey(path string, values ...string) {
	for _, value := range values {
		if value == "" {
			r.memory.Delete(path)
		} else {
			r.memory.Put(path, value)
		}
		r.settle()
	}
}

// stopGracefully makes a node hand off its resources and exit.
func (r *rig) stopGracefully(id string) {
	r.nodes[id].end()
	r.settle()
	delete(r.nodes, id)
}

// The ways in which other nodes learn that a node has died.
const (
	unreported = iota
	fromItsSupervisor
	byRevocation // its supervisor can't mark its key, and revokes its leases
)

// kill stops a node abruptly, and lets the cluster settle.
func (r *rig) kill(id string, reporter int) {
	r.beginKill(id, reporter)
	r.settle()
	delete(r.nodes, id)
}

// beginKill is kill without waiting for the cluster to settle.
func (r *rig) beginKill(id string, reporter int) {
	n := r.nodes[id]
	n.client.Cut(true)
	record, _ := r.memory.Get(cluster.NodePath(id))
	report := cluster.LeaseReport{Term: record.Lease.Term(), Live: []cluster.Span{{First: 0, Last: 9}}}
	if reporter == fromItsSupervisor {
		report.Node = id
	}
	if reporter != unreported {
		if err := cluster.EndTerm(r.t.Context(), r.memory.Client("supervisor"), report, "it was killed", 0); err != nil {
			r.t.Error(err)
		}
	}
	close(n.abort)
	n.end()
}

// FollowRange implements history.Store.
func (r *rig) FollowRange(ctx context.Context, of lease.Range, out chan<- cluster.Batch) error {
	known := map[string]bool{}
	for listing := true; ctx.Err() == nil; listing = false {
		b := cluster.Batch{Records: r.memory.List(of.Below), Rev: r.memory.Rev(), Listing: listing, Complete: listing}
		now := map[string]bool{}
		for _, record := range b.Records {
			now[record.Path] = true
		}
		for path := range known {
			if !now[path] {
				b.Records = append(b.Records, cluster.Record{Path: path, Rev: b.Rev, Deleted: true})
			}
		}
		known = now
		out <- b
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return ctx.Err()
}

// runner takes some time to connect, unless its spec says that it fails, finishes or backs off.
type runner struct{}

const connects = 700 * time.Millisecond

func (runner) Opens(state string) bool { return state == "connected" }

func (runner) Check(json.RawMessage) error { return nil }

func (runner) Run(ctx context.Context, c cluster.Claim) error {
	if strings.Contains(string(c.Spec), "fail") {
		return errors.New("its " + c.Key.ID + " is refused")
	}
	if strings.Contains(string(c.Spec), "finish") {
		return nil
	}
	trying, result := cluster.Condition{State: "connecting"}, cluster.Condition{State: "connected"}
	takes := connects
	if strings.Contains(string(c.Spec), "back off") { // as a feed does, with its own retries
		result = cluster.Condition{State: "backing_off", Err: errors.New("401"), Attempts: 1, NextTry: time.Now().Add(50 * time.Second)}
		if c.Past != nil {
			trying.Err, trying.Attempts = c.Past.Err, c.Past.Attempts
		}
		takes = 3 * time.Second
	}
	c.Report(trying)
	if times.Sleep(ctx, takes) == nil {
		c.Report(result)
	}
	<-ctx.Done()
	return nil
}

// overHTTP returns a history after a JSON round trip, as another node would read it.
func overHTTP(t *testing.T, reported *history.Result) *history.Result {
	t.Helper()
	text, err := json.Marshal(reported)
	read := &history.Result{}
	if err := errors.Join(err, json.Unmarshal(text, read)); err != nil {
		t.Fatal(err)
	}
	return read
}

// lines formats a history for comparison, with lines such as "died b: r1 b>a".
func lines(reported *history.Result) (all []string) {
	for _, e := range reported.Entries {
		head := strings.Join(strings.Fields(e.What+" "+e.Node+" "+e.Why), " ")
		var moves []string
		for _, m := range e.Moves {
			move := strings.TrimPrefix(m.Resource, "x/") + " " + m.From + ">" + m.To
			if m.From == m.To {
				move = strings.TrimPrefix(m.Resource, "x/") + " " + m.To
			}
			moves = append(moves, strings.TrimSpace(move))
		}
		slices.Sort(moves)
		all = append(all, strings.TrimSuffix(head+": "+strings.Join(moves, ", "), ": "))
	}
	return all
}

func (r *rig) expect(of *node, since time.Time, want ...string) {
	r.t.Helper()
	if got := lines(of.Query(history.Query{Since: since, Moves: 1000})); !slices.Equal(got, want) {
		r.t.Errorf("got\n  %s\nwant\n  %s", strings.Join(got, "\n  "), strings.Join(want, "\n  "))
	}
}

// Each event is one entry with all its moves. Initially a holds r3 and r4, and b holds r1 and r2.
func TestCauses(t *testing.T) {
	for name, test := range map[string]struct {
		what func(*rig)
		want []string
	}{
		"a worker ends":                     {func(r *rig) { r.kill("b", fromItsSupervisor) }, []string{"died b it was killed: r1 b>a, r2 b>a"}},
		"a machine is off":                  {func(r *rig) { r.kill("b", unreported) }, []string{"lost b: r1 b>a, r2 b>a"}},
		"its supervisor revokes its leases": {func(r *rig) { r.kill("b", byRevocation) }, []string{"died b: r1 b>a, r2 b>a"}},
		"a node leaves":                     {func(r *rig) { r.stopGracefully("b") }, []string{"left b: r1 b>a, r2 b>a"}},
		"it comes back": {func(r *rig) { r.stopGracefully("b"); r.start("b") }, []string{
			"left b: r1 b>a, r2 b>a", "joined b", "balanced back to their previous nodes: r1 a>b, r2 a>b",
		}},
		"a drain": {func(r *rig) { r.writeKey("cordons/b", `{"reason":"new kernel","drain":true}`, "") }, []string{
			"drained b new kernel: r1 b>a, r2 b>a", "uncordoned b", "balanced back to their previous nodes: r1 a>b, r2 a>b",
		}},
		"a cordon": {func(r *rig) { r.writeKey("cordons/b", "noisy disk", "") }, []string{"cordoned b noisy disk", "uncordoned b"}},
		"no node is left to take over": {func(r *rig) { r.writeKey("cordons/a", "x"); r.kill("b", fromItsSupervisor) }, []string{
			"cordoned a x", "died b it was killed: r1 b>, r2 b>",
		}},
		"a node joins later": {func(r *rig) {
			r.writeKey("cordons/a", "x")
			r.kill("b", fromItsSupervisor)
			r.writeKey("cordons/a", "")
		}, []string{
			"cordoned a x", "died b it was killed: r1 b>a, r2 b>a", "uncordoned a",
		}},
		"specs are put":    {func(r *rig) { r.put("r5", "{}"); r.put("r6", "{}"); r.settle() }, []string{"put new: r5 >a, r6 >b"}},
		"one is changed":   {func(r *rig) { r.writeKey("resources/x/r1", `{"a":1}`) }, []string{"put changed: r1 b"}},
		"one is put again": {func(r *rig) { r.writeKey("resources/x/r1", `{}`) }, []string{"put unchanged: r1 b"}},
		"one is paused":    {func(r *rig) { r.writeKey("resources/x/r1", `{"paused":true}`, `{}`) }, []string{"put paused: r1 b>", "put resumed: r1 >b"}},
		"one is removed":   {func(r *rig) { r.writeKey("resources/x/r1", "") }, []string{"removed: r1 b>"}},
		"one fails": {func(r *rig) {
			r.writeKey("resources/x/r1", `{"fail":1}`)
			r.settle() // the move follows four random backoffs, which alone can take 2+4+8+16 s
			r.writeKey("resources/x/r1", `{}`)
		}, []string{
			"put changed: r1 b", "trouble its r1 is refused: r1 b", "balanced after failing on the previous node: r1 b>a",
			"put changed: r1 a", "recovered its r1 is refused: r1 a",
		}},
		"a claim is deleted": {func(r *rig) { r.writeKey("claims/x/r1", "") }, []string{"freed their claims were deleted by hand, or by a deposed leader of etcd: r1 b"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, "r1", "r2", "r3", "r4")
				a := r.start("a")
				r.start("b")
				began := time.Now()
				test.what(r)
				r.expect(a, began, test.want...)
			})
		})
	}
}

// A gap ends when the resource is connected on its new holder, which is after the claim. All nodes report that gap,
// including one that joins later, and the change log includes the correction.
func TestGapEndsWhenOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2", "r3", "r4")
		a := r.start("a")
		r.start("b")
		now, _, _ := a.Changes(0)
		began := time.Now()
		r.kill("b", fromItsSupervisor)
		r.start("c")
		reported := a.Query(history.Query{Since: began, Moves: 10}).Entries[0]
		if reported.What != history.Died || len(reported.Moves) != 2 {
			t.Fatalf("got %+v", reported)
		}
		for _, m := range reported.Moves {
			kind, id, _ := strings.Cut(m.Resource, "/")
			claim, _ := r.memory.Get(cluster.ClaimPath(cluster.Key{Kind: kind, ID: id}))
			var value cluster.ClaimValue
			if err := json.Unmarshal(claim.Value, &value); err != nil {
				t.Fatal(err)
			}
			gap := time.Duration(*m.Gap) * time.Millisecond
			if late := gap - time.Duration(value.Gap); late < connects || late > connects+50*time.Millisecond || m.At.Sub(value.Since) != late {
				t.Errorf("%s was down for %v until %v; the claim records %v and %v, and connecting took %v", m.Resource, gap, m.At, value.Gap, value.Since, connects)
			}
			if at, found := a.Gap(cluster.Key{Kind: kind, ID: id}); !found || at != gap {
				t.Errorf("for the present: got %v, %v", at, found)
			}
		}
		if other := r.nodes["c"].Query(history.Query{Since: began, Moves: 10}).Entries[0]; !reflect.DeepEqual(overHTTP(t, a.Query(history.Query{Since: began, Moves: 10})).Entries[0], other) {
			t.Errorf("c reports %+v", other)
		}
		changes, _, _ := a.Changes(now.Next)
		at := slices.IndexFunc(changes.Entries, func(e history.Entry) bool { return e.ID == reported.ID })
		if at < 0 || !reflect.DeepEqual(changes.Entries[at].Moves, reported.Moves) {
			t.Errorf("the changes since are %+v", changes)
		}
	})
}

// All nodes report the same history, including one that joined later or missed a part, and a restart loses nothing.
func TestAllNodesReportTheSameHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2", "r3", "r4", "r5", "r6")
		first := r.start("a")
		began := time.Now()
		r.start("b")
		r.writeKey("cordons/b", `{"drain":true}`, "")
		r.kill("b", fromItsSupervisor)
		r.start("b")
		r.put("r7", "{}")
		r.start("c")
		want := overHTTP(t, first.Query(history.Query{Moves: 1000}))
		r.stopGracefully("a")
		r.start("a")
		r.kill("b", unreported)
		r.start("b")

		var all [][]string
		for _, id := range []string{"a", "b", "c"} {
			reported := r.nodes[id].Query(history.Query{Moves: 1000})
			all = append(all, lines(reported))
			if n := len(want.Entries); len(reported.Entries) < n+4 || !reflect.DeepEqual(overHTTP(t, reported).Entries[:n], want.Entries) {
				t.Errorf("%s reports\n%q\nbut the first node reported\n%q", id, lines(reported), lines(want))
			}
		}
		if !slices.Equal(all[0], all[1]) || !slices.Equal(all[0], all[2]) {
			t.Errorf("a reports %q\nb %q\nc %q", all[0], all[1], all[2])
		}
		r.expect(r.nodes["c"], began, all[0][3:]...)
	})
}

// A node recovers the changes that its watch has missed from the next listing.
func TestAfterCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2", "r3", "r4")
		a := r.start("a")
		r.start("b")
		r.start("c")
		began := time.Now()
		a.client.Cut(true)
		r.writeKey("cordons/c", "x")
		r.writeKey("resources/x/r1", "")
		r.put("r5", "{}")
		r.stopGracefully("c")
		r.memory.Compact()
		a.client.Cut(false)
		r.settle()
		reported := lines(a.Query(history.Query{Since: began, Moves: 100}))
		for _, want := range []string{"cordoned c x", "removed: r1", "put new: r5"} {
			if !slices.ContainsFunc(reported, func(line string) bool { return strings.HasPrefix(line, want) }) {
				t.Errorf("got %q, which lacks %q", reported, want)
			}
		}
		for id, n := range r.nodes {
			if got, want := holders(n), holders(r.nodes["b"]); !maps.Equal(got, want) {
				t.Errorf("by %s, %v hold them; by b, %v", id, got, want)
			}
		}
	})
}

// holders replays a node's history and returns the final holder of each resource.
func holders(n *node) map[string]string {
	held, at := map[string]string{}, map[string]int64{}
	for _, e := range n.Query(history.Query{Moves: 1000}).Entries {
		for _, m := range e.Moves {
			if m.Rev < at[m.Resource] {
				continue
			}
			at[m.Resource], held[m.Resource] = m.Rev, m.To
			if m.To == "" {
				delete(held, m.Resource)
			}
		}
	}
	return held
}

// During a takeover of hundreds of resources, the history lags by a second, unless a reader waits for it.
func TestHistoryYieldsToALargeTakeover(t *testing.T) {
	for name, test := range map[string]struct {
		then   func(n *node, rev int64)
		within time.Duration
	}{
		"nobody asks":       {func(*node, int64) {}, time.Second},
		"a revision is due": {func(n *node, rev int64) { n.WaitForRevision(context.Background(), rev) }, 0},
		"with a follower":   {func(n *node, _ int64) { n.Changes(0) }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			for i := range 2 * cluster.MaxCommit {
				r.put(fmt.Sprint(i), `{}`)
			}
			r.start("a")
			b := r.start("b")
			r.beginKill("a", fromItsSupervisor)
			time.Sleep(400 * time.Millisecond)
			rev, asked := r.memory.Rev(), time.Now()
			if at := b.Query(history.Query{}).Rev; at >= rev {
				t.Errorf("%s: the history has kept up with the claims", name)
			}
			test.then(b, rev)
			time.Sleep(test.within)
			synctest.Wait()
			if at, took := b.Query(history.Query{}).Rev, time.Since(asked); at < rev || took > test.within {
				t.Errorf("%s: after %v it is at revision %d of %d", name, took, at, rev)
			}
		})
	}
}

// A resource's history is in the order of its moves, and each rebalancing follows its own cause, however fast nodes
// restart.
func TestQuickRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2", "r3", "r4")
		a := r.start("a")
		r.start("b")
		began := time.Now()
		r.pause = 4 * time.Second
		for range 2 {
			r.stopGracefully("b")
			r.start("b")
		}
		restart := []string{"left b: r1 b>a, r2 b>a", "joined b", "balanced back to their previous nodes: r1 a>b, r2 a>b"}
		r.expect(a, began, slices.Repeat(restart, 2)...)
	})
}

// An entry collects the moves of one cause for some time, and counts each resource once. The history of one resource
// still has its moves in their order.
func TestHistoryOfOneResource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		a := r.start("a")
		began := time.Now()
		r.pause = 2 * time.Second
		r.writeKey("resources/x/r1", `{"paused":true}`, `{}`, `{"paused":true}`)
		want := []string{"put paused: r1 a>", "put resumed: r1 >a", "put paused: r1 a>"}
		if got := lines(a.Query(history.Query{Since: began, Resource: "x/r1", Moves: 10})); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		if e := a.Query(history.Query{Since: began}).Entries[0]; e.Count != 2 || e.Outcome != (history.Outcome{Unassigned: 1}) {
			t.Errorf("got %d moves and the outcome %+v, want 2 moves of one unassigned resource", e.Count, e.Outcome)
		}
	})
}

// The entry of a dead node has its resources from the moment of its death, and says what has become of them.
func TestOutcomeOfADeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2", "r3", "r4")
		a := r.start("a")
		r.start("b")
		r.writeKey("cordons/a", "x")
		began := time.Now()
		now, _, _ := a.Changes(0)
		expectOutcome := func(when string, want history.Outcome) history.Entry {
			t.Helper()
			e := a.Query(history.Query{Since: began}).Entries[0]
			if e.What != history.Died || e.Outcome != want {
				t.Fatalf("%s: got %+v, want a death with the outcome %+v", when, e, want)
			}
			return e
		}
		r.pause = time.Second
		r.kill("b", fromItsSupervisor)
		expectOutcome("before its claims expire", history.Outcome{Unassigned: 2})
		if changes, _, _ := a.Changes(now.Next); len(changes.Resources) != 2 {
			t.Errorf("the changed resources are %v, want r1 and r2", changes.Resources)
		}

		r.pause = 30 * time.Second
		r.writeKey("resources/x/r1", `{"edited":true}`)
		r.writeKey("resources/x/r2", `{"paused":true}`)
		r.start("b")
		expectOutcome("after its return", history.Outcome{Restarted: 1, Unassigned: 1})
		e := a.Query(history.Query{Since: began, Moves: 1}).Entries[0]
		if m := e.Moves[0]; m.Gap == nil || e.TimeOf(m).Sub(began).Abs() > time.Second {
			t.Errorf("the move is %+v, want a gap that begins at %v, although the new holder can't know that", m, began)
		}
		flows := e.Flows
		if f := flows[len(flows)-1]; f.From != "b" || f.To != "b" || f.Started.Sub(f.Stopped).Round(10*time.Second) != time.Minute {
			t.Errorf("the flows are %+v, want one from b to b that was stopped for a minute", flows)
		}
	})
}

// The entries of one transaction have different IDs.
func TestEntriesOfOneTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		a := r.start("a")
		began := time.Now()
		ops := []cluster.Op{{Path: "resources/x/r1", Value: []byte(`{"edited":true}`)}, {Path: "resources/x/r2", Value: []byte(`{}`)}}
		if _, err := r.memory.Client("operator").Commit(t.Context(), ops); err != nil {
			t.Fatal(err)
		}
		r.settle()
		r.expect(a, began, "put changed: r1 a", "put new: r2 >a")
		for _, e := range a.Query(history.Query{Since: began}).Entries {
			if found, _ := a.Entry(e.ID, 0, 0); found.Why != e.Why {
				t.Errorf("the ID %d of the entry %q finds the entry %q", e.ID, e.Why, found.Why)
			}
		}
	})
}

// The change log has a resource whose phase or reason has changed, even if its spec and its claim are the same.
func TestChangesOfPhaseAndReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "held")
		r.put("pending", `{"requires":{"node":"c"}}`)
		a := r.start("a")
		for _, step := range []struct{ path, value, want string }{
			{"cordons/a", "x", "[x/pending]"},
			{"status-reports/x/held", `{"epoch":1,"state":"starting","waiting":true}`, "[x/held]"},
			{"status-reports/x/held", "", "[x/held]"},
			{"status-reports/x/held", `{"epoch":1,"state":"syncing"}`, "[]"},
		} {
			before, _, _ := a.Changes(0)
			r.writeKey(step.path, step.value)
			if changes, _, _ := a.Changes(before.Next); fmt.Sprint(changes.Resources) != step.want {
				t.Errorf("after %s=%s: the changed resources are %v, want %s", step.path, step.value, changes.Resources, step.want)
			}
		}
	})
}

// A node of 0.7 has commands' last lines in its history, which a new node must not pass on to clients with read.
func TestFetchedHistoryHasNoLastLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "one")
		r.start("a")
		r.older = []history.Entry{{ID: r.memory.Rev(), At: time.Now(), What: history.Trouble, Why: "exit code 1: bad login Bluebell2026"}}
		text, err := json.Marshal(r.start("b").Query(history.Query{}))
		if err != nil || !strings.Contains(string(text), `"exit code 1"`) || strings.Contains(string(text), "Bluebell") {
			t.Errorf("want the error without its last line, got %s, %v", text, err)
		}
	})
}
