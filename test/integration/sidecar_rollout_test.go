//go:build linux && e2e

package integration

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/drm-cluster/drm/cluster"
)

// readSidecarHook returns a script that runs drm's preStop hook of sidecar.yaml. It checks that the application waits.
func readSidecarHook(w execWorld) string {
	w.t.Helper()
	var deployment struct {
		Spec struct {
			Template struct {
				Spec map[string]yaml.Node
			}
		}
	}
	var sidecars, applications []struct {
		Lifecycle map[string]struct {
			Exec  struct{ Command []string }
			Sleep struct{ Seconds int }
		}
	}
	text, err := os.ReadFile("../../deploy/kubernetes/sidecar.yaml")
	w.must(err)
	w.must(yaml.Unmarshal(text, &deployment))
	w.must(new(deployment.Spec.Template.Spec["initContainers"]).Decode(&sidecars))
	w.must(new(deployment.Spec.Template.Spec["containers"]).Decode(&applications))
	command := sidecars[0].Lifecycle["preStop"].Exec.Command
	if len(command) == 0 || command[0] != "/drm" || applications[0].Lifecycle["preStop"].Sleep.Seconds == 0 {
		w.t.Fatalf("want a preStop hook that runs /drm, and one that sleeps; got %v and %v", sidecars, applications)
	}
	return "drm '" + strings.Join(command[1:], "' '") + "'"
}

// The hook moves the resources before the node gets a signal. It leaves no cordon, however the node ends, and doesn't
// remove an operator's.
func TestSidecarHookHandsResourcesOff(t *testing.T) {
	t.Parallel()
	const sockets = 8
	w := newExecWorld(t)
	w.populate(2, sockets)
	hook, node := "DRM_NODE=n1 "+readSidecarHook(w), w.node(0)
	stopNode := func() {
		node.Supervisor.Signal(syscall.SIGTERM)
		w.expectNodeExit(node, 0)
	}
	killWorker := func() {
		node.Worker.Kill()
		w.expectNodeExit(node, exitKilled)
	}
	for _, endNode := range []func(){stopNode, killWorker} {
		for range 2 { // Kubernetes may repeat a hook
			w.startScript(hook).expectExit(0, "n1 is being drained.*", "")
		}
		w.eventually("n2 has all connections", func() (bool, string) { return len(w.heldBy("n2")) == sockets, node.Tail() })
		endNode()
		w.awaitDeleted(cluster.CordonPath("n1"))
		node = w.start("n1")
		w.awaitBalance(2, sockets)
	}

	w.startScript(hook+" absent").expectExit(1, "", ".*no such node is running")
	w.expectDrm(0, "n1", "cordon", "n1")
	w.startScript(hook).expectExit(0, "n1 is being drained.*", "")
	stopNode()
	w.expectDrm(0, "n1    absent", "nodes")
}
