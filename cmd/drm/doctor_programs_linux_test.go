package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/kinds"
)

// readerToken must have the permission read on each program with an access file.
const readerToken = "a-token-of-the-doctor"

// startProgram runs a Go program in the cluster until the test ends. setUp registers the node's handlers, and returns
// the handler that the program serves at its address.
func (s *testCluster) startProgram(o drm.Options, setUp func(*drm.Node) http.Handler) *httptest.Server {
	s.t.Helper()
	server := httptest.NewUnstartedServer(nil)
	o.Access.Delegated = true // the wait below calls Handler without a connection
	o.Endpoints, o.Address, o.TTL, o.Log = s.etcd.Endpoints(), server.Listener.Addr().String(), time.Minute, slog.New(slog.DiscardHandler)
	node, err := drm.Open(s.ctx, o)
	if err != nil {
		s.t.Fatal(err)
	}
	server.Config.Handler = setUp(node)
	server.Start()
	ended := make(chan error, 1)
	go func() { ended <- node.Run(s.ctx) }()
	s.t.Cleanup(func() {
		if err := errors.Join(node.Close(), <-ended); err != nil {
			s.t.Errorf("want node %s to end without an error, got %v", o.ID, err)
		}
		server.Close()
	})
	for _, path := range []string{"/readyz", "/v1/history"} {
		wait.UntilState(s.t, "node "+o.ID+" serves "+path, func() (bool, string) {
			response, request := httptest.NewRecorder(), httptest.NewRequestWithContext(s.ctx, http.MethodGet, "http://localhost"+path, nil)
			request.Header.Set("Authorization", "Bearer "+readerToken)
			node.Handler().ServeHTTP(response, request)
			return response.Code == http.StatusOK, response.Body.String()
		})
	}
	return server
}

func idleUntilDone(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

// handleJobs returns a setUp for startProgram that handles the kind job, and serves the result of newHandler.
func handleJobs(newHandler func(*drm.Node) http.Handler) func(*drm.Node) http.Handler {
	return func(n *drm.Node) http.Handler {
		n.HandleFunc("job", idleUntilDone)
		return newHandler(n)
	}
}

// serveText returns a newHandler for handleJobs that responds to every request with text.
func serveText(text string) func(*drm.Node) http.Handler {
	return func(*drm.Node) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
	}
}

// serveOwnProtocol is a newHandler for handleJobs whose responses are not HTTP.
func serveOwnProtocol(*drm.Node) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(conn, "-ERR unknown command\r\n")
			conn.Close()
		}
	})
}

// expectHealthy checks that drm doctor exits with 0, and returns the function that looks up its findings.
func (s *testCluster) expectHealthy(args ...string) func(check string) diagnose.Finding {
	s.t.Helper()
	code, of := callDoctor(s.t, s.env, args...)
	if code != 0 {
		s.t.Errorf("want exit code 0, got %d", code)
	}
	return of
}

func TestDoctorChecksProgramsThatServeHandler(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	access := drm.Access{File: writeTempFile(t, "access", "doctor read "+readerToken+"\nnodes operate token-of-all-nodes")}
	s.startProgram(drm.Options{ID: "a", Access: access}, handleJobs((*drm.Node).Handler))
	b := s.startProgram(drm.Options{ID: "b", Access: access}, handleJobs((*drm.Node).Handler))
	of := s.expectHealthy("--token", readerToken)
	expectFinding(t, of("port"), diagnose.OK, "node a responds")
	expectFinding(t, of("peers"), diagnose.OK, "2 calls succeeded")

	_, of = callDoctor(t, s.env)
	expectFinding(t, of("port"), diagnose.Warning, "authentication required")
	b.Close()
	_, of = callDoctor(t, s.env, "--token", readerToken)
	expectFinding(t, of("port"), diagnose.Warning, "request to node b failed")
	expectFinding(t, of("peers"), diagnose.Warning, "node b can't be called by a")
}

func TestDoctorAcceptsProgramsWithoutTheAPI(t *testing.T) {
	t.Parallel()
	for name, newHandler := range map[string]func(*drm.Node) http.Handler{
		"probes":       (*drm.Node).Probes,
		"own routes":   func(*drm.Node) http.Handler { return http.NewServeMux() },
		"own page":     serveText("<html>"),
		"own JSON":     serveText("{}"),
		"own protocol": serveOwnProtocol,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTestCluster(t)
			s.startProgram(drm.Options{ID: "a"}, handleJobs(newHandler))
			expectFinding(t, s.expectHealthy()("port"), diagnose.OK, "node a serves no diagnostics")
			s.startProgram(drm.Options{ID: "b"}, handleJobs((*drm.Node).Handler)) // calls a, and asks it for the history
			s.expectHealthy()
		})
	}
}

func TestDoctorFindsNodeThatAdvertisesAnotherServer(t *testing.T) {
	t.Parallel()
	s, other := newTestCluster(t), httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	s.start("a --advertise=" + other.Listener.Addr().String())
	_, of := callDoctor(t, s.env)
	expectFinding(t, of("port"), diagnose.Warning, "is not drm's API")
	if got := of("port").Remedy; !strings.Contains(got, "--advertise") {
		t.Errorf("want a remedy that names --advertise, got %q", got)
	}
}

func TestDoctorComparesOnlyReplicas(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	s.start("run")
	s.startProgram(drm.Options{ID: "jobs", Version: "v1"}, handleJobs((*drm.Node).Handler))
	s.startProgram(drm.Options{ID: "feeds", Version: "v2"}, func(n *drm.Node) http.Handler {
		kinds.Add(n, kinds.Options{})
		return n.Handler()
	})
	for _, name := range []string{"outbox", "billing"} {
		s.startProgram(drm.Options{ID: name, Version: name + "-v1"}, func(n *drm.Node) http.Handler {
			n.Singleton(name, idleUntilDone)
			return n.Handler()
		})
	}
	_, of := callDoctor(t, s.env)
	expectFinding(t, of("versions"), diagnose.OK, "of each program")
	s.startProgram(drm.Options{ID: "newer", Version: "v3"}, handleJobs((*drm.Node).Handler))
	_, of = callDoctor(t, s.env)
	expectFinding(t, of("versions"), diagnose.Warning, `version is "v1" on jobs; "v3" on newer`)
}

func TestDoctorNamesTheSingletonThatTwoApplicationsShare(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	for _, name := range []string{"shop", "billing"} {
		s.startProgram(drm.Options{ID: name, Version: name + "-v1"}, func(n *drm.Node) http.Handler {
			n.Singleton("outbox", idleUntilDone)
			return n.Handler()
		})
	}
	_, of := callDoctor(t, s.env)
	if got := of("versions").Remedy; !strings.Contains(got, "both use the singleton outbox:") || !strings.Contains(got, "prefix") {
		t.Errorf("want a remedy that names the singleton and the prefix, got %q", got)
	}
}
