//go:build linux && e2e

package integration

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// findPaho returns a Python that has the MQTT client. Debian's package serves only Debian's Python.
func findPaho(t *testing.T) string {
	for _, python := range []string{"python3", "/usr/bin/python3"} {
		if exec.Command(python, "-c", "import paho.mqtt.client").Run() == nil {
			return python
		}
	}
	if os.Getenv("CI") == "true" {
		t.Fatal("install Debian's package python3-paho-mqtt")
	}
	t.Skip("install Debian's package python3-paho-mqtt to run this test")
	return ""
}

// The MQTT example gets what is published while it is moved or killed, and while no node runs it.
func TestMQTTExample(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	python, publisher := findPaho(t), servertest.FindProgram(t, "mosquitto_pub", "mosquitto-clients")
	address := ports.Take(t, "127.0.0.1")
	host, port, _ := net.SplitHostPort(address)
	config := servertest.WriteConfig(t, fmt.Sprintf("listener %s %s\nallow_anonymous true\nlog_type subscribe\n", port, host))
	broker := servertest.Start(t, address, servertest.FindProgram(t, "mosquitto", "mosquitto"), "-c", config)
	example, err := filepath.Abs("../../examples/work/mqtt.py")
	w := newWorkWorld(t)
	w.must(err)

	var want []string
	publish := func() {
		var lines []string
		for range 200 {
			lines = append(lines, fmt.Sprint(len(want)))
			want = append(want, fmt.Sprint("devices/oven ", len(want)))
		}
		cmd := exec.CommandContext(w.ctx, publisher, "-h", host, "-p", port, "-q", "1", "-t", "devices/oven", "-l")
		cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
		w.must(cmd.Run())
	}
	awaitAll := func(when string) {
		w.eventually("all messages "+when, func() (bool, string) {
			got := w.readLines("plant.out")
			missing := slices.DeleteFunc(slices.Clone(want), func(line string) bool { return slices.Contains(got, line) })
			return len(missing) == 0, fmt.Sprint("missing: ", missing)
		})
	}
	w.startNode("n1")
	w.writeFile("plant.script", fmt.Sprintf("exec %q %q >>plant.out", python, example))
	w.putSpec("plant", fmt.Sprintf(`{"host": %q, "port": %s, "topic": "devices/#"}`, host, port))
	w.eventually("the subscription", func() (bool, string) { return strings.Contains(broker.Stderr(), "devices/#"), broker.Stderr() })

	w.startNode("n2")
	publish()
	w.expectDrm(0, "being drained", "drain", "n1", "--wait=false")
	publish()
	w.awaitEvent("plant", "n2", "start")
	awaitAll("after the move")

	publish()
	w.node(1).Worker.Kill()
	w.awaitNoProcesses("plant")
	publish()
	w.startNode("n3")
	awaitAll("after the kill")
}
