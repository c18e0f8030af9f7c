//go:build unix && !linux

package supervise

import "syscall"

// adoptOrphans does nothing: only Linux lets a process adopt its orphaned descendants.
func adoptOrphans() error { return nil }

// groupList holds the process groups of all children that were ever started.
type groupList []int

func (l *groupList) add(group int) { *l = append(*l, group) }

// killChildren sends SIGKILL to the process group of every child that was started. It misses descendants that have
// moved to another group, so nodes whose resources start commands should run on Linux.
func (r *Reaper) killChildren() bool {
	for _, group := range r.groups {
		_ = syscall.Kill(-group, syscall.SIGKILL)
	}
	return true
}

func (r *Reaper) listOrphans() ([]int, error) { return nil, nil }
