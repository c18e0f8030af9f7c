package api

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// Every route has a heading in docs/reference/api.md with a curl example below it, and every such heading belongs to a
// served route.
func TestDocumentation(t *testing.T) {
	text, err := os.ReadFile("../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]string{} // method and path → its section
	for _, section := range strings.Split(string(text), "\n## ")[1:] {
		heading, body, _ := strings.Cut(section, "\n")
		for _, word := range strings.Split(heading, "`") {
			if strings.Contains(word, " /") {
				documented[word] = body
			}
		}
	}
	for _, r := range servedEndpoints(t) {
		path := r.Path
		heading := r.Method + " " + path
		section, found := documented[heading]
		delete(documented, heading)
		example := strings.NewReplacer("{kind}/{id}/retry", "websocket/ticker/retry", "{kind}/{id}/explain", "websocket/ticker/explain", "{node}", "a", "{kind}/{id}/send", "websocket/ticker/send",
			"{kind}/{id}/tail", "websocket/ticker/tail", "{kind}/{id}/restart", "websocket/ticker/restart",
			"{kind}/{id}/pause", "websocket/ticker/pause", "{kind}/{id}/resume", "websocket/ticker/resume",
			"{kind}/{id}/trigger", "http_poll/orders/trigger",
			"{kind}/{id}/", "webhook/shop/", "history/{id}", "history/48100", "{kind}", "websocket", "{id}", "ticker",
			"{topic}", "orders", "{name}", "backup", "{event...}", "orders/o-2").Replace(path)
		switch {
		case !found:
			t.Errorf("docs/reference/api.md has no heading with `%s`", heading)
		case !strings.Contains(section, "curl -s") || !strings.Contains(section, "localhost:7376"+example):
			t.Errorf("docs/reference/api.md has no curl of localhost:7376%s under its heading", example)
		}
	}
	for heading := range documented {
		t.Errorf("docs/reference/api.md has a heading for %s, which is not served", heading)
	}
}

type endpoint struct{ Method, Path string }

// servedEndpoints returns the routes that a node lists in its index.
func servedEndpoints(t *testing.T) []endpoint {
	t.Helper()
	answer := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/", nil)
	request.Header.Set("Accept", "application/json")
	New(Options{
		Cluster: Cluster{
			Look: func(context.Context) (*cluster.Snapshot, error) { return nil, nil },
			List: func(context.Context, string, func(cluster.Record)) error { return nil },
		},
		Metrics: http.NotFoundHandler(), Send: func(context.Context, string, []byte, bool) (int64, error) { return 0, nil },
	}).ServeHTTP(answer, request)
	var index struct{ Endpoints []endpoint }
	if err := json.Unmarshal(answer.Body.Bytes(), &index); err != nil || len(index.Endpoints) == 0 {
		t.Fatalf("%v: %s", err, answer.Body)
	}
	return index.Endpoints
}
