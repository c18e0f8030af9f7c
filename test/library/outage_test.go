package library_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// startEtcdCalls starts calls that need etcd, and returns a function that expects the same error of all.
func startEtcdCalls(ctx context.Context, t *testing.T, node *drm.Node) (expect func(error)) {
	results := make(chan error, 3)
	go func() { results <- node.Put(ctx, "job", "x", nil) }()
	go func() { _, err := node.List(ctx, ""); results <- err }()
	go func() { results <- node.Lock(ctx, "x", func(context.Context, int64) error { return nil }) }()
	return func(want error) {
		t.Helper()
		for range cap(results) {
			if err := <-results; !errors.Is(err, want) {
				t.Errorf("a call returns %v, want %v", err, want)
			}
		}
	}
}

func TestWaitForEtcd(t *testing.T) {
	etcd := etcdtest.Start(t)
	etcd.Stop()
	o := drm.Options{Endpoints: etcd.Endpoints(), Prefix: "/waits/", WaitForEtcd: true}
	handle := func(n *drm.Node) { n.HandleFunc("job", holdUntilDone) }
	node, log := runNode(t, o, handle)
	expect := startEtcdCalls(timeoutContext(t), t, node)
	log.awaitLine(t, "waiting for etcd")
	probe := httptest.NewRecorder()
	node.Probes().ServeHTTP(probe, httptest.NewRequest(http.MethodGet, "http://localhost/livez", nil))
	if probe.Code != http.StatusOK {
		t.Errorf("/livez answers %d", probe.Code)
	}

	other, _ := openLogged(t, o)
	if other.ID() == node.ID() {
		t.Errorf("two nodes are named %s", node.ID())
	}
	expectOfOther := startEtcdCalls(timeoutContext(t), t, other)
	brief, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if err := other.Put(brief, "job", "x", nil); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "wait for etcd") {
		t.Errorf("Put has not waited: %v", err)
	}
	_ = other.Close()
	expectOfOther(drm.ErrClosed)

	etcd.Start(t)
	expect(nil)
	log.awaitLine(t, "msg=started", "resource=x")
}

func TestWaitForEtcdReportsWrongCredentials(t *testing.T) {
	etcd, ctx := etcdtest.Start(t), timeoutContext(t)
	admin := etcdtest.Client(t, etcd.Endpoints())
	_, errUser := admin.UserAdd(ctx, "root", "right")
	_, errRole := admin.UserGrantRole(ctx, "root", "root")
	if _, err := admin.AuthEnable(ctx); err != nil {
		t.Fatal(errUser, errRole, err)
	}
	node, _ := openLogged(t, drm.Options{WaitForEtcd: true, Etcd: clientv3.Config{Endpoints: etcd.Endpoints(), Username: "root", Password: "wrong"}})
	startEtcdCalls(ctx, t, node)(cluster.ErrRefused)

	untrusted := httptest.NewTLSServer(nil)
	defer untrusted.Close()
	node, _ = openLogged(t, drm.Options{ID: "a", WaitForEtcd: true, Etcd: clientv3.Config{Endpoints: []string{untrusted.URL}, TLS: &tls.Config{}}})
	node.HandleFunc("job", holdUntilDone)
	if err := node.Run(ctx); err == nil || !strings.Contains(err.Error(), "tls:") {
		t.Errorf("Run returns %v, want a TLS error", err)
	}
}

func TestHandlersGetTheValuesOfRun(t *testing.T) {
	type key struct{}
	node, _ := openLogged(t, drm.Options{Endpoints: etcdtest.Start(t).Endpoints(), TTL: time.Minute})
	ctx, leave := context.WithCancel(context.WithValue(timeoutContext(t), key{}, "value"))
	defer leave()
	var got context.Context
	node.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
		got = ctx
		leave()
		return holdUntilDone(ctx, r)
	})
	if err := errors.Join(node.Put(ctx, "job", "x", nil), node.Run(ctx)); err != nil || got == nil {
		t.Fatalf("the handler has not run: %v", err)
	}
	if _, has := got.Deadline(); has || got.Value(key{}) != "value" || !errors.Is(context.Cause(got), cluster.ErrLeaving) {
		t.Errorf("deadline: %t, value: %v, cause: %v", has, got.Value(key{}), context.Cause(got))
	}
}

func TestAnOutageIsLoggedOnce(t *testing.T) {
	long.SkipUnlessLong(t)
	etcd := etcdtest.Start(t)
	node, log := openLogged(t, drm.Options{ID: "a", Endpoints: etcd.Endpoints()})
	_, idleLog := openLogged(t, drm.Options{ID: "idle", Endpoints: etcd.Endpoints()})
	node.HandleFunc("job", func(ctx context.Context, r *drm.Resource) (err error) {
		for tick := time.Tick(50 * time.Millisecond); err == nil; <-tick {
			err = r.Save(ctx, "cursor", 1)
		}
		return err
	})
	go func() { _ = node.Run(context.Background()) }()
	startEtcdCalls(timeoutContext(t), t, node)(nil)
	log.awaitLine(t, "msg=started")
	etcd.Stop()
	log.awaitLine(t, "term ended")
	idleLog.awaitLine(t, "etcd is unreachable")
	etcd.Start(t)
	for _, log := range []*logBuffer{log, idleLog} {
		log.awaitLine(t, "etcd is back")
		log.mu.Lock()
		text, _, _ := strings.Cut(log.text.String(), "etcd is back")
		log.mu.Unlock()
		if strings.Count(text, "level=WARN")+strings.Count(text, "level=ERROR") != 1 {
			t.Errorf("want one warning:\n%s", text)
		}
	}
}

// A restart of etcd is an election. The keys of a node and of a lock then move to new leases, and a scheduled run that
// spans the move still records its result.
func TestKeysMoveToNewLeasesAfterAnElection(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	etcd := etcdtest.Client(t, e.Endpoints())
	awaitPut := func(below, what string, matches func(*mvccpb.KeyValue) bool) *mvccpb.KeyValue {
		t.Helper()
		for changes := range etcd.Watch(timeoutContext(t), "/election/"+below, clientv3.WithPrefix(), clientv3.WithRev(1)) {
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
	node, _ := runNode(t, o, func(n *drm.Node) { n.Handle("job", drm.HandlerFunc(holdUntilDone)) })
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
