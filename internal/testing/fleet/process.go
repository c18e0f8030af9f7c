//go:build linux

package fleet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// Process is a running process, which need not be our child. It is addressed by a pidfd, so a signal never reaches a
// later process with the same pid.
type Process struct {
	PID   int
	ended chan struct{}

	mu    sync.Mutex
	pidfd int // -1 once the process has exited
}

// openProcess returns a handle to the process with the given pid.
func openProcess(pid int) (*Process, error) {
	handle, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return nil, fmt.Errorf("open process %d: %w", pid, err)
	}
	p := &Process{PID: pid, pidfd: handle, ended: make(chan struct{})}
	go p.wait() // returns when the process exits, at the latest in Fleet.Close
	return p, nil
}

func (p *Process) wait() {
	fds := []unix.PollFd{{Fd: int32(p.pidfd), Events: unix.POLLIN}}
	for {
		if _, err := unix.Poll(fds, -1); !errors.Is(err, unix.EINTR) {
			break
		}
	}
	p.mu.Lock()
	_ = unix.Close(p.pidfd)
	p.pidfd = -1
	p.mu.Unlock()
	close(p.ended)
}

// Ended returns a channel that is closed once the process has exited and the kernel has closed its files.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Running reports whether the process is still running. It queries the kernel, so it may return false before Ended is
// closed.
func (p *Process) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pidfd < 0 {
		return false
	}
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(p.pidfd), Events: unix.POLLIN}}, 0)
	return n == 0 || err != nil
}

// Signal sends a signal. It does nothing if the process has exited.
func (p *Process) Signal(s syscall.Signal) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pidfd >= 0 {
		_ = unix.PidfdSendSignal(p.pidfd, s, nil, 0) // fails only if the process has just exited
	}
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.ended
}

// Stop freezes the process with SIGSTOP, and waits until all its threads have stopped.
func (p *Process) Stop(ctx context.Context) error {
	p.Signal(syscall.SIGSTOP)
	// The kernel notifies only the parent.
	if !wait.Poll(ctx, func() bool { return p.isStopped() || times.IsClosed(p.ended) }) {
		return fmt.Errorf("stop process %d: %w", p.PID, ctx.Err())
	}
	if times.IsClosed(p.ended) {
		return fmt.Errorf("stop process %d: it has ended", p.PID)
	}
	return nil
}

// Cont resumes a frozen process.
func (p *Process) Cont() { p.Signal(syscall.SIGCONT) }

// isStopped reports whether every thread is in state T (stopped).
func (p *Process) isStopped() bool {
	dir := "/proc/" + strconv.Itoa(p.PID) + "/task/"
	threads, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	for _, thread := range threads {
		if state, _ := readStat(dir + thread.Name() + "/stat"); state != 'T' {
			return false
		}
	}
	return true
}

// RSS returns the resident memory of the process in bytes, or 0 if it has exited.
func (p *Process) RSS() int64 { return ReadMemory(p.PID, "VmRSS") }

// ReadMemory returns a field of /proc/PID/status in bytes, such as VmRSS, or VmHWM for the peak.
func ReadMemory(pid int, name string) int64 {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, name+":"); ok {
			kib, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			return kib << 10
		}
	}
	return 0
}

// CPUTime returns the CPU time that a process has used, or 0 if it has exited.
func CPUTime(pid int) time.Duration {
	var used unix.Timespec
	if unix.ClockGettime(int32(^pid<<3|2), &used) != nil { // the clock ID of clock_getcpuclockid(3)
		return 0
	}
	return time.Duration(used.Nano())
}

// Running returns the pids of the processes whose executable is at the path program.
func Running(program string) []int {
	return findProcesses(func(pid string) bool {
		path, err := os.Readlink("/proc/" + pid + "/exe")
		return err == nil && path == program
	})
}

// childrenOf returns the pids of a process's children, excluding zombies.
func childrenOf(parent int) []int {
	return findProcesses(func(pid string) bool {
		state, ppid := readStat("/proc/" + pid + "/stat")
		return ppid == parent && state != 'Z'
	})
}

func findProcesses(which func(pid string) bool) []int {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil
	}
	var pids []int
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && which(entry.Name()) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// readStat returns the state and the parent's pid from a stat file in /proc. The command name before these fields may
// contain spaces and parentheses.
func readStat(path string) (state byte, ppid int) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, 0
	}
	fields := bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
	if len(fields) < 2 {
		return 0, 0
	}
	ppid, _ = strconv.Atoi(string(fields[1]))
	return fields[0][0], ppid
}
