package lease

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// TestFollowDeliversALargeRevisionInOneBatch delivers a revision of 2.7 MB over a network that takes seconds for it.
func TestFollowDeliversALargeRevisionInOneBatch(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	direct, s := open(t, e.Endpoints()), open(t, []string{p.Endpoint})
	grant(t, direct, 1<<16, time.Minute)
	const requests, each = 100, 100
	for r := range requests {
		var ops []cluster.Op
		for i := range each {
			ops = append(ops, cluster.Op{Path: fmt.Sprintf("claims/a/%0230d", r*each+i), Lease: 1 << 16})
		}
		commit(t, direct, ops...)
	}
	f := follow(t, s)
	f.readListing()
	p.bytesPerSecond.Store(3 << 19)
	if err := direct.Revoke(testContext(t), 1<<16); err != nil {
		t.Fatal(err)
	}
	read := f.readUntil("the revoke", func(b cluster.Batch) bool { return len(b.Records) > 0 })
	if n := len(read[len(read)-1].Records); n != requests*each {
		t.Errorf("%d deletions in the batch of one revision; want %d", n, requests*each)
	}
}

func TestFollowListsAgainAfterACompaction(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	var compacted atomic.Int32
	notice := func(reason string) {
		if reason == "compacted" {
			compacted.Add(1)
		}
	}
	s := open(t, []string{p.Endpoint}, func(c *Config) { c.Notice = notice })
	direct := open(t, e.Endpoints())
	commit(t, direct, put("claims/a/1"), put("claims/a/2"))
	f := follow(t, s)
	f.readListing()
	// The reader receives nothing while changes are made and compacted, and then restarts.
	p.dropResponses.Store(true)
	commit(t, direct, cluster.Op{Path: "claims/a/1", Delete: true})
	rev := commit(t, direct, put("claims/a/3")).Rev
	if _, err := etcdtest.Client(t, e.Endpoints()).Compact(testContext(t), rev); err != nil {
		t.Fatal(err)
	}
	p.closeConnections()
	again := f.readListing()
	var paths []string
	for _, r := range again[len(again)-1].Records {
		paths = append(paths, r.Path)
	}
	slices.Sort(paths)
	if !slices.Equal(paths, []string{"claims/a/2", "claims/a/3"}) || compacted.Load() == 0 {
		t.Errorf("listed again: %v, %d compactions noticed; want the remaining keys", paths, compacted.Load())
	}
	f.readToRevision(commit(t, direct, put("claims/a/4")).Rev)
}

// A reader that consumes nothing causes backpressure. If its revision is compacted meanwhile, it gets a listing.
func TestFollowServesASlowReader(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	direct := open(t, e.Endpoints())
	f := follow(t, s)
	f.readListing()
	client := etcdtest.Client(t, e.Endpoints())
	var last int64
	for i := range 40 {
		var ops []cluster.Op
		for j := range 10 {
			ops = append(ops, cluster.Op{Path: fmt.Sprintf("resources/a/%d", j), Value: []byte(fmt.Sprintf("%0100000d", i))})
		}
		last = commit(t, direct, ops...).Rev
	}
	if _, err := client.Compact(testContext(t), last, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	newest := map[string]int64{}
	for _, r := range f.readToRevision(last) {
		if r.Rev > last {
			t.Fatalf("received %s at %d, beyond %d", r.Path, r.Rev, last)
		}
		newest[r.Path] = max(newest[r.Path], r.Rev)
	}
	for path, rev := range newest {
		if rev != last {
			t.Errorf("%s was delivered as of %d; want %d", path, rev, last)
		}
	}
	if len(newest) != 10 {
		t.Errorf("%d paths; want 10", len(newest))
	}
}

func TestFollowResumesOverARestart(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	f := follow(t, s)
	f.readListing()
	for i := range 2 {
		e.Stop()
		e.Start(t)
		rev := commit(t, s, put(fmt.Sprintf("claims/a/%d", i))).Rev
		if received := f.readToRevision(rev); len(received) != 1 || received[0].Rev != rev {
			t.Errorf("after restart %d: %+v; want the one change and no listing", i, received)
		}
	}
}

func TestFreshFollowsAllEarlierChanges(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	s := open(t, etcd.Endpoints())
	follower := (etcd.Leader() + 1) % 3
	s.preferred.Store(s.currentMembers()[follower])
	f := follow(t, s)
	f.readToRevision(commit(t, s, put("claims/a/0")).Rev)
	var received int64
	see := func(b cluster.Batch) bool {
		for _, r := range b.Records {
			received = max(received, r.Rev)
		}
		return b.Fresh != 0
	}
	other := open(t, []string{etcd.Members[etcd.Leader()].Endpoint})
	etcd.Members[follower].Stop()
	defer etcd.Members[follower].Cont()
	for i := range 3 {
		rev := commit(t, other, put(fmt.Sprintf("claims/a/%d", i))).Rev
		committed := Boottime()
		for {
			read := f.readUntil("a fresh batch", see)
			if read[len(read)-1].Fresh > committed {
				break
			}
		}
		if received < rev {
			t.Fatalf("fresh as of after revision %d, but delivered only up to %d", rev, received)
		}
	}
}

// TestFollowListsInTheBackground writes and deletes continuously while listings run in small pages, and compares the
// delivered records with etcd's content.
func TestFollowListsInTheBackground(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints(), func(c *Config) { c.ReconcileEvery, c.PageSize = 20*time.Millisecond, 2 })
	direct := open(t, e.Endpoints())
	var ops []cluster.Op
	for i := range 40 {
		ops = append(ops, put(fmt.Sprintf("claims/a/%02d", i)))
	}
	commit(t, direct, ops...)
	f := follow(t, s)
	f.readListing()
	last, view, listings := int64(0), map[string]int64{}, 0
	written := make(chan int64, 1)
	go func() {
		var rev int64
		for i := range 500 {
			a, err := direct.Commit(t.Context(), []cluster.Op{{Path: fmt.Sprintf("claims/a/%02d", i*7%40), Delete: i%2 == 1}})
			if err != nil {
				break
			}
			rev = a.Rev
			// Writes outside the followed range also advance the revision.
			if _, err = direct.Commit(t.Context(), []cluster.Op{put("status/a/1"), put("status/a/2")}); err != nil {
				break
			}
		}
		written <- rev
	}()
	f.readUntil("the end and five listings", func(b cluster.Batch) bool {
		for _, r := range b.Records {
			if b.Listing && r.Rev < view[r.Path] {
				t.Errorf("a listing took %s back from %d to %d", r.Path, view[r.Path], r.Rev)
			}
			view[r.Path] = max(view[r.Path], r.Rev)
		}
		if !b.Listing {
			last = max(last, b.Rev)
		} else if b.Rev > last && last != 0 {
			t.Errorf("a listing as of %d arrived when the watch had delivered up to %d", b.Rev, last)
		}
		if b.Complete {
			listings++
		}
		return listings >= 5 && len(written) == 1
	})
	if rev := <-written; rev == 0 {
		t.Fatal("nothing was written")
	}
}

// A watch is not restarted for its silence while all responses of etcd are as slow.
func TestFollowOutlastsASlowEtcd(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	slow, direct := newProxy(t, e.Endpoint), open(t, e.Endpoints())
	var restarts atomic.Int64
	f := follow(t, open(t, []string{slow.Endpoint}, func(c *Config) {
		c.RequestTimeout, c.Notice = time.Minute, func(reason string) {
			if reason == "silent" {
				restarts.Add(1)
			}
		}
	}))
	f.readToRevision(commit(t, direct, put("claims/a/0")).Rev)
	slow.delay.Store(int64(minSilenceTimeout * 3 / 2))
	commit(t, direct, put("state/a")) // outside the range, so that the watch owes a progress notification
	committed := Boottime()
	f.readUntil("a fresh batch", func(b cluster.Batch) bool { return b.Fresh > committed || restarts.Load() > 0 })
	if n := restarts.Load(); n > 0 {
		t.Errorf("want no restart of the watch, got %d", n)
	}
}

// An etcd that needs longer than the request timeout for each read still proves the watch fresh.
func TestFollowStaysFreshWhenProbesTimeOut(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	const timeout = 2 * time.Second
	var isSlow atomic.Bool
	delay := func(ctx context.Context, method string, request, reply any, c *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if isSlow.Load() {
			_ = times.Sleep(ctx, timeout*5/4) // call returns the error of ctx
		}
		return call(ctx, method, request, reply, c, options...)
	}
	f := follow(t, open(t, e.Endpoints(), func(c *Config) {
		c.RequestTimeout, c.DialOptions = timeout, []grpc.DialOption{grpc.WithUnaryInterceptor(delay)}
	}))
	f.readListing()
	isSlow.Store(true)
	slowSince := Boottime()
	f.readUntil("a fresh batch", func(b cluster.Batch) bool { return b.Fresh > slowSince })
}

// A background listing waits until etcd has been prompt for a while, but not for ever.
func TestBackgroundListingWaitsForABusyStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const every = 10 * time.Minute
		f := &follower{keys: keyRange{relistInterval: every}, relistAt: time.Now()}
		w := &watchSession{follower: f, silent: time.NewTimer(time.Hour)}
		for _, step := range []struct {
			after, probeTook time.Duration
			waits            bool
		}{
			{0, time.Millisecond, false},
			{time.Second, time.Second, true},
			{time.Second, time.Millisecond, true},
			{every / 10, time.Millisecond, false},
			{time.Second, time.Second, true},
			{maxRelistDelay * every, time.Second, false},
		} {
			time.Sleep(step.after)
			if err := w.handleProbe(t.Context(), revisionProbe{took: step.probeTook, rev: 1}); err != nil {
				t.Fatal(err)
			}
			if delay := f.findRelistDelay(); delay > 0 != step.waits {
				t.Errorf("%+v: the listing waits for %v", step, delay)
			}
		}
	})
}
