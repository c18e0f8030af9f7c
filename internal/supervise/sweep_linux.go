package supervise

import (
	"bytes"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// sweep signals the processes of the commands that are stopping, and finishes each that has none left. The family calls
// it after reaping, under its lock: a child's pid and group can't be reused meanwhile.
func (c *Commands) sweep() {
	stopping := map[*Command][]int{} // with the children that may belong to each
	for r := range c.live {
		switch {
		case r.stopSignal == 0:
		case c.family.children[r.Group()] == r.leader:
			stopping[r] = []int{r.Group()}
		default:
			stopping[r] = nil
		}
	}
	if len(stopping) == 0 {
		return
	}
	orphans, err := c.family.listOrphans()
	for _, pid := range orphans {
		owner := c.findOwner(pid)
		for r := range stopping {
			if owner == nil || owner == r {
				stopping[r] = append(stopping[r], pid)
			}
		}
	}
	for r, children := range stopping {
		for _, pid := range children {
			r.signalTarget(c.chooseTarget(pid))
		}
		switch { // /proc may be unreadable, or hide the processes of other users
		case len(children) > 0:
		case r.hasGroup():
			r.signalTarget(-r.Group())
		case err == nil && (len(c.live) > 1 || !hasChild(unix.P_ALL, 0)):
			delete(c.live, r)
			if c.groups[r.Group()] == r {
				delete(c.groups, r.Group())
			}
			r.release()
			close(r.over)
		}
	}
}

// findOwner returns the command that an orphan belongs to, by its process group or its environment. It returns nil if
// the orphan may belong to any command.
func (c *Commands) findOwner(pid int) *Command {
	if group, _ := unix.Getpgid(pid); c.groups[group] != nil || len(c.live) == 1 {
		return c.groups[group]
	}
	environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid)) // if unreadable, the owner is unknown
	entries := map[string]bool{}
	for entry := range bytes.SplitSeq(environment, []byte{0}) {
		entries[string(entry)] = true
	}
	for r := range c.live {
		if entries[r.tag] {
			return r
		}
	}
	return nil
}

// chooseTarget returns the argument of kill(2) for a child: its whole process group, unless drm is in that group.
func (c *Commands) chooseTarget(pid int) int {
	if group, _ := unix.Getpgid(pid); group > 1 && !c.shared[group] {
		return -group
	}
	return pid
}

// signalTarget sends SIGTERM once, or SIGKILL each time. Failures show as processes that remain.
func (r *Command) signalTarget(target int) {
	switch {
	case r.stopSignal == unix.SIGKILL:
		_ = unix.Kill(target, unix.SIGKILL)
	case !r.terminated[target]:
		r.terminated[target] = true
		_, _ = unix.Kill(target, unix.SIGTERM), unix.Kill(target, unix.SIGCONT)
	}
}
