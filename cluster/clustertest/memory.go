package clustertest

import (
	"cmp"
	"container/heap"
	"context"
	"fmt"
	"hash/fnv"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// bootInstant is the time on all clocks when a Memory is created. It is not 0, which means "unset" in several places.
const bootInstant = cluster.Instant(time.Hour)

// Memory is an in-process linearizable store with leases. Each node reaches it through a Client. Memory's own methods
// act as an operator: they take effect immediately, regardless of faults. All methods may be called concurrently, and
// none blocks.
type Memory struct {
	seed  uint64
	start time.Time

	// mu guards the following fields and the state of all clients, followers and rpcs. It is never held while waiting,
	// because a goroutine blocked on a mutex would stop the clock of a synctest bubble.
	mu           sync.Mutex
	state        state
	settings     Settings
	rng          *rand.Rand
	events       eventQueue
	frozenUntil  cluster.Instant // no event runs before this time; never: the store is stopped
	electedAt    cluster.Instant // when the current leader was elected
	deposedUntil cluster.Instant // until when Settings.StaleAcks applies
	generation   int             // number of restores
	clients      map[string]*Client
	changed      chan struct{} // closed to wake waiting clients
}

// Settings configures the behaviour and faults of the store itself.
type Settings struct {
	MinTTL      time.Duration // minimum TTL granted; shorter ones are silently raised
	Election    time.Duration // time that a leader election adds to every lease
	ExpiryDelay Span          // from the end of a lease's TTL to the deletion of its keys; random for each renewal
	RevokeTime  time.Duration // how long each revoked or expired lease blocks the store; etcd syncs its disk for each
	StaleAcks   float64       // fraction of renewals without effect for twice Election; see also Network.DeposedLeader
	FalseAcks   float64       // fraction of renewals that are acked although the lease has expired and awaits deletion
	Full        bool          // out of space: puts and grants are refused; deletions, revocations and renewals succeed
	Page        int           // records per page of a listing
}

// NewMemory returns an empty store with etcd's default behaviour and perfect connections. The seed determines its
// random faults. A Memory used in a synctest bubble must be created there.
func NewMemory(seed uint64) *Memory {
	return &Memory{
		seed:  seed,
		start: time.Now(),
		state: newState(),
		settings: Settings{
			MinTTL:      2 * time.Second,
			Election:    time.Second,
			ExpiryDelay: Span{Max: 500 * time.Millisecond},
			Page:        100,
		},
		rng:     rand.New(rand.NewPCG(seed, 0)),
		clients: map[string]*Client{},
		changed: make(chan struct{}),
	}
}

// Now returns the time on the store's clock, by which leases expire.
func (m *Memory) Now() cluster.Instant { return bootInstant.Add(time.Since(m.start)) }

// Client returns the connection with the given name, creating it on the first call. A node that restarts can reuse it.
func (m *Memory) Client(name string) *Client {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.clients[name]; c != nil {
		return c
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(name))
	c := &Client{
		store:      m,
		rng:        rand.New(rand.NewPCG(m.seed, h.Sum64())),
		clock:      clock{real: bootInstant, shown: bootInstant, rate: 1},
		jumped:     make(chan struct{}),
		generation: m.generation,
		ttls:       map[cluster.LeaseID]time.Duration{},
	}
	m.clients[name] = c
	return c
}

// Adjust changes the store's Settings from now on.
func (m *Memory) Adjust(change func(*Settings)) {
	m.withLock(func(cluster.Instant) {
		change(&m.settings)
		m.broadcast()
	})
}

// Stall pauses the leader for d: no request is served, no lease expires and no watch progresses. Afterwards the delayed
// events run in order.
func (m *Memory) Stall(d time.Duration) {
	m.withLock(func(now cluster.Instant) { m.frozenUntil = max(m.frozenUntil, now.Add(d)) })
}

// ChangeLeader simulates the loss of the leader. The store is unavailable for outage. Then every lease is extended to
// its whole TTL plus Settings.Election, because the new leader can't know which renewals the old one acked.
func (m *Memory) ChangeLeader(outage time.Duration) {
	m.withLock(func(now cluster.Instant) {
		m.frozenUntil = max(m.frozenUntil, now.Add(outage))
		m.events.add(now, m.electLeader)
	})
}

// Stop shuts the store down until restart is called. Meanwhile requests are lost and no lease expires. The restart
// extends every lease as ChangeLeader does.
func (m *Memory) Stop() (restart func()) {
	m.withLock(func(cluster.Instant) { m.frozenUntil = never })
	return func() {
		m.withLock(func(now cluster.Instant) {
			m.frozenUntil = now
			m.electLeader(now)
			m.broadcast()
		})
	}
}

// electLeader extends all leases as a new leader does, and records the election.
func (m *Memory) electLeader(at cluster.Instant) {
	for _, l := range m.state.leases {
		m.refresh(l, at.Add(m.settings.Election))
	}
	m.electedAt, m.deposedUntil = at, at.Add(2*m.settings.Election)
}

// withLock locks the store, runs the due events and calls f with the current time. It wakes waiting clients if the
// revision has changed or an earlier event was scheduled.
func (m *Memory) withLock(f func(now cluster.Instant)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, rev, next := m.Now(), m.state.rev, m.events.nextDue()
	m.runDue(now)
	f(now)
	m.runDue(now)
	if m.state.rev != rev || m.events.nextDue() < next {
		m.broadcast()
	}
}

// runDue runs all events that are due by now.
func (m *Memory) runDue(now cluster.Instant) {
	for m.nextDue() <= now {
		i := m.events.popNext()
		i.do(max(i.due, m.frozenUntil))
	}
}

// nextDue returns when the next event can run.
func (m *Memory) nextDue() cluster.Instant { return max(m.events.nextDue(), m.frozenUntil) }

func (m *Memory) broadcast() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// sleep waits until the given instant, until changed is closed, or until ctx ends. changed may be nil.
func (m *Memory) sleep(ctx context.Context, until cluster.Instant, changed <-chan struct{}) error {
	var timer <-chan time.Time
	if until != never {
		t := time.NewTimer(until.Sub(m.Now()))
		defer t.Stop()
		timer = t.C
	}
	select {
	case <-timer:
	case <-changed:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// Put writes a key without a lease and returns its revision. An existing key is detached from its lease.
func (m *Memory) Put(path, value string) (rev int64) {
	m.withLock(func(now cluster.Instant) {
		m.state.put(path, []byte(value), 0)
		m.state.finishRevision(now)
		rev = m.state.rev
	})
	return rev
}

// Delete deletes a key and reports whether it existed.
func (m *Memory) Delete(path string) (existed bool) {
	m.withLock(func(now cluster.Instant) {
		_, existed = m.state.records[path]
		m.state.delete(path)
		m.state.finishRevision(now)
	})
	return existed
}

// Get returns the record of a key and whether it exists. The caller must not modify its Value.
func (m *Memory) Get(path string) (record cluster.Record, ok bool) {
	m.withLock(func(cluster.Instant) { record, ok = m.state.records[path] })
	return record, ok
}

// List returns the records whose paths begin with prefix, sorted by path. The caller must not modify their Values.
func (m *Memory) List(prefix string) (records []cluster.Record) {
	listing, _ := m.ListAt(prefix, 0) // the current revision always exists
	return listing.Records
}

// ListAt is List as of a revision, or of the current one if rev is 0. It fails if rev is compacted or in the future.
func (m *Memory) ListAt(prefix string, rev int64) (listing cluster.Batch, err error) {
	m.withLock(func(cluster.Instant) {
		rev = cmp.Or(rev, m.state.rev)
		if rev < m.state.compacted || rev > m.state.rev {
			err = fmt.Errorf("list %s at revision %d: the store has revisions %d to %d", prefix, rev, m.state.compacted, m.state.rev)
			return
		}
		records := m.state.list(rev, func(path string) bool { return strings.HasPrefix(path, prefix) })
		listing = cluster.Batch{Records: records, Rev: rev, Listing: true, Complete: true}
	})
	return listing, err
}

// Rev returns the store's revision.
func (m *Memory) Rev() (rev int64) {
	m.withLock(func(cluster.Instant) { rev = m.state.rev })
	return rev
}

// Leases returns the sorted ids of all leases.
func (m *Memory) Leases() (ids []cluster.LeaseID) {
	m.withLock(func(cluster.Instant) { ids = slices.Sorted(maps.Keys(m.state.leases)) })
	return ids
}

// TimeToLive returns the remaining TTL of a lease, and whether it exists. The TTL may be negative while the leader is
// stalled.
func (m *Memory) TimeToLive(id cluster.LeaseID) (left time.Duration, exists bool) {
	m.withLock(func(now cluster.Instant) {
		if l := m.state.leases[id]; l != nil {
			left, exists = l.expiresAt.Sub(now), true
		}
	})
	return left, exists
}

// RevokeLease revokes a lease, deletes its keys in one revision and reports whether it existed.
func (m *Memory) RevokeLease(id cluster.LeaseID) (existed bool) {
	m.withLock(func(now cluster.Instant) {
		existed = m.state.leases[id] != nil
		m.revoke(now, id)
	})
	return existed
}

// Compact discards the history. Followers that lag behind must list again.
func (m *Memory) Compact() {
	m.withLock(func(cluster.Instant) {
		m.state.compact()
		m.broadcast()
	})
}

// Snapshot is the store at one revision, for Restore.
type Snapshot struct {
	rev     int64
	records map[string]cluster.Record
	leases  map[cluster.LeaseID]time.Duration
}

// Snapshot returns a copy of the store's keys and leases.
func (m *Memory) Snapshot() Snapshot {
	var s Snapshot
	m.withLock(func(cluster.Instant) {
		s = Snapshot{rev: m.state.rev, records: maps.Clone(m.state.records), leases: map[cluster.LeaseID]time.Duration{}}
		for id, l := range m.state.leases {
			s.leases[id] = l.ttl
		}
	})
	return s
}

// Restore replaces the store's contents with a snapshot, as in a disaster recovery. The revision goes back, and deleted
// leases return with their whole TTL. Every client gets ErrRestored until it calls Follow again. Its requests are still
// executed meanwhile, because etcd doesn't know which revisions a client has seen.
func (m *Memory) Restore(s Snapshot) {
	m.withLock(func(now cluster.Instant) {
		m.generation++
		m.electedAt = now
		m.state = newState()
		m.state.rev, m.state.compacted = s.rev, s.rev
		maps.Copy(m.state.records, s.records)
		for _, id := range slices.Sorted(maps.Keys(s.leases)) {
			m.addLease(now, &lease{id: id, ttl: s.leases[id], paths: map[string]bool{}})
		}
		for path, r := range s.records {
			if l := m.state.leases[r.Lease]; l != nil {
				l.paths[path] = true
			}
		}
		m.broadcast()
	})
}

// never is an instant later than all others.
const never = cluster.Instant(math.MaxInt64)

// eventQueue is a min-heap of the store's scheduled events, ordered by time and then by the order of scheduling.
type eventQueue struct {
	events []event
	count  int
}

type event struct {
	due cluster.Instant
	seq int
	do  func(at cluster.Instant)
}

func (q *eventQueue) add(due cluster.Instant, do func(at cluster.Instant)) {
	q.count++
	heap.Push(q, event{due: due, seq: q.count, do: do})
}

// nextDue returns when the first event is due, or never if there is none.
func (q *eventQueue) nextDue() cluster.Instant {
	if len(q.events) == 0 {
		return never
	}
	return q.events[0].due
}

func (q *eventQueue) popNext() event { return heap.Pop(q).(event) }

// Len, Less, Swap, Push and Pop implement heap.Interface.
func (q *eventQueue) Len() int { return len(q.events) }

func (q *eventQueue) Less(i, j int) bool {
	x, y := q.events[i], q.events[j]
	return x.due < y.due || x.due == y.due && x.seq < y.seq
}

func (q *eventQueue) Swap(i, j int) { q.events[i], q.events[j] = q.events[j], q.events[i] }

func (q *eventQueue) Push(x any) { q.events = append(q.events, x.(event)) }

func (q *eventQueue) Pop() any {
	last := q.events[len(q.events)-1]
	q.events[len(q.events)-1] = event{} // lets the closure be collected
	q.events = q.events[:len(q.events)-1]
	return last
}
