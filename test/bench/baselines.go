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

// mutexBaseline is a common alternative to drm: every node waits for a concurrency.Mutex on every resource. Each node
// has its own client and session, and all its locks are on the session's lease.
type mutexBaseline struct {
	prefix  string
	n       int
	nodes   []*concurrency.Session
	clients []*clientv3.Client
	owned   atomic.Int64
	reached chan struct{} // closed when owned reaches wanted
	wanted  atomic.Int64
	waiting sync.WaitGroup
	cancel  context.CancelCauseFunc
	ctx     context.Context
}

// maxMutexes limits the number of locked resources. Each costs every node a goroutine, and a watch while it waits.
const maxMutexes = 2000

// newMutexBaseline opens a client and a session for each node. The caller must call close.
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

// close cancels all waiters and closes all sessions.
func (m *mutexBaseline) close() error {
	m.cancel(nil)
	m.waiting.Wait()
	var errs []error
	for _, node := range m.nodes {
		_ = node.Close() // one may be closed already, to simulate a crash
	}
	for _, client := range m.clients {
		errs = append(errs, client.Close())
	}
	return errors.Join(errs...)
}

// expectLocks makes awaitLocks wait for n more locks to be acquired.
func (m *mutexBaseline) expectLocks(n int) {
	m.owned.Store(0)
	m.wanted.Store(int64(n))
	m.reached = make(chan struct{})
}

// lockAll starts one goroutine per node and resource that acquires the resource's lock.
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

// awaitLocks waits until the number of locks passed to expectLocks has been acquired.
func (m *mutexBaseline) awaitLocks() error {
	select {
	case <-m.reached:
		return nil
	case <-m.ctx.Done():
		return context.Cause(m.ctx)
	}
}

// mutexClaims measures the rate at which a mutexBaseline acquires free locks.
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

// mutexTakeover measures the rate at which a mutexBaseline takes over the locks of a closed session.
func (s *inProcessStage) mutexTakeover(ctx context.Context, drm row) ([]row, error) {
	n, took, err := s.timeMutexTakeover(ctx, (*concurrency.Session).Close) // Close revokes the lease
	return []row{rateRow("  a concurrency.Mutex for each, two nodes waiting for all", n, n, took).baselineOf(drm)}, err
}

// timeMutexTakeover calls end on the session that holds all locks. It returns the number of locks, and how long the
// other nodes took to acquire them.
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

// awaitQueued waits until etcd has every node's key for every lock.
func (s *inProcessStage) awaitQueued(ctx context.Context, m *mutexBaseline) error {
	for {
		answer, err := s.client.Get(ctx, m.prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return fmt.Errorf("count locks: %w", err)
		}
		if int(answer.Count) == m.n*len(m.nodes) {
			return sleep(ctx, time.Second) // let their watches start
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// raceBaseline simulates nodes without a plan. Each node tries to claim every free resource with one compare-and-swap,
// 64 at a time.
type raceBaseline struct {
	s       *inProcessStage
	prefix  string
	racers  []*racer
	wanted  int64
	won     atomic.Int64
	tried   atomic.Int64
	reached chan struct{} // closed when won reaches wanted
	ctx     context.Context
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
}

// racer is one node of a raceBaseline.
type racer struct {
	*raceBaseline
	id     string
	client *clientv3.Client
	leases []clientv3.LeaseID // 1,000 claims on each, as in drm
	queue  chan int           // resources to try to claim
}

// newRaceBaseline starts the racers, each with its own client and leases. The caller must call close.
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

// revoke revokes the racer's leases through client, which deletes its claims.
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

// run tries to claim the queued resources until the race ends.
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

// tryClaim makes one attempt to create the claim of resource i, and counts the result.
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

// enqueueAll queues every resource.
func (n *racer) enqueueAll() {
	for i := range n.s.n {
		n.queue <- i
	}
}

// enqueueDeleted starts a watch that queues every resource whose claim is deleted after rev.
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

// raceClaims measures the rate at which a raceBaseline claims free resources.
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

// raceTakeover measures the rate at which a raceBaseline takes over the claims of a dead node.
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
	if err := sleep(ctx, time.Second); err != nil { // let the watches start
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
