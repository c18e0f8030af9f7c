//go:build linux && e2e

package integration

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

func TestWorkPlannedStop(t *testing.T) {
	t.Parallel()
	w := newWorkWorld(t)
	n := w.startNode("n1")
	w.runScript("slow", `trap 'record term; await finish; save {}; exit' TERM; record "input $(cat)"; idle`)
	w.runScript("parent", `(trap 'record term; await finish; record finished; exit' TERM; idle) & wait`)
	w.runScript("suspended", `trap 'record term; exit' TERM
		(until [[ $(</proc/$$/stat) == *') T '* ]]; do sleep 0.1; done; record ready) & kill -STOP $$; await never`)
	w.startNode("n2")
	n.Supervisor.Signal(syscall.SIGTERM)
	w.awaitEvent("suspended", "n2", "ready") // does not wait for the others
	w.awaitRow("slow", "stopping")
	w.awaitRow("parent", "stopping")
	w.writeFile("finish", "")
	w.expectNodeExit(n, 0)
	if input := w.awaitEvent("slow", "n2", "input").text; !strings.HasSuffix(input, `"saved":{}}`) {
		t.Errorf("the cursor that was saved during the grace period is lost: %s", input)
	}
	for _, id := range []string{"slow", "parent", "suspended"} {
		w.awaitEvent(id, "n2", "ready")
		w.checkCount(id, "term", 1)
	}
	w.checkCount("parent", "finished", 1)
}

// A shutdown sends SIGTERM to every process, and the command may exit with 0 before drm gets its signal.
func TestWorkShutdownIsNotDone(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	w.stretchLimit(timeouts.SignalMerge)
	n := w.startNode("n1")
	w.runScript("a", `record ready; await shutdown-$node`)
	w.writeFile("shutdown-n1", "")
	w.awaitNoProcesses("a")
	n.Worker.Signal(syscall.SIGTERM)
	n.Supervisor.Signal(syscall.SIGTERM)
	w.awaitProcessExit(n.Supervisor)
	if done := strings.Contains(n.Log(), "reason=done"); done || n.ExitCode() != 0 {
		t.Fatalf("the resource is done: %t, and the exit code is %d; want false and 0", done, n.ExitCode())
	}
	w.startNode("n2")
	w.awaitEvent("a", "n2", "ready")
}

func TestWorkKillsAfterGrace(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t, "--grace=1s")
	w.startNode("n1")
	w.runScript("a", workStubborn)
	w.addScript("forks", `trap '' TERM; set -m; await never & exit 0`)
	began := time.Now()
	w.removeResource("a")
	if elapsed := time.Since(began); elapsed < time.Second {
		t.Errorf("the command was killed after %v, within its grace period", elapsed)
	}
	if row := w.awaitRow("forks", "quarantined"); !strings.Contains(row, `"bash" (pid `) {
		t.Errorf("want the name of the process that was stopped:\n%s", row)
	}
	if w.hasProcesses("forks") {
		t.Error("the run has ended, but a child of its command lives")
	}
}

func TestWorkLetsDescendantsFinish(t *testing.T) {
	t.Parallel()
	servertest.FindProgram(t, "setsid", "util-linux")
	w := newWorkWorld(t)
	w.startNode("n1")
	w.runScript("child", `(record ready; await finish; save '{"n":1}') & exit 0`)
	w.runScript("setsid", `export node id; export -f record await; exec setsid bash -c 'record ready; await finish; exit 78'`)
	w.awaitRow("child", "stopping")
	w.writeFile("finish", "")
	w.awaitRow("child", "done")
	w.awaitCursor("child", `{"n":1}`)
	w.awaitRow("setsid", "exit code 78")
}

func TestWorkOrphans(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	servertest.FindProgram(t, "setsid", "util-linux")
	w := newWorkWorld(t)
	w.startNode("n1")
	const daemon = `export node id; export -f record await idle
		(%s setsid bash -c 'trap "record term; exit" TERM; idle' &); record orphaned; await never`
	for id, prefix := range map[string]string{"named": "", "anonymous": "env -u DRM_RESOURCE"} {
		w.runScript(id, fmt.Sprintf(daemon, prefix))
		w.awaitEvent(id, "n1", "orphaned")
	}
	w.runScript("other", "idle")
	w.removeResource("other")
	w.checkCount("anonymous", "term", 1) // it might have belonged to the other command
	w.checkCount("named", "term", 0)
	w.removeResource("named")
	w.checkCount("named", "term", 1)
}

// The survivor of drm's two processes ends the command, including a child outside its group, and releases the claim.
func TestWorkOneProcessKilled(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	first := w.startNode("n1")
	w.runScript("a", `trap '' TERM; await never & set -m; idle & wait`)
	second := w.startNode("n2")
	first.Worker.Kill()
	w.awaitEvent("a", "n2", "ready")
	w.startNode("n3")
	second.Supervisor.Kill()
	w.awaitEvent("a", "n3", "ready")
}

func TestWorkBothProcessesKilled(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorkWorld(t)
	n := w.startNode("n1")
	w.runScript("a", workStubborn)
	w.runScript("b", workStubborn) // must not keep the first command's kill pipe open
	n.KillBoth()
	w.awaitNoProcesses("a")
	w.awaitNoProcesses("b")
}

// A lost claim kills its command without the grace period, and the node survives. The command must end within the stop
// budget, which no test may stretch, so this test is not parallel.
func TestWorkLostClaimCutsGrace(t *testing.T) {
	long.SkipUnlessLong(t)
	w := newWorkWorld(t)
	n := w.startNode("n1")
	w.startStubbornPair()
	w.revokeClaims()
	w.awaitNoProcesses("running")
	w.awaitNoProcesses("stopping")
	if code, err := n.Leave(w.ctx); err != nil || code != 0 {
		t.Errorf("the node exited with code %d, %v; want 0", code, err)
	}
}

// A command whose claim is lost gets SIGTERM before SIGKILL. It has only the stop budget, so this test is not parallel.
func TestWorkLostClaimSendsSIGTERM(t *testing.T) {
	long.SkipUnlessLong(t)
	w := newWorkWorld(t)
	w.stretchLimit(timeouts.ShortGrace)
	w.startNode("n1")
	w.runScript("a", `trap 'record term; exit' TERM; idle`)
	w.revokeClaims()
	w.awaitNoProcesses("a")
	w.checkCount("a", "term", 1)
}

// revokeClaims revokes the lease of every claim. It cordons n1 first, so that nothing starts again.
func (w *workWorld) revokeClaims() {
	w.t.Helper()
	w.expectDrm(0, "", "cordon", "n1")
	claims, err := w.Claims(w.ctx)
	w.must(err)
	for _, claim := range claims {
		_, _ = w.Client.Revoke(w.ctx, clientv3.LeaseID(claim.Lease)) // the claims may share a lease
	}
}

// startStubbornPair starts the resources "running" and "stopping" on n1. The latter is in its grace period.
func (w *workWorld) startStubbornPair() {
	w.t.Helper()
	w.runScript("running", workStubborn)
	w.runScript("stopping", workStubborn)
	w.putSpec("stopping", `{"version":2}`)
	w.awaitEvent("stopping", "n1", "term")
}

// Each scenario waits for about a TTL, so all run at once regardless of -parallel.
func TestWorkDeadlines(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	var scenarios sync.WaitGroup
	defer scenarios.Wait()
	for name, test := range map[string]func(*workWorld, *fleet.Node){
		"frozen": testWorkFrozen, "cut off": testWorkCutOff, "long grace": testWorkLongGrace,
	} {
		scenarios.Go(func() {
			t.Run(name, func(t *testing.T) {
				w := newWorkWorld(t)
				test(w, w.startNode("n1", "--ttl="+ttl.String(), "--drain-timeout=1s"))
			})
		})
	}
}

func testWorkFrozen(w *workWorld, n *fleet.Node) {
	w.startStubbornPair()
	w.startNode("n2")
	w.must(n.Freeze(w.ctx))
	w.awaitEvent("running", "n2", "ready")
	w.awaitEvent("stopping", "n2", "ready")
}

func testWorkCutOff(w *workWorld, _ *fleet.Node) {
	w.startStubbornPair()
	w.etcd.Stop()
	w.awaitNoProcesses("running")
	w.awaitNoProcesses("stopping")
	w.etcd.Start(w.t)
	w.startNode("n2") // on a busy machine, n1 may have been killed at its deadline
	w.awaitCount("running", "ready", 2)
	w.awaitCount("stopping", "ready", 2)
}

// The stop outlasts --drain-timeout, the TTL, and the time after which a handler is reported as stuck.
func testWorkLongGrace(w *workWorld, n *fleet.Node) {
	w.runScript("a", `trap 'record term; await finish; record finished; exit' TERM; idle`)
	w.startNode("n2")
	n.Supervisor.Signal(syscall.SIGTERM)
	w.awaitEvent("a", "n1", "term")
	w.sleepUntil(time.Now(), ttl)
	w.checkCount("a", "start", 1)
	w.writeFile("finish", "")
	w.expectNodeExit(n, 0)
	w.checkCount("a", "finished", 1)
	w.awaitEvent("a", "n2", "ready")
	if strings.Contains(n.Log(), string(cluster.Stuck)) {
		w.t.Error("a command in its grace period was reported as stuck")
	}
}
