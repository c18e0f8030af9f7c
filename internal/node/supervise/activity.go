//go:build unix

package supervise

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// activityPeriod is how long before a deadline the supervisor begins to sample the worker's threads.
const activityPeriod = 2 * time.Second

// activity tells a worker that lacks CPU time from one that is paused or blocked. Such a worker may be unable to report
// anything, so the supervisor asks the kernel. Only Linux answers.
type activity struct{ samples, runnable int }

// takeSample looks at the threads of the process pid if its deadline is near, and otherwise forgets the samples.
func (a *activity) takeSample(pid int, untilDeadline time.Duration) {
	if untilDeadline > activityPeriod {
		*a = activity{}
		return
	}
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid)) // the pattern is valid
	if a.samples++; slices.ContainsFunc(threads, isRunnable) {
		a.runnable++
	}
}

// isRunnable reports whether the thread with the given stat file is running, or waiting for a core.
func isRunnable(path string) bool {
	stat, _ := os.ReadFile(path) // the thread may have exited
	return bytes.HasPrefix(stat[bytes.LastIndexByte(stat, ')')+1:], []byte(" R"))
}

// lackedCPU reports whether the worker wanted the CPU in more than three quarters of the samples.
func (a *activity) lackedCPU() bool { return 4*a.runnable > 3*a.samples }
