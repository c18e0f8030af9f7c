//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/manual"
)

// etcdMachine is a machine with drm-etcd.service, whose files are in dir. The test takes the place of systemd.
type etcdMachine struct {
	exampleHost
	dir     string
	service *execScript
}

// newEtcdMachines fills in etcd.env on three machines, and returns them with their endpoints.
func newEtcdMachines(h exampleHost) (machines []*etcdMachine, endpoints []string) {
	program, err := etcdtest.Build()
	h.must(err)
	h.must(os.Symlink(program, filepath.Join(h.Dir, "etcd")))
	var addresses []string
	for i, host := range etcdtest.LocalHosts(h.t, 3) {
		addresses = append(addresses, fmt.Sprintf("10.0.0.%d:2379", i+1), host.ClientAddress, fmt.Sprintf("10.0.0.%d:2380", i+1), host.PeerAddress)
		endpoints = append(endpoints, host.ClientAddress)
	}
	for i := range endpoints {
		own, shared, _ := strings.Cut(readSystemdFile(h.t, "etcd.env"), "ETCD_INITIAL_CLUSTER=")
		own = strings.NewReplacer("etcd-1", fmt.Sprint("etcd-", i+1), "10.0.0.1", fmt.Sprint("10.0.0.", i+1)).Replace(own)
		settings := strings.NewReplacer(addresses...).Replace(own + "ETCD_INITIAL_CLUSTER=" + shared)
		if strings.Count(settings, "://") != strings.Count(settings, "://127.0.0.1:") {
			h.t.Fatalf("want only addresses of this test, got:\n%s", settings)
		}
		m := &etcdMachine{exampleHost: h, dir: h.t.TempDir()}
		h.must(os.WriteFile(filepath.Join(m.dir, "etcd.env"), []byte(settings), 0o600))
		machines = append(machines, m)
	}
	return machines, endpoints
}

// localize replaces the paths in text with those of the machine.
func (m *etcdMachine) localize(text string) string {
	return strings.NewReplacer("/etc/drm/", m.dir+"/", "/run/", m.dir+"/", "/var/lib/", m.dir+"/", "sudo ", "").Replace(text)
}

// start runs ExecStart with the unit's variables, and ExecStartPost once those are read.
func (m *etcdMachine) start() {
	unit := m.localize(readSystemdFile(m.t, "drm-etcd.service"))
	script := "set -ae; " + findUnitSetting(unit, "Environment") + "\n"
	for line := range strings.Lines(unit) {
		if file, optional := strings.CutPrefix(line, "EnvironmentFile=-"); optional {
			script += fmt.Sprintf("[ ! -e %s ] || . %s", strings.TrimSpace(file), file)
		} else if file, found := strings.CutPrefix(line, "EnvironmentFile="); found {
			script += ". " + file
		}
	}
	m.service = m.startScript(script + strings.TrimPrefix(findUnitSetting(unit, "ExecStartPost"), "+") + "\nexec " + findUnitSetting(unit, "ExecStart"))
}

func (m *etcdMachine) kill() {
	m.service.sendSignal(syscall.SIGKILL)
	m.service.status()
}

// The manual's steps create a cluster that compacts, that survives a reboot, and that a member without data doesn't
// create a second time.
func TestEtcdUnit(t *testing.T) {
	t.Parallel()
	h := newExampleHost(t)
	machines, endpoints := newEtcdMachines(h)
	allowCreation, enable, _ := strings.Cut(manual.ReadBlocks(t, "setup.md", "Start etcd", 2)[0], "\n")
	if want := "systemctl enable --now drm-etcd"; !strings.Contains(enable, want) {
		t.Fatalf("the manual starts etcd with %q, want %q", enable, want)
	}
	drm := func(args string) *execScript {
		return h.startScript("drm " + args + " --endpoints " + strings.Join(endpoints, ","))
	}
	for _, m := range machines {
		h.startScript(m.localize(allowCreation)).expectExit(0, ".*", "")
		m.start()
	}
	for _, m := range machines {
		m.service.awaitStderr(`(?s)"auto-compaction-mode":"periodic","auto-compaction-retention":"5m0s".*ready to serve client requests`)
	}
	drm("put websocket/a '"+h.spec("a", "")+"'").expectExit(0, "(?s).*", "(?s).*")

	for _, m := range machines {
		m.kill()
	}
	for _, m := range machines {
		m.start()
	}
	for _, m := range machines {
		m.service.awaitStderr("ready to serve client requests")
	}
	drm("get").expectExit(0, "(?s).*websocket/a.*", "(?s).*")

	for _, m := range machines {
		m.kill()
	}
	emptied := machines[0]
	h.must(os.RemoveAll(emptied.localize("/var/lib/" + findUnitSetting(readSystemdFile(t, "drm-etcd.service"), "StateDirectory"))))
	emptied.start()
	emptied.service.expectExit(1, "", "(?s).*cannot fetch cluster info from peer urls.*")
}

// etcd returns after a failure and a reboot, and at shutdown it outlasts drm's units.
func TestEtcdUnitOutlastsDrm(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"Restart": "always", "StartLimitIntervalSec": "0", "WantedBy": "multi-user.target"} {
		if got := findUnitSetting(readSystemdFile(t, "drm-etcd.service"), name); got != want {
			t.Errorf("drm-etcd.service has %s=%s, want %s", name, got, want)
		}
	}
	for _, name := range []string{"drm.service", "drm-cron@.service"} {
		if after := findUnitSetting(readSystemdFile(t, name), "After"); !strings.Contains(after, " drm-etcd.service") {
			t.Errorf("%s has After=%s, want drm-etcd.service too", name, after)
		}
	}
}
