package clustertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func testRange(t *testing.T, c Cluster) {
	s := c.Store("a")
	key := cluster.Key{Kind: "test", ID: "1"}
	inRange := []string{cluster.ClaimPath(key), cluster.CordonPath("n"), cluster.NodePath("n"), cluster.ResourcePath(key)}
	others := []string{cluster.StatePath(key, "cursor"), cluster.StatusPath(key), "topics/t/1", "claim", "resources0", "a"}
	for _, when := range []string{"before", "after"} {
		m := startMirror(t, c.Store(when), c.Clock)
		if when == "after" {
			m.waitUntil("list", func() bool { return true })
		}
		var ops []cluster.Op
		for _, path := range slices.Concat(inRange, others) {
			ops = append(ops, put(path, when, 0))
		}
		m.waitForRev(mustCommit(t, s, ops...)) // the mirror fails the test on a path outside the range
		if got := slices.Sorted(maps.Keys(m.records)); !slices.Equal(got, inRange) {
			t.Errorf("%s: received %v, want %v", when, got, inRange)
		}
	}
}

func testGapless(t *testing.T, c Cluster) {
	const writers, writes = 4, 40
	s := c.Store("a")
	var ops []cluster.Op
	for i := range cluster.MaxCommit {
		ops = append(ops, put(path(i), "first", 0))
	}
	mustCommit(t, s, ops...)

	m := startMirror(t, c.Store("b"), c.Clock)
	var mu sync.Mutex
	written := map[int64]string{} // path by revision
	last := int64(0)
	var wg sync.WaitGroup
	for w := range writers {
		s := c.Store(fmt.Sprint("writer", w))
		wg.Go(func() {
			for i := range writes {
				// Modulo 19, so that no key is deleted twice in a row: the second deletion would create no revision.
				op := cluster.Op{Path: path(w + writers*(i%19)), Value: fmt.Append(nil, i), Delete: i%5 == 4}
				answer, err := s.Commit(timeoutContext(t), []cluster.Op{op})
				if err != nil {
					t.Errorf("Commit: %v", err)
					return
				}
				mu.Lock()
				written[answer.Rev] = op.Path
				last = max(last, answer.Rev)
				mu.Unlock()
			}
		})
	}
	listed := int64(0)
	m.waitUntil("list", func() bool { listed = m.rev; return true })
	wg.Wait()
	m.waitForRev(last)

	delivered := map[int64]string{}
	for _, r := range m.changes {
		delivered[r.Rev] = r.Path // the mirror fails the test if a revision is delivered twice
	}
	maps.DeleteFunc(written, func(rev int64, _ string) bool { return rev <= listed })
	if !maps.Equal(delivered, written) {
		t.Errorf("received %d changes after the listing at %d, want the %d written after it", len(delivered), listed, len(written))
	}
	for path, r := range m.records {
		if now := read(t, s, path)[0]; now.Deleted != r.Deleted || string(now.Value) != string(r.Value) {
			t.Errorf("received %+v, but it is %+v", r, now)
		}
	}
}

func testRevisionInOneBatch(t *testing.T, c Cluster) {
	const requests, size = 20, 30
	m := startMirror(t, c.Store("b"), c.Clock)
	m.waitUntil("list", func() bool { return true })
	s := c.Store("a")
	revs := make(chan int64, requests)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		defer close(revs)
		for range requests {
			var ops []cluster.Op
			for i := range size {
				ops = append(ops, put(path(i), "", 0))
			}
			answer, err := s.Commit(timeoutContext(t), ops)
			if err != nil {
				t.Errorf("Commit: %v", err)
				return
			}
			revs <- answer.Rev
		}
	})
	for rev := range revs {
		m.waitForRev(rev) // the mirror fails the test if a revision is split across batches
		delivered := slices.DeleteFunc(slices.Clone(m.changes), func(r cluster.Record) bool { return r.Rev != rev })
		if len(delivered) != size {
			t.Errorf("revision %d was delivered with %d of %d changes", rev, len(delivered), size)
		}
	}
}

func testFresh(t *testing.T, c Cluster) {
	const writes = 100
	m := startMirror(t, c.Store("b"), c.Clock)
	type stamp struct {
		rev   int64
		known cluster.Instant // the revision was committed before this instant
	}
	stamps := make(chan stamp, writes)
	var wg sync.WaitGroup
	defer wg.Wait()
	s := c.Store("a")
	wg.Go(func() {
		defer close(stamps)
		for i := range writes {
			answer, err := s.Commit(timeoutContext(t), []cluster.Op{put(path(i%7), "", 0)})
			if err != nil {
				t.Errorf("Commit: %v", err)
				return
			}
			stamps <- stamp{answer.Rev, c.Clock()}
		}
	})
	var all []stamp
	var end cluster.Instant
	checked := cluster.Instant(0)
	m.waitUntil("Fresh after the last write", func() bool {
		for more := end == 0; more; { // first collect the writes known so far
			select {
			case s, ok := <-stamps:
				if more = ok; ok {
					all = append(all, s)
				} else {
					end = c.Clock()
				}
			default:
				more = false
			}
		}
		if m.fresh > checked {
			checked = m.fresh
			for _, s := range all {
				if s.known < m.fresh && s.rev > m.rev {
					t.Errorf("Fresh is %v after revision %d was committed, but only %d was delivered", m.fresh.Sub(s.known), s.rev, m.rev)
				}
			}
		}
		return end != 0 && m.fresh > end
	})
}

func testIdle(t *testing.T, c Cluster) {
	m := startMirror(t, c.Store("a"), c.Clock)
	m.waitUntil("list", func() bool { return m.fresh != 0 })
	for range 2 {
		last, since := m.fresh, c.Clock()
		m.waitUntil("a newer Fresh", func() bool { return m.fresh > last })
		// Twice the promised interval, to allow for a busy machine.
		if waited := c.Clock().Sub(since); waited > 2*time.Second {
			t.Errorf("a newer Fresh came after %v, want one each second", waited)
		}
	}
}

func testFollowersAgree(t *testing.T, c Cluster) {
	s := c.Store("a")
	one, two := startMirror(t, c.Store("b"), c.Clock), startMirror(t, c.Store("c"), c.Clock)
	one.waitUntil("list", func() bool { return true })
	two.waitUntil("list", func() bool { return true })
	id := grant(t, s, timeout)
	for i := range 10 {
		mustCommit(t, s, put(path(i), "", id), cluster.Op{Path: path(i - 1), Delete: true})
	}
	if err := s.Revoke(timeoutContext(t), id); err != nil {
		t.Fatalf("Revoke: %v", err)
	}
	last := mustCommit(t, s, put(path("last"), "", 0))
	one.waitForRev(last)
	two.waitForRev(last)
	same := func(a, b cluster.Record) bool {
		return a.Path == b.Path && a.Rev == b.Rev && a.Deleted == b.Deleted && a.Lease == b.Lease
	}
	if !slices.EqualFunc(one.changes, two.changes, same) {
		t.Errorf("one follower received %+v, the other %+v", one.changes, two.changes)
	}
}

// mirror rebuilds the control range from the batches of Follow, and checks each batch against the contract. Only its
// test's goroutine may use it.
type mirror struct {
	t       *testing.T
	clock   func() cluster.Instant
	batches chan cluster.Batch

	listed      bool
	rev         int64
	fresh       cluster.Instant
	records     map[string]cluster.Record
	changes     []cluster.Record // all records delivered as changes
	listedPaths map[string]bool  // paths in the current listing
	listRev     int64            // revision of the current listing
}

// startMirror starts a mirror that stops when the test ends.
func startMirror(t *testing.T, s cluster.Store, clock func() cluster.Instant) *mirror {
	m := &mirror{
		t: t, clock: clock,
		batches:     make(chan cluster.Batch),
		records:     map[string]cluster.Record{},
		listedPaths: map[string]bool{},
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Follow(ctx, m.batches) }()
	t.Cleanup(func() {
		cancel()
		for {
			select {
			case <-m.batches:
			case err := <-ended:
				if ctx.Err() == nil {
					t.Errorf("Follow ended before its context: %v", err)
				}
				return
			}
		}
	})
	return m
}

// waitUntil applies batches until the first listing is complete and holds returns true.
func (m *mirror) waitUntil(what string, holds func() bool) {
	m.t.Helper()
	limit := time.NewTimer(timeout)
	defer limit.Stop()
	for !m.listed || !holds() {
		select {
		case b := <-m.batches:
			m.fold(b)
		case <-limit.C:
			m.t.Fatalf("%s: not seen within %v; received up to revision %d", what, timeout, m.rev)
		}
	}
}

// waitForRev applies batches until rev has been delivered.
func (m *mirror) waitForRev(rev int64) {
	m.t.Helper()
	m.waitUntil("reach a revision", func() bool { return m.rev >= rev })
}

// fold checks and applies one batch.
func (m *mirror) fold(b cluster.Batch) {
	m.t.Helper()
	for _, r := range b.Records {
		if !inControlRange(r.Path) {
			m.t.Errorf("received %s, which is outside the control range", r.Path)
		}
		if r.Rev > b.Rev {
			m.t.Errorf("a batch up to revision %d holds %s at %d", b.Rev, r.Path, r.Rev)
		}
	}
	if b.Listing {
		m.applyListing(b)
	} else {
		m.applyChanges(b)
	}
	if b.Fresh == 0 {
		return
	}
	if now := m.clock(); b.Fresh <= m.fresh || b.Fresh > now {
		m.t.Errorf("Fresh is %d; it must be after the last, %d, and not after now, %d", b.Fresh, m.fresh, now)
	}
	m.fresh = b.Fresh
}

// applyChanges applies a batch from the watch, and checks its revision order.
func (m *mirror) applyChanges(b cluster.Batch) {
	m.t.Helper()
	if !m.listed {
		m.t.Errorf("received changes before the range was listed: %+v", b)
	}
	if b.Rev < m.rev {
		m.t.Errorf("changes up to revision %d came after %d", b.Rev, m.rev)
	}
	last := m.rev + 1 // a batch holds whole revisions, so it can't continue the previous batch's last one
	for _, r := range b.Records {
		if r.Rev < last {
			m.t.Errorf("received %s at revision %d, out of order: %d was delivered before", r.Path, r.Rev, last)
		}
		last = r.Rev
		m.put(r)
		m.changes = append(m.changes, r)
	}
	m.rev = max(m.rev, b.Rev)
}

// applyListing applies one page of a listing. After the last page it removes the keys that the listing lacks.
func (m *mirror) applyListing(b cluster.Batch) {
	m.t.Helper()
	if b.Rev != m.listRev { // a new listing: the previous one may have been abandoned
		m.listRev = b.Rev
		clear(m.listedPaths)
	}
	for _, r := range b.Records {
		if m.listedPaths[r.Path] {
			m.t.Errorf("a listing names %s twice", r.Path)
		}
		if r.Deleted {
			m.t.Errorf("a listing names %s as deleted", r.Path)
		}
		m.listedPaths[r.Path] = true
		m.put(r)
	}
	if !b.Complete {
		return
	}
	maps.DeleteFunc(m.records, func(path string, r cluster.Record) bool { return !m.listedPaths[path] && r.Rev <= b.Rev })
	clear(m.listedPaths)
	m.listRev, m.listed, m.rev = 0, true, max(m.rev, b.Rev)
}

// put stores r unless a newer record of its path is known.
func (m *mirror) put(r cluster.Record) {
	if r.Rev >= m.records[r.Path].Rev {
		m.records[r.Path] = r
	}
}

// has reports whether path exists.
func (m *mirror) has(path string) bool {
	r, ok := m.records[path]
	return ok && !r.Deleted
}

// deletions returns the deletion revision of each of the given paths that is deleted.
func (m *mirror) deletions(paths ...string) map[string]int64 {
	found := map[string]int64{}
	for _, path := range paths {
		if r := m.records[path]; r.Deleted {
			found[path] = r.Rev
		}
	}
	return found
}
