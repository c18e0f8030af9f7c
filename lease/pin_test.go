package lease

import (
	"errors"
	"os"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// TestARestoredStoreIsNoticed starts etcd on an older copy of its data: the cluster's id stays, the revision falls.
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
	f.complete()
	for range 5 {
		f.reaches(commit(t, s, put("claims/a/2")).Rev)
	}
	e.Stop()
	e.Dir = backup
	e.Start(t)

	late := timeout(t)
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
	if _, err := s.Commit(timeout(t), []cluster.Op{put("claims/a/3")}); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a commit before the next Follow: %v; want %v", err, cluster.ErrRestored)
	}
	again := follow(t, s)
	if told := records(again.complete()); len(told) != 1 || told[0].Path != "claims/a/1" {
		t.Errorf("the restored store was listed as %+v; want claims/a/1 alone", told)
	}
	again.reaches(commit(t, s, put("claims/a/3")).Rev)
}

func TestPin(t *testing.T) {
	head := func(id uint64, rev int64) *pb.ResponseHeader { return &pb.ResponseHeader{ClusterId: id, Revision: rev} }
	p := newPin()
	p.begin()
	early, _ := p.mark()
	if err := p.check(early, head(7, 100)); err != nil {
		t.Fatal(err)
	}
	if err := p.check(early, head(7, 90)); err != nil {
		t.Errorf("an answer that was overtaken: %v", err)
	}
	later, _ := p.mark()
	if err := p.check(later, head(8, 200)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("another cluster id: %v", err)
	}
	if _, err := p.mark(); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a request after the breach: %v", err)
	}
	p.begin()
	if err := p.check(later, head(7, 300)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("an answer from the era before: %v", err)
	}
	fresh, err := p.mark()
	if err != nil || p.check(fresh, head(8, 5)) != nil {
		t.Errorf("a new era doesn't take the restored store: %v", err)
	}
	if err := p.saw(fresh.era, head(8, 0), 9); err != nil {
		t.Fatal(err)
	}
	watched, _ := p.mark()
	if err := p.check(watched, head(8, 8)); !errors.Is(err, cluster.ErrRestored) {
		t.Errorf("a read below what a watch has told: %v", err)
	}
}
