//go:build e2e

package offered

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// recordedCluster is a running cluster of the release that is being recorded.
type recordedCluster struct {
	recording
	*fleet.Fleet
	t *testing.T
}

// recordStored runs the release until etcd has everything that checkArchive expects, and writes stored.tar.gz.
func (r recording) recordStored(t *testing.T) {
	source, err := filepath.Abs("testdata/counter/main.go")
	must(t, err)
	counter, dir := r.buildProgram(t, source), t.TempDir()
	etcd := &etcdtest.Server{Dir: filepath.Join(dir, "etcd")}
	etcd.Start(t)
	t.Cleanup(etcd.Stop)
	startPeers(t, &peers{isRecording: true})
	// The end of the subtest kills all processes, which leaves more behind than a shutdown.
	t.Run("run", func(t *testing.T) {
		c := recordedCluster{r, newFleet(t, r.program, etcd), t}
		c.startResources(counter)
		c.storeOperations()
		c.storeJobs()
		c.storeEvents() // last, so that no further attempt is in flight at the end
		for _, node := range c.Nodes() {
			node.KillBoth()
		}
	})
	etcd.Stop()
	var archive strings.Builder
	compressed := gzip.NewWriter(&archive)
	files := tar.NewWriter(compressed)
	must(t, errors.Join(files.AddFS(os.DirFS(dir)), files.Close(), compressed.Close()))
	r.writeFile(t, "stored.tar.gz", archive.String())
}

// startResources starts the nodes, among them the program counter, and waits until the resources of
// testdata/resources.json have stored their progress.
func (c recordedCluster) startResources(counter string) {
	var specs map[string]json.RawMessage
	must(c.t, json.Unmarshal([]byte(readText(c.t, "testdata/resources.json")), &specs))
	for key, spec := range specs {
		must(c.t, c.Put(c.t.Context(), "resources/"+key, string(spec)))
	}
	for _, id := range storedNodes {
		_, err := c.Start(c.t.Context(), id)
		must(c.t, err)
	}
	worker, err := c.LaunchWork("worker", "script", []string{"sh", "-c", `echo "$0" >"$DRM_SAVE"; exec sleep 600`, storedWorkCursor})
	must(c.t, err)
	must(c.t, worker.Ready(c.t.Context()))
	c.startProcess(counter)
	for dir, text := range map[string]string{
		"state/http_poll/items/":      "",
		"state/http_poll/table/":      "",
		"state/redis/ledger/":         `"3-0"`,
		"state/counter/c/":            "9007199254740993",
		"state/script/s/":             "9007199254740993",
		"tokens/":                     "",
		"claims/websocket/listed-two": "",
	} {
		wait.UntilState(c.t, dir+" has "+text, func() (bool, string) {
			values := readValues(c.t, c.Fleet, dir)
			return len(values) > 0 && strings.Contains(fmt.Sprint(values), text), fmt.Sprint(values)
		})
	}
}

// storeOperations leaves what an operator writes.
func (c recordedCluster) storeOperations() {
	c.awaitOutput(`running`, "get", "websocket/plain")
	must(c.t, c.Put(c.t.Context(), "resources/websocket/plain", `{"url": "ws://`+feedAddress+`/plain", "pings": 1}`))
	c.awaitOutput(`pings`, "get", "websocket/plain")
	c.runCommand("apply", "--file", writeSpecFiles(c.t, "filed-1", "filed-2", "filed-3"))
	c.runCommand("publish", "invoices", "--id", "i-1", "--data", "1")
	events, err := c.Client.Get(c.t.Context(), c.Prefix+"topics/invoices/i-1")
	if must(c.t, err); events.Kvs[0].Lease != 0 {
		c.t.Fatal("want an event in the format event/3, got one with a lease")
	}
	c.runCommand("cordon", "n9", "--force", "--reason", "kept back")
}

// storeJobs leaves a paused schedule with one failed run, and the marker of a job with --once-in.
func (c recordedCluster) storeJobs() {
	c.runCommand(onceJob...)
	c.startProcess(c.program, "exec", "report", "--cron", "@every 2s", "--", "sh", "-c", `"$0" pause schedule/report; exit 1`, c.program)
	c.awaitOutput(`report.*failed`, "get", "locks")
}

// storeEvents leaves five events, which are delivered for one webhook, dead for another, and waiting for the third.
func (c recordedCluster) storeEvents() {
	for n := 1; n <= 5; n++ {
		must(c.t, c.Put(c.t.Context(), fmt.Sprint("topics/orders/o-", n), fmt.Sprintf(`{"type": "order.paid", "data": {"n": %d}}`, n)))
	}
	c.awaitOutput(`orders/o-5;.*\n.* 0 sending, 0 waiting, 0 in doubt, 0 dead`, "deliveries", "webhook/ok")
	c.awaitOutput(` 5 dead`, "deliveries", "webhook/dead")
	c.awaitOutput(`(orders/o-\d +waiting .* [2-9] +in .*\n){5}`, "deliveries", "webhook/wait")
}

// runCommand runs a command of the release against the cluster, and returns its output.
func (c recordedCluster) runCommand(args ...string) string {
	c.t.Helper()
	return c.runDrm(c.t, addEndpoints(c.Fleet, args)...)
}

// awaitOutput repeats a command until its output matches pattern.
func (c recordedCluster) awaitOutput(pattern string, args ...string) {
	c.t.Helper()
	wait.UntilState(c.t, fmt.Sprintf("drm %s prints %s", args, pattern), func() (bool, string) {
		output := c.runCommand(args...)
		return regexp.MustCompile(pattern).MatchString(output), output
	})
}

// startProcess starts a client of the cluster's etcd. The end of the test kills its process group.
func (c recordedCluster) startProcess(program string, args ...string) {
	cmd := exec.CommandContext(c.t.Context(), program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "ETCDCTL_ENDPOINTS=" + c.Client.Endpoints()[0]}
	cmd.Stderr, cmd.SysProcAttr = c.t.Output(), &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	must(c.t, cmd.Start())
	c.t.Cleanup(func() { _ = cmd.Wait() })
}
