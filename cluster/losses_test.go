package cluster_test

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/test/long"
)

var losses = flag.Int("sim.losses", long.Count(20, 100), "how many machines to lose in TestLosses")

// Machines are lost, cut off in one direction or both, or asleep, one after the other and several at once, with runners
// that do not return and processes that take long to be gone, while the store elects leaders and those deposed go on to
// ack renewals: nothing is held twice though all is taken over before any lease expires.
func TestLosses(t *testing.T) {
	const each = 20
	for seed := uint64(1); seed <= uint64(max(1, *losses/each)); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { lose(t, seed, each) })
		})
	}
}

func lose(t *testing.T, seed uint64, times int) {
	s := newSim(t, seed)
	s.ledger.leastLeft = 0 // what counts is that nobody else has begun
	s.memory.Adjust(func(set *clustertest.Settings) { set.StaleAcks = 0.5 })
	names := []string{"a", "b", "c", "d", "e"}
	for i := range 30 {
		s.put(resource(i), []string{"{}", "{}", `{"hangs":true}`}[i%3])
	}
	begin := func(name string) *simNode { return s.start(name, s.linger) }
	for _, name := range names {
		begin(name)
	}
	time.Sleep(30 * time.Second)
	early := 0
	for range times {
		n := s.nodes[names[s.rng.IntN(len(names))]]
		n.mayExit.Store(true)
		if s.rng.IntN(3) == 0 {
			without := s.upTo(2 * time.Second)
			time.AfterFunc(s.upTo(8*time.Second), func() { s.memory.ChangeLeader(without) })
		}
		switch s.rng.IntN(5) {
		case 0, 1:
			s.crash(n.name, false)
		case 2:
			s.note("%s is cut off", n.process.name)
			n.client.Cut(true)
		case 3:
			s.note("%s gets no answers", n.process.name)
			n.client.Adjust(func(net *clustertest.Network) { net.CutAnswers = true })
		case 4:
			s.note("%s was suspended", n.process.name)
			n.client.Jump(s.upTo(10 * time.Second))
		}
		time.Sleep(s.upTo(25 * time.Second))
		s.check()
		n.network(clustertest.Network{Request: clustertest.Span{Max: 2 * time.Millisecond}})
		s.reap()
		for _, name := range names {
			if s.nodes[name] == nil {
				begin(name)
			}
		}
		time.Sleep(s.upTo(20 * time.Second))
	}
	time.Sleep(30 * time.Second)
	for _, name := range names {
		early += len(slices.DeleteFunc(s.events(name, cluster.FoundLost), func(e cluster.Event) bool { return e.Err != nil }))
	}
	s.require(early > 0, "nothing was taken over before its lease expired")
	for i := range 30 {
		s.put(resource(i), `{}`) // what hangs would end its process as it leaves
	}
	time.Sleep(30 * time.Second)
	s.end()
	t.Logf("%d losses, %d of them found out early; %d runs", times, early, s.ledger.runs)
}

// linger has a process that ends itself take a while to be gone, as one does that has ten thousand sockets.
func (s *sim) linger(cfg *cluster.Config) {
	cfg.Exit = func(err error) {
		s.mu.Lock()
		n := s.pids[cfg.Self.Life.PID]
		s.mu.Unlock()
		s.note("%s exits: %v", n.process.name, err)
		time.Sleep(200 * time.Millisecond)
		s.ledger.kill(n.process, false)
		runtime.Goexit()
	}
}
