package clustertest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// state is the store's data. It has no clock, lock or connections; its methods take the current time as an argument.
type state struct {
	rev       int64
	records   map[string]cluster.Record
	leases    map[cluster.LeaseID]*lease
	history   []change
	compacted int64 // history up to this revision is discarded

	writing []cluster.Record // records of the revision being built
	undo    []cluster.Record // the records that writing replaces
}

// lease is a lease and its attached keys.
type lease struct {
	id        cluster.LeaseID
	ttl       time.Duration
	expiresAt cluster.Instant // it can't be renewed after this time
	removeAt  cluster.Instant // when its keys are deleted
	paths     map[string]bool
}

// change is one revision in the history.
type change struct {
	rev     int64
	at      cluster.Instant
	records []cluster.Record // written in the control range
	undo    []cluster.Record // the previous record of every written key
}

func newState() state {
	return state{
		rev:     1, // as in an empty etcd
		records: map[string]cluster.Record{},
		leases:  map[cluster.LeaseID]*lease{},
	}
}

// commit executes ops as specified by cluster.Store.Commit, at one revision.
func (s *state) commit(at cluster.Instant, ops []cluster.Op) (cluster.Answer, error) {
	holds := make([]bool, len(ops))
	for i, op := range ops {
		holds[i] = s.guardsHold(op.If)
		if holds[i] && isPut(op) && op.Lease != 0 && s.leases[op.Lease] == nil {
			return cluster.Answer{}, fmt.Errorf("put %s on lease %s: %w", op.Path, op.Lease, cluster.ErrLeaseNotFound)
		}
	}
	results := make([]cluster.Result, len(ops))
	for i, op := range ops {
		read := op.Read
		if holds[i] {
			s.write(op)
		} else {
			read = guardPaths(op.If)
		}
		results[i] = cluster.Result{Done: holds[i], Read: s.read(read)}
	}
	s.finishRevision(at)
	for _, result := range results {
		for i := range result.Read {
			if result.Read[i].Deleted {
				result.Read[i].Rev = s.rev
			}
		}
	}
	return cluster.Answer{Rev: s.rev, Results: results}, nil
}

func (s *state) guardsHold(guards []cluster.Guard) bool {
	return !slices.ContainsFunc(guards, func(g cluster.Guard) bool { return s.records[g.Path].Rev != g.Rev })
}

func guardPaths(guards []cluster.Guard) []string {
	paths := make([]string, len(guards))
	for i, g := range guards {
		paths[i] = g.Path
	}
	return paths
}

// read returns a record for each path. The caller sets the revision of absent keys.
func (s *state) read(paths []string) []cluster.Record {
	var found []cluster.Record
	for _, path := range paths {
		r, ok := s.records[path]
		if !ok {
			r = cluster.Record{Path: path, Deleted: true}
		}
		found = append(found, r)
	}
	return found
}

func (s *state) write(op cluster.Op) {
	switch {
	case op.Path == "":
	case op.Delete:
		s.delete(op.Path)
	default:
		s.put(op.Path, op.Value, op.Lease)
	}
}

// put adds a write to the revision being built, which finishRevision completes.
func (s *state) put(path string, value []byte, on cluster.LeaseID) {
	s.detach(path)
	if l := s.leases[on]; l != nil {
		l.paths[path] = true
	}
	r := cluster.Record{Path: path, Value: bytes.Clone(value), Lease: on, Rev: s.rev + 1, Created: s.rev + 1}
	if before, ok := s.records[path]; ok {
		r.Created = before.Created
	}
	s.undo = append(s.undo, s.read([]string{path})...)
	s.records[path] = r
	s.writing = append(s.writing, r)
}

// delete adds a deletion to the revision being built.
func (s *state) delete(path string) {
	if _, ok := s.records[path]; !ok {
		return // deleting an absent key creates no revision
	}
	s.detach(path)
	s.undo = append(s.undo, s.records[path])
	delete(s.records, path)
	s.writing = append(s.writing, cluster.Record{Path: path, Rev: s.rev + 1, Deleted: true})
}

func (s *state) detach(path string) {
	if l := s.leases[s.records[path].Lease]; l != nil {
		delete(l.paths, path)
	}
}

// finishRevision appends the pending writes to the history as a new revision, if there are any.
func (s *state) finishRevision(at cluster.Instant) {
	if len(s.writing) == 0 {
		return
	}
	s.rev++
	records := slices.DeleteFunc(s.writing, func(r cluster.Record) bool { return !inControlRange(r.Path) })
	s.history = append(s.history, change{rev: s.rev, at: at, records: records, undo: s.undo})
	s.writing, s.undo = nil, nil
}

// removeLease deletes a lease and its keys in one revision.
func (s *state) removeLease(at cluster.Instant, l *lease) {
	for _, path := range slices.Sorted(maps.Keys(l.paths)) {
		s.delete(path)
	}
	delete(s.leases, l.id)
	s.finishRevision(at)
}

// since returns the history after a revision.
func (s *state) since(rev int64) []change {
	i := sort.Search(len(s.history), func(i int) bool { return s.history[i].rev > rev })
	return s.history[i:]
}

func (s *state) compact() {
	s.compacted = s.rev
	s.history = nil
}

// list returns the records at rev whose paths match, sorted by path. rev must not be compacted.
func (s *state) list(rev int64, match func(path string) bool) []cluster.Record {
	records := map[string]cluster.Record{}
	for path, r := range s.records {
		if match(path) {
			records[path] = r
		}
	}
	for _, c := range slices.Backward(s.since(rev)) {
		for _, r := range c.undo {
			records[r.Path] = r
		}
	}
	maps.DeleteFunc(records, func(path string, r cluster.Record) bool { return r.Deleted || !match(path) })
	return slices.SortedFunc(maps.Values(records), func(a, b cluster.Record) int { return cmp.Compare(a.Path, b.Path) })
}

// position answers q.
func (s *state) position(q cluster.PositionQuery) cluster.Position {
	p := cluster.Position{Rev: q.At, Own: cluster.Record{Path: q.Path, Deleted: true}}
	if q.At == 0 || q.At < s.compacted || q.At > s.rev {
		p.Rev = s.rev
	}
	var ahead []cluster.Record
	for _, r := range s.list(p.Rev, func(path string) bool { return strings.HasPrefix(path, q.Below) }) {
		if r.Path == q.Path {
			p.Own = r
		} else if r.Created < q.Created {
			ahead = append(ahead, r)
		}
	}
	if len(ahead) > 0 {
		byAge := func(a, b cluster.Record) int { return cmp.Compare(a.Created, b.Created) }
		p.Ahead, p.IsHead = slices.MaxFunc(ahead, byAge), q.Head || len(ahead) == 1
		if q.Head {
			p.Ahead = slices.MinFunc(ahead, byAge)
		}
	}
	return p
}

func inControlRange(path string) bool {
	return path >= cluster.ControlFirst && path < cluster.ControlEnd
}

func isPut(op cluster.Op) bool { return op.Path != "" && !op.Delete }

// grant creates a lease.
func (m *Memory) grant(at cluster.Instant, id cluster.LeaseID, ttl time.Duration) (time.Duration, error) {
	switch {
	case m.settings.Full:
		return 0, fmt.Errorf("no space left: %w", cluster.ErrRefused)
	case id <= 0:
		return 0, fmt.Errorf("a lease id must be positive: %w", cluster.ErrRefused)
	case m.state.leases[id] != nil:
		return 0, fmt.Errorf("it exists already: %w", cluster.ErrRefused)
	}
	l := &lease{id: id, ttl: ceilSeconds(max(ttl, m.settings.MinTTL)), paths: map[string]bool{}}
	m.addLease(at, l)
	return l.ttl, nil
}

func ceilSeconds(d time.Duration) time.Duration {
	return (d + time.Second - 1).Truncate(time.Second)
}

// addLease adds a lease to the store. Its expiry is scheduled once, and expire reschedules it after renewals.
func (m *Memory) addLease(at cluster.Instant, l *lease) {
	m.state.leases[l.id] = l
	m.refresh(l, at)
	m.events.add(l.removeAt, func(at cluster.Instant) { m.expire(at, l) })
}

// refresh restarts the lease's TTL at from. It also picks a new random delay for the deletion of its keys, so that
// leases that are renewed together expire in any order.
func (m *Memory) refresh(l *lease, from cluster.Instant) {
	l.expiresAt = from.Add(l.ttl)
	l.removeAt = l.expiresAt.Add(m.settings.ExpiryDelay.draw(m.rng))
}

// expire removes l if its removal time has come, and otherwise reschedules itself.
func (m *Memory) expire(at cluster.Instant, l *lease) {
	switch {
	case m.state.leases[l.id] != l: // revoked, or the store was restored
	case at < l.removeAt:
		m.events.add(l.removeAt, func(at cluster.Instant) { m.expire(at, l) })
	default:
		m.removeLease(at, l)
	}
}

// renew renews a lease and returns its TTL, or 0 if it doesn't exist. For an expired lease whose keys still exist, it
// returns a time to retry at: etcd also blocks such a renewal until the lease is deleted or a new leader extends it.
func (m *Memory) renew(at cluster.Instant, id cluster.LeaseID) (ttl time.Duration, retryAt cluster.Instant) {
	l := m.state.leases[id]
	switch {
	case l == nil:
		return 0, 0
	case at < m.deposedUntil && m.rng.Float64() < m.settings.StaleAcks:
		return l.ttl, 0 // a deposed leader's ack, unknown to the current leader
	case at < l.expiresAt:
		m.refresh(l, at)
		return l.ttl, 0
	case m.rng.Float64() < m.settings.FalseAcks:
		return l.ttl, 0
	case at >= l.removeAt: // refresh has picked a removal time earlier than the scheduled event
		m.removeLease(at, l)
		return 0, 0
	}
	return 0, l.removeAt
}

// silence returns how long ago leases were renewed. Like etcd, it knows only each lease's remaining TTL in whole
// seconds.
func (m *Memory) silence(at cluster.Instant, ids []cluster.LeaseID) cluster.Silence {
	s := cluster.Silence{Led: at.Sub(m.electedAt)}
	for _, id := range ids {
		silent := time.Duration(-1)
		if l := m.state.leases[id]; l != nil {
			if left := l.expiresAt.Sub(at).Truncate(time.Second); left >= 0 && left <= l.ttl {
				silent = max(0, l.ttl-left-time.Second)
			}
		}
		s.Leases = append(s.Leases, silent)
	}
	return s
}

func (m *Memory) revoke(at cluster.Instant, id cluster.LeaseID) {
	if l := m.state.leases[id]; l != nil {
		m.removeLease(at, l)
	}
}

// removeLease deletes a lease and its keys, which blocks the store for Settings.RevokeTime.
func (m *Memory) removeLease(at cluster.Instant, l *lease) {
	m.state.removeLease(at, l)
	m.frozenUntil = max(m.frozenUntil, at.Add(m.settings.RevokeTime))
}

// commit validates ops and then executes them.
func (m *Memory) commit(at cluster.Instant, ops []cluster.Op) (cluster.Answer, error) {
	if err := m.validateOps(ops); err != nil {
		return cluster.Answer{}, fmt.Errorf("%w: %w", err, cluster.ErrRefused)
	}
	return m.state.commit(at, ops)
}

// maxRequestBytes is the default of etcd's --max-request-bytes.
const maxRequestBytes = 1536 << 10

// estimateSize returns about how many bytes ops take in a request to etcd.
func estimateSize(ops []cluster.Op) (size int) {
	const perKey = 20 // the default prefix, and the framing
	for _, op := range ops {
		size += perKey + len(op.Path) + len(op.Value)
		for _, g := range op.If {
			size += 2 * (perKey + len(g.Path)) // compared, and read if the comparison fails
		}
		for _, path := range op.Read {
			size += perKey + len(path)
		}
	}
	return size
}

// validateOps returns an error if ops exceed a limit, write a path twice, use several leases or put into a full store.
func (m *Memory) validateOps(ops []cluster.Op) error {
	if size := estimateSize(ops); size > maxRequestBytes {
		return fmt.Errorf("request is too large: it has %d bytes, and etcd's limit is %d", size, maxRequestBytes)
	}
	if len(ops) > cluster.MaxCommit {
		return fmt.Errorf("%d ops are too many, the most is %d", len(ops), cluster.MaxCommit)
	}
	written := map[string]bool{}
	on := cluster.LeaseID(0)
	for _, op := range ops {
		parts := len(op.Read)
		if op.Path != "" {
			parts++
		}
		switch {
		case len(op.If) > cluster.MaxParts || parts > cluster.MaxParts:
			return fmt.Errorf("%d guards and %d reads and writes are too many for an op, the most is %d each", len(op.If), parts, cluster.MaxParts)
		case op.Path == "":
			continue
		case written[op.Path]:
			return fmt.Errorf("%s is written twice", op.Path)
		case m.settings.Full && !op.Delete:
			return fmt.Errorf("put %s: no space left", op.Path)
		case on != 0 && op.Lease != 0 && op.Lease != on:
			return fmt.Errorf("put %s on lease %s: the request is on lease %s", op.Path, op.Lease, on)
		}
		written[op.Path] = true
		on = max(on, op.Lease)
	}
	return nil
}
