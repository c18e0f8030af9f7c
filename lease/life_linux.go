package lease

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
)

// Boottime returns the time on CLOCK_BOOTTIME, which keeps running during suspend.
func Boottime() cluster.Instant {
	var t unix.Timespec
	// unix.ClockGettime tells the scheduler that the call may block, which wakes the runtime's monitor thread.
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&t)), 0); err != 0 {
		panic("read CLOCK_BOOTTIME: " + err.Error()) // Linux has had it since 2.6.39.
	}
	return cluster.Instant(t.Nano())
}

// initialPIDNS is the inode of the initial PID namespace, a constant in Linux.
const initialPIDNS = "4026531836"

// Self returns the identity of this process, with which Judge can later prove that it has exited. Machine is empty in a
// container, where the machine ID comes from the image and is the same on every host.
func Self() (cluster.ProcessIdentity, error) {
	id := cluster.ProcessIdentity{PID: os.Getpid()}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return cluster.ProcessIdentity{}, fmt.Errorf("read boot id: %w", err)
	}
	id.Boot = strings.TrimSpace(string(boot))
	var ns unix.Stat_t
	if err := unix.Stat("/proc/self/ns/pid", &ns); err != nil {
		return cluster.ProcessIdentity{}, fmt.Errorf("read pid namespace: %w", err)
	}
	id.PIDNS = strconv.FormatUint(ns.Ino, 10)
	if machine, err := os.ReadFile("/etc/machine-id"); err == nil && id.PIDNS == initialPIDNS {
		id.Machine = strings.TrimSpace(string(machine))
	}
	stat, err := os.ReadFile("/proc/self/stat")
	if err != nil {
		return cluster.ProcessIdentity{}, fmt.Errorf("read process: %w", err)
	}
	p, err := parseStat(string(stat))
	id.Started = p.startTime
	return id, err
}

// Judge reports whether the process identified by id is alive or dead. It returns cluster.Unknown if that can't be
// proven from this process.
func Judge(id cluster.ProcessIdentity) cluster.Liveness {
	self, err := Self()
	if err != nil {
		return cluster.Unknown
	}
	return checkLiveness(self, id, inspectProcess)
}

// inspectProcess reads /proc/PID/stat. If that fails, it tests for the process with signal 0, because /proc may hide
// the processes of other users (hidepid).
func inspectProcess(pid int) process {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return process{exists: !errors.Is(unix.Kill(pid, 0), unix.ESRCH)}
	}
	p, _ := parseStat(string(stat)) // after an error, p.known is false
	p.exists = true
	return p
}
