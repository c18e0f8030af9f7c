package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// sim is a whole cluster in one bubble of virtual time: nodes that run the code that ships, a store with every
// fault that clustertest knows, a ledger that sees all runs from outside and an auditor that reads all that is written.
type sim struct {
	t       *testing.T
	rng     *rand.Rand
	memory  *clustertest.Memory
	checker *runChecker
	group   sync.WaitGroup
	over    chan struct{} // closed when the simulation ends
	stop    context.CancelFunc

	nodes map[string]*simNode    // that run now, by name
	specs map[cluster.Key]string // what the user wants

	started func(*simNode) // called for each process that starts; may be nil

	mu    sync.Mutex
	pids  []*simNode   // every process there ever was; guarded by mu
	trace []traceEntry // guarded by mu
}

// traceEntry is something that happened.
type traceEntry struct {
	at    cluster.Instant
	by    string
	rev   int64
	event cluster.Event // with the text as its Reason when it is none of a node's
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), memory: clustertest.NewMemory(seed),
		over: make(chan struct{}), nodes: map[string]*simNode{}, specs: map[cluster.Key]string{},
	}
	s.checker = newRunChecker(s.memory)
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.group.Go(func() { newAuditor(s.checker).audit(ctx, s.memory.Client("auditor")) })
	return s
}

func resource(n int) cluster.Key { return cluster.Key{Kind: "x", ID: fmt.Sprintf("r%d", n)} }

func (s *sim) put(key cluster.Key, spec string) {
	s.specs[key] = spec
	s.memory.Put(cluster.ResourcePath(key), spec)
}

// putAll has the user put n resources.
func (s *sim) putAll(n int) {
	for i := range n {
		s.put(resource(i), "{}")
	}
}

func (s *sim) remove(key cluster.Key) {
	delete(s.specs, key)
	s.memory.Delete(cluster.ResourcePath(key))
}

func (s *sim) note(format string, args ...any) {
	s.recordEvent("", cluster.Event{Reason: fmt.Sprintf(format, args...)})
}

func (s *sim) recordEvent(by string, e cluster.Event) {
	rev := s.memory.Rev()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trace = append(s.trace, traceEntry{s.memory.Now(), by, rev, e})
}

// events returns what a node has told of a type, all nodes for "".
func (s *sim) events(by string, of cluster.EventType) []cluster.Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []cluster.Event
	for _, l := range s.trace {
		name, _, _ := strings.Cut(l.by, "#")
		if l.event.Type == of && (by == "" || by == name) {
			found = append(found, l.event)
		}
	}
	return found
}

func (l traceEntry) String() string {
	e := l.event
	at := fmt.Sprintf("%9.3fs rev %-4d %-5s", time.Duration(l.at).Seconds()-3600, l.rev, l.by)
	if e.Type == "" {
		return at + " ── " + e.Reason
	}
	text := fmt.Sprintf("%s %s", at, e.Type)
	for _, part := range []struct {
		set   bool
		shown string
	}{
		{e.Key.ID != "", e.Key.ID},
		{e.Epoch != 0, fmt.Sprint("epoch ", e.Epoch)},
		{e.Node != "", e.Node},
		{e.Reason != "", e.Reason},
		{e.Count != 0, fmt.Sprint("n=", e.Count)},
		{e.Err != nil, fmt.Sprint(e.Err)},
	} {
		if part.set {
			text += " " + part.shown
		}
	}
	return text
}

// check fails the test when something has gone wrong.
func (s *sim) check() {
	s.t.Helper()
	if problems := s.checker.found(); len(problems) > 0 {
		s.fail(problems...)
	}
}

// fail fails the test with what went wrong first, then what happened to the resource concerned, and to no other. All
// nodes have ended by then: whoever reads the output is to see this and not the goroutines of a bubble left in the
// middle.
func (s *sim) fail(problems ...string) {
	s.t.Helper()
	s.abandon()
	s.t.Errorf("%d problems, the first: %s", len(problems), problems[0])
	for _, l := range s.trace {
		if id := l.event.Key.ID; id == "" || slices.Contains(strings.Fields(problems[0]), "x/"+id) {
			s.t.Log(l)
		}
	}
	s.t.FailNow()
}

// require fails the test unless something holds.
func (s *sim) require(holds bool, format string, args ...any) {
	s.t.Helper()
	s.check()
	if !holds {
		s.fail(fmt.Sprintf(format, args...))
	}
}

// end has all nodes leave in order, and fails the test when something went wrong up to the last moment; synctest does
// when a goroutine is left.
func (s *sim) end() {
	s.t.Helper()
	for _, n := range s.pids {
		n.leave()
	}
	close(s.over)
	for _, n := range s.pids {
		<-n.ended
	}
	s.stop()
	s.group.Wait()
	if problems := s.checker.found(); len(problems) > 0 {
		s.over = nil
		s.fail(problems...)
	}
}

// abandon ends everything at once.
func (s *sim) abandon() {
	if s.over != nil {
		close(s.over)
	}
	for _, n := range s.pids {
		s.checker.kill(n.process, false)
		n.cut()
	}
	s.stop()
	s.group.Wait()
}

// simNode is one process of a node, with its supervisor.
type simNode struct {
	name    string
	process *process
	client  *clustertest.Client
	loop    *cluster.Loop
	leave   context.CancelFunc
	abort   func()        // the second signal; may be called again
	ended   chan struct{} // closed when Run has returned

	mayExit atomic.Bool // set before something is done to it for which its process may have to end

	mu      sync.Mutex
	guarded cluster.Guarded // guarded by mu
	blocked chan struct{}   // closed when the loop may go on; guarded by mu
	err     error           // what Run returned; guarded by mu
}

// start begins a process of a node on a connection of its own.
func (s *sim) start(name string, change ...func(*cluster.Config)) *simNode {
	aborted := make(chan struct{})
	s.mu.Lock()
	pid := len(s.pids)
	n := &simNode{
		name: name, process: &process{name: fmt.Sprintf("%s#%d", name, pid)},
		abort: sync.OnceFunc(func() { close(aborted) }), ended: make(chan struct{}),
	}
	s.pids = append(s.pids, n)
	s.mu.Unlock()
	n.client = s.memory.Client(n.process.name)
	cfg := cluster.Config{
		Self:    cluster.Node{ID: name, Address: name + ":7376", Life: cluster.Life{Machine: name, PID: pid}},
		Store:   n.client,
		Clock:   n.client.Clock,
		Runners: map[string]cluster.Runner{"x": &slowRunner{n.process, s.checker, s.over}},
		Abort:   aborted,
		Judge:   s.checkProcess,
		Observe: func(e cluster.Event) { s.observe(n, e) },
		Guard:   n.guard,
		Exit: func(err error) {
			s.note("%s exits: %v", n.process.name, err)
			if !n.mayExit.Load() {
				s.checker.report("%s had to exit though its runners stop in time: %v", n.process.name, err)
			}
			s.checker.kill(n.process, true)
			runtime.Goexit() // the rest of the process is ended by reap
		},
	}
	for _, f := range change {
		f(&cfg)
	}
	loop, err := cluster.New(cfg)
	if err != nil {
		s.fail(err.Error())
	}
	ctx, leave := context.WithCancel(context.Background())
	n.loop, n.leave = loop, leave
	s.nodes[name] = n
	s.note("%s starts", n.process.name)
	s.group.Go(func() {
		defer close(n.ended)
		err := loop.Run(ctx)
		if err != nil {
			s.note("%s ends: %v", n.process.name, err)
		}
		n.mu.Lock()
		n.err = err
		n.mu.Unlock()
		s.checker.kill(n.process, true)
	})
	if s.started != nil {
		s.started(n)
	}
	return n
}

func (s *sim) observe(n *simNode, e cluster.Event) {
	s.recordEvent(n.process.name, e)
	if e.Type == cluster.Listed && e.Reason == "start" {
		s.checker.recordListing(n.process)
	}
	n.mu.Lock()
	blocked := n.blocked
	n.mu.Unlock()
	if blocked != nil && e.Type != cluster.Stuck { // that one does not come from the loop
		<-blocked
	}
}

func (n *simNode) guard(g cluster.Guarded) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.guarded = g
}

// block makes the node's loop hang at the next event that it tells, until unblocked.
func (n *simNode) block() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.blocked == nil {
		n.blocked = make(chan struct{})
	}
}

func (n *simNode) unblock() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.blocked != nil {
		close(n.blocked)
		n.blocked = nil
	}
}

// checkProcess looks at an earlier process of the same machine; sometimes it can't tell.
func (s *sim) checkProcess(l cluster.Life) cluster.Verdict {
	s.mu.Lock()
	other := s.pids[l.PID]
	s.mu.Unlock()
	switch {
	case l.PID%3 == 0:
		return cluster.Unknown
	case s.checker.isDead(other.process):
		return cluster.Dead
	}
	return cluster.Alive
}

// crash ends a process in an instant. Its supervisor, if it has one, has others take over at once; else its leases
// expire.
func (s *sim) crash(name string, supervised bool) {
	n := s.nodes[name]
	delete(s.nodes, name)
	s.note("%s crashes, supervised %v", n.process.name, supervised)
	s.checker.kill(n.process, false)
	n.cut()
	if !supervised {
		return
	}
	n.mu.Lock()
	g := n.guarded
	n.mu.Unlock()
	s.group.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if err := cluster.EndTerm(ctx, s.memory.Client("supervisor of "+n.process.name), g, "it crashed", 0); err != nil {
			s.note("the supervisor of %s: %v", n.process.name, err)
			return
		}
		for _, r := range s.memory.List("") {
			if g.Term != 0 && r.Lease.Term() == g.Term && !s.isOver(n.name, g.Term) && !s.hasSuccessor(n) { // it may have had no term yet
				s.t.Errorf("%s crashed, and its supervisor, which knew of the leases %v, left %s on %v", n.process.name, g.Live, r.Path, r.Lease)
			}
		}
	})
}

// hasSuccessor reports whether a later process has the same name. That one may be deleting the node's key just now.
func (s *sim) hasSuccessor(n *simNode) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.pids[slices.Index(s.pids, n)+1:], func(later *simNode) bool { return later.name == n.name })
}

// isOver tells whether a node's key says that one of its terms is over.
func (s *sim) isOver(name string, term cluster.TermID) bool {
	key, _ := s.memory.Get(cluster.NodePath(name))
	var n cluster.Node
	return json.Unmarshal(key.Value, &n) == nil && n.Term == term && n.Over != nil
}

// cut ends what is left of a dead process.
func (n *simNode) cut() {
	n.unblock()
	n.client.Cut(true)
	n.abort()
	n.leave()
}

// reap ends what is left of processes that ended themselves; no supervisor was there to revoke their leases.
func (s *sim) reap() {
	for name, n := range s.nodes {
		if s.checker.isDead(n.process) {
			s.crash(name, false)
		}
	}
}

// shutdown has a node leave in order. It may be drained for a while.
func (s *sim) shutdown(name string) *simNode {
	n := s.nodes[name]
	delete(s.nodes, name)
	s.note("%s is told to leave", n.process.name)
	n.leave()
	return n
}

// network gives a node another connection.
func (n *simNode) network(net clustertest.Network) {
	n.client.Adjust(func(now *clustertest.Network) { *now = net })
}

// settle waits until all that should be held is held by somebody, and returns how long that took.
func (s *sim) settle(within time.Duration) time.Duration {
	s.t.Helper()
	began := time.Now()
	missing := s.missing() // once for each moment: nodes go on while it is looked at
	for ; len(missing) > 0 && time.Since(began) < within; missing = s.missing() {
		time.Sleep(10 * time.Millisecond)
	}
	s.require(len(missing) == 0, "after %v %d resources are not as they should be, the first: %v", within, len(missing), missing)
	return time.Since(began)
}

// healAndSettle takes all faults away and waits until everything that should be held is. Promise 5 gives it a bounded time.
func (s *sim) healAndSettle(names []string) {
	s.note("calm")
	s.reap()
	s.memory.Adjust(func(set *clustertest.Settings) {
		set.ExpiryDelay, set.FalseAcks, set.Full = clustertest.Span{Max: 500 * time.Millisecond}, 0, false
	})
	for _, n := range s.nodes {
		n.network(clustertest.Network{Request: clustertest.Span{Max: 2 * time.Millisecond}})
		n.client.Drift(1)
	}
	for key, spec := range s.specs {
		if spec != "{}" && !paused(spec) {
			s.put(key, "{}")
		}
	}
	for _, name := range names {
		s.memory.Delete(cluster.CordonPath(name))
	}
	time.Sleep(30 * time.Second)
	s.reap()
	for _, name := range names { // a process that ended by itself is started again, as systemd would
		if s.nodes[name] == nil {
			s.start(name)
		}
	}
	time.Sleep(60 * time.Second)
	s.check()
	if missing := s.missing(); len(missing) > 0 {
		s.fail(missing...)
	}
	s.checkTolerance(names)
}

func paused(spec string) bool { return strings.Contains(spec, `"paused":true`) }

// missing says what is held and should not be, or the other way round.
func (s *sim) missing() []string {
	var wrong []string
	held := s.checker.heldBy()
	for key, spec := range s.specs {
		if held[key] == nil && !paused(spec) {
			wrong = append(wrong, key.String()+" is held by nobody")
		}
		if held[key] != nil && paused(spec) {
			wrong = append(wrong, key.String()+" is held though it is paused")
		}
	}
	for key := range held {
		if _, wanted := s.specs[key]; !wanted {
			wrong = append(wrong, key.String()+" is held though it was removed")
		}
	}
	slices.Sort(wrong)
	return wrong
}

// counts returns how many resources each of the nodes that run now runs.
func (s *sim) counts() map[string]int {
	count := map[string]int{}
	by := map[*process]string{}
	for name, n := range s.nodes {
		count[name], by[n.process] = 0, name
	}
	for _, p := range s.checker.heldBy() {
		if name, ok := by[p]; ok {
			count[name]++
		}
	}
	return count
}

// requireBalanced fails the test when some node runs more than one resource more than another.
func (s *sim) requireBalanced(names []string) {
	count := s.counts()
	least, most := len(s.specs), 0
	for _, name := range names {
		least, most = min(least, count[name]), max(most, count[name])
	}
	if most-least > 1 {
		s.fail(fmt.Sprintf("the spread is %d: %v", most-least, count))
	}
}

// checkTolerance fails the test when some node is more than two resources off its share, rounded either way.
func (s *sim) checkTolerance(names []string) {
	count, total := s.counts(), 0
	for _, name := range names {
		total += count[name]
	}
	least, most := total/len(names)-2, (total+len(names)-1)/len(names)+2
	for _, name := range names {
		if count[name] < least || count[name] > most {
			s.fail(fmt.Sprintf("node %s runs %d, want %d to %d: %v", name, count[name], least, most, count))
		}
	}
}

// slowRunner runs resources that do nothing but take their time to stop. Words in a spec make it do worse.
type slowRunner struct {
	process *process
	ledger  *runChecker
	over    <-chan struct{} // closed when the simulation is over: even what hangs returns then
}

// stopping is the most that it takes to stop: almost the stop budget.
const stopping = 900 * time.Millisecond

var errRefused = errors.New("the spec says that nobody can run it")

func (r *slowRunner) Check(spec json.RawMessage) error {
	if strings.Contains(string(spec), "invalid") {
		return errors.New("the spec says that it is invalid")
	}
	return nil
}

func (r *slowRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.ledger.begin(r.process, c)
	defer r.ledger.end(r.process, c)
	var failing <-chan time.Time
	says := func(word string) bool { return strings.Contains(string(c.Spec), word) }
	switch {
	case says("refused"):
		return cluster.Permanent(errRefused)
	case says("flaky"):
		failing = time.After(rand.N(20 * time.Second))
	}
	select {
	case <-ctx.Done():
	case <-failing:
		if rand.IntN(4) == 0 {
			panic("flaky")
		}
		return errors.New("flaky")
	}
	if says("hangs") {
		<-r.over
	}
	time.Sleep(rand.N(stopping))
	return context.Cause(ctx)
}
