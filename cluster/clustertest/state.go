package clustertest

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// state is what the store holds. It has no clock, no lock and no connection: every method is told when it
// happens.
type state struct {
	rev       int64
	records   map[string]cluster.Record
	leases    map[cluster.LeaseID]*lease
	history   []change
	compacted int64 // history up to here is gone

	writing []cluster.Record // of the revision being made
	undo    []cluster.Record // the records that writing replaces
}

// lease is a lease and the keys that end with it.
type lease struct {
	id        cluster.LeaseID
	ttl       time.Duration
	expiresAt cluster.Instant // from here on it can't be renewed
	removeAt  cluster.Instant // and here its keys go
	paths     map[string]bool
}

// change is one revision.
type change struct {
	rev     int64
	at      cluster.Instant
	records []cluster.Record // written in the control range
	undo    []cluster.Record // every written key as it was before
}

func newState() state {
	return state{
		rev:     1, // as an empty etcd
		records: map[string]cluster.Record{},
		leases:  map[cluster.LeaseID]*lease{},
	}
}

// commit does what cluster.Store promises of Commit, all at one revision.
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

// read returns a record for each path; the caller fills in the revision at which an absent one was absent.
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

// put, delete and end make one revision: the writes, then end.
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

func (s *state) delete(path string) {
	if _, ok := s.records[path]; !ok {
		return // deleting what isn't there makes no revision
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

func (s *state) finishRevision(at cluster.Instant) {
	if len(s.writing) == 0 {
		return
	}
	s.rev++
	records := slices.DeleteFunc(s.writing, func(r cluster.Record) bool { return !inControlRange(r.Path) })
	s.history = append(s.history, change{rev: s.rev, at: at, records: records, undo: s.undo})
	s.writing, s.undo = nil, nil
}

// removeLease ends a lease and deletes its keys in one revision.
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

// list returns the records whose paths pass as they were at rev, by path. rev must not be compacted.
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

// addLease starts a lease's life. Its end goes on the agenda once and is put off there as the lease is renewed.
func (m *Memory) addLease(at cluster.Instant, l *lease) {
	m.state.leases[l.id] = l
	m.refresh(l, at)
	m.events.add(l.removeAt, func(at cluster.Instant) { m.expire(at, l) })
}

// refresh gives a lease its whole TTL from an instant on. When its keys go after that is drawn anew, so that the leases
// of one node, renewed together, end in any order.
func (m *Memory) refresh(l *lease, from cluster.Instant) {
	l.expiresAt = from.Add(l.ttl)
	l.removeAt = l.expiresAt.Add(m.settings.ExpiryDelay.draw(m.rng))
}

// expire ends a lease whose time has come, or looks again when it will have.
func (m *Memory) expire(at cluster.Instant, l *lease) {
	switch {
	case m.state.leases[l.id] != l: // revoked, or the store was restored
	case at < l.removeAt:
		m.events.add(l.removeAt, func(at cluster.Instant) { m.expire(at, l) })
	default:
		m.removeLease(at, l)
	}
}

// renew answers with the TTL, 0 when the lease is gone. For one that has expired and whose keys are still there it
// answers when to ask again: etcd too lets such a renewal wait until the lease is gone, or a new leader has given it
// another life.
func (m *Memory) renew(at cluster.Instant, id cluster.LeaseID) (ttl time.Duration, retryAt cluster.Instant) {
	l := m.state.leases[id]
	switch {
	case l == nil:
		return 0, 0
	case at < m.deposedUntil && m.rng.Float64() < m.settings.StaleAcks:
		return l.ttl, 0 // which the present leader knows nothing of
	case at < l.expiresAt:
		m.refresh(l, at)
		return l.ttl, 0
	case m.rng.Float64() < m.settings.FalseAcks:
		return l.ttl, 0
	case at >= l.removeAt: // its end was drawn anew to be sooner than the agenda knows
		m.removeLease(at, l)
		return 0, 0
	}
	return 0, l.removeAt
}

// silence tells how long ago leases were renewed, in whole seconds that each has left, as etcd does.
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

// removeLease deletes a lease and its keys, which holds up the store for Settings.RevokeTime.
func (m *Memory) removeLease(at cluster.Instant, l *lease) {
	m.state.removeLease(at, l)
	m.frozenUntil = max(m.frozenUntil, at.Add(m.settings.RevokeTime))
}

// commit checks what etcd refuses outright, then commits.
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
