//go:build linux && e2e

package integration

import (
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// The machine has no node, and only one process has the schedule.
func TestDrainWaitsForAScheduledRun(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	w.recordDueRun()
	machine := w.startHolder(execRareCron)
	w.expectDrm(1, "no node other", "drain", "other")
	w.expectDrm(0, "schedule/job: it is running on web", "drain", "web", "--dry-run")
	interrupted, patient := w.startScript("exec drm drain web"), w.startScript("exec drm drain web --force")
	interrupted.awaitStderr("waiting for schedule/job")
	interrupted.sendSignal(syscall.SIGINT)
	interrupted.expectExit(1, "LEFT +WHY\nschedule/job +it is running on web", "(?s).*interrupted.*")
	patient.awaitStderr("waiting for schedule/job")
	machine.sendInput("end\n")
	patient.expectExit(0, "web is drained.*", "(?s).*schedule/job: no other node can take its runs, so they still start on web")
	machine.sendSignal(syscall.SIGTERM)
	machine.expectExit(0, "read end", execSuccessLine)
}

// A service may hold its lock for ever, so a drain waits for a lock only within a deadline.
func TestDrainWaitsForALockOrNamesIt(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	holder := w.startHolder("--node web")
	w.expectDrm(0, "lock/job: a process on web holds it", "drain", "web")
	w.expectDrm(0, "lock/job: a process on web holds it", "drain", "web", "--deadline=1h", "--force")
	drain := w.startScript("exec drm exec reboot --node web -- drm drain web --deadline 1h") // not for its own lock
	drain.awaitStderr("waiting for lock/job")
	holder.finishCommand()
	drain.expectExit(0, "web is drained.*", "(web: .*\n?)*")
}

func TestDrainNamesTheWorkersOfItsMachine(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	w.start("a")
	w.start("b")
	workers := w.startScript(`for node in a-queue b-queue c-queue; do drm work queue --node $node -- true & done; wait`)
	for _, node := range []string{"a-queue", "b-queue", "c-queue"} {
		w.eventually(node+" has joined", func() (bool, string) {
			out, code := w.runDrm("uncordon", node)
			return code == 0, out
		})
	}
	const heading = "(?s:.*)would also stop these:\n"
	// No node is named c, and c-queue has the boot id of a.
	w.startScript("drm drain a").expectExit(0, "a is drained.*", heading+" +node/a-queue: .* drm drain a-queue\n +node/c-queue: .*")
	w.startScript("drm drain c").expectExit(0, "c is drained.*", heading+" +node/c-queue: .*")
	w.expectDrm(0, "c-queue is drained", "drain", "c-queue")
	w.startScript("drm drain c").expectExit(0, "c is drained.*", "(c: .*\n?)*")
	w.must(syscall.Kill(-workers.Process.Pid, syscall.SIGTERM))
	workers.drainOutput()
}
