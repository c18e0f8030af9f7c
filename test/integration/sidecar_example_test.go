//go:build linux && e2e

package integration

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// The README's sidecar runs as written, apart from its addresses, with the real etcdctl and Prometheus.
func TestReadmeSidecar(t *testing.T) {
	t.Parallel()
	prometheus, shell := servertest.FindProgram(t, "prometheus", "prometheus"), manual.NewShell(t, locateDrm())
	blocks := manual.ReadBlocks(t, "../README.md", "Run it beside etcd", 3)
	w, metrics, queries := &world{t: t}, ports.Take(t, "127.0.0.1"), ports.Take(t, "127.0.0.1")
	endpoint := etcdtest.Start(t).Endpoints()[0]
	localize := func(block string, edits ...string) string {
		for i := 0; i < len(edits); i += 2 {
			if !strings.Contains(block, edits[i]) {
				t.Fatalf("want %s in:\n%s", edits[i], block)
			}
		}
		return strings.NewReplacer(edits...).Replace(block)
	}
	node := shell.NewCommand(localize(blocks[0], "10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379", endpoint, ":7377", metrics, "drm run", "exec drm run"),
		"DRM_LISTEN="+ports.Take(t, "127.0.0.1"), "DRM_WAIT_FOR_ETCD=3m")
	node.Stderr, node.Cancel = t.Output(), nil
	w.must(node.Start())
	t.Cleanup(func() {
		_ = node.Process.Signal(os.Interrupt)
		_ = node.Wait() // the exit code after a signal is irrelevant
	})
	define := localize(blocks[1], "wss://stream.example.com", "ws://"+ports.Take(t, "127.0.0.1"))
	if output := shell.Run(define, "ETCDCTL_ENDPOINTS="+endpoint, "ETCDCTL_COMMAND_TIMEOUT=1m", "ETCDCTL_DIAL_TIMEOUT=1m"); !strings.Contains(output, "websocket/trades") {
		t.Errorf("want drm get to list the resource, got:\n%s", output)
	}
	config := localize(blocks[2], `10.0.0.1:7377", "10.0.0.2:7377", "10.0.0.3:7377`, metrics) + "global: {scrape_interval: 2s}\n"
	servertest.Start(t, queries, prometheus, "--config.file="+servertest.WriteConfig(t, config), "--storage.tsdb.path=data", "--web.listen-address="+queries)
	w.eventually("Prometheus sees that the node holds the resource", func() (bool, string) {
		response, err := http.Get("http://" + queries + "/api/v1/query?query=drm_resources==1")
		w.must(err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		w.must(err)
		return strings.Contains(string(body), `"kind":"websocket"`), string(body)
	})
}
