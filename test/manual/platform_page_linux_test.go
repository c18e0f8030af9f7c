//go:build e2e

package manual

import (
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// cloudData is the data of an event of docs/platform.md, or a line that examples/cloud prints.
type cloudData struct {
	cloudDevice
	Devices []cloudDevice
}

type cloudDevice struct {
	ID    string
	Level int
}

func (d cloudData) listLevels() map[string]int {
	levels := map[string]int{}
	for _, device := range d.Devices {
		levels[device.ID] = device.Level
	}
	return levels
}

// mirror is the subscriber of docs/platform.md.
type mirror struct {
	t      *testing.T
	mu     sync.Mutex
	levels map[string]int // by device
	counts map[string]int // of the events, by type
}

func (m *mirror) apply(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	var event struct {
		Type string
		Data cloudData
	}
	verifier, _ := standardwebhooks.NewWebhook(subscriberKey)
	if err := verifier.Verify(body, r.Header); err != nil || json.Unmarshal(body, &event) != nil {
		m.t.Errorf("got %s, want a signed event: %v", body, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.counts[event.Type]++; event.Type {
	case "device.list":
		m.levels = event.Data.listLevels()
	case "device.added", "device.changed":
		m.levels[event.Data.ID] = event.Data.Level
	case "device.removed":
		delete(m.levels, event.Data.ID)
	default:
		m.t.Errorf("got %s, want a type that the page names", body)
	}
}

// With the specs of docs/platform.md, a subscriber has the devices of examples/cloud, also after a move.
func TestPlatformPage(t *testing.T) {
	for _, c := range []struct {
		kind, account, heading string
		interval               string // between the changes of devices
		lists                  int    // for each holder
		edits                  []string
	}{
		{"websocket", "acme", "Link an account", "100ms", 1, nil},
		{"http_poll", "globex", "If the provider has no socket", "250ms", 0, []string{`"2s"`, `"100ms", "min_interval": "100ms"`}},
	} {
		t.Run(c.kind, func(t *testing.T) {
			cloud, address := buildProgram(t, "cloud"), ports.Take(t, "127.0.0.1")
			cmd := exec.Command(cloud.binary, "-listen", address, "-interval", c.interval)
			cmd.Stdout, cmd.SysProcAttr = cloud.stdout, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
			m := &mirror{t: t, levels: map[string]int{}, counts: map[string]int{}}
			_, cloudPort, _ := net.SplitHostPort(address)
			_, subscriberPort, _ := net.SplitHostPort(strings.TrimPrefix(startServer(t, m.apply), "http://"))

			w, specs := newCluster(t), extractSpecs(t, "platform.md")
			w.startNode("a")
			for kind, spec := range map[string]string{
				c.kind:    applyEdits(t, specs[c.heading], append(c.edits, "7380", cloudPort)),
				"webhook": applyEdits(t, specs["Add a subscriber"], []string{"9000", subscriberPort, "acme", c.account}),
			} {
				if err := w.nodes["a"].Put(t.Context(), kind, c.account, json.RawMessage(spec)); err != nil {
					t.Fatal(err)
				}
			}
			m.awaitSync(cloud, c.lists)
			w.drainNode("a")
			w.startNode("b")
			m.awaitSync(cloud, c.lists)
		})
	}
}

// awaitSync waits for that many further lists, a change and a removal, and for the devices that cloud has printed last.
func (m *mirror) awaitSync(cloud *program, lists int) {
	m.t.Helper()
	wait.Until(m.t, "the subscriber to have the provider's devices", func() bool {
		printed, _ := os.ReadFile(cloud.stdout.Name())
		_, last, _ := strings.CutLast(string(printed), " ")
		var want cloudData
		m.mu.Lock()
		defer m.mu.Unlock()
		isInSync := json.Unmarshal([]byte(last), &want) == nil && maps.Equal(m.levels, want.listLevels()) &&
			m.counts["device.list"] >= lists && m.counts["device.changed"] > 0 && m.counts["device.removed"] > 0
		if isInSync {
			clear(m.counts)
		}
		return isInSync
	})
}
