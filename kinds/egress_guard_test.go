package kinds_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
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

// A customer's server can redirect a poll neither to the API of its holder, nor to that of another node.
func TestResourcesCannotReachTheAPIOfANode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	var running sync.WaitGroup
	defer func() { cancel(); running.Wait() }()
	var holder *drm.Node
	apis := map[string]string{}
	for _, id := range []string{"other", "holder"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		o := drm.Options{ID: id, Prefix: "/guarded-api/", Log: slog.New(slog.DiscardHandler)}
		if apis[id] = listener.Addr().String(); id == "other" { // the holder advertises nothing
			o.Address = apis[id]
		}
		node, err := drm.Open(ctx, o)
		if err != nil {
			t.Fatal(err)
		}
		if id == "other" {
			node.HandleFunc("job", func(context.Context, *drm.Resource) error { return nil })
		} else {
			holder = node
			kinds.Add(node, kinds.Options{AllowLoopback: true, Stdout: io.Discard})
		}
		running.Go(func() { _ = node.Serve(ctx, listener) })
		running.Go(func() { _ = node.Run(ctx); _ = node.Close() })
		wait.Until(t, "node "+id+" is ready", func() bool {
			response, err := http.Get("http://" + apis[id] + "/readyz")
			return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
		})
	}
	for id, api := range apis {
		customer := httptest.NewServer(http.RedirectHandler("http://"+api+"/v1/cluster", http.StatusFound))
		defer customer.Close()
		if err := holder.Put(ctx, "http_poll", id, map[string]any{"url": customer.URL, "splay": false}); err != nil {
			t.Fatal(err)
		}
	}
	wait.UntilState(t, "both polls are refused", func() (bool, string) {
		list, err := holder.List(ctx, "http_poll")
		return strings.Count(fmt.Sprint(list), "that of a drm node's API") == 2, fmt.Sprint(list, err)
	})
}
