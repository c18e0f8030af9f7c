package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

const (
	testTerm   = cluster.TermID(0x1234567)
	testLeases = 5
)

// grantTerm grants the leases of testTerm, each with one key and a TTL that outlasts the test. It returns a watch for
// the deletion of those keys.
func grantTerm(t *testing.T, etcd *etcdtest.Server) clientv3.WatchChan {
	t.Helper()
	store, err := lease.Open(lease.Config{Endpoints: etcd.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	client := etcdtest.Client(t, etcd.Endpoints())
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	for n := range testLeases {
		id := testTerm.Lease(n)
		if _, err := store.Grant(ctx, id, time.Hour); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Put(ctx, fmt.Sprintf("/test/%d", n), "", clientv3.WithLease(clientv3.LeaseID(id))); err != nil {
			t.Fatal(err)
		}
	}
	return client.Watch(ctx, "/test/", clientv3.WithPrefix(), clientv3.WithFilterPut())
}

// awaitDeletions waits until all leases are revoked, and returns their keys in order of deletion.
func awaitDeletions(t *testing.T, deletions clientv3.WatchChan) []string {
	t.Helper()
	var keys []string
	for timeout := time.After(testTimeout); len(keys) < testLeases; {
		select {
		case answer := <-deletions:
			for _, e := range answer.Events {
				keys = append(keys, string(e.Kv.Key))
			}
		case <-timeout:
			t.Fatalf("leases are not revoked; only %v", keys)
		}
	}
	return keys
}

// startFakeWorker runs "drm run" with a fake worker whose trust window is trust.
func startFakeWorker(t *testing.T, etcd *etcdtest.Server, trust time.Duration, env ...string) (r *testProcess, pids []int) {
	t.Helper()
	env = append(env, fmt.Sprintf("%s=%d %d %s", fakeWorkerEnv, testTerm, testLeases, trust))
	r = startProcess(t, newDRMCmd(env, "run", "--endpoints", etcd.Endpoint, "--node", "a"))
	return r, r.readPIDs(t)
}

func TestKilledWorkerLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	deletions := grantTerm(t, etcd)
	r, pids := startFakeWorker(t, etcd, time.Hour)
	worker := pids[len(pids)-1]
	began := time.Now()
	if err := syscall.Kill(worker, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	keys := awaitDeletions(t, deletions)
	took := time.Since(began)
	for _, pid := range pids {
		// The leases are revoked, so no process may be alive at this point.
		if err := syscall.Kill(pid, 0); err == nil {
			t.Errorf("process %d lives when the leases are revoked", pid)
		}
	}
	if keys[0] != "/test/0" {
		t.Errorf("leases were revoked in the order %v; the node lease must be the first", keys)
	}
	if code := r.awaitExitCode(t); code != 128+int(syscall.SIGKILL) {
		t.Errorf("exit code %d, want 137", code)
	}
	t.Logf("from kill -9 to the last lease revoked: %v", took)
}

func TestStoppedWorkerIsKilledWhenItsTrustEnds(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	deletions := grantTerm(t, etcd)
	began := time.Now()
	r, pids := startFakeWorker(t, etcd, 1500*time.Millisecond)
	sendSignal(t, syscall.SIGSTOP, pids[len(pids)-1])
	awaitDeletions(t, deletions)
	if took := time.Since(began); took < 1500*time.Millisecond {
		t.Errorf("the worker was killed after %v, while its leases were trusted", took)
	}
	if code := r.awaitExitCode(t); code != exitFenced {
		t.Errorf("exit code %d, want %d", code, exitFenced)
	}
	for _, pid := range pids {
		awaitExit(t, pid)
	}
}

// A supervisor and worker that were suspended together must not keep running past the deadline when they resume.
func TestBothStoppedPastTheDeadline(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	deletions := grantTerm(t, etcd)
	r, pids := startFakeWorker(t, etcd, time.Second)
	signalledAt := time.Now()
	worker := pids[len(pids)-1]
	sendSignal(t, syscall.SIGSTOP, r.Process.Pid, worker)
	wait.Until(t, "the deadline passes", func() bool { return time.Since(signalledAt) > 1500*time.Millisecond })
	sendSignal(t, syscall.SIGCONT, worker, r.Process.Pid)
	awaitExit(t, worker)
	awaitDeletions(t, deletions)
	if code := r.awaitExitCode(t); code != exitFenced {
		t.Errorf("exit code %d, want %d", code, exitFenced)
	}
}

func TestSignalsAreForwardedToTheWorker(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	grantTerm(t, etcd)
	r, _ := startFakeWorker(t, etcd, time.Hour)
	for _, s := range []syscall.Signal{syscall.SIGHUP, syscall.SIGTERM} {
		if err := r.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
		if got, want := r.line(t), "got "+s.String(); got != want {
			t.Errorf("the worker says %q, want %q", got, want)
		}
	}
	if code := r.awaitExitCode(t); code != 3 {
		t.Errorf("exit code %d, want the worker's, 3", code)
	}
}

func TestSecondSignalKillsAStuckWorker(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Start(t)
	deletions := grantTerm(t, etcd)
	r, pids := startFakeWorker(t, etcd, time.Hour, "TEST_STUBBORN=1")
	for range 2 {
		if err := r.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		r.line(t)
	}
	awaitDeletions(t, deletions)
	awaitExit(t, pids[len(pids)-1])
	if code := r.awaitExitCode(t); code != 128+int(syscall.SIGKILL) {
		t.Errorf("exit code %d, want 137", code)
	}
}

// A supervisor with a lifeline exits when its parent does, and so does its worker.
func TestLifeline(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	grantTerm(t, etcd)
	end, hold, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer end.Close()
	cmd := newDRMCmd([]string{fmt.Sprintf("%s=%d %d 1h", fakeWorkerEnv, testTerm, testLeases)},
		"run", "--endpoints", etcd.Endpoint, "--node", "a", "--lifeline", "3")
	cmd.ExtraFiles = []*os.File{end}
	r := startProcess(t, cmd)
	pids := r.readPIDs(t)
	hold.Close()
	r.awaitLine(t, "got terminated")
	for _, pid := range slices.Backward(pids) {
		awaitExit(t, pid)
	}
	if code := r.awaitExitCode(t); code != 3 {
		t.Errorf("exit code %d, want the worker's, 3", code)
	}
}

// sendSignal sends s to each pid. On a loaded machine a process may already have exited at its deadline.
func sendSignal(t *testing.T, s syscall.Signal, pids ...int) {
	t.Helper()
	for _, pid := range pids {
		if err := syscall.Kill(pid, s); err != nil && !errors.Is(err, syscall.ESRCH) {
			t.Fatal(err)
		}
	}
}

// awaitExit waits until a process has exited. The process need not be a child.
func awaitExit(t *testing.T, pid int) {
	t.Helper()
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return // it has been reaped
	}
	defer unix.Close(fd)
	for end := time.Now().Add(testTimeout); time.Now().Before(end); {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(testTimeout.Milliseconds()))
		if n == 1 && err == nil {
			return
		}
	}
	t.Fatalf("process %d does not end", pid)
}
