package supervise

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A process that computes wants the CPU, and a paused one doesn't.
func TestActivityTellsBusyFromPaused(t *testing.T) {
	cmd := exec.Command("sh", "-c", "while :; do :; done")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }()
	var a activity
	lacksCPU := func() bool {
		a.takeSample(cmd.Process.Pid, time.Hour)
		a.takeSample(cmd.Process.Pid, time.Second)
		return a.lackedCPU()
	}
	wait.Until(t, "the busy process lacks CPU time", lacksCPU)
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the paused process lacks none", func() bool { return !lacksCPU() })
}
