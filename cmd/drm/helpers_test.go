package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
)

// testCLI runs commands against an etcd without nodes.
type testCLI struct {
	t    *testing.T
	etcd *clientv3.Client
	env  []string
}

func newTestCLI(t *testing.T) *testCLI {
	t.Helper()
	etcd := etcdtest.Start(t)
	return &testCLI{t: t, etcd: etcdtest.Client(t, etcd.Endpoints()), env: etcdEnv(etcd.Endpoint)}
}

// expectRun runs a command with the given standard input, checks its exit code and that its output contains want, and
// returns the output.
func (d *testCLI) expectRun(input string, code int, want string, args ...string) string {
	d.t.Helper()
	var out bytes.Buffer
	got := run(process{env: d.env, stdin: strings.NewReader(input), stdout: &out, stderr: &out, signals: make(chan os.Signal)}, args)
	if got != code || !strings.Contains(out.String(), want) {
		d.t.Errorf("drm %s: code %d, want %d and %q; it said:\n%s", strings.Join(args, " "), got, code, want, out.String())
	}
	return out.String()
}

// expectValue checks the value of a key under the prefix. An empty want means that the key does not exist.
func (d *testCLI) expectValue(path, want string) {
	d.t.Helper()
	answer, err := d.etcd.Get(d.t.Context(), "/drm/"+path)
	if err != nil {
		d.t.Fatal(err)
	}
	got := ""
	for _, kv := range answer.Kvs {
		got = string(kv.Value)
	}
	if got != want {
		d.t.Errorf("%s is %q, want %q", path, got, want)
	}
}

func (d *testCLI) put(path, value string) {
	d.t.Helper()
	if _, err := d.etcd.Put(d.t.Context(), "/drm/"+path, value); err != nil {
		d.t.Fatal(err)
	}
}

// fakeWorkerEnv is the variable that replaces "drm worker" with a fake. Its value is "term leases trust" and describes
// leases that the test has granted. The fake reports those leases and starts child processes. It prints a line on
// SIGHUP, exits with 3 on SIGTERM, and ignores a second SIGTERM.
const fakeWorkerEnv = "TEST_STAND_IN"

func runFakeWorker() {
	var (
		term, leases int
		trust        time.Duration
	)
	if _, err := fmt.Sscan(os.Getenv(fakeWorkerEnv), &term, &leases, (*seconds)(&trust)); err != nil {
		panic(err)
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	reportPipe, err := supervise.OpenPipe(supervise.ReportFD)
	if err != nil {
		panic(err)
	}
	// Start a child, a grandchild in its own session, and an orphaned grandchild.
	shell := exec.Command("sh", "-c", "sleep 1000 & echo $!; setsid sleep 1000 & echo $!; (sleep 1000 & echo $!); exec sleep 1000")
	out, err := shell.StdoutPipe()
	if err != nil {
		panic(err)
	}
	if err := shell.Start(); err != nil {
		panic(err)
	}
	for scanner, n := bufio.NewScanner(out), 0; n < 3 && scanner.Scan(); n++ {
		fmt.Println(scanner.Text())
	}
	fmt.Printf("%d\n%d\n", shell.Process.Pid, os.Getpid())
	reportPipe.Report(cluster.LeaseReport{Term: cluster.TermID(term), Named: leases, Live: []cluster.Span{{Last: leases - 1}}, Deadline: lease.Boottime().Add(trust)})
	fmt.Println("ready")
	for s := range signals {
		fmt.Println("got", s)
		if s == syscall.SIGTERM && os.Getenv("TEST_STUBBORN") == "" {
			os.Exit(3)
		}
	}
}

// seconds is a duration that fmt.Sscan can parse.
type seconds time.Duration

func (s *seconds) Scan(state fmt.ScanState, _ rune) error {
	token, err := state.Token(true, nil)
	if err != nil {
		return err
	}
	d, err := time.ParseDuration(string(token))
	*s = seconds(d)
	return err
}

// testProcess is a drm process that a test has started.
type testProcess struct {
	*exec.Cmd
	lines  chan string // standard output
	seen   []string    // the lines read so far
	exited chan struct{}
}

// startProcess starts cmd and stops it at the end of the test.
func startProcess(t *testing.T, cmd *exec.Cmd) *testProcess {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = &logWriter{t: t, name: strings.Join(cmd.Args[1:2], " ")}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	r := &testProcess{Cmd: cmd, lines: make(chan string, 1000), exited: make(chan struct{})}
	go func() {
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			r.lines <- scanner.Text()
		}
		close(r.lines)
		_ = cmd.Wait()
		close(r.exited)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-r.exited
	})
	return r
}

// logWriter copies a process's log to the test's log.
type logWriter struct {
	t    *testing.T
	name string
}

func (w *logWriter) Write(text []byte) (int, error) {
	w.t.Logf("%s: %s", w.name, strings.TrimSpace(string(text)))
	return len(text), nil
}

// readPIDs returns the pids that a fake worker prints: its descendants, then its own. On a loaded machine its trust
// deadline may pass before it reports that it is ready.
func (r *testProcess) readPIDs(t *testing.T) []int {
	t.Helper()
	var pids []int
	for {
		line, open := r.read(t)
		if line == "ready" || !open && len(pids) == 5 {
			return pids
		}
		pid, err := strconv.Atoi(line)
		if err != nil {
			t.Fatalf("want a pid, got %q", line)
		}
		pids = append(pids, pid)
	}
}

// testTimeout is how long a test waits for an event that should be immediate.
var testTimeout = long.Timeout()

func (r *testProcess) line(t *testing.T) string {
	t.Helper()
	line, open := r.read(t)
	if !open {
		t.Fatal("the process has ended")
	}
	return line
}

// read returns the next line of output, or false at the end of the output.
func (r *testProcess) read(t *testing.T) (line string, open bool) {
	t.Helper()
	select {
	case line, open = <-r.lines:
		r.seen = append(r.seen, line)
	case <-time.After(testTimeout):
		t.Fatalf("the process says nothing after:\n%s", strings.Join(r.seen[max(0, len(r.seen)-40):], "\n"))
	}
	return line, open
}

// awaitLine reads lines until one matches pattern.
func (r *testProcess) awaitLine(t *testing.T, pattern string) []string {
	t.Helper()
	want := regexp.MustCompile(pattern)
	for {
		if found := want.FindStringSubmatch(r.line(t)); found != nil {
			return found
		}
	}
}

// awaitLines reads lines until each pattern has matched one, in any order.
func (r *testProcess) awaitLines(t *testing.T, patterns ...string) {
	t.Helper()
	for len(patterns) > 0 {
		line := r.line(t)
		patterns = slices.DeleteFunc(patterns, func(p string) bool { return regexp.MustCompile(p).MatchString(line) })
	}
}

// awaitExitCode waits for the process to exit and returns its exit code.
func (r *testProcess) awaitExitCode(t *testing.T) int {
	t.Helper()
	select {
	case <-r.exited:
		return supervise.ExitCode(r.ProcessState.Sys().(syscall.WaitStatus))
	case <-time.After(testTimeout):
		t.Fatal("the process does not end")
	}
	return 0
}
