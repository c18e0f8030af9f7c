//go:build linux && e2e

package integration

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/test/long"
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
		w.stretchLimits(mergeWindow)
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
	for name, leftover := range map[string]string{
		"child":  "probe ready hang &",
		"daemon": `(env -i "$(command -v probe)" setsid ready hang &);`,
	} {
		command := "-- sh -c '" + leftover + " read line; exit 3'"
		w.runCase(name+" keeps the lock", func(w execWorld) {
			holder := w.startExec("--node first " + command)
			probe := holder.expectProcess("ready")
			holder.sendInput("\n")
			holder.expect("terminated")
			w.startExec("--wait 0 -- probe").expectExit(75, "", "drm: .*first")
			w.must(probe.Kill())
			holder.expectExit(3, "", "")
			w.awaitContenders(0)
		})
		w.runCase(name+" is killed", func(w execWorld) {
			holder := w.startExec("--grace 200ms " + command)
			holder.expectProcess("ready")
			waiter := w.startWaiter()
			holder.sendInput("\n")
			waiter.expectTurn()
			holder.expectExit(3, "(terminated)?", "")
		})
	}
}
