//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// outageLength is how long etcd is away in the scenarios that must stop nothing.
const outageLength = time.Minute

// outageScenarios are the scenarios of the part "outage". They take up to two TTLs plus outageLength.
var outageScenarios = []func(context.Context, *stage) ([]row, error){
	chainSteps(measureEtcdFreeze, measureKillBesideLock, measureToleratedOutage),
	chainSteps(measureLossWithLeader, measureEtcdRestart), // so that two etcd clusters don't recover at the same time
	chainSteps(measureLossWithoutLeader),
}

// lockStage is a populated stage on which one drm exec holds a lock, and another waits for that lock.
type lockStage struct {
	*stage
	holder, waiter *job
}

// step is one measurement of a scenario.
type step func(context.Context, *lockStage) ([]row, error)

// chainSteps returns a scenario that populates its stage and runs the steps in order, each with a new lock.
func chainSteps(steps ...step) func(context.Context, *stage) ([]row, error) {
	return func(ctx context.Context, s *stage) (rows []row, err error) {
		if err := s.populate(ctx); err != nil {
			return nil, err
		}
		for i, measure := range steps {
			measured, err := s.runStep(ctx, measure, fmt.Sprintf("job%d", i))
			if err != nil {
				return nil, err
			}
			rows = append(rows, measured...)
		}
		return rows, nil
	}
}

// runStep starts a holder and a waiter of the lock, and calls measure.
func (s *stage) runStep(ctx context.Context, measure step, lock string) ([]row, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout+5*s.b.ttl) // as long as the command of a job runs
	defer cancel()
	endpoints := strings.Join(s.Client.Endpoints(), ",")
	holder, err := s.startJob(ctx, s.newExecWrapper(), endpoints, lock, "")
	if err != nil {
		return nil, err
	}
	defer holder.close()
	if err := holder.awaitStart(ctx); err != nil {
		return nil, err
	}
	waiter, err := s.startJob(ctx, s.newExecWrapper(), endpoints, lock, "")
	if err != nil {
		return nil, err
	}
	defer waiter.close()
	if err := sleep(ctx, 5*time.Second); err != nil { // the waiter queues
		return nil, err
	}
	if waiter.pollStarted() || holder.pollEnded() {
		return nil, errors.New("the lock was released before the fault")
	}
	return measure(ctx, &lockStage{s, holder, waiter})
}

// signalEtcd sends a signal to all etcd members.
func (s *stage) signalEtcd(signal syscall.Signal) {
	for _, member := range s.b.etcd {
		_ = member.cmd.Process.Signal(signal) // fails only if the member has exited
	}
}

// measureEtcdFreeze freezes all etcd members for outageLength. Their connections stay open, but nothing responds.
func measureEtcdFreeze(ctx context.Context, s *lockStage) ([]row, error) {
	return s.countStops(ctx, "etcd frozen", syscall.SIGSTOP, func() error {
		s.signalEtcd(syscall.SIGCONT)
		return nil
	})
}

// measureEtcdRestart kills all etcd members, and restarts them on their data after outageLength.
func measureEtcdRestart(ctx context.Context, s *lockStage) ([]row, error) {
	return s.countStops(ctx, "etcd killed, and down", syscall.SIGKILL, func() error {
		for i, member := range s.b.etcd {
			member.close()
			restarted, err := startHelper(member.cmd.Args[1:]...)
			if err != nil {
				return err
			}
			s.b.etcd[i] = restarted
		}
		return nil
	})
}

// countStops sends signal to etcd, calls restore after outageLength, and counts the websockets and commands that stop
// until a TTL after that.
func (s *lockStage) countStops(ctx context.Context, what string, signal syscall.Signal, restore func() error) ([]row, error) {
	began := time.Now()
	s.signalEtcd(signal)
	if err := errors.Join(sleep(ctx, outageLength), restore()); err != nil {
		return nil, err
	}
	client, err := dialEtcd(s.Client.Endpoints()) // a new client, because s.Client may be in a long backoff
	if err != nil {
		return nil, err
	}
	_ = client.Close()
	away := time.Since(began)
	if err := sleep(ctx, s.b.ttl); err != nil {
		return nil, err
	}
	closed, err := s.listCloseTimes(ctx, began)
	if err != nil {
		return nil, err
	}
	holderStopped, waiterFailed := 0.0, 0.0
	if s.holder.pollEnded() {
		holderStopped = 1
	}
	if s.waiter.checkWrapper() != nil {
		waiterFailed = 1
	}
	return []row{
		valueRow(fmt.Sprintf("%s for %.0f s: websockets closed", what, outageLength.Seconds()), s.n, float64(len(closed)), "").exactly(0),
		valueRow("  lock holders stopped", 1, holderStopped, "").exactly(0),
		valueRow("  lock waiters that exited", 1, waiterFailed, "").exactly(0),
		secondsRow("  from the fault until etcd served a read again", s.n, away),
	}, nil
}

// listCloseTimes returns how long after since each websocket was closed, omitting those that were closed earlier.
func (s *stage) listCloseTimes(ctx context.Context, since time.Time) ([]time.Duration, error) {
	record, err := s.recorded.Record(ctx)
	var closed []time.Duration
	for _, c := range record.Conns {
		if c.Closed.After(since) {
			closed = append(closed, c.Closed.Sub(since))
		}
	}
	return closed, err
}

// measureToleratedOutage freezes etcd for a TTL, and measures the time until the first websocket and the lock's holder
// stop.
func measureToleratedOutage(ctx context.Context, s *lockStage) ([]row, error) {
	began := time.Now()
	s.signalEtcd(syscall.SIGSTOP)
	defer s.signalEtcd(syscall.SIGCONT)
	if err := pollUntil(ctx, func() (bool, error) { return s.holder.pollEnded(), nil }); err != nil {
		return nil, err
	}
	held := time.Since(began)
	if err := sleep(ctx, s.b.ttl-held); err != nil {
		return nil, err
	}
	closed, err := s.listCloseTimes(ctx, began)
	if err != nil {
		return nil, err
	}
	if len(closed) != s.n {
		return nil, fmt.Errorf("%d websockets closed in a TTL without etcd, want %d", len(closed), s.n)
	}
	return []row{
		secondsRow("etcd stays frozen → the first websocket closes", s.n, slices.Min(closed)).atLeast(outageLength.Seconds()),
		secondsRow("  the last websocket closes", s.n, slices.Max(closed)),
		secondsRow("  the lock's holder is stopped", 1, held).atLeast(outageLength.Seconds()),
	}, nil
}

// measureKillBesideLock times the failover after SIGKILL to the first node's worker.
func measureKillBesideLock(ctx context.Context, s *lockStage) ([]row, error) {
	rows, err := s.measureWorkerKill(ctx, "kill -9 of a worker", "")
	if err != nil {
		return nil, err
	}
	return rows[:1], nil
}

// measureLossWithoutLeader times the failover from a lost machine. It waits first, because nodes rely on etcd's leader
// to detect the loss only once it has led for more than a TTL.
func measureLossWithoutLeader(ctx context.Context, s *lockStage) ([]row, error) {
	if err := sleep(ctx, s.b.ttl); err != nil {
		return nil, err
	}
	return s.measureHolderLoss(ctx, "machine lost", s.lossGoal(), func() {})
}

// measureLossWithLeader times the failover from a lost machine that also ran etcd's leader.
func measureLossWithLeader(ctx context.Context, s *lockStage) ([]row, error) {
	leader, err := findLeader(ctx, s.Client)
	if err != nil {
		return nil, err
	}
	return s.measureHolderLoss(ctx, "machine lost with etcd's leader", s.leaderLossGoal(), s.b.etcd[leader].close)
}

// measureHolderLoss kills the first node and the lock's holder, as when their machine is lost, and calls killMore for
// the machine's other processes. It measures the failover of the websockets, whose goal is given, and of the lock.
func (s *lockStage) measureHolderLoss(ctx context.Context, what string, goal time.Duration, killMore func()) ([]row, error) {
	var freed time.Duration
	rows, err := s.measureFailover(ctx, what, "", goal.Seconds(), func(n *fleet.Node) error {
		began := time.Now()
		n.KillBoth()
		s.holder.kill()
		killMore()
		err := s.waiter.awaitStart(ctx) // the recorder times the websockets meanwhile
		freed = time.Since(began)
		return err
	})
	if err != nil {
		return nil, err
	}
	return []row{rows[0], secondsRow("  the waiter for its lock starts", 1, freed)}, nil
}
