package supervise

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// adoptOrphans makes this process a child subreaper. Any descendant whose parent dies becomes its child, so having no
// children implies having no descendants.
func adoptOrphans() error { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// groupList is empty on Linux, where descendants are found as adopted children.
type groupList struct{}

func (groupList) add(int) {}

// killChildren sends SIGKILL to each child, and reports whether there may have been any. It signals only direct
// children, whose pids cannot be reused before this process reaps them. Grandchildren become children when their
// parents die.
func (r *Reaper) killChildren() bool {
	for _, c := range r.children {
		c.Signal(syscall.SIGKILL)
	}
	orphans, err := r.listOrphans()
	for _, pid := range orphans {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	return len(r.children)+len(orphans) > 0 || err != nil
}

// listOrphans returns the children that this process has adopted, including zombies. The caller must hold r.mu, so that
// nothing is reaped meanwhile: a process that forks and exits during the listing is then still found.
func (r *Reaper) listOrphans() ([]int, error) {
	if !hasChild(unix.P_ALL, 0) {
		return nil, nil
	}
	proc, err := os.Open("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	defer proc.Close()
	names, err := proc.Readdirnames(0)
	var orphans []int
	for _, name := range names {
		if pid, _ := strconv.Atoi(name); pid > 0 && r.children[pid] == nil && !slices.Contains(r.inherited, pid) && hasChild(unix.P_PID, pid) {
			orphans = append(orphans, pid)
		}
	}
	return orphans, err
}

// hasChild reports whether an unreaped child matches the given arguments of waitid.
func hasChild(idType, id int) bool {
	var info unix.Siginfo
	return !errors.Is(unix.Waitid(idType, id, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil), unix.ECHILD)
}
