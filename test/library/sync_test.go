package library_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/drm-cluster/drm"
)

// interceptKV returns options for a node that calls before ahead of each request for keys.
func interceptKV(t *testing.T, before func(isWrite bool)) drm.Options {
	intercept := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if txn, _ := request.(*pb.TxnRequest); strings.HasPrefix(method, "/etcdserverpb.KV/") {
			before(slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }))
		}
		return invoke(ctx, method, request, reply, conn, o...)
	}
	return drm.Options{Prefix: "/" + t.Name() + "/", Etcd: clientv3.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)}}}
}

func mustSync(t *testing.T, n *drm.Node, specs map[string]any) {
	t.Helper()
	if err := n.Sync(timeoutContext(t), "tenant", specs); err != nil {
		t.Error(err)
	}
}

func putKey(t *testing.T, path, value string) {
	t.Helper()
	if _, err := etcdClient(t).Put(timeoutContext(t), "/"+t.Name()+"/"+path, value); err != nil {
		t.Error(err)
	}
}

// wantKeys compares all keys of the test's cluster with want. The values of prune marks count as empty.
func wantKeys(t *testing.T, want map[string]string) {
	t.Helper()
	prefix, got := "/"+t.Name()+"/", map[string]string{}
	answer, err := etcdClient(t).Get(timeoutContext(t), prefix, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range answer.Kvs {
		got[strings.TrimPrefix(string(kv.Key), prefix)] = string(kv.Value)
		if strings.HasSuffix(string(kv.Key), "/pruned") {
			got[strings.TrimPrefix(string(kv.Key), prefix)] = ""
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("etcd has %.500s, want %.500s", fmt.Sprint(got), fmt.Sprint(want))
	}
}

func TestSyncOfTenThousand(t *testing.T) {
	var requests, writes atomic.Int64
	node := openNode(t, interceptKV(t, func(isWrite bool) {
		if requests.Add(1); isWrite {
			writes.Add(1)
		}
	}))
	specs, reformatted, marks := map[string]any{}, map[string]any{}, map[string]string{}
	for i := range 10_000 {
		marks[fmt.Sprintf("applied/tenant/%d/pruned", i)] = ""
		specs[fmt.Sprint(i)], reformatted[fmt.Sprint(i)] = map[string]int{"a": 1, "n": i}, fmt.Sprintf(`{"n": %d, "a": 1}`, i)
	}
	for _, step := range []struct {
		name   string
		specs  map[string]any
		writes bool
		most   int64 // requests
	}{
		{"new", specs, true, 250},
		{"unchanged", specs, false, 10},
		{"reformatted", reformatted, false, 10},
		{"removed", nil, true, 750}, // each removal also reads and writes a prune mark
	} {
		requests.Store(0)
		writes.Store(0)
		mustSync(t, node, step.specs)
		t.Logf("%s: %d requests, %d of them writes", step.name, requests.Load(), writes.Load())
		if requests.Load() > step.most || (writes.Load() > 0) != step.writes {
			t.Errorf("%s: wrong number of requests", step.name)
		}
	}
	wantKeys(t, marks)
}

func TestSyncRemovesOnlyItsKind(t *testing.T) {
	t.Parallel()
	node := openNode(t, interceptKV(t, func(bool) {}))
	for _, path := range []string{"resources/tenant/a", "resources/tenants/a", "state/tenant/a/saved/n", "state/tenant/ab/saved/n"} {
		putKey(t, path, `{}`)
	}
	putKey(t, "resources/tenant/ab", `{"n":9007199254740992}`)
	mustSync(t, node, map[string]any{"ab": `{"n":9007199254740993}`, "c": nil})
	wantKeys(t, map[string]string{
		"resources/tenant/ab": `{"n":9007199254740993}`, "resources/tenant/c": `{}`, "resources/tenants/a": `{}`, "state/tenant/ab/saved/n": `{}`,
		"applied/tenant/a/pruned": "", "state/tenant/a/saved/n": `{}`,
	})
}

// A full etcd, or a role that covers only specs and state, refuses the prune marks. The removals then count as
// explicit.
func TestSyncWithoutMarksDeletesOnlyTheRemovedValues(t *testing.T) {
	t.Parallel()
	refuseMarks := func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
		if strings.Contains(fmt.Sprint(request), "account") {
			return rpctypes.ErrGRPCPermissionDenied
		}
		return invoke(ctx, method, request, reply, conn, o...)
	}
	node := openNode(t, drm.Options{Prefix: "/" + t.Name() + "/", Etcd: clientv3.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(refuseMarks)}}})
	for _, path := range []string{"resources/tenant/a", "resources/tenant/ab", "state/tenant/a/saved/n", "state/tenant/ab/saved/n"} {
		putKey(t, path, `{}`)
	}
	mustSync(t, node, map[string]any{"ab": nil})
	wantKeys(t, map[string]string{"resources/tenant/ab": `{}`, "state/tenant/ab/saved/n": `{}`})
}

func TestSyncKeepsPauses(t *testing.T) {
	t.Parallel()
	var pauseNow atomic.Bool
	node := openNode(t, interceptKV(t, func(isWrite bool) {
		if isWrite && pauseNow.Swap(false) { // between the read and the write of Sync
			putKey(t, "resources/tenant/byhand", `{"paused":true,"n":1}`)
		}
	}))
	mustSync(t, node, map[string]any{"byhand": `{"n":1}`, "bysync": `{"paused":true,"n":1}`})
	pauseNow.Store(true)
	mustSync(t, node, map[string]any{"byhand": `{"n":2}`, "bysync": `{"paused":true,"n":2}`})
	mustSync(t, node, map[string]any{"byhand": `{"paused":false,"n":3}`, "bysync": `{"n":3}`})
	wantKeys(t, map[string]string{"resources/tenant/byhand": `{"paused":true,"n":3}`, "resources/tenant/bysync": `{"n":3}`})
}

func TestConcurrentSyncsAgree(t *testing.T) {
	t.Parallel()
	node := openNode(t, interceptKV(t, func(bool) {}))
	specs, want := map[string]any{}, map[string]string{}
	for i := range 300 {
		specs[fmt.Sprint(i)], want[fmt.Sprint("resources/tenant/", i)] = nil, `{}`
	}
	var syncs sync.WaitGroup
	for range 3 {
		syncs.Go(func() { mustSync(t, node, specs) })
	}
	syncs.Wait()
	wantKeys(t, want)
}

type tenantSpec struct{ Plan string }

func (s tenantSpec) Validate() error {
	if s.Plan != "" {
		return errors.New("unknown plan")
	}
	return nil
}

func TestInvalidSyncWritesNothing(t *testing.T) {
	t.Parallel()
	node := openNode(t, interceptKV(t, func(bool) {}))
	node.Handle("tenant", drm.Typed(func(context.Context, *drm.Resource, tenantSpec) error { return nil }))
	mustSync(t, node, map[string]any{"old": nil})
	for id, spec := range map[string]any{
		"": nil, "x/y": nil, "text": "plain", "list": []int{}, "channel": make(chan int), "heavy": `{"weight":5000}`,
		"refused": tenantSpec{"gold"}, "huge": map[string]string{"a": strings.Repeat("a", 1532<<10)},
	} {
		if err := node.Sync(timeoutContext(t), "tenant", map[string]any{"a": nil, id: spec}); err == nil || !strings.Contains(err.Error(), `"`+id+`"`) {
			t.Errorf("Sync with %q: %v", id, err)
		}
	}
	if err := node.Sync(timeoutContext(t), "", nil); err == nil {
		t.Error("Sync accepts an empty kind")
	}
	wantKeys(t, map[string]string{"resources/tenant/old": `{}`})
}
