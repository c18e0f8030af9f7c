package library_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// newLocalRequest returns a GET as a server gets it from a client on its machine.
func newLocalRequest(ctx context.Context, path string) *http.Request {
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv6loopback})
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, nil)
	request.RemoteAddr = "[::1]:1234"
	return request
}

// awaitResponse repeats a GET until the response has the status and satisfies matches.
func awaitResponse(t *testing.T, handler http.Handler, path string, status int, matches func(body string) bool) {
	t.Helper()
	ctx := timeoutContext(t)
	wait.UntilState(t, fmt.Sprintf("GET %s returns %d and the expected body", path, status), func() (bool, string) {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, newLocalRequest(ctx, path))
		return answer.Code == status && matches(answer.Body.String()), fmt.Sprint(answer.Code, "\n", answer.Body)
	})
}

func TestProbesWithoutHandlersFollowEtcd(t *testing.T) {
	etcd, registry := etcdtest.Start(t), prometheus.NewRegistry()
	client := etcdtest.Client(t, etcd.Endpoints())
	for _, name := range []string{"bad", "no-label-\xff"} {
		if _, err := client.Put(t.Context(), "/drm/schedules/"+name, "unreadable"); err != nil {
			t.Fatal(err)
		}
	}
	etcd.Stop()
	node, log := openLogged(t, drm.Options{Endpoints: etcd.Endpoints(), WaitForEtcd: true, Registerer: registry})
	scraped := promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	has := func(text string) func(string) bool {
		return func(body string) bool { return strings.Contains(body, text) }
	}
	lacksSchedules := func(body string) bool { return !strings.Contains(body, "drm_cluster_schedule") }
	awaitResponse(t, node.Probes(), "/readyz", http.StatusServiceUnavailable, has("waiting for etcd"))
	awaitResponse(t, scraped, "/", http.StatusOK, lacksSchedules)

	etcd.Start(t)
	awaitResponse(t, node.Probes(), "/readyz", http.StatusOK, has("ok"))
	awaitResponse(t, scraped, "/", http.StatusOK, has(`drm_cluster_schedule_problem{problem="record",schedule="bad"} 1`))

	etcd.Stop()
	awaitResponse(t, node.Probes(), "/readyz", http.StatusServiceUnavailable, has("[-] etcd: "))
	awaitResponse(t, scraped, "/", http.StatusOK, lacksSchedules)
	log.awaitLine(t, "level=WARN", "the metrics omit the schedules")
}
