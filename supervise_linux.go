package drm

import (
	"bytes"
	"crypto/x509"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"sync/atomic"
	"syscall"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/internal/supervise"
	"github.com/drm-cluster/drm/lease"
)

// supervisedBy, in the environment, has the pid of the worker's supervisor. What the worker starts must not take itself
// for one, so it is unset at once, and counts only for a child of that process.
const supervisedBy = "SUPERVISED_BY"

var (
	guard   *supervise.Pipe // of this process, if it is a worker
	guarded atomic.Int32    // numbers given to who uses it
)

// superviseThis does what Supervise says, and returns why it doesn't.
func superviseThis() (why string) {
	by := os.Getenv(supervisedBy)
	_ = os.Unsetenv(supervisedBy)
	if by != "" && by == strconv.Itoa(os.Getppid()) {
		return beWorker()
	}
	switch {
	case flag.Lookup("test.v") != nil:
		return "this is a test"
	case traced():
		return "a debugger is attached"
	}
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d", supervisedBy, os.Getpid()))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	code, err := supervise.Run(cmd, supervise.Options{Log: slog.Default(), Signals: signals, Together: true})
	if err != nil {
		signal.Stop(signals)
		return err.Error()
	}
	os.Exit(code)
	return ""
}

// beWorker takes the pipes that the supervisor has left.
func beWorker() (why string) {
	opened, err := supervise.OpenPipe(supervise.GuardFD)
	if err != nil {
		return err.Error()
	}
	gone, _, err := supervise.OpenLifeline(supervise.LifelineFD)
	if err != nil {
		return err.Error()
	}
	guard = opened
	guard.Tell(cluster.Guarded{})
	go func() {
		<-gone
		// Whoever ended the supervisor meant the program.
		queue := logs.NewQueue(slog.Default().Handler())
		slog.New(queue).Warn("drm: the supervisor is gone; ending")
		closeAll()
		queue.Flush()
		_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	}()
	return ""
}

// supervised tells whether this process is a worker.
func supervised() bool { return guard != nil }

// traced tells whether a debugger is attached.
func traced() bool {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return false
	}
	_, rest, _ := bytes.Cut(status, []byte("TracerPid:"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	pid := string(bytes.TrimSpace(line))
	return pid != "" && pid != "0"
}

// supervisor tells this process's supervisor how etcd is reached, and returns what is to be told of leases; nil without
// one.
func supervisor(cfg lease.Config, roots []*x509.Certificate, log *slog.Logger) func(cluster.Guarded) {
	if guard == nil {
		return nil
	}
	mine := guard.Node(int(guarded.Add(1)))
	way, err := supervise.ReachOf(cfg, roots)
	if err == nil {
		err = mine.Reach(way)
	}
	if err != nil {
		log.Warn("a crash will cost the others the TTL: the supervisor can't reach etcd as this program does", "err", err)
	}
	return mine.Tell
}
