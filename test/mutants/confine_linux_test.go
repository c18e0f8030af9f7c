package mutants

import (
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
)

// confine makes cmd run in a network namespace with only loopback, so that a mutant can't reach other machines. It
// reports whether this system supports that.
func confine(cmd *exec.Cmd) bool {
	if !canConfine() {
		return false
	}
	inNetNamespace(cmd)
	return true
}

// canConfine probes once for namespace support. Containers and some distributions forbid it, and ip may be missing.
var canConfine = sync.OnceValue(func() bool {
	probe := exec.Command("true") //nolint:noctx // exits immediately
	inNetNamespace(probe)
	return probe.Run() == nil
})

func inNetNamespace(cmd *exec.Cmd) {
	up := []string{"sh", "-c", `ip link set lo up && exec "$0" "$@"`, cmd.Path}
	cmd.Args = slices.Concat(up, cmd.Args[1:])
	cmd.Path = "/bin/sh"
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
}
