package lease

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/cluster"
)

// process is the kernel's information about a PID.
type process struct {
	exists    bool
	known     bool   // the fields below could be read
	startTime uint64 // field 22 of /proc/PID/stat
	exited    bool   // a zombie without threads: its files are closed, and it only waits to be reaped
	zombie    bool   // it may still have running threads
}

// checkLiveness determines whether the process other is alive, as seen from the process self. inspect looks up a PID in
// self's PID namespace.
func checkLiveness(self, other cluster.ProcessIdentity, inspect func(pid int) process) cluster.Liveness {
	switch {
	case other.Boot == "" || self.Boot == "":
		return cluster.Unknown
	case other.Boot != self.Boot:
		// The machine may have rebooted, or this may be a clone of it, with the same machine id, while it still runs.
		return cluster.Unknown
	case other.PIDNS == "" || other.PIDNS != self.PIDNS || other.PID <= 0:
		// Containers share a boot ID, but a PID of another namespace can't be looked up here.
		return cluster.Unknown
	}
	p := inspect(other.PID)
	switch {
	case !p.exists:
		return cluster.Dead
	case !p.known:
		return cluster.Unknown
	case p.startTime != other.Started || p.exited:
		return cluster.Dead
	case p.zombie:
		return cluster.Unknown
	}
	return cluster.Alive
}

// parseStat parses the content of /proc/PID/stat. The command name may contain spaces and parentheses, so fields are
// counted from the last closing parenthesis.
func parseStat(stat string) (process, error) {
	_, afterName, found := strings.CutLast(stat, ")")
	if !found {
		return process{}, errors.New("read process: no name in its stat")
	}
	const state, threads, start = 0, 20 - 3, 22 - 3 // fields, counted from the third
	fields := strings.Fields(afterName)
	if len(fields) <= start {
		return process{}, fmt.Errorf("read process: its stat has %d fields; want 22", len(fields)+2)
	}
	started, err := strconv.ParseUint(fields[start], 10, 64)
	if err != nil {
		return process{}, fmt.Errorf("read process: start time: %w", err)
	}
	n, err := strconv.Atoi(fields[threads])
	if err != nil {
		return process{}, fmt.Errorf("read process: threads: %w", err)
	}
	zombie := fields[state] == "Z" || fields[state] == "X"
	return process{exists: true, known: true, startTime: started, zombie: zombie, exited: zombie && n <= 1}, nil
}
