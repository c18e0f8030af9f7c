//go:build linux && e2e

package integration

import (
	"os"
	"sync"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

const execLostLine = `drm: lost the lock job.*: .+`

// startTree starts a holder whose probe is a grandchild, which the parent-death signal does not reach.
func (w execWorld) startTree(flags, steps string) (holder *execScript, worker *os.Process) {
	w.t.Helper()
	holder = w.startExec(flags + ` -- sh -c 'echo worker $PPID; probe ` + steps + ` ready hang & wait'`)
	worker = holder.expectProcess("worker")
	holder.expectProcess("ready")
	return holder, worker
}

func (w execWorld) deleteLock() {
	w.t.Helper()
	_, err := w.Client.Delete(w.ctx, w.Prefix+"turns/job/", clientv3.WithPrefix())
	w.must(err)
}

// A command that loses its lock gets SIGTERM, and then SIGKILL without the grace period. It must end within the stop
// budget, which no test may stretch, so this test is not parallel.
func TestExecLosesDeletedLock(t *testing.T) {
	long.SkipUnlessLong(t)
	w := newExecWorld(t)
	for name, c := range map[string]struct {
		command, stdout      string
		exitsOnTERM, inGrace bool
	}{
		"command exits with 0": {command: `sh -c 'trap "echo done; exit 0" TERM; echo ready $$; read line'`, stdout: "done", exitsOnTERM: true},
		"command ignores TERM": {command: "probe ready hang", stdout: "(terminated)?"},
		"during grace":         {command: "probe ready hang", stdout: "(terminated)?", inGrace: true},
	} {
		w.runCase(name, func(w execWorld) {
			if c.exitsOnTERM {
				w.stretchLimit(timeouts.ShortGrace)
			}
			holder := w.startExec("-- " + c.command)
			holder.expectProcess("ready")
			if c.inGrace {
				holder.sendSignal(syscall.SIGTERM)
				holder.expect("terminated")
			}
			w.deleteLock()
			holder.expectExit(70, c.stdout, execLostLine)
		})
	}
}

// The surviving process ends even a daemon, and releases the lock without waiting for the TTL or the grace period.
func TestExecWithOneProcessKilled(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	w.runCase("supervisor", func(w execWorld) {
		holder, _ := w.startTree("", "setsid")
		waiter := w.startWaiter()
		w.must(syscall.Kill(-holder.Process.Pid, syscall.SIGKILL)) // the whole group, like timeout -s KILL
		waiter.expectTurn()
		holder.expectExit(137, "(terminated)?", `drm: stopped a daemon .*"probe".*`)
	})
	w.runCase("worker", func(w execWorld) {
		holder, worker := w.startTree("", "setsid")
		waiter := w.startWaiter()
		w.must(worker.Kill())
		waiter.expectTurn()
		holder.expectExit(137, "", "drm: .*killed.*")
	})
}

func TestExecWithBothProcessesKilled(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	holder, worker := w.startTree("", "")
	holder.sendSignal(syscall.SIGSTOP) // so that only the kernel can end the command
	w.awaitSuspension(holder.Process)
	w.must(worker.Kill())
	holder.sendSignal(syscall.SIGKILL)
	holder.expectExit(137, "", "")
	w.awaitContenders(1) // the command is gone while its lease still runs
}

// Each case waits for a TTL, so all run concurrently, regardless of -parallel.
func TestExecBeyondTheTTL(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	var cases sync.WaitGroup
	for name, test := range map[string]func(execWorld){
		"long once-in run":     testExecRunOutlastsThePeriod,
		"long grace":           testExecLongGrace,
		"supervisor frozen":    testExecSupervisorFrozen,
		"worker frozen":        testExecWorkerFrozen,
		"both frozen":          testExecBothFrozen,
		"cut off":              func(w execWorld) { testExecCutOff(w, false) },
		"cut off during grace": func(w execWorld) { testExecCutOff(w, true) },
	} {
		cases.Go(func() { w.runCase(name, test) })
	}
	cases.Wait()
}

// awaitTTL returns when etcd has expired a lease that is granted now.
func (w execWorld) awaitTTL() {
	w.t.Helper()
	lease, err := w.Client.Grant(w.ctx, int64(ttl.Seconds())+1)
	w.must(err)
	_, err = w.Client.Put(w.ctx, w.Prefix+"timer", "", clientv3.WithLease(lease.ID))
	w.must(err)
	w.awaitDeleted("timer")
}

func testExecLongGrace(w execWorld) {
	holder, waiter := w.startHolder("--ttl "+ttl.String()), w.startWaiter()
	holder.sendSignal(syscall.SIGTERM)
	holder.expect("terminated")
	w.awaitTTL()
	holder.finishCommand()
	waiter.expectTurn()
}

// The worker renews the lease, so the command keeps running.
func testExecSupervisorFrozen(w execWorld) {
	holder, waiter := w.startHolder("--ttl "+ttl.String()), w.startWaiter()
	holder.sendSignal(syscall.SIGSTOP)
	w.awaitTTL()
	holder.sendSignal(syscall.SIGCONT)
	holder.finishCommand()
	waiter.expectTurn()
}

func testExecWorkerFrozen(w execWorld) {
	holder, worker := w.startTree("--ttl "+ttl.String(), "setsid")
	waiter := w.startWaiter()
	w.must(worker.Signal(syscall.SIGSTOP))
	waiter.expectTurn()
	holder.expectExit(70, "", execLostLine)
}

func testExecBothFrozen(w execWorld) {
	holder, worker := w.startTree("--ttl "+ttl.String(), "")
	waiter := w.startWaiter()
	holder.sendSignal(syscall.SIGSTOP)
	w.must(worker.Signal(syscall.SIGSTOP))
	waiter.expectTurn()
	holder.sendSignal(syscall.SIGCONT)
	holder.expectExit(70, "", execLostLine)
}

func testExecCutOff(w execWorld, inGrace bool) {
	proxy := etcdtest.StartProxy(w.t, w.Client.Endpoints())
	holder, _ := w.startTree("--ttl "+ttl.String()+" --endpoints "+proxy.Endpoint, "")
	waiter := w.startWaiter()
	if inGrace {
		holder.sendSignal(syscall.SIGTERM)
		holder.expect("terminated")
	}
	proxy.Stop()
	waiter.expectTurn()
	holder.expectExit(70, "(terminated)?", execProxyLine+"\n"+execLostLine)
}

const execProxyLine = `drm: \S+ is etcd's grpc-proxy, .*`

// drm exec prints the warnings of lease.Store.CheckServer, although it has no log, and still runs the command.
func TestExecWarnsOfItsEtcd(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	proxy := etcdtest.Proxy(t, w.Client.Endpoints())
	for _, flags := range []string{"", "--once-in 1h"} {
		w.startExec(flags+" --endpoints "+proxy+" -- echo ran").expectExit(0, "ran", execProxyLine)
	}
}
