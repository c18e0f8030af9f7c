//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// job is a wrapper and its command, in a session of their own. The command is a shell with one child. Only these two
// hold the write end of a FIFO, so end of file means that nothing of the command is left.
type job struct {
	cmd   *exec.Cmd
	log   string
	fifo  int // the read end, non-blocking
	shell int // the command's pid, once pollStarted has returned true
}

// startJob starts a wrapper and does not wait for its command. The caller must call close.
func (s *stage) startJob(ctx context.Context, w wrapper, endpoint, lock, trap string) (*job, error) {
	log, err := os.CreateTemp(s.Dir, lock+"-")
	if err != nil {
		return nil, fmt.Errorf("create log: %w", err)
	}
	defer log.Close()
	path := log.Name() + ".fifo"
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, fmt.Errorf("create FIFO: %w", err)
	}
	fifo, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open FIFO: %w", err)
	}
	script := fmt.Sprintf(`exec 9>"$0"; printf $$ >&9; trap %s; sleep %.0f & wait`, trap, (within + 5*s.b.ttl).Seconds())
	cmd := w.newCommand(ctx, endpoint, lock, "sh", "-c", script, path)
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		_ = unix.Close(fifo)
		return nil, fmt.Errorf("start %s: %w", w.title, err)
	}
	return &job{cmd: cmd, log: log.Name(), fifo: fifo}, nil
}

// close kills the session. The wrapper is reaped last, so that the session's id cannot be reused earlier.
func (j *job) close() {
	signalAll(j.listProcesses(), syscall.SIGSTOP)
	signalAll(j.listProcesses(), syscall.SIGKILL)
	_ = j.cmd.Wait()
	_ = unix.Close(j.fifo)
}

// pollStarted reports whether the command has started.
func (j *job) pollStarted() bool {
	var text [16]byte
	if n, _ := unix.Read(j.fifo, text[:]); n > 0 {
		j.shell, _ = strconv.Atoi(string(text[:n]))
	}
	return j.shell != 0
}

// pollEnded reports whether a started command and its children have all ended.
func (j *job) pollEnded() bool {
	n, err := unix.Read(j.fifo, make([]byte, 1))
	return n == 0 && err == nil
}

// checkWrapper returns an error if the wrapper has exited.
func (j *job) checkWrapper() error {
	var info unix.Siginfo
	if err := unix.Waitid(unix.P_PID, j.cmd.Process.Pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil); err != nil {
		return fmt.Errorf("check wrapper: %w", err)
	}
	if info.Signo == 0 {
		return nil
	}
	text, _ := os.ReadFile(j.log)
	return fmt.Errorf("the wrapper exited unexpectedly\n%s", text)
}

// listProcesses returns the pids of the session. The leader comes last: its death makes the kernel continue the stopped
// process groups that it orphans.
func (j *job) listProcesses() (pids []int) {
	leader := j.cmd.Process.Pid
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && pid != leader {
			if session, _ := unix.Getsid(pid); session == leader {
				pids = append(pids, pid)
			}
		}
	}
	return append(pids, leader)
}

// listWrapperProcesses returns the pids of the session that run the wrapper's program.
func (j *job) listWrapperProcesses() []int {
	program, _ := os.Stat(j.cmd.Path)
	return slices.DeleteFunc(j.listProcesses(), func(pid int) bool {
		running, _ := os.Stat(fmt.Sprintf("/proc/%d/exe", pid))
		return !os.SameFile(program, running)
	})
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // the process may have ended
	}
}
