package supervise

import (
	"context"
	"log/slog"
	"os/exec"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// hungLog is a log handler that blocks until the test releases it.
type hungLog struct {
	slog.Handler
	until <-chan struct{}
}

func (hungLog) Enabled(context.Context, slog.Level) bool { return true }

func (h hungLog) Handle(context.Context, slog.Record) error {
	<-h.until
	return nil
}

// A full log pipe blocks both worker and supervisor. That must not delay the kill.
func TestALogThatHangsDelaysNoKill(t *testing.T) {
	sleep := exec.Command("sleep", "1000")
	if err := sleep.Start(); err != nil {
		t.Fatal(err)
	}
	dead := make(chan struct{})
	go func() {
		defer close(dead)
		_ = sleep.Wait() // the test expects the process to be killed
	}()
	reportPipe, worker := openReportPipe(t)
	worker.Report(cluster.LeaseReport{Term: 1, Named: 1, Live: []cluster.Span{{}}, Deadline: 1})
	s := &supervisor{
		Log: slog.New(hungLog{slog.DiscardHandler, dead}), Store: clustertest.NewMemory(1).Client("a"),
		clock: lease.Boottime, reportPipe: reportPipe, worker: &Child{PID: sleep.Process.Pid, handle: sleep.Process},
	}
	looked := make(chan struct{})
	go func() {
		defer close(looked)
		s.checkDeadlines()
	}()
	select {
	case <-dead:
	case <-time.After(long.Timeout()):
		t.Error("the worker lives on while a line about it waits to be written")
		_ = sleep.Process.Kill()
	}
	<-looked
}
