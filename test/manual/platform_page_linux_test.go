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
	Device  cloudDevice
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
	switch m.counts[event.Type]++; {
	case event.Type == "device.list":
		m.levels = event.Data.listLevels()
	case event.Type == "device.changed" && m.levels != nil:
		m.levels[event.Data.Device.ID] = event.Data.Device.Level
	case event.Type == "device.removed" && m.levels != nil:
		delete(m.levels, event.Data.Device.ID)
	default:
		m.t.Errorf("got %s, want a type of the page's table, and the list first", body)
	}
}

// With the two specs of docs/platform.md, a subscriber has the devices of examples/cloud, also after a move.
func TestPlatformPage(t *testing.T) {
	cloud, address := buildProgram(t, "cloud"), ports.Take(t, "127.0.0.1")
	cmd := exec.Command(cloud.binary, "-listen", address, "-interval", "100ms")
	cmd.Stdout, cmd.SysProcAttr = cloud.stdout, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
	m := &mirror{t: t, counts: map[string]int{}}
	_, cloudPort, _ := net.SplitHostPort(address)
	_, subscriberPort, _ := net.SplitHostPort(strings.TrimPrefix(startServer(t, m.apply), "http://"))

	w, specs := newCluster(t), extractSpecs(t, "platform.md")
	w.startNode("a")
	for _, r := range [][3]string{
		{"websocket", "acme", applyEdits(t, specs["Link an account"], []string{"7380", cloudPort})},
		{"webhook", "acme:crm", applyEdits(t, specs["Add a subscriber"], []string{"9000", subscriberPort})},
	} {
		if err := w.nodes["a"].Put(t.Context(), r[0], r[1], json.RawMessage(r[2])); err != nil {
			t.Fatal(err)
		}
	}
	isInSync := func(lists int) bool {
		printed, _ := os.ReadFile(cloud.stdout.Name())
		var want cloudData
		_, last, _ := strings.CutLast(string(printed), "acme ")
		m.mu.Lock()
		defer m.mu.Unlock()
		return json.Unmarshal([]byte(last), &want) == nil && maps.Equal(m.levels, want.listLevels()) &&
			m.counts["device.list"] >= lists && m.counts["device.changed"] > 0 && m.counts["device.removed"] > 0
	}
	wait.Until(t, "the subscriber to have the provider's devices", func() bool { return isInSync(1) })
	w.drainNode("a")
	w.startNode("b")
	wait.Until(t, "the same after a second snapshot", func() bool { return isInSync(2) })
}
