//go:build linux && e2e

package integration

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestExecBehavesLikeTheCommand(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	for name, c := range map[string]struct {
		script         string
		code           int
		stdout, stderr string
	}{
		"silence":       {`drm exec job -- true`, 0, "", ""},
		"arguments":     {`drm exec job -- printf '<%s>' '' 'a b' '$PATH;*' -- --help`, 0, `<><a b><\$PATH;\*><--><--help>`, ""},
		"directory":     {`mkdir sub; cd sub; umask 027; drm exec job -- sh -c 'pwd -P; umask'`, 0, `/.*/sub\n0?027`, ""},
		"streams":       {`printf 'a\0\033b' | drm exec job -- sh -c 'cat; printf "\033c" >&2'`, 0, `a\x00\x1bb`, `\x1bc`},
		"unread input":  {`echo kept | { drm exec job -- true; cat; }`, 0, "kept", ""},
		"closed reader": {`{ drm exec job -- yes; echo $? >&2; } | head -n 1`, 0, "y", "141"},
		"descriptors":   {`echo a | drm exec job -- sh -c 'cat <&3 >&4; echo b >&9' 3<&0 4>&2 9>&1`, 0, "b", "a"},
		"no leaked descriptor": {
			`ls /proc/self/fd >want; drm exec job -- ls /proc/self/fd >got; diff want got`, 0, "", "",
		},
		"environment": {
			`export EMPTY= ODD='a= b' GOGC=77 DRM_EPOCH=stale; { env; drm exec job -- env; } | grep -v ^_= | sort | uniq -u`,
			0, `DRM_EPOCH=[1-9]\d*\nDRM_EPOCH=stale`, "",
		},
		"nested drm": {`drm exec job --node outer -- drm exec other -- drm get lock/job`, 0, `LOCK.*\njob +outer.*`, ""},
		"inherited child": { // like > >(tee log) in bash
			`mkfifo fifo; sort fifo & exec drm exec job -- echo kept >fifo`, 0, "kept", "",
		},
		"exit code":      {`drm exec job -- sh -c 'exit 42'`, 42, "", ""},
		"own code 70":    {`drm exec job -- sh -c 'exit 70'`, 70, "", ""},
		"killed":         {`exec drm exec job -- sh -c 'kill -KILL $$'`, 137, "", ""},
		"not in PATH":    {`drm exec job -- no-such-command`, 127, "", `drm: .*no-such-command.*not found.*`},
		"no such file":   {`drm exec job -- ./script`, 127, "", `drm: .*script.*no such file.*`},
		"not executable": {`: >script; drm exec job -- ./script`, 126, "", `drm: .*script.*permission denied`},
		"no interpreter": { // and the period of --once-in is left to another machine
			`echo '#! /no/python -u' >script; chmod +x script; drm exec job --once-in 1h -- ./script; echo $?; drm exec job --once-in 1h -- echo ran`,
			0, "127\nran", `drm: run ./script: interpreter "/no/python": no such file or directory`,
		},
		"CRLF":     {`printf '#!/bin/sh\r\n' >script; chmod +x script; drm exec job -- ./script`, 127, "", `drm: .*"/bin/sh\\r".*CRLF.*`},
		"no shell": {`echo 'echo ran' >script; chmod +x script; drm exec job -- ./script`, 126, "", `drm: .*script.*#!.*`},
	} {
		w.runCase(name, func(w execWorld) {
			w.startScript(c.script).expectExit(c.code, c.stdout, c.stderr)
			w.awaitContenders(0)
		})
	}
}

func TestExecRejectsBadUsage(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	for args, want := range map[string]string{
		"job echo":                                 "then --",
		"job ls -l":                                "then --",
		"job --":                                   "then the command",
		"-- echo ran":                              "one NAME",
		"a b -- echo ran":                          "one NAME",
		"a/b -- echo ran":                          "not allowed",
		"job --wait -1s -- echo ran":               "--wait",
		"job --grace -1s -- echo ran":              "--grace",
		"job --ttl 2h -- echo ran":                 "--ttl",
		"job --once-in 0 -- echo ran":              "--once-in",
		"job --once-in 1m --cron @daily -- true":   "not both",
		"job --cron '' -- echo ran":                "--cron",
		"job --cron '0 0 30 2 *' -- true":          "never",
		"job --cron 'CRON_TZ=Mars @daily' -- true": "Mars",
	} {
		if err := w.startScript("drm exec "+args).checkExit(2, "", "drm: .*"+want+"(?s:.*)"); err != nil {
			t.Errorf("drm exec %s: %v", args, err)
		}
	}
}

func TestExecRunsCallersInTurn(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	var callers []*execScript
	for i := range 3 {
		callers = append(callers, w.startExec("--node "+nodeID(i)+` -- sh -c 'echo epoch $DRM_EPOCH; exec probe ready read'`))
		w.awaitContenders(int64(i + 1))
	}
	w.awaitListing(`job +n1 .*n2.*n3`)
	w.startScript("drm exec other --wait 0 -- echo ran").expectExit(0, "ran", "")
	previous := 0
	for _, caller := range callers {
		epoch := caller.expectNumber("epoch")
		if epoch <= previous {
			t.Errorf("epoch %d follows %d", epoch, previous)
		}
		previous = epoch
		caller.expectProcess("ready")
		caller.finishCommand()
	}
}

func TestExecStopsWaiting(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	holder := w.startHolder("--node first --wait 1ms") // --wait does not limit the run
	for _, wait := range []time.Duration{0, time.Millisecond, 900 * time.Millisecond} {
		began := time.Now()
		w.startExec(fmt.Sprint("--wait ", wait, " -- echo ran")).expectExit(75, "", `drm: not started.* first\b.*`)
		if took := time.Since(began); took < wait {
			t.Errorf("--wait %v gave up after %v", wait, took)
		}
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGKILL} {
		w.awaitContenders(1)
		waiter := w.startWaiter()
		waiter.sendSignal(signal)
		waiter.expectExit(128+int(signal), "", "")
	}
	holder.finishCommand()
	w.awaitContenders(0)
}

func TestExecWithoutEtcd(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w, etcd := newExecWorld(t), etcdtest.Processes(t, 1).Members[0]
	etcd.Stop()
	args := "--endpoints " + etcd.Endpoint + " -- echo ran"
	patient := w.startExec(args)
	w.startExec("--wait-for-etcd 0 "+args).expectExit(69, "", "drm: etcd can't be reached.*")
	etcd.Cont()
	patient.expectExit(0, "ran", "")
}
