package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestFollowListsInPagesOfOneRevision(t *testing.T) {
	endpoints := interceptCalls(t, etcdtest.Start(t), "/etcdserverpb.KV/RangeStream", func() error {
		return status.Error(codes.Unimplemented, "unknown method RangeStream") // as etcd before 3.7
	})
	s := open(t, endpoints, func(c *Config) { c.PageSize = 3 })
	checkListsOneRevision(t, s, 4)
}

// An etcd before 3.7 would load every value to sort the keys.
func TestOldEtcdIsNotAskedToSort(t *testing.T) {
	endpoints := interceptCalls(t, etcdtest.Start(t), "/etcdserverpb.KV/RangeStream", func() error {
		return status.Error(codes.Unimplemented, "unknown method RangeStream")
	})
	if _, _, err := open(t, endpoints).ListByRevision(testContext(t), "topics/a/", 0, false, 1); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got %v; want %v", err, errors.ErrUnsupported)
	}
}

func TestFollowListsAStreamOfOneRevision(t *testing.T) {
	checkListsOneRevision(t, open(t, etcdtest.Start(t).Endpoints()), 1)
}

// checkListsOneRevision checks that ten keys are listed at one revision, in the given number of batches.
func checkListsOneRevision(t *testing.T, s *Store, parts int) {
	t.Helper()
	empty := follow(t, s).readListing()
	if len(empty) != 1 || len(empty[0].Records) != 0 || empty[0].Rev == 0 || empty[0].Fresh == 0 {
		t.Errorf("an empty range was listed as %+v; want one part", empty)
	}
	var ops []cluster.Op
	for i := range 10 {
		ops = append(ops, put(fmt.Sprintf("resources/a/%d", i)))
	}
	rev := commit(t, s, ops...).Rev
	got := follow(t, s).readListing()
	if len(got) != parts || len(records(got)) != 10 {
		t.Fatalf("%d records in %d parts; want 10 in %d", len(records(got)), len(got), parts)
	}
	for i, p := range got {
		if !p.Listing || p.Complete != (i == parts-1) || p.Rev != rev {
			t.Errorf("part %d: listing %v, complete %v, revision %d; want revision %d", i, p.Listing, p.Complete, p.Rev, rev)
		}
	}
}

// A listing that loses its connection resumes at the same key and revision, so a member's restart doesn't deliver a
// million keys twice.
func TestListingResumesAfterADisconnect(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	direct := open(t, e.Endpoints())
	const keys, each = 100, 50_000
	for i := range keys {
		commit(t, direct, cluster.Op{Path: fmt.Sprintf("resources/a/%03d", i), Value: make([]byte, each)})
	}
	p := newProxy(t, e.Endpoint)
	f := follow(t, open(t, []string{p.Endpoint}))
	var got []cluster.Record
	cuts, rev := 0, int64(0)
	for complete := false; !complete; {
		b := f.readUntil("a part", func(b cluster.Batch) bool { return b.Listing })
		part := b[len(b)-1]
		if rev != 0 && part.Rev != rev {
			t.Fatalf("a part is as of revision %d, those before as of %d", part.Rev, rev)
		}
		got, rev, complete = append(got, part.Records...), part.Rev, part.Complete
		if len(got) > (cuts+1)*keys/4 && cuts < 2 {
			cuts++
			p.closeConnections()
			// Changes made meanwhile don't appear in the listing.
			commit(t, direct, cluster.Op{Path: "resources/a/000", Delete: cuts == 1, Value: []byte("new")})
		}
	}
	if !slices.IsSortedFunc(got, func(a, b cluster.Record) int { return cmp.Compare(a.Path, b.Path) }) || len(got) != keys || cuts != 2 {
		t.Errorf("%d records with %d cuts, in order or not; want each of %d once", len(got), cuts, keys)
	}
}

// A member that goes silent during a listing costs one request timeout, and then another member continues.
func TestListingResumesOnAnotherMember(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	direct := open(t, e.Endpoints())
	const keys, each = 100, 50_000
	var rev int64
	for i := range keys {
		rev = commit(t, direct, cluster.Op{Path: fmt.Sprintf("resources/a/%03d", i), Value: make([]byte, each)}).Rev
	}
	silent := newProxy(t, e.Endpoint)
	silent.dropAfter.Store(keys * each / 2)
	// gRPC's pings are an hour apart, so only the request timeout can end the silent member's stream.
	s := open(t, []string{silent.Endpoint, e.Endpoint}, func(c *Config) {
		c.RequestTimeout, c.PingEvery, c.TendEvery = 3*time.Second, time.Hour, time.Hour
	})
	s.preferred.Store(s.currentMembers()[0])
	n := 0
	err := s.List(testContext(t), Range{Below: "resources/", At: rev}, func(b cluster.Batch) error {
		n += len(b.Records)
		return nil
	})
	if sent := silent.responseBytes.Load(); sent <= silent.dropAfter.Load() {
		t.Errorf("the first member sent only %d bytes, so it never fell silent", sent)
	}
	if err != nil || n != keys {
		t.Errorf("listed %d records, want %d: %v", n, keys, err)
	}
}

// followRange follows a range as follow does the control range.
func followRange(t *testing.T, s *Store, r Range) *followRun {
	ctx, cancel := context.WithCancel(t.Context())
	f := &followRun{t, make(chan cluster.Batch), make(chan error, 1), cancel}
	var running sync.WaitGroup
	running.Go(func() { f.end <- s.FollowRange(ctx, r, f.batches) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return f
}

func TestARangeIsListedAndFollowed(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints(), func(c *Config) { c.PageSize = 2 })
	created := commit(t, s, put("topics/a/1"), put("topics/a/2"), put("topics/b/1"), put("topics0"), put("status/a/1"), put("topic")).Rev
	f := followRange(t, s, Range{Below: "topics/", KeysOnly: true})
	listed := records(f.readListing())
	if len(listed) != 3 || listed[2].Path != "topics/b/1" || listed[2].Rev != created || listed[2].Value != nil {
		t.Fatalf("listed %+v; want three keys below topics/, without values", listed)
	}
	commit(t, s, put("topics0"), put("status/a/1"))
	rev := commit(t, s, put("topics/a/2")).Rev
	if received := f.readToRevision(rev); len(received) != 1 || string(received[0].Value) != "topics/a/2" || received[0].Rev != rev || received[0].Created != created {
		t.Errorf("received %+v; want topics/a/2, created at %d and written at %d, with its value", received, created, rev)
	}
	var seen []cluster.Record
	if err := s.List(testContext(t), Range{Below: "topics/a/"}, func(b cluster.Batch) error {
		seen = append(seen, b.Records...)
		return nil
	}); err != nil || len(seen) != 2 || len(seen[0].Value) == 0 {
		t.Errorf("listed %+v, %v; want two keys with values", seen, err)
	}
}

// A range with few keys is listed in one request. If it has more, the rest is read at the same revision.
func TestFewKeysAreListedInOneRequest(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	s := open(t, etcdtest.Start(t).Endpoints(), func(c *Config) {
		c.Observe = func(op string, _ time.Duration, _ error) {
			if op == "read" || op == "list" {
				asked.Add(1)
			}
		}
	})
	for _, n := range []int{0, 1, fewKeys, fewKeys + 1, 3 * fewKeys} {
		below := fmt.Sprintf("topics/%d/", n)
		for i := 0; i < n; i += 100 {
			var ops []cluster.Op
			for j := i; j < min(i+100, n); j++ {
				ops = append(ops, put(fmt.Sprintf("%s%04d", below, j)))
			}
			commit(t, s, ops...)
		}
		before, revs, seen := asked.Load(), map[int64]bool{}, 0
		err := s.List(testContext(t), Range{Below: below, Few: true}, func(b cluster.Batch) error {
			revs[b.Rev] = true
			if seen == 0 {
				commit(t, s, put(below+"9999")) // a concurrent write is not listed
			}
			seen += len(b.Records)
			return nil
		})
		if err != nil || seen != n || len(revs) != 1 {
			t.Errorf("of %d keys %d were listed as of %d revisions, %v", n, seen, len(revs), err)
		}
		if took := asked.Load() - before; n <= fewKeys && took != 1 {
			t.Errorf("%d keys took %d questions", n, took)
		}
	}
}

func TestKeysAreCounted(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	last := commit(t, s, put("topics/a/1"), put("topics/b/1"), put("topics/b/2"), put("topics0"), put("topic")).Rev
	if n, rev, err := s.Count(testContext(t), Range{Below: "topics/"}); err != nil || n != 3 || rev != last {
		t.Errorf("counted %d at revision %d, %v; want 3 at %d", n, rev, err, last)
	}
}

func TestReadTakesAnyNumberOfKeys(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints())
	commit(t, s, put("state/a/7"), put("state/a/299"))
	var paths []string
	for i := range 300 {
		paths = append(paths, fmt.Sprintf("state/a/%d", i))
	}
	found, err := s.Read(testContext(t), paths...)
	if err != nil || len(found) != 300 {
		t.Fatalf("%d records, %v", len(found), err)
	}
	for i, r := range found {
		if there := i == 7 || i == 299; r.Path != paths[i] || r.Deleted == there {
			t.Errorf("read %+v for %s", r, paths[i])
		}
	}
}

func TestALeaseIsShared(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	for i, want := range []bool{false, true} {
		existed, err := open(t, e.Endpoints()).Share(testContext(t), 7<<16, time.Minute)
		if err != nil || existed != want {
			t.Errorf("share %d: existed %v, %v; want %v", i, existed, err, want)
		}
	}
}

// A restore is reported first to the Follow of the node, which holds the resources.
func TestARangeDoesNotHideThatTheStoreWasRestored(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	e.Stop()
	backup := t.TempDir()
	if err := os.CopyFS(backup, os.DirFS(e.Dir)); err != nil {
		t.Fatal(err)
	}
	e.Start(t)
	follow(t, s).readListing() // as a node does
	f := followRange(t, s, Range{Below: "topics/"})
	f.readListing()
	for range 5 {
		f.readToRevision(commit(t, s, put("topics/a/1")).Rev)
	}
	e.Stop()
	e.Dir = backup
	e.Start(t)
	late := testContext(t)
	for err := error(nil); err == nil; {
		select {
		case <-f.batches:
		case <-late.Done():
			t.Fatal("FollowRange goes on")
		case err = <-f.end:
		}
	}
	if err := s.FollowRange(testContext(t), Range{Below: "topics/"}, nil); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("followed again before Follow: %v; want %v", err, cluster.ErrRestored)
	}
	if _, err := s.Commit(testContext(t), []cluster.Op{put("topics/a/1")}); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a commit before the next Follow: %v; want %v", err, cluster.ErrRestored)
	}
	follow(t, s).readListing()
	if received := records(followRange(t, s, Range{Below: "topics/"}).readListing()); len(received) != 0 {
		t.Errorf("the restored store was listed as %+v; want nothing", received)
	}
}

// ListChanges reports puts and deletions that no listing shows, also if the first member is down.
func TestListChanges(t *testing.T) {
	t.Parallel()
	e, down := etcdtest.Start(t), etcdtest.Start(t)
	down.Stop()
	s, ctx := open(t, []string{down.Endpoint, e.Endpoint}), testContext(t)
	after := commit(t, s, put("resources/a/old")).Rev
	commit(t, s, put("resources/a/1"))
	commit(t, s, cluster.Op{Path: "resources/a/1", Delete: true})
	last := commit(t, s, put("status/a/1")).Rev
	s.preferred.Store(s.currentMembers()[0])
	var got []string
	record := func(r cluster.Record) { got = append(got, fmt.Sprint(r.Path, " ", r.Deleted)) }
	for _, from := range []int64{after, last} {
		if rev, err := s.ListChanges(ctx, "resources/", from, record); rev != last || err != nil {
			t.Errorf("from revision %d it reached %d, %v; want %d", from, rev, err, last)
		}
	}
	if want := []string{"resources/a/1 false", "resources/a/1 true"}; !slices.Equal(got, want) {
		t.Errorf("the changes are %q; want %q", got, want)
	}
	if _, err := etcdtest.Client(t, e.Endpoints()).Compact(ctx, last); err != nil {
		t.Fatal(err)
	}
	if _, err := s.ListChanges(ctx, "resources/", after, record); !errors.Is(err, ErrForgotten) {
		t.Errorf("after a compaction: %v; want %v", err, ErrForgotten)
	}
}
