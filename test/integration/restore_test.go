//go:build linux && e2e

package integration

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// The manual's backup works with several endpoints, of which the first is down. Its restore keeps epochs increasing,
// which the world checks, and loses what the manual says.
func TestManualBackupAndRestore(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	blocks, shell := manual.ReadBlocks(t, "etcd.md", "Backup and restore", 2), manual.NewShell(t)
	hosts := etcdtest.LocalHosts(t, 1)
	etcd := etcdtest.ProcessesOn(t, hosts).Members[0]
	w, r := newWorld(t, []string{etcd.Endpoint}), newReceiver(t)
	var item atomic.Int64
	api := httptest.NewServer(http.HandlerFunc(func(a http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(a, `["item %d"]`, item.Load())
	}))
	t.Cleanup(api.Close)
	awaitItem := func(number, times int) {
		t.Helper()
		w.awaitReceiver(r, fmt.Sprintf("item %d, %d times", number, times), func() bool {
			return strings.Count(fmt.Sprint(r.bodies), fmt.Sprintf(`"item %d"`, number)) >= times
		})
	}
	w.populate(1, 2)
	w.must(w.Put(w.ctx, "resources/http_poll/items", fmt.Sprintf(`{"url": %q, "interval": "200ms", "min_interval": "100ms", "emit": "items",
		"network": {"allow_http": true, "ports": [%s]}, "sink": {"type": "http", "url": %q}}`, api.URL, api.URL[len("http://127.0.0.1:"):], r.URL+"/items")))
	w.putWebhook("hook", r.URL+"/in", "once")
	w.awaitWebhookState("hook", "cursor", "")
	awaitItem(0, 1)
	w.expectDrm(0, "paused", "pause", "webhook/hook")
	w.expectDrm(0, "", "publish", "t", "--id=older", "--data=1")

	shell.Run(blocks[0], "ETCDCTL_ENDPOINTS="+ports.Take(t, "127.0.0.1")+","+etcd.Endpoint)

	w.expectDrm(0, "", "resume", "webhook/hook")
	w.expectDrm(0, "", "publish", "t", "--id=newer", "--data=2")
	w.awaitDelivered("hook", "newer")
	item.Store(1)
	awaitItem(1, 1)
	job := []string{"exec", "job", "--once-in=1h", "--", "echo", "the job runs"}
	w.expectDrm(0, "the job runs", job...)
	w.expectDrm(0, "", "remove", "websocket/r1")
	w.start("n2")
	w.expectDrm(0, "n1 is drained", "drain", "n1") // raises the epoch of r0 above the snapshot's revision
	w.awaitAllHeld(1)
	for _, n := range w.Nodes() {
		_, err := n.Leave(w.ctx)
		w.must(err)
	}

	etcd.Kill()
	peer, restored := "http://"+hosts[0].PeerAddress, filepath.Join(shell.Dir, "restored")
	shell.Run(strings.Replace(blocks[1], "/var/lib/etcd-restored", restored, 1), "NAME=m0", "PEER_URL="+peer, "CLUSTER=m0="+peer)
	etcd.Reconfigure("--data-dir=" + restored)
	w.start("n1")

	w.awaitAllHeld(2) // n1 is no longer drained, and r1 is back
	awaitItem(1, 2)
	w.expectDrm(0, "the job runs", job...)
	w.expectDrm(0, "paused", "get", "webhook/hook")
	if events, _ := w.runDrm("events", "t"); !strings.Contains(events, "older") || strings.Contains(events, "newer") {
		t.Errorf("want only the event from before the snapshot, got:\n%s", events)
	}
	w.expectDrm(0, "", "resume", "webhook/hook")
	w.awaitPosts(r, "/in older", 2)
	w.expectDrm(0, "", "publish", "t", "--id=newer", "--data=2")
	w.awaitPosts(r, "/in newer", 2)
}
