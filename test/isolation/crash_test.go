//go:build linux && e2e

package isolation

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// restarter keeps processes of one program running, as systemd does.
type restarter struct {
	log     logBuffer
	crashes atomic.Int32
}

// keepRunning runs a process under the given node ID again and again, until stop is called or the test ends.
func (r *restarter) keepRunning(t *testing.T, program, id string, endpoints []string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	running.Go(func() {
		for ctx.Err() == nil {
			cmd := exec.CommandContext(ctx, program, id)
			cmd.Env, cmd.Stderr = append(os.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(endpoints, ",")), &r.log
			cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
			if _ = cmd.Run(); ctx.Err() == nil { // each such exit counts as a crash
				r.crashes.Add(1)
			}
		}
	})
	return stop
}

// buildTenants builds the program in testdata/tenants with the given flags of the linker, and returns its path.
func buildTenants(t *testing.T, flags string) string {
	program := filepath.Join(t.TempDir(), "tenants")
	if output, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags="+flags, "-o", program, "./testdata/tenants").CombinedOutput(); err != nil {
		t.Fatalf("build the program: %v: %s", err, output)
	}
	return program
}

// A tenant whose goroutine panics ends three processes, and then none until it is retried or edited. Another binary runs
// it at once, although neither has an Options.Version.
func TestCrashingTenant(t *testing.T) {
	program, repaired := buildTenants(t, ""), buildTenants(t, "-X main.repaired=yes")
	endpoints, processes, stops := etcdtest.Processes(t, 1).Endpoints(), &restarter{}, map[string]func(){}
	for _, id := range []string{"a", "b", "c"} {
		stops[id] = processes.keepRunning(t, program, id, endpoints)
	}
	client, err := drm.Open(t.Context(), drm.Options{Etcd: clientv3.Config{Endpoints: endpoints}, Log: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer client.Close()
	awaitCalm := func(crashes int32, reason string) {
		t.Helper()
		wait.UntilState(t, "the healthy tenants run, and the other has the reason "+reason, func() (bool, string) {
			if got := processes.crashes.Load(); got > crashes {
				t.Fatalf("want %d crashes, got %d", crashes, got)
			}
			all, err := client.List(t.Context(), "tenant")
			for _, s := range all {
				isSettled := s.Phase == "running" && s.State == "connected"
				if s.ID == neighbour && reason != "" {
					isSettled = s.Phase == "troubled" && strings.Contains(s.Reason, reason)
				}
				if !isSettled {
					return false, fmt.Sprintf("%+v", s)
				}
			}
			return err == nil && processes.crashes.Load() == crashes, fmt.Sprint(err)
		})
	}
	for i := range healthyAccounts {
		must(t, client.Put(t.Context(), "tenant", fmt.Sprint(healthy, i), nil))
	}
	awaitCalm(0, "")

	must(t, client.Put(t.Context(), "tenant", neighbour, `{"poison":true}`))
	awaitCalm(3, "held back for 2m0s after 3 crashes")
	must(t, client.Retry(t.Context(), "tenant", neighbour))
	awaitCalm(4, "held back for 4m0s after 4 crashes")
	must(t, client.Put(t.Context(), "tenant", neighbour, nil))
	awaitCalm(4, "")
	must(t, client.Put(t.Context(), "tenant", neighbour, `{"poison":true}`))
	awaitCalm(5, "held back for 8m0s after 5 crashes")
	for id, stop := range stops {
		stop()
		processes.keepRunning(t, repaired, id, endpoints)
	}
	awaitCalm(5, "")
	if n := strings.Count(processes.log.String(), "crashed the worker kind=tenant resource="+neighbour+" "); n != 5 {
		t.Errorf("want the log to name the tenant for each of 5 crashes, got %d", n)
	}
}
