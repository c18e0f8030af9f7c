//go:build unix

package supervise

import (
	"context"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node/crash"
)

// The crash pipe carries a copy of the report that the runtime prints when a worker crashes. The supervisor reads it
// after the worker's exit. The runtime's writes don't block, so what exceeds the pipe's capacity is dropped.

const (
	// maxReportBytes is how much of a report the supervisor reads. The goroutine at fault comes first.
	maxReportBytes = 64 << 10
	// recordTimeout limits how long recording a crash may delay the failover.
	recordTimeout = time.Second
)

// ReportCrashes makes the runtime copy its report of a crash to the crash pipe, which this worker has inherited as
// descriptor fd. It does nothing if there is no such descriptor. After a failure, crashes name no resource.
func ReportCrashes(fd int) {
	if flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFD, 0); err != nil || flags&unix.FD_CLOEXEC != 0 {
		return // this process has opened it itself
	}
	pipe := os.NewFile(uintptr(fd), "crashes")
	defer pipe.Close() // the runtime keeps a duplicate, which no child inherits
	if debug.SetCrashOutput(pipe, debug.CrashOptions{}) == nil {
		_ = syscall.SetNonblock(fd, true) // also for the duplicate
	}
}

// readCrashReport returns the runtime's report of the worker's crash, or "" if there is none. It doesn't block.
func (s *supervisor) readCrashReport() string {
	conn, err := s.crashPipe.SyscallConn()
	if err != nil {
		return ""
	}
	report, n := make([]byte, maxReportBytes), 0
	_ = conn.Read(func(fd uintptr) bool { // after an error, the report is empty
		n, _ = syscall.Read(int(fd), report)
		return true // don't wait for data
	})
	return string(report[:max(n, 0)])
}

// recordCrash stores the crash for the next holder of its resource, if the given term holds that.
func (s *supervisor) recordCrash(store cluster.Store, term cluster.TermID, c crash.Cause) {
	ctx, cancel := context.WithTimeout(context.Background(), recordTimeout)
	defer cancel()
	switch hold, err := crash.Record(ctx, store, term, c); {
	case err != nil:
		s.Log.Warn("the crash could not be recorded", "kind", c.Key.Kind, "resource", c.Key.ID, "err", err)
	case hold > 0:
		s.Log.Error("a resource keeps crashing its process, and is held back", "kind", c.Key.Kind, "resource", c.Key.ID, "for", hold,
			"hint", "an edit or drm retry runs it again sooner")
	}
}
