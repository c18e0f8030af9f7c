package server

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// onKill is a log writer that calls the function when drm dev would kill a worker.
type onKill func()

func (f onKill) Write(line []byte) (int, error) {
	if strings.Contains(string(line), KillRequested) {
		f()
	}
	return len(line), nil
}

// The page of drm dev can kill the worker that serves it. The client still gets a response.
func TestKillAnswersFirst(t *testing.T) {
	n := newNode()
	n.info.Nodes = []cluster.NodeInfo{{ID: "a", State: "ready", Held: 4}}
	answered := make(chan struct{})
	log := slog.New(slog.NewTextHandler(onKill(func() {
		select {
		case <-answered:
		case <-time.After(10 * time.Second):
			t.Error("the worker is killed before its answer has come")
		}
	}), nil))
	server := httptest.NewServer(New(Options{Cluster: n.cluster(), Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), Node: "a", Dev: true, Log: log}))
	defer server.Close()
	answer, err := http.Post(server.URL+"/v1/nodes/a/kill", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK || !strings.Contains(string(body), `"held": 4`) {
		t.Errorf("%s, %v: %s", answer.Status, err, body)
	}
	close(answered)
}
