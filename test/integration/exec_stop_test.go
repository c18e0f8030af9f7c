//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

func TestExecForwardsSignalsToTheGroup(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	holder := w.startExec(`-- sh -c 'trap : INT HUP QUIT USR1 USR2 TERM; probe ready read; exit 7'`)
	holder.expectProcess("ready")
	waiter := w.startWaiter()
	for _, signal := range []syscall.Signal{
		syscall.SIGINT, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTERM,
	} {
		holder.sendSignal(signal)
		holder.expect(signal.String())
	}
	w.awaitListing(`job .* ago +waiter`)
	holder.sendInput("end\n")
	holder.expectExit(7, "read end", "")
	waiter.expectTurn()
}

func TestExecKeepsIgnoredSignalsIgnored(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	holder := w.startHolder("")
	nohup := w.startScript(`trap '' HUP INT; exec drm exec job -- sh -c 'kill -HUP $$; kill -INT $$; echo survived'`)
	w.awaitContenders(2)
	nohup.sendSignal(syscall.SIGHUP)
	nohup.sendSignal(syscall.SIGINT)
	holder.finishCommand()
	nohup.expectExit(0, "survived", "")
}

func TestExecPlannedStop(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	w.runCase("grace expires", func(w execWorld) {
		holder, waiter := w.startHolder("--grace 1s"), w.startWaiter()
		began := time.Now()
		holder.sendSignal(syscall.SIGTERM)
		holder.expectExit(137, "(terminated)?", "")
		if took := time.Since(began); took < time.Second {
			w.t.Errorf("the command was killed after %v", took)
		}
		waiter.expectTurn()
	})
	w.runCase("second TERM", func(w execWorld) {
		holder := w.startExec("-- probe ready hang")
		probe := holder.expectProcess("ready")
		waiter := w.startWaiter()
		w.eventually("the command is killed", func() (bool, string) {
			holder.sendSignal(syscall.SIGTERM) // repeated, because signals in close succession count as one
			return probe.Signal(syscall.Signal(0)) != nil, "running"
		})
		holder.expectExit(137, `(terminated\n?)*`, "")
		waiter.expectTurn()
	})
	w.runCase("duplicate TERM", func(w execWorld) {
		w.stretchLimit(timeouts.SignalMerge)
		holder := w.startHolder("")
		holder.sendSignal(syscall.SIGTERM)
		holder.expect("terminated")
		holder.sendSignal(syscall.SIGTERM)
		holder.sendSignal(syscall.SIGWINCH) // arrives after a forwarded SIGTERM
		if line := holder.expect(""); line != "window changed" {
			w.t.Fatalf("the duplicate was not dropped: the command printed %q", line)
		}
		holder.finishCommand()
	})
	w.runCase("suspended command", func(w execWorld) {
		holder := w.startExec(`-- sh -c 'trap "exit 5" TERM; echo pid $$; kill -STOP $$'`)
		w.awaitSuspension(holder.expectProcess("pid"))
		holder.sendSignal(syscall.SIGTERM)
		holder.expectExit(5, "", "")
	})
}

func (w execWorld) awaitSuspension(p *os.Process) {
	w.t.Helper()
	w.eventually("the process is suspended", func() (bool, string) {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid))
		w.must(err)
		return strings.Contains(string(stat), ") T "), string(stat)
	})
}

func TestExecStopsLeftovers(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	for name, c := range map[string]struct {
		script, message string
		afterSuccess    int
	}{
		"child":                 {"probe ready hang &", `drm: stopped a process .*"probe" \(pid \d+\); .* --grace`, 124},
		"pipeline under setsid": {`setsid bash -c "true > >(exec probe ready hang)";`, `drm: stopped a process .*"probe".*`, 124},
		"daemon":                {`(env -i "$(command -v probe)" setsid ready hang &);`, `drm: stopped a daemon .*"probe" \(pid \d+\)`, 0},
	} {
		command := "-- sh -c '" + c.script + " echo pid $$ >&2; read code; exit $code'"
		w.runCase(name+" keeps the lock until SIGTERM", func(w execWorld) {
			holder := w.startExec("--node first " + command)
			probe := holder.expectProcess("ready")
			holder.finishFirstProcess("0")
			w.startExec("--wait 0 -- probe").expectExit(75, "", "drm: .*first")
			w.must(probe.Signal(syscall.SIGWINCH))
			if line := holder.expect(""); line != "window changed" {
				w.t.Fatalf("the process printed %q within its grace period, want no signal before SIGWINCH", line)
			}
			holder.sendSignal(syscall.SIGTERM)
			holder.expect("terminated")
			w.startExec("--wait 0 -- probe").expectExit(75, "", "drm: .*first")
			w.must(probe.Kill())
			holder.expectExit(c.afterSuccess, "", `pid \d+\n`+c.message)
			w.awaitContenders(0)
		})
		for code, want := range map[string]int{"0": c.afterSuccess, "3": 3} {
			w.runCase(name+" is killed after code "+code, func(w execWorld) {
				holder := w.startExec("--grace 200ms " + command)
				holder.expectProcess("ready")
				waiter := w.startWaiter()
				holder.finishFirstProcess(code)
				waiter.expectTurn()
				holder.expectExit(want, "(terminated)?", `pid \d+\n`+c.message)
			})
		}
	}
}

// finishFirstProcess sends a line to a command that has printed "pid N" to standard error, and waits until that process
// is reaped.
func (s *execScript) finishFirstProcess(line string) {
	s.t.Helper()
	s.awaitStderr(`pid \d+\n`)
	var pid int
	_, err := fmt.Sscanf(s.readStderr(), "pid %d", &pid)
	s.w.must(err)
	s.sendInput(line + "\n")
	s.w.eventually("the first process is reaped", func() (bool, string) { return syscall.Kill(pid, 0) != nil, "it exists" })
}

func TestExecLetsDescendantsFinish(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	const command = `-- sh -c 'mkfifo gate; (cat gate; echo whole) & echo pid $$ >&2; read line'`
	w.runCase("the output is whole", func(w execWorld) {
		holder := w.startExec(command)
		holder.finishFirstProcess("")
		waiter := w.startWaiter()
		w.startScript(": >gate").expectExit(0, "", "")
		holder.expectExit(0, "whole", `pid \d+`)
		waiter.expectTurn()
	})
	w.runCase("the lock is lost", func(w execWorld) {
		holder := w.startExec(command)
		holder.finishFirstProcess("")
		_, err := w.Client.Delete(w.ctx, w.Prefix+"turns/job/", clientv3.WithPrefix())
		w.must(err)
		holder.expectExit(70, "", `pid \d+\ndrm: lost the lock .*`)
	})
	w.runCase("the command is interrupted", func(w execWorld) {
		holder := w.startExec(`-- sh -c 'mkfifo gate; (echo ready; exec cat gate) & read line'`) // & ignores SIGINT
		holder.expect("ready")
		holder.sendSignal(syscall.SIGINT)
		holder.expectExit(130, "", "drm: stopped a process .*")
	})
}

// With --grace 0, any process that drm takes for a leftover is killed immediately.
func TestExecRunsSetsidToItsEnd(t *testing.T) {
	t.Parallel()
	servertest.FindProgram(t, "setsid", "util-linux")
	w := newExecWorld(t)
	for _, setsid := range []string{"setsid", "setsid -f", "nice setsid", `sh -c 'exec setsid "$@"' sh`} {
		w.runCase(setsid, func(w execWorld) {
			w.startExec("--grace 0 -- "+setsid+" sh -c 'exit 7'").expectExit(7, "", "")
			holder := w.startExec("--grace 0 -- " + setsid + ` sh -c 'trap : USR1; probe ready read; exit 7'`)
			holder.expectProcess("ready")
			waiter := w.startWaiter()
			holder.sendSignal(syscall.SIGUSR1)
			holder.expect(syscall.SIGUSR1.String())
			holder.sendInput("end\n")
			holder.expectExit(7, "read end", "")
			waiter.expectTurn()

			holder = w.startExec("-- " + setsid + " probe ready hang")
			holder.expectProcess("ready")
			_, err := w.Client.Delete(w.ctx, w.Prefix+"turns/job/", clientv3.WithPrefix())
			w.must(err)
			holder.expectExit(70, "(terminated)?", "drm: lost the lock .*")
		})
	}
}
