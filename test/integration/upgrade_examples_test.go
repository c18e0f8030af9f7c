//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// serviceHost is a machine that runs the shipped drm.service and drm.env, with the test in the place of systemd.
type serviceHost struct {
	w       execWorld
	dir     string // replaces /etc/drm and /usr/bin
	address string
	service *execScript
}

// newServiceHost returns a host without a program, whose node uses the etcd at endpoint.
func newServiceHost(w execWorld, id, endpoint string) *serviceHost {
	w.t.Helper()
	h := &serviceHost{w: w, dir: filepath.Join(w.Dir, id), address: ports.Take(w.t, "127.0.0.1")}
	w.must(os.MkdirAll(filepath.Join(h.dir, "secrets"), 0o700))
	settings := strings.NewReplacer("127.0.0.1:2379", endpoint, "#DRM_LISTEN=", "DRM_LISTEN=", "#DRM_NODE=", "DRM_NODE="+id).
		Replace(readSystemdFile(w.t, "drm.env"))
	settings += fmt.Sprintf("DRM_EGRESS_ALLOW_LOOPBACK=true\nDRM_TTL=%s\nDRM_WAIT_FOR_ETCD=%s\n", ttl, waitTimeout)
	w.must(os.WriteFile(filepath.Join(h.dir, "drm.env"), []byte(h.localize(settings)), 0o600))
	return h
}

// localize replaces the directory and the node's address in text with those of the host.
func (h *serviceHost) localize(text string) string {
	return strings.NewReplacer("/etc/drm", h.dir, "127.0.0.1:7376", h.address).Replace(text)
}

// installProgram makes program the host's drm. A running service keeps its program.
func (h *serviceHost) installProgram(program string) {
	h.w.t.Helper()
	link := filepath.Join(h.dir, "drm")
	h.w.must(os.RemoveAll(link))
	h.w.must(os.Symlink(program, link))
}

// startScript starts a script in which systemctl prints its arguments and waits for a line of input.
func (h *serviceHost) startScript(script string) *execScript {
	h.w.t.Helper()
	return h.w.startScript(h.localize(`unset DRM_ENDPOINTS DRM_TTL DRM_GRACE DRM_WAIT_FOR_ETCD; PATH="/etc/drm:$PATH"
		systemctl() { echo "$@" >&2; read -r line; }
		` + script))
}

// restartService stops the node if it runs, and starts it. Like systemd with Type=exec, it doesn't wait for readiness.
func (h *serviceHost) restartService() {
	h.w.t.Helper()
	if h.service != nil {
		h.service.sendSignal(syscall.SIGTERM)
		h.service.expectExit(0, "", "(?s).*")
	}
	h.service = h.startScript("exec " + findUnitSetting(readSystemdFile(h.w.t, "drm.service"), "ExecStart") + " >/dev/null")
}

// startCommands starts the manual's commands for one node, with limit in the place of their two minutes. It
// returns once they have restarted the service.
func (h *serviceHost) startCommands(limit time.Duration) *execScript {
	h.w.t.Helper()
	commands := manual.ReadBlocks(h.w.t, "upgrades.md", "Upgrade", 1)[0]
	script := h.startScript(strings.Replace(commands, " 120 ", fmt.Sprintf(" %.0f ", limit.Seconds()), 1))
	script.awaitStderr("^restart drm\n")
	h.restartService()
	script.sendInput("restarted\n")
	return script
}

// The manual's commands upgrade a cluster of the last release and roll it back, and its resources run after every step.
func TestManualUpgradeAndRollback(t *testing.T) {
	t.Parallel()
	long.SkipUnlessLong(t) // the release is compiled for this test
	const sockets = 6
	released := buildLastRelease(t)
	w := newExecWorld(t)
	hosts := make([]*serviceHost, 2)
	for i := range hosts {
		hosts[i] = newServiceHost(w, nodeID(i), w.Client.Endpoints()[0])
	}
	w.putResources(0, sockets)
	for _, program := range []string{released, locateDrm(), released} { // the first only starts the cluster
		for _, h := range hosts {
			h.installProgram(program)
			h.startCommands(waitTimeout).expectExit(0, "ok", "(?s).*")
			w.awaitAllHeld(sockets)
		}
	}
}

func TestManualRestartFailsIfTheNodeIsNeverReady(t *testing.T) {
	t.Parallel()
	h := newServiceHost(newExecWorld(t), nodeID(0), ports.Take(t, "127.0.0.1")) // no etcd listens there
	h.installProgram(locateDrm())
	h.startCommands(2*time.Second).expectExit(124, "", "(?s).*timeout: sending signal TERM.*")
}

func TestManualListsTheTestedReleases(t *testing.T) {
	t.Parallel()
	table := manual.ReadSections(t, "upgrades.md")["Releases"]
	for _, release := range fleet.Releases {
		if !strings.Contains(table, "| `"+release+"` |") {
			t.Errorf("want a row for %s in upgrades.md, got:\n%s", release, table)
		}
	}
	if rows := strings.Count(table, "` |\n"); rows != len(fleet.Releases) {
		t.Errorf("upgrades.md lists %d releases, want the %d that are tested", rows, len(fleet.Releases))
	}
}
