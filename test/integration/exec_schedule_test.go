//go:build linux && e2e

package integration

import (
	"encoding/json"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

const (
	execOnceMark    = "schedules-once/job"
	execSuccessLine = ".*INFO.*a scheduled run succeeded.*"
)

// readGrantedTTL returns the TTL of the lease of the first key that begins with path.
func (w execWorld) readGrantedTTL(path string) time.Duration {
	w.t.Helper()
	keys, err := w.Client.Get(w.ctx, w.Prefix+path, clientv3.WithPrefix())
	if err != nil || keys.Count == 0 {
		w.t.Fatalf("no key at %s: %v", path, err)
	}
	lease, err := w.Client.TimeToLive(w.ctx, clientv3.LeaseID(keys.Kvs[0].Lease))
	w.must(err)
	return time.Duration(lease.GrantedTTL) * time.Second
}

// readSchedule returns the report of the schedule "job".
func (w execWorld) readSchedule() (s control.Schedule) {
	w.t.Helper()
	out, _ := w.runDrm("describe", "schedule/job", "-o", "json", "--prefix", w.Prefix)
	if err := json.Unmarshal([]byte(out), &s); err != nil {
		w.t.Fatalf("drm describe: %v\n%s", err, out)
	}
	return s
}

func TestExecOnceIn(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	w.runCase("concurrent callers", func(w execWorld) {
		w.startScript(`call() { drm exec job --once-in 2h --node web -- echo ran || echo code $?; }
			call & call & call & call & wait; call`).expectExit(0, "ran", "")
		if got := w.readGrantedTTL(execOnceMark); got != 2*time.Hour {
			w.t.Errorf("the mark lasts %v, want 2h", got)
		}
		w.awaitListing(`job +once in 2h.* web +succeeded`)
		w.startExec("--once-in 2h --skip-exit-code 99 -- echo ran").expectExit(99, "", "")
		if malformed := w.clusterInfo(w.start("n1")).Malformed; len(malformed) > 0 {
			w.t.Errorf("a node reports malformed keys: %v", malformed)
		}
	})
	w.runCase("failed run", func(w execWorld) {
		w.startExec("--once-in 1h -- ./missing").expectExit(127, "", "drm: .*") // leaves the run to another machine
		w.awaitListing(`troubled .* was missed: run ./missing: no such file`)
		w.startExec("--once-in 1d --wait 1d -- false").expectExit(1, "", "")
		w.startExec("--once-in 1h -- echo ran").expectExit(0, "", "")
		w.awaitListing(`job +once in 24h.* troubled .* failed: exit code 1`)
		w.startScript(`drm trigger schedule/job && drm exec job --once-in 1d -- echo ran && drm describe schedule/job`).expectExit(0,
			`(?s).*run its crontab line now\nran\n.*Phase: +scheduled.*Last failure: [^\n]*exit code 1.*`, "")
		if runs := w.readSchedule().Runs; len(runs) != 2 {
			w.t.Errorf("the runs are %+v, want the failure and its repetition", runs)
		}
	})
	w.runCase("resource of the same name", func(w execWorld) {
		w.startExec("--once-in 1h -- true").expectExit(0, "", "")
		w.must(w.Put(w.ctx, "resources/schedule/other", "{}"))
		w.startScript("drm pause schedule/job schedule/other").expectExit(0, "schedule/job is paused\nschedule/other is paused", "")
		w.must(w.Put(w.ctx, "resources/schedule/job", `{"paused": true}`))
		w.startScript("drm resume schedule/job").expectExit(1, ".*", "drm: .*the scheduled job is unchanged.* write schedules/job")
		w.startScript("drm resume schedules/job").expectExit(0, "schedules/job is resumed", "")
		w.startScript("drm pause schedule/job").expectExit(1, ".*", "drm: .*the scheduled job is unchanged.*")
		w.startScript("drm remove schedule/job").expectExit(0, "schedule/job is removed", ".* write schedules/job")
	})
	w.runCase("paused and removed", func(w execWorld) {
		w.startExec("--once-in 1h --skip-exit-code 99 -- echo ran").expectExit(0, "ran", "")
		w.must(w.Delete(w.ctx, execOnceMark))
		w.startScript(`drm pause schedule/job; drm exec job --once-in 1h --skip-exit-code 99 -- echo ran; echo code $?
			drm remove schedule/job; drm exec job --once-in 1h -- echo ran`).expectExit(0, ".* is paused\ncode 99\n.* is removed\nran", "")
	})
}

func TestExecOnceInSharesItsPeriodWithTheLastRelease(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w, released := newExecWorld(t), buildLastRelease(t)
	w.startScript(`old() { `+released+` exec job --once-in 1h -- echo old; }; new() { drm exec job --once-in 1h -- echo new; }
		again() { drm trigger schedule/job >/dev/null; }
		old; new; again; new; old; again; old; new`).expectExit(0, "old\nnew\nold", "")
	w.must(w.Delete(w.ctx, execOnceMark))
	w.startExec("--once-in 1h -- echo new").expectExit(0, "new", "")
}

// The exit code is the command's, although the result can't be recorded.
func TestExecOnceInEndsDuringAnOutage(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Start(t)
	w := newExecWorldOn(t, etcd.Endpoints())
	holder := w.startHolder("--once-in 1h --ttl 20s")
	etcd.Stop()
	holder.finishCommand()
}

func testExecRunOutlastsThePeriod(w execWorld) {
	holder := w.startHolder("--node first --once-in " + ttl.String())
	w.awaitDeleted(execOnceMark)
	w.startExec("--once-in "+ttl.String()+" -- echo ran").expectExit(75, "", "drm: not started.* first")
	if s := w.readSchedule(); len(s.Runs) != 2 || s.Runs[0].Result != control.RunSkipped || s.Runs[1].Result != control.RunRunning {
		w.t.Errorf("the runs are %+v, want one that is skipped because the other is running", s.Runs)
	}
	w.awaitListing("troubled .* is still going on first")
	w.startScript("drm remove schedule/job").expectExit(1, "", "drm: .*it is running on first.*")
	w.startExec("--once-in 1h -- echo ran").expectExit(0, "", "")
	w.awaitDeleted(execOnceMark)
	waiter := w.startExec("--once-in " + ttl.String() + " --wait 1h -- probe ready")
	w.awaitContenders(2)
	holder.finishCommand()
	waiter.expectTurn()
}

func TestExecCronRunsEachTimeOnce(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	machines := w.startScript(`for zone in UTC Asia/Kathmandu America/Lima; do
			TZ=$zone drm exec job --cron '@every 1s' -- sh -c 'probe; drm version >/dev/null && echo due $DRM_SCHEDULED' &
		done; wait`)
	var previous time.Time
	for range 4 {
		due, err := time.Parse("2006-01-02T15:04:05Z", machines.expect("due"))
		w.must(err)
		if !due.After(previous) || due.After(time.Now()) {
			t.Errorf("%v ran at %v, after %v", due, time.Now(), previous)
		}
		previous = due
	}
	w.must(syscall.Kill(-machines.Process.Pid, syscall.SIGTERM))
	machines.drainOutput()
}

// execRareCron is due every 10,000 days from 1970: last at execRareDue, and next in 2052.
const (
	execRareCron = "--node web --cron '@every 240000h' "
	execRareDue  = "2024-10-04T00:00:00Z"
)

// recordDueRun stores a record after which execRareCron was due once.
func (w execWorld) recordDueRun() {
	w.t.Helper()
	w.must(w.Put(w.ctx, "schedules/job", `{"due":"2000-01-01T00:00:00Z"}`))
}

func TestExecCronObeysTheRecord(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	const old = `{"due":"1990-01-01T00:00:00Z"}`
	for name, c := range map[string]struct{ record, flags, listing, stdout, stderr string }{
		"first start":   {listing: `job +@every 240000h`},
		"one time due":  {`{"due":"2000-01-01T00:00:00Z"}`, "--wait 240000h", execRareDue + " +web +succeeded", execRareDue, execSuccessLine},
		"two times due": {old, "", execRareDue + " +web +succeeded", execRareDue, `.* missed=1 .*\n` + execSuccessLine},
		"too late":      {old, "--wait 10m", execRareDue + " was skipped", "", `(?s).*too late.*`},
		"record ahead":  {`{"due":"2999-01-01T00:00:00Z"}`, "", `ahead.*schedules/job`, "", `.*ahead.*delete.*schedules/job.*`},
		"other expression": {
			`{"due":"2000-01-01T00:00:00Z","expression":"@yearly"}`, "", `job +@every 240000h .*no run yet.* was missed`, "", `.*expression has changed.*`,
		},
	} {
		w.runCase(name, func(w execWorld) {
			if c.record != "" {
				w.must(w.Put(w.ctx, "schedules/job", c.record))
			}
			machine := w.startExec(execRareCron + c.flags + " -- printenv DRM_SCHEDULED")
			machine.awaitStderr(c.stderr)
			w.awaitListing(c.listing)
			w.awaitContenders(0)
			machine.sendSignal(syscall.SIGTERM)
			machine.expectExit(0, c.stdout, c.stderr)
		})
	}
}

func TestExecCronAfterABadRun(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	w.runCase("failed", func(w execWorld) {
		machine := w.startExec(`--cron '@every 1s' -- sh -c 'echo due $DRM_SCHEDULED; exit 3'`)
		if first, second := machine.expect("due"), machine.expect("due"); second <= first {
			w.t.Errorf("%s ran after %s", second, first)
		}
		machine.sendSignal(syscall.SIGINT)
		machine.expectExit(0, `(due .*\n?)*`, `(?s).*run failed.*exit code 3.*`)
	})
	w.runCase("failure is recorded", func(w execWorld) {
		w.recordDueRun()
		machine := w.startExec(execRareCron + "-- false")
		w.awaitListing("web +failed: exit code 1")
		machine.sendSignal(syscall.SIGTERM)
		machine.expectExit(0, "", ".*run failed.*")
	})
	w.runCase("cut off", func(w execWorld) {
		w.recordDueRun()
		machine := w.startExec(execRareCron + "--grace 0 -- sh -c 'tail -f /dev/null &'")
		w.awaitListing("web +failed: stopped a process that outlived the command")
		if code := w.readSchedule().Runs[0].ExitCode; code == nil || *code != 0 {
			w.t.Errorf("the recorded exit code is %v, want the command's own, 0", code)
		}
		machine.sendSignal(syscall.SIGTERM)
		machine.expectExit(0, "", "(?s).*outlived the command.*")
	})
	w.runCase("stopped", func(w execWorld) {
		w.recordDueRun()
		machine := w.startHolder(execRareCron)
		w.awaitListing(execRareDue + " +web +running")
		machine.sendSignal(syscall.SIGTERM)
		machine.expect("terminated")
		machine.sendInput("end\n") // the command exits with 0, as many do after SIGTERM
		machine.expectExit(0, "read end", "(?s).*was interrupted.*"+execRareDue[:10]+".*")
		w.awaitListing("web +interrupted: stopped by the shutdown")
	})
	w.runCase("crashed", func(w execWorld) {
		w.recordDueRun()
		machine, worker := w.startTree(execRareCron, "")
		w.must(worker.Kill())
		machine.expectExit(137, "", "drm: .*killed.*")
		next := w.startExec(execRareCron + "-- echo repeated")
		next.awaitStderr("interrupted")
		w.awaitContenders(0)
		next.sendSignal(syscall.SIGTERM)
		next.expectExit(0, "", ".*not repeated.*")
	})
}

func TestExecCronLeavesRunsToAMachineWithTheScript(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	install := func(node string) { w.must(os.Symlink("/bin/echo", filepath.Join(w.Dir, node))) }
	start := func(node string) *execScript {
		install(node)
		machine := w.startExec(execRareCron + "--node " + node + " -- ./" + node + " ran")
		w.awaitListing(node)
		w.must(os.Remove(filepath.Join(w.Dir, node)))
		return machine
	}
	broken, cordoned := start("broken"), start("cordoned")
	w.expectDrm(0, "", "cordon", "cordoned")
	w.expectDrm(0, "", "trigger", "schedule/job")
	w.awaitListing("troubled .* no process can run the job; on broken: run ./broken: no such file")
	install("cordoned")
	w.awaitListing("scheduled .* cordoned +succeeded")
	w.expectDrm(0, "broken (run ./broken: no such file or directory), cordoned\n", "describe", "schedule/job")
	broken.sendSignal(syscall.SIGTERM)
	broken.expectExit(0, "", ".*leaves it to the others.*no such file.*")
	cordoned.sendSignal(syscall.SIGTERM)
	cordoned.expectExit(0, "ran", "(?s).*can run the job again.*")
}

func TestExecCronFinishesItsRun(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	const stopped = "(?s).*once the scheduled run has ended.*was interrupted.*"
	shutDown := func(w execWorld, timeout string) *execScript {
		w.recordDueRun()
		machine := w.startHolder(execRareCron + "--finish-timeout " + timeout)
		machine.sendSignal(syscall.SIGTERM)
		machine.awaitStderr("once the scheduled run has ended")
		return machine
	}
	w.runCase("in time", func(w execWorld) {
		machine := shutDown(w, "1h")
		machine.sendInput("end\n")
		machine.expectExit(0, "read end", ".*once the scheduled run has ended.*\n"+execSuccessLine)
		w.awaitListing("web +succeeded")
	})
	w.runCase("too late", func(w execWorld) {
		machine := shutDown(w, "1ms")
		machine.expect("terminated")
		machine.sendInput("end\n")
		machine.expectExit(0, "read end", stopped)
	})
	w.runCase("lock lost", func(w execWorld) {
		machine := shutDown(w, "1h")
		_, err := w.Client.Delete(w.ctx, w.Prefix+"turns/job/", clientv3.WithPrefix())
		w.must(err)
		machine.expectExit(0, "(terminated)?", stopped)
		w.awaitListing("web +interrupted: stopped: lost the lock")
	})
}

func TestExecScheduledRunsDefaultToALongerTTL(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	for _, flags := range []string{"--once-in 1h ", execRareCron} {
		w.recordDueRun()
		holder := w.startScript("unset DRM_TTL; exec drm exec job " + flags + "-- probe ready read")
		holder.expectProcess("ready")
		if got := w.readGrantedTTL("turns/job/"); got != 30*time.Second {
			t.Errorf("%s: the TTL is %v, want 30s", flags, got)
		}
		holder.sendSignal(syscall.SIGTERM)
		holder.expect("terminated")
		holder.sendInput("end\n")
		holder.expectExit(0, "read end", "(?s).*")
	}
}
