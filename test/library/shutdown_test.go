package library_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

const changesPath, tailPath = "/v1/changes", "/v1/resources/unhandled/a/tail"

// servingProgram is a node whose Handler is served by the program's own HTTP server.
type servingProgram struct {
	node    *drm.Node
	server  *httptest.Server
	stopRun func() error // ends Run, and returns its result
}

// startServingProgram starts a program whose node has a handler and runs, or else has neither.
func startServingProgram(t *testing.T, runs bool) *servingProgram {
	t.Helper()
	p := &servingProgram{node: openNode(t, drm.Options{Endpoints: etcdtest.Start(t).Endpoints()})}
	if err := p.node.Put(t.Context(), "unhandled", "a", `{}`); err != nil {
		t.Fatal(err)
	}
	if runs {
		p.node.HandleFunc("job", holdUntilDone)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.node.Run(ctx) }()
		p.stopRun = func() error { cancel(); return <-ended }
		awaitResponse(t, p.node.Handler(), "/v1/history", http.StatusOK, containsAll())
	}
	p.server = httptest.NewServer(p.node.Handler())
	t.Cleanup(p.server.Close)
	return p
}

// get returns the response to a GET of path as soon as its header has arrived.
func (p *servingProgram) get(t *testing.T, path string) (status int, body io.Reader) {
	t.Helper()
	request, _ := http.NewRequestWithContext(timeoutContext(t), http.MethodGet, p.server.URL+path, nil)
	response, err := p.server.Client().Do(request)
	if err != nil {
		t.Fatalf("GET %s: want a response, got %v", path, err)
	}
	t.Cleanup(func() { response.Body.Close() })
	return response.StatusCode, response.Body
}

func TestStreamsEndWithTheNodeOrItsServer(t *testing.T) {
	t.Parallel()
	stopRun := func(_ context.Context, p *servingProgram) error { return p.stopRun() }
	closeNode := func(_ context.Context, p *servingProgram) error { return p.node.Close() }
	shutDown := func(ctx context.Context, p *servingProgram) error { return p.server.Config.Shutdown(ctx) }
	for name, test := range map[string]struct {
		runs  bool
		paths []string
		end   func(context.Context, *servingProgram) error
	}{
		"Run returns":               {true, []string{changesPath, tailPath}, stopRun},
		"Close during Run":          {true, []string{changesPath, tailPath}, closeNode},
		"Shutdown during Run":       {true, []string{changesPath, tailPath}, shutDown},
		"Close without handlers":    {false, []string{tailPath}, closeNode},
		"Shutdown without handlers": {false, []string{tailPath}, shutDown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, streams := startServingProgram(t, test.runs), map[string]io.Reader{}
			for _, path := range test.paths {
				status, body := p.get(t, path)
				if status != http.StatusOK {
					t.Fatalf("GET %s: want status 200, got %d", path, status)
				}
				streams[path] = body
			}
			if err := test.end(timeoutContext(t), p); err != nil {
				t.Fatalf("want no error, got %v", err)
			}
			for path, body := range streams {
				// A client doesn't reconnect after the event end.
				if text, err := io.ReadAll(body); err != nil || strings.Contains(string(text), "event: end") {
					t.Errorf("GET %s: want a complete response without the event end, got error %v after %q", path, err, text)
				}
			}
		})
	}
}

// These requests would otherwise wait for an event loop that has ended, and delay the shutdown of the server.
func TestRequestsAfterRunAreRefused(t *testing.T) {
	t.Parallel()
	p := startServingProgram(t, true)
	if err := p.stopRun(); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{changesPath, tailPath, "/v1/board", "/v1/cluster", "/v1/resources", "/v1/resources/unhandled/a"} {
		status, body := p.get(t, path)
		text, err := io.ReadAll(io.LimitReader(body, 64))
		if status != http.StatusServiceUnavailable || !strings.Contains(string(text), "has shut down") {
			t.Errorf("GET %s: want 503 because the node has shut down, got %d, %q and error %v", path, status, text, err)
		}
	}
}
