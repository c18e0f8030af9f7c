//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/node/supervise"
)

// isRestarted reports whether systemd starts a unit again after its main process has failed with status.
func isRestarted(unit string, status syscall.WaitStatus) bool {
	prevented := strings.Fields(findUnitSetting(unit, "RestartPreventExitStatus"))
	return status != 0 && slices.Contains([]string{"always", "on-failure"}, findUnitSetting(unit, "Restart")) &&
		!slices.Contains(prevented, strconv.Itoa(status.ExitStatus()))
}

// newUnitHost returns a machine for drm.service and drm-cron@job, with more lines in drm.env. The job runs every
// second, prints "ran", and exits with 2. The units' processes may dump core.
func newUnitHost(t *testing.T, settings string) exampleHost {
	t.Helper()
	const allowCoreDumps = "ulimit -Sc $(ulimit -Hc)" // startUnit reads these files with a shell
	h := newExampleHost(t)
	h.must(os.Mkdir(filepath.Join(h.Dir, "secrets"), 0o700))
	h.installFile("secrets.env", allowCoreDumps)
	h.installFile("drm.env", readSystemdFile(t, "drm.env")+"DRM_LISTEN=127.0.0.1:0\nDRM_EGRESS_ALLOW_LOOPBACK=true\n"+settings)
	h.installFile("job.env", allowCoreDumps+"\nJOB_SCHEDULE='@every 1s'\nJOB_COMMAND=/opt/app/job")
	h.installFile("job", "#!/bin/sh\necho ran >&2; exit 2")
	return h
}

// findWorker returns the pid of the only child of a script's process.
func (s *execScript) findWorker() (pid int) {
	s.t.Helper()
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", s.Process.Pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list)
		_, _ = fmt.Sscan(string(text), &pid) // most threads have no child
	}
	if pid == 0 {
		s.t.Fatal("the supervisor has no worker")
	}
	return pid
}

// SIGSEGV from another process takes the runtime's path for a fatal error, which by default ends with the exit code of a
// usage error.
func TestUnitsRestartAfterACrash(t *testing.T) {
	t.Parallel()
	node, cron := readSystemdFile(t, "drm.service"), readSystemdFile(t, "drm-cron@.service")
	for name, c := range map[string]struct{ unit, resource, ready string }{
		"run":  {node, "", "term started"}, // at "worker started", the worker may have no signal handlers yet
		"work": {strings.Replace(node, "ExecStart=drm run --env-file /etc/drm/drm.env", "ExecStart=drm work feed --env-file /etc/drm/drm.env -- /opt/app/job", 1), "feed/a", "(?m)^ran$"},
		"cron": {cron, "", "(?ms)^ran$.*^ran$"}, // the job's exit code doesn't end drm
	} {
		for _, victim := range []string{"worker", "supervisor"} {
			t.Run(name+"/"+victim, func(t *testing.T) {
				t.Parallel()
				h := newUnitHost(t, "DRM_TTL=1h\n")
				if c.resource != "" {
					h.must(h.Put(h.ctx, "resources/"+c.resource, "{}"))
				}
				service := h.startUnit(c.unit, "job")
				service.awaitStderr(c.ready)
				pid := service.Process.Pid
				if victim == "worker" {
					pid = service.findWorker()
				}
				h.must(syscall.Kill(pid, syscall.SIGSEGV))
				service.expectExit(supervise.ExitCrashed, "", "(?s).*")
				if status := service.status(); !isRestarted(c.unit, status) || status.CoreDump() {
					t.Errorf("want a restart and no core dump, got the status %#x", status)
				}
			})
		}
	}
}

func TestUnitsStayDownWithAWrongSetting(t *testing.T) {
	t.Parallel()
	for setting, code := range map[string]int{"DRM_ENDPOINT=misspelt": 2, "DRM_CACERT=/etc/drm/missing.crt": 78} {
		h := newUnitHost(t, setting)
		for _, name := range []string{"drm.service", "drm-cron@.service"} {
			unit := readSystemdFile(t, name)
			service := h.startUnit(unit, "job")
			if service.expectExit(code, "", "(?s).*drm: .*"); isRestarted(unit, service.status()) {
				t.Errorf("%s restarts with %s, want it to stay down", name, setting)
			}
		}
	}
}

// The code 2 of a command is no crash of drm, even if the command is a Go program that has crashed.
func TestExecPassesOnTheCodeOfACrashedCommand(t *testing.T) {
	t.Parallel()
	s := newExecWorld(t).startExec("-- probe ready read")
	s.w.must(s.expectProcess("ready").Signal(syscall.SIGSEGV))
	s.expectExit(2, "", "(?s)SIGSEGV.*")
}
