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

// bootInstant is what clocks show when a Memory is made: not 0, which stands for "no instant" in several places.
const bootInstant = cluster.Instant(time.Hour)

// Memory is a linearizable store with leases that lives in this process. Nodes reach it through a Client each;
// its own methods are an operator's: they take effect at once, whatever the faults. All methods may be called
// concurrently, and none blocks.
type Memory struct {
	seed  uint64
	start time.Time

	// mu guards what follows and all that clients, followers and flights hold. Nobody waits while
	// holding it: a goroutine that waits for a mutex would stop the clock of a synctest bubble.
	mu           sync.Mutex
	state        state
	settings     Settings
	rng          *rand.Rand
	events       eventQueue
	frozenUntil  cluster.Instant // nothing on the agenda is done before; never: the store is stopped
	electedAt    cluster.Instant // when the leader was
	deposedUntil cluster.Instant // until when the last one may go on to ack renewals
	generation   int             // counts restores
	clients      map[string]*Client
	changed      chan struct{} // closed when those who wait should look again
}

// Settings is how the store itself behaves.
type Settings struct {
	MinTTL      time.Duration // least TTL granted; less is silently raised
	Election    time.Duration // what a change of leader adds to every lease
	ExpiryDelay Span          // from the end of a lease's TTL to the deletion of its keys, drawn anew for each renewal
	RevokeTime  time.Duration // how long each revoked or expired lease holds up the store; etcd syncs its disk for each
	StaleAcks   float64       // share of renewals that a leader acks for up to two elections after it was deposed
	FalseAcks   float64       // share of renewals of an expired lease, its keys not deleted yet, that are acked as if in time
	Full        bool          // out of space: puts and grants are refused; deletions, revocations and renewals go on
	Page        int           // records in a page of a listing
}

// NewMemory returns an empty store that behaves as etcd does by default, with perfect connections. What its
// faults draw follows from the seed. Inside a synctest bubble, make it there.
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

// Now is the store's own clock, by which leases expire.
func (m *Memory) Now() cluster.Instant { return bootInstant.Add(time.Since(m.start)) }

// Client returns the connection called name, made at the first call. A node that restarts keeps it.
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
		generation: m.generation,
	}
	m.clients[name] = c
	return c
}

// Adjust changes how the store behaves from now on.
func (m *Memory) Adjust(change func(*Settings)) {
	m.withLock(func(cluster.Instant) {
		change(&m.settings)
		m.broadcast()
	})
}

// Stall makes the leader stand still: for d nothing is answered, nothing expires and nobody is told
// anything new. Then everything that came meanwhile is done in turn.
func (m *Memory) Stall(d time.Duration) {
	m.withLock(func(now cluster.Instant) { m.frozenUntil = max(m.frozenUntil, now.Add(d)) })
}

// ChangeLeader kills the leader. For the outage nothing happens; then every lease lasts its whole TTL again and
// Settings.Election more, as the new leader can't know what the old one acked.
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

func (m *Memory) electLeader(at cluster.Instant) {
	for _, l := range m.state.leases {
		m.refresh(l, at.Add(m.settings.Election))
	}
	m.electedAt, m.deposedUntil = at, at.Add(2*m.settings.Election)
}

// withLock brings the store up to date and runs f as of now, with the lock held. Those who wait hear of a new revision,
// and of an item on the agenda that is due before all others.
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

// runDue does what has fallen due.
func (m *Memory) runDue(now cluster.Instant) {
	for m.nextDue() <= now {
		i := m.events.popNext()
		i.do(max(i.due, m.frozenUntil))
	}
}

// nextDue tells when there is something to settle.
func (m *Memory) nextDue() cluster.Instant { return max(m.events.nextDue(), m.frozenUntil) }

func (m *Memory) broadcast() {
	close(m.changed)
	m.changed = make(chan struct{})
}

// sleep waits until an instant, changed being closed (nil: it never is), or the end of ctx.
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

// Put writes a key without a lease and returns its revision. A lease that the key was on no longer has it.
func (m *Memory) Put(path, value string) (rev int64) {
	m.withLock(func(now cluster.Instant) {
		m.state.put(path, []byte(value), 0)
		m.state.finishRevision(now)
		rev = m.state.rev
	})
	return rev
}

// Delete deletes a key and tells whether it was there.
func (m *Memory) Delete(path string) (existed bool) {
	m.withLock(func(now cluster.Instant) {
		_, existed = m.state.records[path]
		m.state.delete(path)
		m.state.finishRevision(now)
	})
	return existed
}

// Get returns the record of a key and whether it exists. Its Value is not to be modified.
func (m *Memory) Get(path string) (record cluster.Record, ok bool) {
	m.withLock(func(cluster.Instant) { record, ok = m.state.records[path] })
	return record, ok
}

// List returns the records whose paths begin with prefix, by path. Their Values are not to be modified.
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

// Rev is the store's revision.
func (m *Memory) Rev() (rev int64) {
	m.withLock(func(cluster.Instant) { rev = m.state.rev })
	return rev
}

// Leases returns the leases that exist, by id.
func (m *Memory) Leases() (ids []cluster.LeaseID) {
	m.withLock(func(cluster.Instant) { ids = slices.Sorted(maps.Keys(m.state.leases)) })
	return ids
}

// TimeToLive returns how long the store would go on to keep a lease that nobody renews any more, and whether it
// exists. While the leader stands still that may be negative.
func (m *Memory) TimeToLive(id cluster.LeaseID) (left time.Duration, exists bool) {
	m.withLock(func(now cluster.Instant) {
		if l := m.state.leases[id]; l != nil {
			left, exists = l.expiresAt.Sub(now), true
		}
	})
	return left, exists
}

// RevokeLease ends a lease, deletes its keys in one revision and tells whether it existed.
func (m *Memory) RevokeLease(id cluster.LeaseID) (existed bool) {
	m.withLock(func(now cluster.Instant) {
		existed = m.state.leases[id] != nil
		m.revoke(now, id)
	})
	return existed
}

// Compact drops the history. Whoever follows and has not been told everything yet has to list again.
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

// Snapshot copies what the store holds.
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

// Restore replaces what the store holds by a snapshot, as an operator does after a disaster: the revision goes
// back, and leases that were long gone return with their whole TTL. Every client is answered ErrRestored until it
// follows anew; what it asks for meanwhile is done all the same, as etcd doesn't know what a client has seen.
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

// never is later than everything.
const never = cluster.Instant(math.MaxInt64)

// eventQueue is what will happen in the store, by time and, at the same time, in the order in which it was scheduled.
type eventQueue struct {
	events []event
	count  int
}

type event struct {
	due cluster.Instant
	seq int
	do  func(at cluster.Instant)
}

func (a *eventQueue) add(due cluster.Instant, do func(at cluster.Instant)) {
	a.count++
	heap.Push(a, event{due: due, seq: a.count, do: do})
}

// nextDue tells when the first item is due.
func (a *eventQueue) nextDue() cluster.Instant {
	if len(a.events) == 0 {
		return never
	}
	return a.events[0].due
}

func (a *eventQueue) popNext() event { return heap.Pop(a).(event) }

// Len, Less, Swap, Push and Pop are for package heap.
func (a *eventQueue) Len() int { return len(a.events) }

func (a *eventQueue) Less(i, j int) bool {
	x, y := a.events[i], a.events[j]
	return x.due < y.due || x.due == y.due && x.seq < y.seq
}

func (a *eventQueue) Swap(i, j int) { a.events[i], a.events[j] = a.events[j], a.events[i] }

func (a *eventQueue) Push(x any) { a.events = append(a.events, x.(event)) }

func (a *eventQueue) Pop() any {
	last := a.events[len(a.events)-1]
	a.events[len(a.events)-1] = event{} // what it closes over can be freed
	a.events = a.events[:len(a.events)-1]
	return last
}
