//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

// mutexBaseline is what is often built instead: every node waits for a lock on every resource, with etcd's own package
// concurrency. Each node has a client and a session of its own, and all its locks are on the session's lease, as that
// package has it.
type mutexBaseline struct {
	prefix  string
	n       int
	nodes   []*concurrency.Session
	clients []*clientv3.Client
	owned   atomic.Int64
	reached chan struct{} // closed once as many locks as wanted have been got
	wanted  atomic.Int64
	waiting sync.WaitGroup
	cancel  context.CancelCauseFunc
	ctx     context.Context
}

// maxMutexes bounds how many resources are locked: each costs a goroutine for each node, and a watch while it waits.
const maxMutexes = 2000

func (s *inProcessStage) newMutexBaseline(ctx context.Context, name string) (*mutexBaseline, error) {
	m := &mutexBaseline{prefix: s.scratch.Prefix + name + "/", n: min(s.n, maxMutexes)}
	m.ctx, m.cancel = context.WithCancelCause(ctx)
	for range nodes {
		client, err := clientv3.New(clientv3.Config{Endpoints: s.client.Endpoints(), Logger: zap.NewNop()})
		if err != nil {
			return nil, errors.Join(err, m.close())
		}
		m.clients = append(m.clients, client)
		session, err := concurrency.NewSession(client, concurrency.WithTTL(int(s.b.ttl/time.Second)))
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open session: %w", err), m.close())
		}
		m.nodes = append(m.nodes, session)
	}
	return m, nil
}

// close ends all waiting and all sessions.
func (m *mutexBaseline) close() error {
	m.cancel(nil)
	m.waiting.Wait()
	var errs []error
	for _, node := range m.nodes {
		_ = node.Close() // one was closed before, as a crash
	}
	for _, client := range m.clients {
		errs = append(errs, client.Close())
	}
	return errors.Join(errs...)
}

// expectLocks sets how many locks, from now on, are to be got before got returns.
func (m *mutexBaseline) expectLocks(n int) {
	m.owned.Store(0)
	m.wanted.Store(int64(n))
	m.reached = make(chan struct{})
}

// lockAll has nodes wait for the locks of all resources, each by itself.
func (m *mutexBaseline) lockAll(nodes ...*concurrency.Session) {
	for _, node := range nodes {
		for i := range m.n {
			mutex := concurrency.NewMutex(node, fmt.Sprintf("%sr%d", m.prefix, i))
			m.waiting.Go(func() {
				err := mutex.Lock(m.ctx)
				switch {
				case err == nil && m.owned.Add(1) == m.wanted.Load():
					close(m.reached)
				case err != nil && !errors.Is(err, context.Canceled):
					m.cancel(fmt.Errorf("lock mutex: %w", err))
				}
			})
		}
	}
}

// awaitLocks waits until as many locks as wanted have been got.
func (m *mutexBaseline) awaitLocks() error {
	select {
	case <-m.reached:
		return nil
	case <-m.ctx.Done():
		return context.Cause(m.ctx)
	}
}

func (s *inProcessStage) mutexClaims(ctx context.Context, drm row) (rows []row, err error) {
	m, err := s.newMutexBaseline(ctx, "mutexes")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	m.expectLocks(m.n)
	began := time.Now()
	m.lockAll(m.nodes...)
	if err := m.awaitLocks(); err != nil {
		return nil, err
	}
	return []row{rateRow("a concurrency.Mutex for each, three nodes waiting for all", m.n, m.n, time.Since(began)).baselineOf(drm)}, nil
}

func (s *inProcessStage) mutexTakeover(ctx context.Context, drm row) ([]row, error) {
	n, took, err := s.timeMutexTakeover(ctx, (*concurrency.Session).Close) // which revokes its lease
	return []row{rateRow("  a concurrency.Mutex for each, two nodes waiting for all", n, n, took).baselineOf(drm)}, err
}

// timeMutexTakeover ends the node that has all locks, and returns how many they are, and when others had them.
func (s *inProcessStage) timeMutexTakeover(ctx context.Context, end func(*concurrency.Session) error) (n int, took time.Duration, err error) {
	m, err := s.newMutexBaseline(ctx, "standby")
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	m.expectLocks(m.n)
	m.lockAll(m.nodes[0])
	if err := m.awaitLocks(); err != nil {
		return 0, 0, err
	}
	m.expectLocks(m.n)
	m.lockAll(m.nodes[1:]...)
	if err := s.awaitQueued(ctx, m); err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if err := end(m.nodes[0]); err != nil {
		return 0, 0, fmt.Errorf("end session: %w", err)
	}
	if err := m.awaitLocks(); err != nil {
		return 0, 0, err
	}
	return m.n, time.Since(began), nil
}

// awaitQueued waits until every node's wish for every lock is in etcd.
func (s *inProcessStage) awaitQueued(ctx context.Context, m *mutexBaseline) error {
	for {
		answer, err := s.client.Get(ctx, m.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return fmt.Errorf("count locks: %w", err)
		}
		if int(answer.Count) == m.n*len(m.nodes) {
			return sleep(ctx, time.Second) // for their watches
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// raceBaseline is nodes without a plan: each tries to claim every resource that it sees free, one compare-and-swap each, 64 at
// a time.
type raceBaseline struct {
	s       *inProcessStage
	prefix  string
	racers  []*racer
	wanted  int64
	won     atomic.Int64
	tried   atomic.Int64
	reached chan struct{} // closed once as many as wanted were won
	ctx     context.Context
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
}

// racer is one such node.
type racer struct {
	*raceBaseline
	id     string
	client *clientv3.Client
	leases []clientv3.LeaseID // a thousand claims on each, as with drm
	queue  chan int           // resources to try for
}

func (s *inProcessStage) newRaceBaseline(ctx context.Context, name string) (*raceBaseline, error) {
	r := &raceBaseline{s: s, prefix: s.scratch.Prefix + name + "/", wanted: int64(s.n), reached: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	for i := range nodes {
		client, err := clientv3.New(clientv3.Config{Endpoints: s.client.Endpoints(), Logger: zap.NewNop()})
		if err != nil {
			return nil, errors.Join(err, r.close())
		}
		n := &racer{raceBaseline: r, id: nodeID(i), client: client, queue: make(chan int, s.n)}
		r.racers = append(r.racers, n)
		for len(n.leases)*1000 < s.n {
			granted, err := client.Grant(ctx, 600)
			if err != nil {
				return nil, errors.Join(fmt.Errorf("grant lease: %w", err), r.close())
			}
			n.leases = append(n.leases, granted.ID)
		}
		for range putConcurrency {
			r.running.Go(n.run)
		}
	}
	return r, nil
}

func (r *raceBaseline) close() error {
	r.cancel(nil)
	r.running.Wait()
	var errs []error
	for _, n := range r.racers {
		errs = append(errs, n.revoke(r.s.client), n.client.Close())
	}
	return errors.Join(errs...)
}

func (n *racer) revoke(client *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for _, id := range n.leases {
		if _, err := client.Revoke(ctx, id); err != nil {
			return fmt.Errorf("revoke lease: %w", err)
		}
	}
	n.leases = nil
	return nil
}

// run tries for what is seen.
func (n *racer) run() {
	for {
		select {
		case i := <-n.queue:
			if err := n.tryClaim(i); err != nil {
				n.cancel(err)
				return
			}
		case <-n.ctx.Done():
			return
		}
	}
}

func (n *racer) tryClaim(i int) error {
	key := fmt.Sprintf("%sr%d", n.prefix, i)
	answer, err := n.client.Txn(n.ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, `{"node":"`+n.id+`"}`, clientv3.WithLease(n.leases[i/1000]))).Commit()
	if err != nil {
		return fmt.Errorf("claim in race: %w", err)
	}
	n.tried.Add(1)
	if answer.Succeeded && n.won.Add(1) == n.wanted {
		close(n.reached)
	}
	return nil
}

// enqueueAll has a node try for everything.
func (n *racer) enqueueAll() {
	for i := range n.s.n {
		n.queue <- i
	}
}

// enqueueDeleted has a node try for everything that it sees deleted after a revision.
func (n *racer) enqueueDeleted(rev int64) {
	n.running.Go(func() {
		for answer := range n.client.Watch(n.ctx, n.prefix, clientv3.WithPrefix(), clientv3.WithRev(rev+1), clientv3.WithFilterPut()) {
			for _, e := range answer.Events {
				var i int
				if _, err := fmt.Sscanf(string(e.Kv.Key[len(n.prefix):]), "r%d", &i); err != nil {
					n.cancel(fmt.Errorf("read key %s: %w", e.Kv.Key, err))
					return
				}
				n.queue <- i
			}
		}
	})
}

func (r *raceBaseline) awaitClaims() error {
	select {
	case <-r.reached:
		return nil
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	}
}

func (r *raceBaseline) lostBidPercent() float64 {
	return 100 * float64(r.tried.Load()-r.won.Load()) / float64(r.tried.Load())
}

func (s *inProcessStage) raceClaims(ctx context.Context, drm row) (rows []row, err error) {
	r, err := s.newRaceBaseline(ctx, "race")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	began := time.Now()
	for _, n := range r.racers {
		r.running.Go(n.enqueueAll)
	}
	if err := r.awaitClaims(); err != nil {
		return nil, err
	}
	return []row{
		rateRow("three nodes that race for everything", s.n, s.n, time.Since(began)).baselineOf(drm),
		valueRow("  bids lost in the race", s.n, r.lostBidPercent(), "%"),
	}, nil
}

func (s *inProcessStage) raceTakeover(ctx context.Context, drm row) (rows []row, err error) {
	r, err := s.newRaceBaseline(ctx, "rerace")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.close()) }()
	victim := r.racers[0]
	r.running.Go(victim.enqueueAll)
	if err := r.awaitClaims(); err != nil {
		return nil, err
	}
	now, err := s.client.Get(ctx, r.prefix, clientv3.WithCountOnly())
	if err != nil {
		return nil, fmt.Errorf("read revision: %w", err)
	}
	r.won.Store(0)
	r.tried.Store(0)
	r.reached = make(chan struct{})
	for _, n := range r.racers[1:] {
		n.enqueueDeleted(now.Header.Revision)
	}
	if err := sleep(ctx, time.Second); err != nil { // for the watches
		return nil, err
	}
	began := time.Now()
	if err := victim.revoke(s.client); err != nil {
		return nil, err
	}
	if err := r.awaitClaims(); err != nil {
		return nil, err
	}
	return []row{
		rateRow("  two nodes that race for everything", s.n, s.n, time.Since(began)).baselineOf(drm),
		valueRow("  bids lost in the race", s.n, r.lostBidPercent(), "%"),
	}, nil
}
