package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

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

// simLocks sees the holders of all locks from outside.
type simLocks struct {
	*sim
	mu      sync.Mutex
	holders map[string]lockHolder // the last one of each lock
	taken   int
}

type lockHolder struct {
	process *process
	epoch   int64
	inside  bool
}

// contend has a process take locks again and again until it ends. Half of the processes have a supervisor, which then
// revokes the leases that it knows of.
func (s *simLocks) contend(n *simNode) {
	var guarded sync.Map // *cluster.Guarded, by term
	locker := cluster.NewLocker(cluster.LockerConfig{
		Node: n.name, Store: n.client, Follow: pollRange(s.memory, n.client), Clock: n.client.Clock,
		NewGuard: func() func(cluster.Guarded) { return func(g cluster.Guarded) { guarded.Store(g.Term, g) } },
		Exit: func(err error) {
			if !n.mayExit.Load() {
				s.ledger.report("%s had to exit though its lock's function stops in time: %v", n.process.name, err)
			}
			s.ledger.kill(n.process, true)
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
		s.ledger.kill(n.process, false)
		if rand.IntN(2) == 0 {
			ctx, cancel := context.WithTimeout(alive, 3*time.Second)
			defer cancel()
			for _, g := range guarded.Range {
				_ = cluster.EndTerm(ctx, s.memory.Client("lock supervisor of "+n.process.name), g.(cluster.Guarded), "it crashed", 0)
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
	case <-time.After(rand.N(8 * time.Second)):
	}
	return nil
}

// observe checks that a function enters or leaves as the only one, under a key whose lease will not end soon.
func (s *simLocks) observe(name string, now lockHolder) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ledger.isDead(now.process) {
		return
	}
	if last := s.holders[name]; now.inside {
		s.taken++
		if last.inside && !s.ledger.isDead(last.process) || now.epoch <= last.epoch {
			s.ledger.report("lock %s has two holders: %+v and %+v", name, last, now)
		}
	}
	s.holders[name] = now
	left := time.Duration(0)
	for _, key := range s.memory.List(cluster.LocksRoot + name + "/") {
		if key.Created == now.epoch {
			left, _ = s.memory.TimeToLive(key.Lease)
		}
	}
	if left < 3*time.Second {
		s.ledger.report("lock %s is held by %s with only %v left on its lease", name, now.process.name, left)
	}
}
