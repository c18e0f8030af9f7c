package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
)

// The audit log has one line for each write, wherever that is rejected.
func TestRejectedWritesAreLogged(t *testing.T) {
	g := startSecuredNode(t, "a", AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), accessLines)})
	handler := New(Options{Cluster: g.cluster(), Control: g.control(control.Config{}), Metrics: http.NotFoundHandler(), Access: g.access, Log: g.access.Log})
	for _, c := range []struct {
		method, url, site string
		status            int
	}{
		{"POST", "http://localhost/v1/events/orders", "cross-site", 403},
		{"POST", "http://rebound.example/v1/events/orders", "", 421},
		{"PATCH", "http://localhost/v1/resources/job/a", "", 405},
		{"DELETE", "http://localhost/v1/nothing", "", 404},
		{"PUT", "http://localhost/v1/resources/job/a", "", 403},
	} {
		request, before := httptest.NewRequest(c.method, c.url, nil), g.log.String()
		request.Header = http.Header{"Authorization": {"Bearer " + publishToken}, "Sec-Fetch-Site": {c.site}}
		handler.ServeHTTP(httptest.NewRecorder(), request)
		want := fmt.Sprintf("by=shop from=192.0.2.1 path=%s status=%d method=%s\n", request.URL.Path, c.status, c.method)
		if got := strings.TrimPrefix(g.log.String(), before); !strings.HasSuffix(got, want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%s %s logs %q, want one line that ends with %q", c.method, c.url, got, want)
		}
	}
}
