//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// exampleHost is a machine on which the examples of docs/schedules.md are installed, all in one directory.
type exampleHost struct{ execWorld }

func newExampleHost(t *testing.T) exampleHost {
	t.Helper()
	servertest.FindProgram(t, "bash", "bash")
	h := exampleHost{newExecWorld(t)}
	// Only the examples name etcd and the TTL.
	h.env = []string{"DRM_ENDPOINTS=", "DRM_TTL=", "PATH=" + h.Dir + ":" + filepath.Dir(h.Program) + ":" + os.Getenv("PATH")}
	h.installFile("backup.sh", manual.ReadBlocks(t, "schedules.md", "Moving a crontab", 2)[1])
	h.installFile("drm.env", readSystemdFile(t, "drm.env"))
	return h
}

// localize replaces the paths and endpoints in an example with those of the test.
func (h exampleHost) localize(text string) string {
	endpoint := h.Client.Endpoints()[0]
	return strings.NewReplacer("/usr/bin/drm", h.Program, "/opt/app", h.Dir, "/shared", h.Dir, "/etc/drm/cron", h.Dir, "/etc/drm", h.Dir,
		"10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379", endpoint, "127.0.0.1:2379", endpoint).Replace(text)
}

// installFile writes an executable file. A shell writes it, because a descriptor that this process had open during
// another test's fork would make the execution fail with ETXTBSY.
func (h exampleHost) installFile(name, text string) {
	h.t.Helper()
	h.startScript(fmt.Sprintf("cat >%s <<'END'\n%s\nEND\nchmod +x %[1]s", name, h.localize(text))).expectExit(0, "", "")
}

// setDump makes pg_dump run script, so that a test decides whether the dump fails or hangs.
func (h exampleHost) setDump(script string) { h.installFile("pg_dump", "#!/bin/sh\n"+script) }

func (h exampleHost) expectDump(text string) {
	h.t.Helper()
	h.startScript("gzip -dc shop.sql.gz").expectExit(0, text, "")
}

// readCrontab returns a script for each job of the manual's crontab. As in cron, an unescaped % ends the command.
func (h exampleHost) readCrontab() (scripts []string) {
	var exports string
	for line := range strings.Lines(h.localize(manual.ReadBlocks(h.t, "schedules.md", "Moving a crontab", 2)[0])) {
		if fields := strings.SplitN(line, " ", 6); len(fields) < 6 {
			exports += "export " + line
		} else {
			command := regexp.MustCompile(`^(\\%|[^%])*`).FindString(fields[5])
			scripts = append(scripts, exports+"exec "+strings.ReplaceAll(command, `\%`, "%"))
		}
	}
	return scripts
}

// startUnit runs the ExecStart line of a unit with its variables. As in systemd, ${A} is one word, and $A is split.
func (h exampleHost) startUnit(unit, instance string) *execScript {
	unit = h.localize(strings.ReplaceAll(unit, "%i", instance))
	script := "set -af; " + findUnitSetting(unit, "Environment")
	if file := findUnitSetting(unit, "EnvironmentFile"); file != "" {
		script += "\n. " + strings.TrimPrefix(file, "-")
	}
	return h.startScript(script + "; exec " + regexp.MustCompile(`\$\{\w+\}`).ReplaceAllString(findUnitSetting(unit, "ExecStart"), `"$0"`))
}

// startCronUnit starts an instance of drm-cron@.service with the manual's job, for which one time is due.
func (h exampleHost) startCronUnit(name string) *execScript {
	h.installFile(name+".env", manual.ReadBlocks(h.t, "schedules.md", "A systemd unit for `--cron`", 1)[0])
	h.must(h.Put(h.ctx, "schedules/"+name, fmt.Sprintf(`{"due":%q}`, time.Now().AddDate(0, 0, -2).Format(time.RFC3339))))
	return h.startUnit(readSystemdFile(h.t, "drm-cron@.service"), name)
}

func readSystemdFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/systemd/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// findUnitSetting returns the first value of a setting in a systemd unit, or "".
func findUnitSetting(unit, name string) string {
	_, rest, _ := strings.Cut(strings.ReplaceAll(unit, "\\\n", " "), "\n"+name+"=")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

func TestManualCrontab(t *testing.T) {
	t.Parallel()
	h := newExampleHost(t)
	jobs := h.readCrontab()
	h.setDump("echo good | tee -a dumps")
	for range 2 { // machines
		for _, job := range jobs {
			h.startScript(job).expectExit(0, "", "")
		}
	}
	h.startScript("cat dumps; grep -c Filesystem df-????-??-??").expectExit(0, "good\n1", "")
	h.expectDump("good")

	// Each further run has a name, and so a period, of its own.
	rename := func(job, name string) string { return strings.Replace(job, "exec backup", "exec "+name, 1) }
	h.setDump("echo half; echo connection lost >&2; exit 3")
	h.startScript(rename(jobs[0], "failing")).expectExit(3, "", "connection lost")
	h.expectDump("good")

	// SIGALRM makes timeout expire. It is sent to the leader of pg_dump's group, which must be a child of drm.
	h.setDump(`echo half; leader=$(cut -d' ' -f5 /proc/$$/stat); parent=$(cut -d' ' -f4 /proc/$leader/stat)
		until grep -q ') S ' /proc/$leader/stat; do :; done # timeout has begun to wait
		grep -q once-in /proc/$parent/cmdline && kill -ALRM $leader && exec sleep 1h`)
	h.startScript(rename(jobs[0], "hanging")).expectExit(124, "", "")
	h.expectDump("good")
	h.expectDrm(0, "exit code 124", "describe", "schedule/hanging")
}

func TestManualUnits(t *testing.T) {
	t.Parallel()
	standby := manual.ReadBlocks(t, "exec.md", "systemd and Kubernetes", 2)[0]
	for _, unit := range []string{standby, readSystemdFile(t, "drm.service"), readSystemdFile(t, "drm-cron@.service")} {
		for name, want := range map[string]string{
			"WantedBy": "multi-user.target", "Wants": "network-online.target", "After": "network-online.target.* etcd.service", "KillMode": "mixed",
		} {
			if got := findUnitSetting(unit, name); !regexp.MustCompile(want).MatchString(got) {
				t.Errorf("the unit for %q has %s=%s, want %s", findUnitSetting(unit, "ExecStart"), name, got, want)
			}
		}
	}
	h := newExampleHost(t)
	h.installFile("scheduler", "#!/bin/sh\necho active")
	h.startUnit(standby, "").expectExit(0, "active", "")

	h.setDump("echo dumping >&2; head -n 1")
	unit := h.startCronUnit("backup")
	unit.awaitStderr("dumping")
	unit.sendSignal(syscall.SIGTERM)
	unit.sendInput("finished\n")
	unit.expectExit(0, "", "(?s).*")
	h.expectDump("finished")
	h.expectDrm(0, "succeeded", "describe", "schedule/backup")
}

// The runbook's commands stop a run that ignores SIGTERM, without waiting for --finish-timeout, --grace or the TTL.
func TestManualStopsAHungRun(t *testing.T) {
	t.Parallel()
	servertest.FindProgram(t, "pgrep", "procps")
	commands := manual.ReadBlocks(t, "reference/runbooks.md", "Stop a hung run", 2)
	h := newExampleHost(t)
	h.setDump("trap '' TERM; echo hanging >&2; exec sleep 1h")
	for mode, start := range map[string]func(name string) *execScript{
		"unit": h.startCronUnit,
		"crontab": func(name string) *execScript {
			return h.startScript(strings.Replace(h.readCrontab()[0], "exec backup", "exec "+name, 1))
		},
	} {
		name := fmt.Sprint(mode, os.Getpid()) // pgrep sees the whole machine
		job := start(name)
		job.awaitStderr("hanging")
		pid := strconv.Itoa(job.Process.Pid)
		fill := strings.NewReplacer("NAME", name, "PID", pid)
		h.startScript(fill.Replace(commands[0])).expectExit(0, pid+" .*", "")
		stopper := h.startScript(fill.Replace(commands[1]))
		job.drainOutput()
		job.status()
		stopper.expectExit(0, "", `.*No such process\s*`)
		h.expectDrm(0, "interrupted", "describe", "schedule/"+name)
		h.startScript("drm exec "+name+" --env-file drm.env --wait 0 -- true").expectExit(0, "", "")
	}
}
