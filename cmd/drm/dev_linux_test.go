package main

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// startDev starts a dev cluster on free ports. It returns the output from the banner up to the summary in which all
// websockets are open.
func startDev(t *testing.T, args ...string) (r *testProcess, banner []string) {
	t.Helper()
	args = append([]string{"dev", "--demo", "--etcd-listen", "127.0.0.1:0", "--listen", "127.0.0.1:0"}, args...)
	r = startProcess(t, newDRMCmd([]string{"TMPDIR=" + t.TempDir()}, args...))
	for {
		line := r.line(t)
		banner = append(banner, line)
		if strings.Contains(line, "12 of 12 websockets open") {
			return r, banner
		}
	}
}

// awaitAllOpen waits for the next summary in which all websockets are open, and checks that none was ever connected
// twice.
func (r *testProcess) awaitAllOpen(t *testing.T) {
	t.Helper()
	if r.awaitLine(t, `12 of 12 websockets open, \d+ messages received, connected twice: (\d+) times`)[1] != "0" {
		t.Errorf("something was connected twice:\n%s", strings.Join(r.seen, "\n"))
	}
}

// nodePids matches a node in the banner. It rejects the pid 0, with which a test would kill its own process group.
var nodePids = regexp.MustCompile(`^  (node-\d)  http://\S+  +worker ([1-9]\d*) +supervisor ([1-9]\d*)$`)

// pidsOf parses the pids of each node's worker and supervisor from the banner.
func pidsOf(t *testing.T, banner []string) (workers, supervisors []int) {
	t.Helper()
	for _, line := range banner {
		if found := nodePids.FindStringSubmatch(line); found != nil {
			worker, _ := strconv.Atoi(found[2])
			supervisor, _ := strconv.Atoi(found[3])
			workers, supervisors = append(workers, worker), append(supervisors, supervisor)
		}
	}
	if len(workers) != 3 {
		t.Fatalf("the banner shows %d nodes:\n%s", len(workers), strings.Join(banner, "\n"))
	}
	return workers, supervisors
}

var nodeHolds = regexp.MustCompile(`^  node-(\d) +(\d+)  .*demo`)

// busiestNode returns the index of the node that holds the most resources. On a loaded machine the first node to start
// may hold all of them, and killing another would show nothing.
func busiestNode(t *testing.T, banner []string) (node int) {
	t.Helper()
	most := 0
	for _, line := range banner {
		if found := nodeHolds.FindStringSubmatch(line); found != nil {
			if n, _ := strconv.Atoi(found[2]); n > most {
				most = n
				number, _ := strconv.Atoi(found[1])
				node = number - 1
			}
		}
	}
	if most == 0 {
		t.Fatalf("the summary shows no node that holds anything:\n%s", strings.Join(banner, "\n"))
	}
	return node
}

// The demo behaves as the README's quick start describes.
func TestDevDemo(t *testing.T) {
	t.Parallel()
	began := time.Now()
	r, banner := startDev(t, "--restart", "1s")
	t.Logf("all held %v after the start", time.Since(began))
	workers, supervisors := pidsOf(t, banner)

	killed := busiestNode(t, banner)
	node := fmt.Sprintf("node-%d", killed+1)
	if err := syscall.Kill(workers[killed], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	r.awaitLine(t, node+`: its worker was ended by a signal \(killed\)`)
	gap := r.awaitLine(t, `ALL \d+ WEBSOCKETS OF `+node+` ARE OPEN ELSEWHERE; the slowest was down for (\d+) ms`)
	t.Logf("kill -9 of a worker: %s ms", gap[1])
	again := r.awaitLine(t, node+` runs again: supervisor (\d+), worker (\d+)`)
	r.awaitAllOpen(t)

	if err := r.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if code := r.awaitExitCode(t); code != exitOK {
		t.Errorf("exit code %d after Ctrl-C", code)
	}
	for _, text := range again[1:] {
		pid, _ := strconv.Atoi(text)
		workers = append(workers, pid)
	}
	for _, pid := range append(workers, supervisors...) {
		awaitExit(t, pid)
	}
}

func TestKilledDevLeavesNothingBehind(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	r, banner := startDev(t)
	workers, supervisors := pidsOf(t, banner)
	if err := r.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for _, pid := range append(workers, supervisors...) {
		awaitExit(t, pid)
	}
}

// A worker whose supervisor is killed leaves the cluster and ends. test/integration checks its hand-offs.
func TestOrphanedWorkerExits(t *testing.T) {
	t.Parallel()
	r, banner := startDev(t, "--restart", "0")
	workers, supervisors := pidsOf(t, banner)
	killed := busiestNode(t, banner)
	node := fmt.Sprintf("node-%d", killed+1)
	if err := syscall.Kill(supervisors[killed], syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	r.awaitLines(t, node+`: its supervisor was ended by a signal \(killed\)$`,
		node+`  WARN the supervisor has exited; leaving the cluster`, node+` → node-\d  (handoff|takeover)`)
	awaitExit(t, workers[killed])
	r.awaitAllOpen(t)
}

// --feed-listen sets the address of the feed, and is named if that address is in use.
func TestDevFeedAddress(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.2:0") // other tests take their ports on 127.0.0.1
	if err != nil {
		t.Fatal(err)
	}
	address := busy.Addr().String()
	cmd := newDRMCmd([]string{"TMPDIR=" + t.TempDir()}, "dev", "--etcd-listen", "127.0.0.1:0", "--listen", "127.0.0.1:0", "--feed-listen", address)
	var output strings.Builder
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(testTimeout, func() { _ = cmd.Process.Kill() }).Stop() // a cluster that has started never exits
	_ = cmd.Wait()
	code, stderr := cmd.ProcessState.ExitCode(), output.String()
	if code != exitError || !strings.Contains(stderr, address+": address already in use") || !strings.Contains(stderr, "--feed-listen") {
		t.Errorf("code %d: %s; want an error that names the address and the flag", code, stderr)
	}
	busy.Close()
	if _, banner := startDev(t, "--nodes", "1", "--feed-listen", address); !strings.Contains(strings.Join(banner, "\n"), "ws://"+address+" ") {
		t.Errorf("want the feed at %s; the banner is:\n%s", address, strings.Join(banner, "\n"))
	}
}
