//go:build linux && e2e

package integration

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

const (
	execCtrlC = "\x03"
	execCtrlZ = "\x1a"
)

// startOnTerminal starts a bash script whose standard input and output are its controlling terminal. The test reads
// descriptor 3. With "set -m" the script has job control, like an interactive shell.
func (w execWorld) startOnTerminal(script string) *execScript {
	w.t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		w.t.Skip(err)
	}
	master, slave := openTerminal(w.t)
	cmd := exec.Command("bash", "-c", "exec 3>&1 >&0; "+script)
	cmd.Stdin, cmd.SysProcAttr = slave, &syscall.SysProcAttr{Setsid: true, Setctty: true}
	return w.startShell(cmd, master)
}

// The script has no job control, so only drm can give the foreground back.
func TestExecLendsTheForeground(t *testing.T) {
	t.Parallel()
	w := newExecWorld(t)
	const command = `drm exec job -- sh -c 'probe foreground read foreground </dev/tty >&3'`
	const onDemand = "foreground false\nread typed\nforeground true\n"
	for name, c := range map[string]struct{ script, stdout, stderr string }{
		"at start":      {command, "foreground true\nread typed\nforeground true\n", ""},
		"piped input":   {": | " + command, onDemand, ""},
		"piped output":  {command + " | cat", onDemand, ""},
		"failed start":  {"echo text >script; chmod +x script; drm exec job -- ./script", "", "drm: run.*"},
		"worker killed": {`drm exec job -- sh -c 'kill -KILL $PPID; exec probe hang'`, "", "drm: .*killed.*"},
	} {
		w.runCase(name, func(w execWorld) {
			shell := w.startOnTerminal(c.script + "; probe foreground >&3")
			shell.sendInput("typed\n")
			shell.expectExit(0, c.stdout+"foreground true", c.stderr)
		})
	}
}

func TestExecHandlesTerminalKeys(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	for name, redirection := range map[string]string{"command in the foreground": "", "drm in the foreground": " >/dev/null"} {
		w.runCase(name, func(w execWorld) {
			holder := w.startOnTerminal(`exec drm exec job -- sh -c 'exec probe ready hang >&3'` + redirection)
			probe := holder.expectProcess("ready")
			holder.sendInput(execCtrlZ)
			holder.awaitStderr("suspended")
			for range 3 {
				holder.sendInput(execCtrlC)
				holder.expect("interrupt")
				holder.sendSignal(syscall.SIGWINCH) // arrives after a duplicate SIGINT
				holder.expect("window changed")
			}
			w.must(probe.Kill())
			holder.expectExit(137, "", "drm: .*can't be suspended, because.*")
		})
	}
}

func TestExecEndsOnCtrlC(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	for name, c := range map[string]struct {
		args           string
		code           int
		stdout, stderr string
	}{
		"command alone":      {`-- sh -c 'exec cat >&3'`, 0, "code 130", ""},
		"calling script too": {`-- cat text fifo >&3`, 130, "", ""},
		"schedule":           {execRareCron + `-- cat >&3`, 0, "code 0", "(?s).*run was interrupted.*"},
	} {
		w.runCase(name, func(w execWorld) {
			w.recordDueRun()
			shell := w.startOnTerminal("echo ready >text; mkfifo fifo; drm exec job " + c.args + "; echo code $? >&3")
			shell.sendInput("ready\n")
			shell.expect("ready")
			shell.sendInput(execCtrlC)
			shell.expectExit(c.code, c.stdout, c.stderr)
			w.awaitContenders(0)
		})
	}
}

func TestExecInTheBackgroundWaitsForTheTerminal(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	shell := w.startOnTerminal(`exec 4>&2 2>&0; set -m
		drm exec job -- sh -c 'exec probe ready foreground read >&3' 2>&4 &
		read line; echo "shell $line" >&3; fg`)
	shell.expectProcess("ready")
	shell.expect("foreground false")
	shell.awaitStderr("fg")
	shell.sendInput("first\nsecond\n")
	shell.expectExit(0, "shell first\nread second", "drm: .*waits for the terminal.*")
}
