package lease

import (
	"errors"
	"os"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// TestStoreConforms runs the suite that the in-memory store passes too. Each test has a prefix of its own. With
// DRM_TEST_ETCD it runs on that etcd.
func TestStoreConforms(t *testing.T) {
	t.Parallel()
	var endpoints []string
	if etcdtest.ExternalBinary() != "" {
		endpoints = etcdtest.Processes(t, 1, "--heartbeat-interval=10", "--election-timeout=100").Endpoints()
	} else {
		endpoints = etcdtest.Start(t).Endpoints()
	}
	clustertest.TestStore(t, func(t *testing.T) clustertest.Cluster {
		prefix := "/" + t.Name() + "/"
		return clustertest.Cluster{
			Store: func(string) cluster.Store {
				return open(t, endpoints, func(c *Config) { c.Prefix = prefix })
			},
			Clock: Boottime,
			TTL:   3 * time.Second, // long enough to be renewed on a busy machine
		}
	})
}

func TestGrantAndRevoke(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	const id = cluster.LeaseID(0x1234_5678_9abc_0001)
	granted, err := s.Grant(testContext(t), id, 1500*time.Millisecond)
	if err != nil || granted != 2*time.Second {
		t.Fatalf("granted %v, %v; want 2s, rounded up", granted, err)
	}
	if _, err := s.Grant(testContext(t), id, time.Second); !errors.Is(err, cluster.ErrRefused) {
		t.Errorf("granting another's id: %v; want it refused", err)
	}
	op := put("claims/a/1")
	op.Lease = id
	commit(t, s, op)
	for range 2 {
		if err := s.Revoke(testContext(t), id); err != nil {
			t.Fatalf("revoke: %v; a lease that is gone is no error", err)
		}
	}
	if r := commit(t, s, cluster.Op{Read: []string{"claims/a/1"}}).Results[0]; !r.Read[0].Deleted {
		t.Error("a claim survived its lease")
	}
}

func TestGrantWhoseAnswerWasLostIsNoError(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	s := open(t, []string{p.Endpoint, e.Endpoint})
	commit(t, s, put("claims/a/1")) // Both ends are connected now.
	p.dropResponses.Store(true)
	granted, err := s.Grant(testContext(t), 7<<16, 9*time.Second)
	if err != nil || granted != 9*time.Second {
		t.Fatalf("granted %v, %v; want 9s", granted, err)
	}
}

func TestClosedStoreReturnsAnError(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	f := follow(t, s)
	f.readListing()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for f.stop != nil {
		select {
		case <-f.batches:
		case err := <-f.end:
			if !errors.Is(err, ErrClosed) {
				t.Errorf("Follow ended with %v", err)
			}
			f.stop = nil
		}
	}
	_, grantErr := s.Grant(testContext(t), 1<<16, time.Second)
	_, commitErr := s.Commit(testContext(t), []cluster.Op{put("claims/a/1")})
	renewErr := s.Renew(testContext(t), []cluster.LeaseID{1}, cluster.HighUrgency, func(cluster.Ack) {})
	for _, err := range []error{grantErr, commitErr, renewErr} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("%v; want %v", err, ErrClosed)
		}
	}
}

// TestARestoredStoreIsNoticed starts etcd on an older copy of its data: the cluster ID stays, and the revision drops.
func TestARestoredStoreIsNoticed(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	commit(t, s, put("claims/a/1"))
	e.Stop()
	backup := t.TempDir()
	if err := os.CopyFS(backup, os.DirFS(e.Dir)); err != nil {
		t.Fatal(err)
	}
	e.Start(t)
	f := follow(t, s)
	f.readListing()
	for range 5 {
		f.readToRevision(commit(t, s, put("claims/a/2")).Rev)
	}
	e.Stop()
	e.Dir = backup
	e.Start(t)

	late := testContext(t)
	for err := error(nil); err == nil; {
		select {
		case <-f.batches:
		case <-late.Done():
			t.Fatal("Follow goes on")
		case err = <-f.end:
			if !errors.Is(err, cluster.ErrRestored) {
				t.Fatalf("Follow ended with %v; want %v", err, cluster.ErrRestored)
			}
		}
	}
	if _, err := s.Commit(testContext(t), []cluster.Op{put("claims/a/3")}); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a commit before the next Follow: %v; want %v", err, cluster.ErrRestored)
	}
	again := follow(t, s)
	if received := records(again.readListing()); len(received) != 1 || received[0].Path != "claims/a/1" {
		t.Errorf("the restored store was listed as %+v; want claims/a/1 alone", received)
	}
	again.readToRevision(commit(t, s, put("claims/a/3")).Rev)
}

func TestPin(t *testing.T) {
	head := func(id uint64, rev int64) *pb.ResponseHeader { return &pb.ResponseHeader{ClusterId: id, Revision: rev} }
	p := newRestoreDetector()
	p.beginFollow()
	early, _ := p.checkpoint()
	if err := p.checkResponse(early, head(7, 100)); err != nil {
		t.Fatal(err)
	}
	if err := p.checkResponse(early, head(7, 90)); err != nil {
		t.Errorf("an answer that was overtaken: %v", err)
	}
	later, _ := p.checkpoint()
	if err := p.checkResponse(later, head(8, 200)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("another cluster id: %v", err)
	}
	if _, err := p.checkpoint(); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a request after the breach: %v", err)
	}
	p.beginFollow()
	if err := p.checkResponse(later, head(7, 300)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("an answer from the era before: %v", err)
	}
	fresh, err := p.checkpoint()
	if err != nil || p.checkResponse(fresh, head(8, 5)) != nil {
		t.Errorf("a new era doesn't take the restored store: %v", err)
	}
	if err := p.observeWatch(fresh.era, head(8, 0), 9); err != nil {
		t.Fatal(err)
	}
	watched, _ := p.checkpoint()
	if err := p.checkResponse(watched, head(8, 8)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a read below the watch's revision: %v", err)
	}
}
