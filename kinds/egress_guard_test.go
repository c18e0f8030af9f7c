package kinds_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/kinds"
)

// The first connection of a resource is refused if it goes to the peer port of the test's etcd.
func TestResourcesCannotReachAPeerURL(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	etcd := etcdtest.Start(t)
	members, err := etcdtest.Client(t, etcd.Endpoints()).MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	node, err := drm.Open(ctx, drm.Options{Endpoints: etcd.Endpoints(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	kinds.Add(node, kinds.Options{AllowLoopback: true})
	var running sync.WaitGroup
	defer func() { cancel(); _ = node.Close(); running.Wait() }()
	if err := node.Put(ctx, "websocket", "r", map[string]any{"url": strings.Replace(members.Members[0].PeerURLs[0], "http", "ws", 1)}); err != nil {
		t.Fatal(err)
	}
	failed := etcdtest.ContextUntilPut(t, etcd.Endpoints(), "/drm/status/websocket/r")
	running.Go(func() { _ = node.Run(ctx) })
	select {
	case <-failed.Done():
	case <-ctx.Done():
	}
	status, err := etcdtest.Client(t, etcd.Endpoints()).Get(ctx, "/drm/status/websocket/r")
	if err != nil || len(status.Kvs) != 1 || !strings.Contains(string(status.Kvs[0].Value), "drm's own etcd") {
		t.Errorf("the status is %v, %v; want a refusal of drm's own etcd", status, err)
	}
}
