package mutants

import (
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
)

// confine has a command run where there is no network but the loopback, so that nothing a mutant lets pass reaches
// anybody. It tells whether this system can do so.
func confine(cmd *exec.Cmd) bool {
	if !canConfine() {
		return false
	}
	inNetNamespace(cmd)
	return true
}

// canConfine tries it once: containers and some distributions forbid it, and ip may be missing.
var canConfine = sync.OnceValue(func() bool {
	probe := exec.Command("true") //nolint:noctx // ends at once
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
