//go:build e2e

package manual

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/builddir"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// buildBenthos returns the path of the benchmark's Benthos.
func buildBenthos(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "benthos")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", program, "./benthos")
	build.Dir, build.Env = "../bench/peers", builddir.EnvWithoutRace()
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build Benthos: %v\n%s", err, out)
	}
	return program
}

// The manual's bridge loses and alters nothing when its service is down, and when it is killed during such an outage.
func TestBridge(t *testing.T) {
	long.SkipUnlessLong(t)
	_, section, _ := strings.Cut(readPage(t, "sinks.md"), "## Kafka,")
	blocks := headingOrBlock.FindAllStringSubmatch(section, 2)
	spec, invalid := readSpec("websocket", []byte(blocks[0][3]))
	program, address := buildBenthos(t), ports.Take(t, "127.0.0.1")
	s := newStage(t, string(spec))
	s.must(invalid)
	var down atomic.Bool
	var stored sync.Map
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err != nil || down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else {
			stored.Store(string(body), true)
		}
	}))
	defer store.Close()
	config := s.writeSecret(applyEdits(t, blocks[1][3], []string{"https://store.example.com", store.URL}) + "http: {address: " + address + "}\n")
	startBridge := func() (kill func()) {
		bridge := exec.Command(program, "run", config)
		bridge.Stdout, bridge.Stderr = t.Output(), t.Output()
		s.must(bridge.Start())
		kill = sync.OnceFunc(func() { _, _ = bridge.Process.Kill(), bridge.Wait() })
		t.Cleanup(kill)
		return kill
	}
	kill := startBridge()
	s.put("websocket", "https://bridge.example.com", "http://"+address)
	feed := s.expectSocket("/")
	for round, fault := range []string{"none", "outage", "outage and kill"} {
		down.Store(fault != "none")
		var sent []string
		for n := range 1500 {
			sent = append(sent, fmt.Sprintf(`{"id":%d}`, 1<<60+round*1500+n))
			feed.send("%s", sent[n])
		}
		s.awaitRefusal(down.Load())
		if fault == "outage and kill" {
			kill()
			startBridge()
		}
		down.Store(false)
		for _, message := range sent {
			wait.Until(t, message+" in the store after the fault: "+fault, func() bool { _, ok := stored.Load(message); return ok })
		}
		s.awaitRefusal(false)
	}
}

// awaitRefusal waits until the status of the websocket has an answer of its sink, or until it has none.
func (s *stage) awaitRefusal(want bool) {
	s.t.Helper()
	wait.UntilState(s.t, fmt.Sprint("the sink's answer in the status: ", want), func() (bool, string) {
		status, err := s.node.Get(s.t.Context(), "websocket", "example")
		s.must(err)
		return strings.Contains(status.Reason, "the receiver responded") == want, status.Reason
	})
}
