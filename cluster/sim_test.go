package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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
	"github.com/drm-cluster/drm/internal/base/crashloop"
)

// sim is a whole cluster in one bubble of virtual time. It has nodes that run the production code, a store with all of
// clustertest's faults, a runChecker that observes all runs, and an auditor that reads all writes.
type sim struct {
	t       *testing.T
	rng     *rand.Rand
	memory  *clustertest.Memory
	checker *runChecker
	group   sync.WaitGroup
	over    chan struct{} // closed when the simulation ends
	stop    context.CancelFunc

	nodes map[string]*simNode    // running nodes, by name
	specs map[cluster.Key]string // the specs that the user has put

	started func(*simNode) // called for each process that starts; may be nil

	mu    sync.Mutex
	pids  []*simNode   // every process started so far; guarded by mu
	trace []traceEntry // guarded by mu
}

// traceEntry is one event in the simulation's trace.
type traceEntry struct {
	at    cluster.Instant
	by    string
	rev   int64
	event cluster.Event // for the simulation's own notes, only Reason is set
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

// putAll puts n resources.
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

// events returns a node's events of one type, or those of all nodes if by is "".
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

// check fails the test if a violation was recorded.
func (s *sim) check() {
	s.t.Helper()
	if problems := s.checker.found(); len(problems) > 0 {
		s.fail(problems...)
	}
}

// fail fails the test with the first problem, followed by the trace of only the affected resource. It stops all nodes
// first, so that the output shows this and not a dump of leftover goroutines.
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

// require fails the test unless holds is true.
func (s *sim) require(holds bool, format string, args ...any) {
	s.t.Helper()
	s.check()
	if !holds {
		s.fail(fmt.Sprintf(format, args...))
	}
}

// end makes all nodes leave gracefully, and fails the test on any violation up to then. synctest fails it if a
// goroutine is left.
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

// abandon stops all nodes immediately.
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
	abort   func()        // the second signal; may be called repeatedly
	ended   chan struct{} // closed when Run has returned

	mayExit atomic.Bool // set before a fault that may force the process to exit

	mu          sync.Mutex
	leaseReport cluster.LeaseReport // guarded by mu
	blocked     chan struct{}       // closed when the loop may continue; guarded by mu
	err         error               // the result of Run; guarded by mu
}

// start starts a node's process with its own connection.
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
		Self:         cluster.Node{ID: name, Address: name + ":7376", Process: cluster.ProcessIdentity{Machine: name, PID: pid}},
		Store:        n.client,
		Clock:        n.client.Clock,
		SleepUntil:   n.client.SleepUntil,
		Runners:      map[string]cluster.Runner{"x": &slowRunner{n.process, s.checker, s.over, isStrict(pid)}},
		Abort:        aborted,
		Judge:        s.checkProcess,
		Observe:      func(e cluster.Event) { s.observe(n, e) },
		ReportLeases: n.reportLeases,
		Exit: func(err error) {
			s.note("%s exits: %v", n.process.name, err)
			if !n.mayExit.Load() {
				s.checker.report("%s had to exit though its runners stop in time: %v", n.process.name, err)
			}
			s.checker.kill(n.process, true)
			runtime.Goexit() // reap stops the rest of the process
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
	if blocked != nil && e.Type != cluster.Stuck { // Stuck events don't come from the loop
		<-blocked
	}
}

func (n *simNode) reportLeases(report cluster.LeaseReport) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leaseReport = report
}

// block makes the node's loop hang at its next event, until unblock is called.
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

// checkProcess is the nodes' Config.Judge. It sometimes returns Unknown.
func (s *sim) checkProcess(id cluster.ProcessIdentity) cluster.Liveness {
	s.mu.Lock()
	other := s.pids[id.PID]
	s.mu.Unlock()
	switch {
	case id.PID%3 == 0:
		return cluster.Unknown
	case s.checker.isDead(other.process):
		return cluster.Dead
	}
	return cluster.Alive
}

// crash kills a process instantly. If it is supervised, other nodes take over immediately; otherwise its leases expire.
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
	report := n.leaseReport
	n.mu.Unlock()
	s.group.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if err := cluster.EndTerm(ctx, s.memory.Client("supervisor of "+n.process.name), report, "it crashed", 0); err != nil {
			s.note("the supervisor of %s: %v", n.process.name, err)
			return
		}
		for _, r := range s.memory.List("") {
			if report.Term != 0 && r.Lease.Term() == report.Term && !s.isOver(n.name, report.Term) && !s.hasSuccessor(n) { // it may have had no term yet
				s.t.Errorf("%s crashed, and its supervisor, which knew of the leases %v, left %s on %v", n.process.name, report.Live, r.Path, r.Lease)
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

// isOver reports whether a node's key marks the given term as over.
func (s *sim) isOver(name string, term cluster.TermID) bool {
	key, _ := s.memory.Get(cluster.NodePath(name))
	var n cluster.Node
	return json.Unmarshal(key.Value, &n) == nil && n.Term == term && n.Over != nil
}

// cut stops the remaining goroutines of a dead process.
func (n *simNode) cut() {
	n.unblock()
	n.client.Cut(true)
	n.abort()
	n.leave()
}

// reap cleans up processes that have exited by themselves. No supervisor ends their terms.
func (s *sim) reap() {
	for name, n := range s.nodes {
		if s.checker.isDead(n.process) {
			s.crash(name, false)
		}
	}
}

// shutdown makes a node leave gracefully. Its hand-offs may take a while.
func (s *sim) shutdown(name string) *simNode {
	n := s.nodes[name]
	delete(s.nodes, name)
	s.note("%s begins a graceful shutdown", n.process.name)
	n.leave()
	return n
}

// network replaces the Network of a node's connection.
func (n *simNode) network(net clustertest.Network) {
	n.client.Adjust(func(now *clustertest.Network) { *now = net })
}

// deposeLeaderWith partitions a node together with the store's leader, which keeps acking its renewals. The others have
// a new leader after outage.
func (s *sim) deposeLeaderWith(n *simNode, outage time.Duration) {
	s.note("%s is partitioned with the leader", n.process.name)
	s.checker.recordDeposedLeader(n.process)
	n.client.Adjust(func(net *clustertest.Network) { net.DeposedLeader = true })
	s.memory.ChangeLeader(outage)
}

// settle waits until every active resource is held, and returns how long that took.
func (s *sim) settle(within time.Duration) time.Duration {
	s.t.Helper()
	began := time.Now()
	missing := s.missing() // once per iteration, because the nodes keep running
	for ; len(missing) > 0 && time.Since(began) < within; missing = s.missing() {
		time.Sleep(10 * time.Millisecond)
	}
	s.require(len(missing) == 0, "after %v %d resources are not as they should be, the first: %v", within, len(missing), missing)
	return time.Since(began)
}

// healAndSettle removes all faults and waits until every active resource is held, which must happen within a bounded
// time.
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
		if spec != "{}" && spec != disputedSpec && !paused(spec) {
			s.put(key, "{}")
		}
	}
	for _, name := range names {
		s.memory.Delete(cluster.CordonPath(name))
	}
	time.Sleep(30 * time.Second)
	s.reap()
	for _, name := range names { // restart processes that have exited, as systemd would
		if s.nodes[name] == nil {
			s.start(name)
		}
	}
	time.Sleep(60 * time.Second)
	s.settleDisputes()
	s.check()
	if missing := s.missing(); len(missing) > 0 {
		s.fail(missing...)
	}
	s.awaitCrashLoops(names)
	s.checkTolerance(names)
}

// awaitCrashLoops gives rebalancing up to crashloop.MaxWait more, if a node has reported a crash loop.
func (s *sim) awaitCrashLoops(names []string) {
	began := time.Now()
	for s.countWaitsLogged("") > 0 && s.findImbalance(names) != "" && time.Since(began) < crashloop.MaxWait {
		time.Sleep(10 * time.Second)
	}
}

// settleDisputes requires that each resource with disputedSpec runs if a process accepts that spec, and that none moves
// any more. It then removes these resources, which can't be spread evenly.
func (s *sim) settleDisputes() {
	isAccepted := slices.ContainsFunc(slices.Collect(maps.Values(s.nodes)), func(n *simNode) bool { return !isStrict(slices.Index(s.pids, n)) })
	epochs, held := map[cluster.Key]int64{}, s.checker.heldBy()
	for key, spec := range s.specs {
		if spec == disputedSpec {
			claim, _ := s.memory.Get(cluster.ClaimPath(key))
			epochs[key] = claim.Rev
			s.require(held[key] != nil || !isAccepted, "%s doesn't run although a node accepts its spec", key)
		}
	}
	if len(epochs) == 0 {
		return
	}
	time.Sleep(15 * time.Second)
	for key, epoch := range epochs {
		claim, _ := s.memory.Get(cluster.ClaimPath(key))
		s.require(claim.Rev == epoch, "%s keeps moving: want its claim at revision %d, got %d", key, epoch, claim.Rev)
		s.remove(key)
	}
	time.Sleep(15 * time.Second)
}

func paused(spec string) bool { return strings.Contains(spec, `"paused":true`) }

// missing describes the resources that are held but shouldn't be, and the reverse.
func (s *sim) missing() []string {
	var wrong []string
	held := s.checker.heldBy()
	for key, spec := range s.specs {
		if held[key] == nil && !paused(spec) {
			wrong = append(wrong, key.String()+" has no holder")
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

// counts returns the number of running resources of each running node.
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

// requireBalanced fails the test if the nodes' resource counts differ by more than one.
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

// checkTolerance fails the test if findImbalance finds one.
func (s *sim) checkTolerance(names []string) {
	if problem := s.findImbalance(names); problem != "" {
		s.fail(problem)
	}
}

// findImbalance describes a node that is more than two resources off its share, rounded either way, or returns "".
// Rebalancing doesn't undo the moves of refused resources, so each adds one.
func (s *sim) findImbalance(names []string) string {
	count, total := s.counts(), 0
	for _, name := range names {
		total += count[name]
	}
	tolerance := 2 + s.countPassedOn()
	least, most := total/len(names)-tolerance, (total+len(names)-1)/len(names)+tolerance
	for _, name := range names {
		if count[name] < least || count[name] > most {
			return fmt.Sprintf("node %s runs %d, want %d to %d: %v", name, count[name], least, most, count)
		}
	}
	return ""
}

// countPassedOn counts the resources that a node has handed off after refusing their spec, without running them.
func (s *sim) countPassedOn() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, passedOn := map[cluster.Key]cluster.EventType{}, map[cluster.Key]bool{}
	for _, l := range s.trace {
		if e := l.event; e.Type == cluster.HandedOff && last[e.Key] == cluster.Invalid {
			passedOn[e.Key] = true
		}
		last[l.event.Key] = l.event.Type
	}
	return len(passedOn)
}

// slowRunner's runs do nothing and take a while to stop. Keywords in the spec make them misbehave.
type slowRunner struct {
	process *process
	ledger  *runChecker
	over    <-chan struct{} // closed when the simulation ends; even hanging runs return then
	strict  bool            // Check refuses disputedSpec
}

// disputedSpec is valid for some processes, and invalid for those for which isStrict is true.
const disputedSpec = `{"disputed":true}`

func isStrict(pid int) bool { return pid%3 != 1 }

// stopping is the longest time that a run takes to stop: almost the stop budget.
const stopping = 900 * time.Millisecond

var errRefused = errors.New("the spec requests a permanent failure")

func (r *slowRunner) Check(spec json.RawMessage) error {
	if strings.Contains(string(spec), "invalid") || r.strict && string(spec) == disputedSpec {
		return errors.New("the spec says that it is invalid")
	}
	return nil
}

func (r *slowRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.ledger.begin(r.process, c)
	defer r.ledger.end(r.process, c)
	var failing <-chan time.Time
	specContains := func(word string) bool { return strings.Contains(string(c.Spec), word) }
	switch {
	case specContains("refused"):
		return cluster.Permanent(errRefused)
	case specContains("flaky"):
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
	if specContains("hangs") {
		<-r.over
	}
	time.Sleep(rand.N(stopping))
	return context.Cause(ctx)
}
