package library_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/long"
)

func openNode(t *testing.T, o drm.Options) *drm.Node {
	t.Helper()
	o.TTL = time.Hour // nothing is lost by expiry
	node, err := drm.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	return node
}

func patient(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), long.Patience())
	t.Cleanup(cancel)
	return ctx
}

func TestALockWhoseKeyIsDeletedIsLost(t *testing.T) {
	t.Parallel()
	err := openNode(t, drm.Options{Prefix: "/deleted/"}).Lock(patient(t), "x", func(ctx context.Context, _ int64) error {
		_, err := client(t).Delete(t.Context(), "/deleted/turns/", clientv3.WithPrefix())
		<-ctx.Done()
		return err
	})
	if !errors.Is(err, drm.ErrFenced) || !strings.Contains(err.Error(), "key is gone") {
		t.Errorf("the holder has not noticed that its key was deleted: %v", err)
	}
}

// startWithBackup starts an etcd, and returns a function that restores it to its empty state.
func startWithBackup(t *testing.T) (e *etcdtest.Server, restore func()) {
	t.Helper()
	e = etcdtest.Start(t)
	e.Stop()
	backup := t.TempDir()
	if err := os.CopyFS(backup, os.DirFS(e.Dir)); err != nil {
		t.Fatal(err)
	}
	e.Start(t)
	return e, func() {
		e.Stop()
		e.Dir = backup
		e.Start(t)
	}
}

func TestLockAfterARestore(t *testing.T) {
	t.Parallel()
	e, restore := startWithBackup(t)
	node := openNode(t, drm.Options{Endpoints: e.Endpoints()})
	for i := range 10 {
		if err := node.Put(patient(t), "job", "x", map[string]int{"n": i}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := node.List(patient(t), ""); err != nil { // it follows the store for a moment, which begins no term
		t.Fatal(err)
	}
	err := node.Lock(patient(t), "x", func(ctx context.Context, _ int64) error {
		restore()
		<-ctx.Done()
		return nil
	})
	if !errors.Is(err, drm.ErrFenced) {
		t.Errorf("the holder got %v", err)
	}
	if err := node.Lock(patient(t), "x", func(context.Context, int64) error { return nil }); err != nil {
		t.Errorf("after the restore: %v", err)
	}
}

// blockedLog is a handler that takes no line before the test ends.
type blockedLog struct{ ctx context.Context }

func (l blockedLog) Write(b []byte) (int, error) {
	<-l.ctx.Done()
	return len(b), nil
}

func TestABlockedLogStopsNothing(t *testing.T) {
	t.Parallel()
	ctx, finish := context.WithCancel(t.Context())
	defer finish()
	node := openNode(t, drm.Options{Prefix: "/blocked/" + rand.Text() + "/", Log: slog.New(slog.NewTextHandler(blockedLog{t.Context()}, nil))})
	node.HandleFunc("job", func(context.Context, *drm.Resource) error { finish(); return nil })
	ended := make(chan error, 1)
	go func() { ended <- errors.Join(node.Put(ctx, "job", "x", nil), node.Run(ctx), node.Close()) }()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-patient(t).Done():
		t.Error("the node waits for its log")
	}
}

func TestNodesShareARegisterer(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	nodes := func(want int) {
		t.Helper()
		families, err := registry.Gather()
		got := 0
		for _, f := range families {
			if f.GetName() == "drm_node_info" {
				got = len(f.GetMetric())
			}
		}
		if err != nil || got != want {
			t.Errorf("the metrics of %d nodes are gathered, want %d: %.200v", got, want, err)
		}
	}
	labelled := func(name string) drm.Options {
		return drm.Options{Prefix: "/registry/", Registerer: prometheus.WrapRegistererWith(prometheus.Labels{"name": name}, registry)}
	}
	openNode(t, labelled("a")).Close()
	nodes(0)
	openNode(t, labelled("a"))
	nodes(1)
	if err := opened(t, labelled("a")); err == nil || !strings.Contains(err.Error(), "WrapRegistererWith") {
		t.Errorf("a second node with the same labels: %v", err)
	}
	openNode(t, labelled("b"))
	nodes(2)
}

func TestAnErrorWhileStoppingIsLoggedAndCounted(t *testing.T) {
	t.Parallel()
	registry, started := prometheus.NewRegistry(), make(chan struct{})
	node, log := run(t, drm.Options{Prefix: "/stopping/", Registerer: registry}, func(n *drm.Node) {
		n.HandleFunc("job", func(ctx context.Context, _ *drm.Resource) error {
			close(started)
			<-ctx.Done()
			return errors.New("the disk is full")
		})
	})
	if err := node.Put(t.Context(), "job", "x", nil); err != nil {
		t.Fatal(err)
	}
	<-started
	if err := node.Remove(t.Context(), "job", "x"); err != nil {
		t.Fatal(err)
	}
	log.until(t, "level=WARN", "msg=stopped", "the disk is full")
	families, err := registry.Gather()
	for _, f := range families {
		if f.GetName() == "drm_runner_stop_errors_total" && f.GetMetric()[0].GetCounter().GetValue() == 1 {
			return
		}
	}
	t.Errorf("the error is not counted: %v", err)
}
