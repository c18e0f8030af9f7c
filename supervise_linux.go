package drm

import (
	"bytes"
	"crypto/x509"
	"errors"
	"flag"
	"log/slog"
	"os"
	"syscall"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/lease"
)

// supervisorPipe is the pipe to the supervisor. It is nil unless this process is a worker.
var supervisorPipe *supervise.Pipe

// startSupervisor implements Supervise. It returns "" in the worker, never returns in the supervisor, and otherwise
// returns the reason why there is no supervisor.
func startSupervisor() (reason string) {
	pipe, gone, err := supervise.OpenWorker()
	switch {
	case err != nil && !errors.Is(err, supervise.ErrNotChild):
		return err.Error()
	case pipe != nil:
		supervisorPipe = pipe
		supervisorPipe.Report(cluster.LeaseReport{})
		go exitWithSupervisor(gone)
		return ""
	case flag.Lookup("test.v") != nil:
		return "this is a test"
	case isTraced():
		return "a debugger is attached"
	}
	return supervise.Program(slog.Default()).Error()
}

// exitWithSupervisor terminates the program when its supervisor is gone. Users see the supervisor's PID as the
// program's, so killing it must stop the worker too.
func exitWithSupervisor(gone <-chan struct{}) {
	<-gone
	queue := logs.NewQueue(slog.Default().Handler())
	slog.New(queue).Warn("drm: the supervisor is gone; exiting")
	closeOpenNodes()
	queue.Flush()
	_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
}

// isSupervised reports whether this process is the worker of a supervisor.
func isSupervised() bool { return supervisorPipe != nil }

// isTraced reports whether a debugger is attached.
func isTraced() bool {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return false
	}
	_, rest, _ := bytes.Cut(status, []byte("TracerPid:"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	pid := string(bytes.TrimSpace(line))
	return pid != "" && pid != "0"
}

// newLeaseReporter sends etcd's connection settings to the supervisor, and returns a callback that reports lease
// deadlines to it.
func newLeaseReporter(cfg lease.Config, roots []*x509.Certificate, log *slog.Logger) func(cluster.LeaseReport) {
	return supervisorPipe.NewLeaseReporter(cfg, roots, log)
}
