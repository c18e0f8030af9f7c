package library_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"

	"github.com/drm-cluster/drm"
)

func TestGetSeesTheNodesOwnWrites(t *testing.T) {
	t.Parallel()
	ctx, inHandler := timeoutContext(t), make(chan error, 1)
	node, _ := runNode(t, drm.Options{Prefix: "/own-writes/", Address: "host:80"}, func(n *drm.Node) {
		n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
			s, err := n.Get(ctx, r.Kind, r.ID)
			if err == nil && (s.Epoch != r.Epoch || s.Address != "host:80") {
				err = fmt.Errorf("Get lags behind the handler: %+v", s)
			}
			inHandler <- err
			return holdUntilDone(ctx, r)
		})
	})
	for i := range 20 {
		id := fmt.Sprint(i)
		if err := errors.Join(node.Put(ctx, "job", id, nil), <-inHandler, node.Put(ctx, "other", id, nil)); err != nil {
			t.Fatal(err)
		}
		if _, err := node.Get(ctx, "other", id); err != nil {
			t.Fatalf("Get lags behind Put: %v", err)
		}
		if err := node.Sync(ctx, "other", nil); err != nil {
			t.Fatal(err)
		}
		if _, err := node.Get(ctx, "other", id); !errors.Is(err, drm.ErrNotFound) {
			t.Fatalf("Get lags behind Sync: %v", err)
		}
	}
}

func TestWatchAcrossARestoreAndClose(t *testing.T) {
	t.Parallel()
	e, restore := startWithBackup(t)
	node := openNode(t, drm.Options{Endpoints: e.Endpoints()})
	next, stop := iter.Pull2(node.Watch(timeoutContext(t), "job"))
	defer stop()
	putAndWatch := func(spec string) {
		t.Helper()
		if err := node.Put(timeoutContext(t), "job", "x", spec); err != nil {
			t.Fatal(err)
		}
		if s, err, _ := next(); err != nil || string(s.Spec) != spec || s.Phase != "pending" {
			t.Fatalf("after Put of %s: %+v, %v", spec, s, err)
		}
	}
	for i := range 10 {
		putAndWatch(fmt.Sprintf(`{"n":%d}`, i))
	}
	restore()
	if s, err, _ := next(); err != nil || !s.Removed || s.ID != "x" {
		t.Fatalf("after the restore: %+v, %v", s, err)
	}
	putAndWatch(`{}`)
	node.Close()
	if _, err, _ := next(); !errors.Is(err, drm.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
	if _, err := node.Get(timeoutContext(t), "job", "x"); !errors.Is(err, drm.ErrClosed) {
		t.Errorf("Get after Close: %v", err)
	}
}

func TestASingletonThatStopsWithItsProgramIsNotDone(t *testing.T) {
	t.Parallel()
	for deployment := range 5 {
		node := openNode(t, drm.Options{Prefix: "/deployments/"})
		program, stop := context.WithCancel(timeoutContext(t))
		node.Singleton("worker", func(context.Context, *drm.Resource) error { stop(); return nil })
		if err := node.Run(program); err != nil {
			t.Fatal(err)
		}
		if status, err := etcdClient(t).Get(timeoutContext(t), "/deployments/status/singleton/worker"); err != nil || status.Count > 0 {
			t.Fatalf("deployment %d has left a status: %v, %v", deployment, status, err)
		}
	}
}
