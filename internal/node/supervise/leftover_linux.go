package supervise

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Leftover is a process that outlived its command's first process, and had to be stopped with a signal.
type Leftover struct {
	PID  int
	Name string
	// Daemon is true if the process has detached itself from the command with a session of its own, as ssh-agent does,
	// and is not part of a pipeline.
	Daemon bool
}

func (l Leftover) String() string { return fmt.Sprintf("%q (pid %d)", l.Name, l.PID) }

// Leftovers returns the processes that outlived the command's first process and were stopped. Their descendants are not
// listed. Call it after Wait.
func (cmd *Command) Leftovers() []Leftover { return cmd.leftovers }

// recordLeftovers adds those of the command's children that are alive to its leftovers. The caller must hold reaper.mu.
func (cmd *Command) recordLeftovers(children []int) {
	ownSession, _ := unix.Getsid(0)
	for _, pid := range children {
		known := slices.ContainsFunc(cmd.leftovers, func(l Leftover) bool { return l.PID == pid })
		if known || peekChild(unix.P_PID, pid, unix.WEXITED) != 0 {
			continue
		}
		session, _ := unix.Getsid(pid)
		attached := session == ownSession || session == cmd.Group() || cmd.successor != nil && session == cmd.successor.pid ||
			cmd.isInPipeline(pid)
		cmd.leftovers = append(cmd.leftovers, Leftover{PID: pid, Name: readProcess(pid).name, Daemon: !attached})
	}
	if len(children) == 0 && len(cmd.leftovers) == 0 && cmd.hasGroup() { // /proc hides the processes of other users
		cmd.leftovers = []Leftover{{PID: cmd.Group(), Name: "process group"}}
	}
}

// isInPipeline reports whether the standard input of a process is a pipe that the command has created.
func (cmd *Command) isInPipeline(pid int) bool {
	input, err := os.Stat(fmt.Sprintf("/proc/%d/fd/0", pid))
	return err == nil && input.Mode()&os.ModeNamedPipe != 0 && !os.SameFile(input, cmd.stdin)
}

// process has the fields of /proc/PID/stat that this package uses.
type process struct {
	pid       int
	name      string
	startedAt int64 // in clock ticks since boot
}

// readProcess returns the process with the given pid. Its other fields are zero if /proc doesn't show it.
func readProcess(pid int) process {
	const startTimeField = 19 // counted from the field after the name
	p := process{pid: pid}
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(stat), "(")
	if name, afterName, found := strings.CutLast(rest, ")"); found {
		p.name = name
		if fields := strings.Fields(afterName); len(fields) > startTimeField {
			p.startedAt, _ = strconv.ParseInt(fields[startTimeField], 10, 64)
		}
	}
	return p
}
