package library_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// A restart of etcd is an election. The keys of a node and of a lock then move to new leases, and a scheduled run that
// spans the move still records its result.
func TestKeysMoveToNewLeasesAfterAnElection(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	etcd := etcdtest.Client(t, e.Endpoints())
	awaitPut := func(below, what string, matches func(*mvccpb.KeyValue) bool) *mvccpb.KeyValue {
		t.Helper()
		for changes := range etcd.Watch(patient(t), "/election/"+below, clientv3.WithPrefix(), clientv3.WithRev(1)) {
			for _, change := range changes.Events {
				if change.Type == clientv3.EventTypePut && matches(change.Kv) {
					return change.Kv
				}
			}
		}
		t.Fatalf("no key below %s %s", below, what)
		return nil
	}
	o := drm.Options{Endpoints: e.Endpoints(), Prefix: "/election/"}
	node, _ := run(t, o, func(n *drm.Node) { n.Handle("job", drm.HandlerFunc(wait)) })
	awaitPut("nodes/", "was created", func(*mvccpb.KeyValue) bool { return true })
	ctx, stop := context.WithCancel(t.Context())
	finish, ended := make(chan struct{}), make(chan error, 1)
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	go func() {
		ended <- node.Cron(ctx, "report", "@every 1s", func(ctx context.Context, _ time.Time) error {
			select {
			case <-finish:
			case <-ctx.Done():
			}
			return ctx.Err()
		})
	}()
	started := awaitPut("schedules/", "shows a run", func(kv *mvccpb.KeyValue) bool { return strings.Contains(string(kv.Value), "running") })
	e.Stop()
	e.Start(t)
	for _, below := range []string{"nodes/", "turns/"} {
		leases := map[int64]int64{} // by the key's create revision
		awaitPut(below, "has moved to a new lease", func(kv *mvccpb.KeyValue) bool {
			old := leases[kv.CreateRevision]
			leases[kv.CreateRevision] = kv.Lease
			return old != 0 && old != kv.Lease
		})
	}
	close(finish)
	result := awaitPut("schedules/", "shows a result", func(kv *mvccpb.KeyValue) bool { return kv.ModRevision > started.ModRevision })
	if !strings.Contains(string(result.Value), "succeeded") {
		t.Errorf("the run was recorded as %s", result.Value)
	}
}
