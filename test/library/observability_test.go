package library_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm"
)

// blockedLog is a writer that blocks until ctx ends.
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
	case <-timeoutContext(t).Done():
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
	if err := tryOpen(t, labelled("a")); err == nil || !strings.Contains(err.Error(), "WrapRegistererWith") {
		t.Errorf("a second node with the same labels: %v", err)
	}
	openNode(t, labelled("b"))
	nodes(2)
}

func TestAnErrorWhileStoppingIsLoggedAndCounted(t *testing.T) {
	t.Parallel()
	registry, started := prometheus.NewRegistry(), make(chan struct{})
	node, log := runNode(t, drm.Options{Prefix: "/stopping/", Registerer: registry}, func(n *drm.Node) {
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
	log.awaitLine(t, "level=WARN", "msg=stopped", "the disk is full")
	families, err := registry.Gather()
	for _, f := range families {
		if f.GetName() == "drm_runner_stop_errors_total" && f.GetMetric()[0].GetCounter().GetValue() == 1 {
			return
		}
	}
	t.Errorf("the error is not counted: %v", err)
}
