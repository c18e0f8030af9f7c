package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

var (
	seeds     = flag.Int("sim.seeds", long.Count(2, 12), "how many whole-cluster simulations to run")
	firstSeed = flag.Uint64("sim.first", 1, "the seed of the first one")
)

// The README's guarantees hold under any sequence of faults. test/mutants breaks the rules one by one to confirm that
// this test fails.
func TestSimulation(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { simulate(newSim(t, seed)) })
		})
	}
}

func simulate(s *sim) {
	names := []string{"a", "b", "c", "d", "e"}[:2+s.rng.IntN(4)]
	s.putAll(30)
	for _, name := range names {
		s.start(name)
	}
	for round := range 3 {
		for i := range 2 * round { // they have no last valid spec
			s.put(resource(40+i), disputedSpec)
		}
		for range 25 {
			time.Sleep(time.Duration(s.rng.Int64N(int64(3 * time.Second))))
			s.fault(names)
			s.check()
		}
		s.healAndSettle(names)
	}
	s.end()
	s.t.Logf("%d runs on %d nodes, revision %d", s.checker.runs, len(names), s.memory.Rev())
}

// fault injects one random fault, or one action of a user or an operator.
func (s *sim) fault(names []string) {
	s.reap()
	if len(s.nodes) == 0 || len(s.nodes) < len(names) && s.rng.IntN(3) == 0 {
		for _, name := range names {
			if s.nodes[name] == nil {
				s.start(name)
				return
			}
		}
	}
	running := make([]string, 0, len(s.nodes))
	for name := range s.nodes {
		running = append(running, name)
	}
	slices.Sort(running)
	n := s.nodes[running[s.rng.IntN(len(running))]]
	switch s.rng.IntN(8) {
	case 0, 1, 2:
		s.breakNetwork(n)
	case 3:
		s.breakNode(n)
	case 4, 5:
		s.breakStore()
	case 6:
		s.actAsOperator(names)
	default:
		s.actAsUser()
	}
}

func (s *sim) upTo(d time.Duration) time.Duration { return time.Duration(s.rng.Int64N(int64(d))) }

func (s *sim) breakNetwork(n *simNode) {
	switch s.rng.IntN(12) {
	case 0, 1, 2, 3:
		n.network(clustertest.Rough(s.rng))
		s.note("%s has a rough connection", n.process.name)
	case 4:
		n.client.Cut(true)
		s.note("%s is cut off", n.process.name)
	case 5:
		n.client.Adjust(func(net *clustertest.Network) { net.CutAnswers = true })
		s.note("%s gets no answers", n.process.name)
	case 6:
		n.client.Adjust(func(net *clustertest.Network) { net.StallWatch = true })
		s.note("the watch of %s stalls", n.process.name)
	case 7, 8:
		s.deposeLeaderWith(n, s.upTo(2*time.Second))
	default:
		n.network(clustertest.Network{})
		s.note("%s is healed", n.process.name)
	}
}

func (s *sim) breakNode(n *simNode) {
	switch s.rng.IntN(7) {
	case 0, 1:
		s.crash(n.name, s.rng.IntN(2) == 0)
	case 6:
		s.crashRepeatedly(n.name)
	case 2:
		s.shutdown(n.name)
	case 3:
		n.client.Drift(0.99 + 0.02*s.rng.Float64())
	case 4:
		n.mayExit.Store(true) // it may resume after a deadline
		n.client.Jump(s.upTo(10 * time.Second))
		s.note("%s was suspended", n.process.name)
	default:
		pause := s.upTo(15 * time.Second)
		s.note("the loop of %s hangs for %v", n.process.name, pause)
		n.block()
		time.AfterFunc(pause, n.unblock)
	}
}

// crashRepeatedly kills a node's worker up to three times, while it joins or just after, and restarts it each time.
func (s *sim) crashRepeatedly(name string) {
	for range 1 + s.rng.IntN(3) {
		s.crash(name, true)
		time.Sleep(s.upTo(100 * time.Millisecond))
		s.start(name)
		time.Sleep(s.upTo(500 * time.Millisecond))
	}
}

func (s *sim) breakStore() {
	switch s.rng.IntN(5) {
	case 0:
		s.memory.ChangeLeader(s.upTo(2 * time.Second))
		s.note("leader changes")
	case 1:
		s.memory.Stall(s.upTo(6 * time.Second))
		s.note("store stalls")
	case 2:
		s.memory.Compact()
		s.note("store is compacted")
	case 3:
		s.memory.Adjust(func(set *clustertest.Settings) {
			set.ExpiryDelay = clustertest.Span{Max: s.upTo(4 * time.Second)}
			set.FalseAcks = s.rng.Float64() / 2
		})
	default:
		full := s.rng.IntN(2) == 0
		s.note("store is full: %v", full)
		s.memory.Adjust(func(set *clustertest.Settings) { set.Full = full })
	}
}

// actAsOperator makes one random change that an operator could make with etcdctl.
func (s *sim) actAsOperator(names []string) {
	name := names[s.rng.IntN(len(names))]
	claims := s.memory.List("claims/")
	if len(claims) == 0 {
		return
	}
	claim := claims[s.rng.IntN(len(claims))]
	switch s.rng.IntN(8) {
	case 0, 1:
		s.note("operator deletes %s", claim.Path)
		s.deleteClaims(func(r cluster.Record) bool { return r.Path == claim.Path })
	case 2:
		s.note("operator revokes lease %s", claim.Lease)
		if s.deleteClaims(func(r cluster.Record) bool { return r.Lease == claim.Lease }) {
			s.memory.RevokeLease(claim.Lease)
		}
	case 3:
		s.note("operator deletes nodes/%s", name)
		s.memory.Delete(cluster.NodePath(name))
	case 4:
		s.note("operator cordons %s", name)
		s.memory.Put(cluster.CordonPath(name), `{}`)
	case 5:
		s.note("operator drains %s", name)
		s.memory.Put(cluster.CordonPath(name), drain)
	default:
		s.memory.Delete(cluster.CordonPath(name))
	}
}

// maxBidLifetime exceeds the time that a node can act on a stale view plus the delay of its last request.
const maxBidLifetime = 25 * time.Second

// deleteClaims deletes the selected claims of holders whose node keys exist. Deleting a node's key and then its claims
// would declare the node dead, which is unsafe. If any of the claims is recent, none is deleted, because a delayed bid
// from a node that doesn't know of it could then succeed.
func (s *sim) deleteClaims(which func(cluster.Record) bool) (done bool) {
	s.checker.editClaims(func() (keys []cluster.Key) {
		for _, r := range s.memory.List("claims/") {
			if !which(r) {
				continue
			}
			place, err := cluster.ParsePath(r.Path)
			var claim cluster.ClaimValue
			if err = errors.Join(err, json.Unmarshal(r.Value, &claim)); err != nil {
				return nil
			}
			_, there := s.memory.Get(cluster.NodePath(claim.Node))
			if run := s.checker.live[place.Key]; !there || run.epoch != r.Rev || s.memory.Now().Sub(run.since) < maxBidLifetime {
				return nil
			}
			keys = append(keys, place.Key)
		}
		for _, key := range keys {
			s.memory.Delete(cluster.ClaimPath(key))
		}
		done = len(keys) > 0
		return keys
	})
	return done
}

// actAsUser makes one random change to the specs.
func (s *sim) actAsUser() {
	key := resource(s.rng.IntN(40))
	if s.specs[key] != "" && s.rng.IntN(4) == 0 {
		s.note("user removes %s", key)
		s.remove(key)
		return
	}
	specs := []string{"{}", `{"flaky":true}`, `{"paused":true}`, `{"invalid":true}`, `{"refused":true}`, `{"weight":1,"n":2}`}
	spec := specs[s.rng.IntN(len(specs))]
	s.note("user puts %s %s", key, spec)
	s.put(key, spec)
}

// The same faults as in TestSimulation, while every process also contends for two locks.
func TestLocksInSimulation(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds+3)/4; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSim(t, seed)
				locks := &simLocks{sim: s, holders: map[string]lockHolder{}}
				s.started = locks.contend
				simulate(s)
				if locks.taken < 20 {
					t.Errorf("locks were taken only %d times", locks.taken)
				}
			})
		})
	}
}

// simLocks observes the holders of all locks.
type simLocks struct {
	*sim
	mu      sync.Mutex
	holders map[string]lockHolder // the last holder of each lock
	taken   int
}

type lockHolder struct {
	process *process
	epoch   int64
	inside  bool
}

// contend makes a process take locks repeatedly until it exits. Half of the processes have a supervisor, which then
// revokes the leases that it knows of.
func (s *simLocks) contend(n *simNode) {
	var leaseReports sync.Map // *cluster.LeaseReport, by term
	locker := cluster.NewLocker(cluster.LockerConfig{
		Node: n.name, Store: n.client, ReadPosition: n.client.ReadPosition, Follow: pollRange(s.memory, n.client), Clock: n.client.Clock,
		NewLeaseReporter: func() func(cluster.LeaseReport) {
			return func(report cluster.LeaseReport) { leaseReports.Store(report.Term, report) }
		},
		Exit: func(err error) {
			if !n.mayExit.Load() {
				s.checker.report("%s had to exit though its lock's function stops in time: %v", n.process.name, err)
			}
			s.checker.kill(n.process, true)
			runtime.Goexit()
		},
	})
	alive, die := context.WithCancel(context.Background())
	for _, name := range []string{"x", "y"} {
		s.group.Go(func() {
			for alive.Err() == nil {
				ctx, cancel := context.WithTimeout(alive, rand.N(30*time.Second))
				_ = locker.Lock(ctx, name, func(held context.Context, epoch int64) error { return s.hold(held, n.process, name, epoch) })
				cancel()
				time.Sleep(rand.N(time.Second))
			}
		})
	}
	s.group.Go(func() {
		<-n.ended
		s.checker.kill(n.process, false)
		if rand.IntN(2) == 0 {
			ctx, cancel := context.WithTimeout(alive, 3*time.Second)
			defer cancel()
			for _, g := range leaseReports.Range {
				_ = cluster.EndTerm(ctx, s.memory.Client("lock supervisor of "+n.process.name), g.(cluster.LeaseReport), "it crashed", 0)
			}
		}
		die()
		locker.Close()
	})
}

func (s *simLocks) hold(held context.Context, p *process, name string, epoch int64) error {
	s.observe(name, lockHolder{p, epoch, true})
	defer s.observe(name, lockHolder{p, epoch, false})
	select {
	case <-held.Done():
		time.Sleep(rand.N(stopping))
	case <-time.After(rand.N(rand.N(40*time.Second) + 1)):
	}
	return nil
}

// observe checks that a lock's function enters or leaves as the only holder, under a key whose lease will not expire
// soon.
func (s *simLocks) observe(name string, now lockHolder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.checker.isDead(now.process) {
		return
	}
	if last := s.holders[name]; now.inside {
		s.taken++
		if last.inside && !s.checker.isDead(last.process) || now.epoch <= last.epoch {
			s.checker.report("lock %s has two holders: %+v and %+v", name, last, now)
		}
	}
	s.holders[name] = now
	left, exists := time.Duration(0), false
	for _, key := range s.memory.List(cluster.LocksRoot + name + "/") {
		if key.Created == now.epoch {
			left, exists = s.memory.TimeToLive(key.Lease)
		}
	}
	s.checker.mu.Lock()
	defer s.checker.mu.Unlock()
	if !exists || left < 3*time.Second && !s.checker.isMisled(now.process) {
		s.checker.problem("lock %s is held by %s with only %v left on its lease", name, now.process.name, left)
	}
}
