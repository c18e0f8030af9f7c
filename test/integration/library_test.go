//go:build linux && e2e

package integration

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// counters runs processes of testdata/counter, a program that uses package drm without setting a node ID. The holder
// keeps appending its epoch to a shared file, and saving it, while Resource.Err returns nil.
type counters struct {
	t          *testing.T
	program    string
	etcd       *etcdtest.Server
	outputPath string
	logs       []string
}

// buildCounter builds testdata/counter, if asked to as a module of its own, which recompiles all dependencies.
func buildCounter(t *testing.T, asModule bool) (program string) {
	t.Helper()
	dir := t.TempDir()
	program = filepath.Join(dir, "counter")
	build := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", program, "./testdata/counter")
	if asModule {
		writeModule(t, dir)
		build.Args = []string{"go", "build", "-mod=mod", "-ldflags=-s -w", "-o", program, "."}
		build.Dir = dir
	}
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build a program with the library: %v\n%s", err, out)
	}
	return program
}

// writeModule copies the program into dir as a separate module that imports drm.
func writeModule(t *testing.T, dir string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	copied := func(from, to string, change func(string) string) {
		text, err := os.ReadFile(from)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, to), []byte(change(string(text))), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	same := func(text string) string { return text }
	copied("testdata/counter/main.go", "main.go", same)
	copied(filepath.Join(root, "go.sum"), "go.sum", same)
	copied(filepath.Join(root, "go.mod"), "go.mod", func(text string) string {
		return strings.Replace(text, "module github.com/drm-cluster/drm", "module example.com/counter", 1) +
			"\nrequire github.com/drm-cluster/drm v0.0.0\n\nreplace github.com/drm-cluster/drm => " + root + "\n"
	})
}

// start starts a process and waits until it has joined. It also returns the pid of the process that holds resources.
func (c *counters) start(args ...string) (cmd *exec.Cmd, workerPID int) {
	c.t.Helper()
	log := filepath.Join(c.t.TempDir(), "log")
	c.logs = append(c.logs, log)
	cmd = exec.Command(c.program, args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_ENDPOINTS="+c.etcd.Endpoint)
	for name, to := range map[string]*io.Writer{c.outputPath: &cmd.Stdout, log: &cmd.Stderr} {
		file, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			c.t.Fatal(err)
		}
		defer file.Close()
		*to = file
	}
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { defer close(ended); _ = cmd.Wait() }()
	c.t.Cleanup(func() { _ = cmd.Process.Kill(); <-ended })
	workerPID = cmd.Process.Pid
	worker := regexp.MustCompile(`worker started worker=(\d+)`)
	unreached := false
	c.waitFor("a process takes part", func() bool {
		text, _ := os.ReadFile(log)
		if unreached = bytes.Contains(text, []byte("etcd can't be reached")); unreached {
			return true
		}
		if found := worker.FindSubmatch(text); found != nil {
			workerPID, _ = strconv.Atoi(string(found[1]))
		}
		return bytes.Contains(text, []byte("term started"))
	})
	if unreached { // etcd is busy: restart, as a service manager would
		return c.start(args...)
	}
	return cmd, workerPID
}

func (c *counters) waitFor(what string, cond func() bool) {
	c.t.Helper()
	if wait.Within(waitTimeout, cond) {
		return
	}
	for _, log := range c.logs {
		text, _ := os.ReadFile(log)
		c.t.Logf("%s", text)
	}
	c.t.Fatalf("not within %v: %s", waitTimeout, what)
}

// epochs returns the epochs written so far.
func (c *counters) epochs() (all []int64) {
	text, _ := os.ReadFile(c.outputPath)
	for line := range strings.Lines(string(text)) {
		epoch, _ := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
		all = append(all, epoch)
	}
	return all
}

// awaitTakeover waits until a higher epoch is written, and returns how long that took.
func (c *counters) awaitTakeover() time.Duration {
	c.t.Helper()
	began, before := time.Now(), int64(0)
	if all := c.epochs(); len(all) > 0 {
		before = all[len(all)-1]
	}
	c.waitFor("it is taken over", func() bool { all := c.epochs(); return len(all) > 0 && all[len(all)-1] > before })
	return time.Since(began)
}

// holderRecord returns the value of the node key of the counter's holder.
func (c *counters) holderRecord(client *clientv3.Client) (host string) {
	c.t.Helper()
	claim, err := client.Get(c.t.Context(), "/drm/claims/counter/only")
	if err != nil || len(claim.Kvs) == 0 {
		c.t.Fatalf("the resource has no holder: %v", err)
	}
	node, err := client.Get(c.t.Context(), "/drm/nodes/", clientv3.WithPrefix())
	if err != nil {
		c.t.Fatal(err)
	}
	var value cluster.ClaimValue
	_ = json.Unmarshal(claim.Kvs[0].Value, &value)
	for _, kv := range node.Kvs {
		if strings.HasSuffix(string(kv.Key), "/"+value.Node) {
			return string(kv.Value)
		}
	}
	c.t.Fatalf("no node %s", value.Node)
	return ""
}

// Three processes of a small library program run on one host. When the holder is killed another takes over, immediately
// if it was supervised. A holder that is frozen for longer than the TTL resumes, but neither writes nor saves after its
// successor has started.
func TestAProgramOfTheLibrary(t *testing.T) {
	t.Parallel()
	program := buildCounter(t, long.Enabled())
	for _, args := range [][]string{nil, {"supervised"}} {
		t.Run("args "+strings.Join(args, " "), func(t *testing.T) {
			t.Parallel()
			c := &counters{t: t, program: program, etcd: etcdtest.Start(t), outputPath: filepath.Join(t.TempDir(), "wrote")}
			client := etcdtest.Client(t, c.etcd.Endpoints())
			if _, err := client.Put(t.Context(), "/drm/resources/counter/only", "{}"); err != nil {
				t.Fatal(err)
			}
			saves := client.Watch(t.Context(), "/drm/state/counter/only/saved/", clientv3.WithPrefix())
			pids := map[int]*exec.Cmd{}
			for range 3 {
				cmd, pid := c.start(args...)
				pids[pid] = cmd
			}
			c.waitFor("it is held", func() bool { return len(c.epochs()) > 0 })
			victim := func() int {
				for pid := range pids {
					if strings.Contains(c.holderRecord(client), `"pid":`+strconv.Itoa(pid)+",") {
						return pid
					}
				}
				t.Fatal("another process holds it")
				return 0
			}
			pid := victim()
			_ = syscall.Kill(pid, syscall.SIGKILL)
			t.Logf("kill -9: taken over after %v", c.awaitTakeover())
			delete(pids, pid)
			if args == nil {
				c.pauseAndResume(victim())
				// The others wait for its trust window to end, 4.9 s after its last renewal. The first gap is unknown,
				// because they had just started.
				if gap := c.loggedGap(); gap < 4*time.Second {
					t.Errorf("the next holder reports a downtime of %v", gap)
				}
			}
			c.checkEpochOrder(saves)
		})
	}
}

// loggedGap returns the counter's downtime, as logged by the node that took it over.
func (c *counters) loggedGap() (last time.Duration) {
	c.t.Helper()
	takeoverLine := regexp.MustCompile(`reason=takeover gap=(\S+)`)
	c.waitFor("the next holder reports the downtime", func() bool {
		for _, log := range c.logs {
			text, _ := os.ReadFile(log)
			if found := takeoverLine.FindSubmatch(text); found != nil {
				last, _ = time.ParseDuration(string(found[1]))
			}
		}
		return last > 0
	})
	return last
}

// pauseAndResume freezes a process for 12 s, which is longer than the TTL, and waits until it has rejoined.
func (c *counters) pauseAndResume(pid int) {
	c.t.Helper()
	_ = syscall.Kill(pid, syscall.SIGSTOP)
	woken := time.AfterFunc(12*time.Second, func() { _ = syscall.Kill(pid, syscall.SIGCONT) })
	defer woken.Stop()
	c.t.Logf("paused: taken over after %v", c.awaitTakeover())
	rejoined := func() (n int) {
		for _, log := range c.logs {
			text, _ := os.ReadFile(log)
			n = max(n, bytes.Count(text, []byte("term started")))
		}
		return n
	}
	c.waitFor("it goes on and takes part again", func() bool { return rejoined() == 2 })
	if err := syscall.Kill(pid, 0); err != nil {
		c.t.Errorf("the process that was paused is gone: %v", err)
	}
}

// checkEpochOrder checks that no holder wrote or saved after its successor had started.
func (c *counters) checkEpochOrder(saves clientv3.WatchChan) {
	c.t.Helper()
	last, late := int64(0), 0
	for _, epoch := range c.epochs() {
		if epoch < last {
			late++
		}
		last = max(last, epoch)
	}
	if late > 1 { // the freeze may have come between one check and its write
		c.t.Errorf("%d writes followed those of a later holder", late)
	}
	saved, newest := 0, int64(0)
	for newest < last {
		select {
		case answer := <-saves:
			for _, e := range answer.Events {
				epoch, _ := strconv.ParseInt(string(e.Kv.Value), 10, 64)
				if saved++; epoch < newest {
					c.t.Errorf("epoch %d was saved after %d", epoch, newest)
				}
				newest = max(newest, epoch)
			}
		case <-time.After(waitTimeout):
			c.t.Fatalf("epoch %d was never saved", last)
		}
	}
	c.t.Logf("%d writes and %d saves, in order", len(c.epochs()), saved)
}
