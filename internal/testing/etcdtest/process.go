package etcdtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// ExternalBinary returns DRM_TEST_ETCD: the path of another etcd version for members to run, or "" for this module's
// own. Such a member outlives a test process that is killed.
func ExternalBinary() string { return os.Getenv("DRM_TEST_ETCD") }

// Cluster is an etcd cluster whose members are child processes.
type Cluster struct {
	Members []*Member
}

// Member is one etcd process. Call its methods only from the test's goroutine.
type Member struct {
	Endpoint      string // http://127.0.0.1:port
	Name, PeerURL string // empty for a proxy

	t       testing.TB
	args    []string
	prepare func(*exec.Cmd) // Host.Prepare
	log     string
	cmd     *exec.Cmd
	stdin   io.WriteCloser
}

// Host says where a member runs.
type Host struct {
	ClientAddress, PeerAddress string          // ip:port
	Prepare                    func(*exec.Cmd) // if not nil, modifies the member's command before each start
}

// LocalHosts returns n hosts with free ports on the loopback interface.
func LocalHosts(t testing.TB, n int) []Host {
	t.Helper()
	hosts := make([]Host, n)
	for i := range hosts {
		hosts[i] = Host{ClientAddress: ports.Take(t, "127.0.0.1"), PeerAddress: ports.Take(t, "127.0.0.1")}
	}
	return hosts
}

// Processes starts a cluster of n members that runs until the test ends, and waits until all of them respond. args are
// additional etcd flags, such as --election-timeout=500.
func Processes(t testing.TB, n int, args ...string) *Cluster {
	t.Helper()
	return ProcessesOn(t, LocalHosts(t, n), args...)
}

// ProcessesOn is like Processes, but starts one member on each of the given hosts.
func ProcessesOn(t testing.TB, hosts []Host, args ...string) *Cluster {
	t.Helper()
	dir := t.TempDir()
	var initial []string
	peers := make([]string, len(hosts))
	for i, host := range hosts {
		peers[i] = "http://" + host.PeerAddress
		initial = append(initial, fmt.Sprintf("m%d=%s", i, peers[i]))
	}
	c := &Cluster{}
	for i, host := range hosts {
		m := &Member{t: t, Endpoint: "http://" + host.ClientAddress, prepare: host.Prepare, log: filepath.Join(dir, fmt.Sprintf("m%d.log", i))}
		m.Name, m.PeerURL = fmt.Sprintf("m%d", i), peers[i]
		m.args = append([]string{
			"--name=" + m.Name, "--data-dir=" + filepath.Join(dir, fmt.Sprintf("m%d", i)),
			"--listen-client-urls=" + m.Endpoint, "--advertise-client-urls=" + m.Endpoint,
			"--listen-peer-urls=" + peers[i], "--initial-advertise-peer-urls=" + peers[i],
			"--initial-cluster=" + strings.Join(initial, ","), "--unsafe-no-fsync",
			"--log-level=error", "--log-outputs=" + m.log,
		}, args...)
		c.Members = append(c.Members, m)
		m.Restart()
		t.Cleanup(m.Kill)
	}
	for _, m := range c.Members {
		m.WaitReady()
	}
	return c
}

// Endpoints returns the endpoints of all members.
func (c *Cluster) Endpoints() []string {
	var all []string
	for _, m := range c.Members {
		all = append(all, m.Endpoint)
	}
	return all
}

// Leader returns the index in Members of the first running member that reports itself as the leader.
func (c *Cluster) Leader() int {
	t := c.Members[0].t
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	client := Client(t, c.Endpoints())
	for i, m := range c.Members {
		if m.cmd == nil {
			continue
		}
		status, err := client.Status(ctx, m.Endpoint)
		if err != nil {
			t.Fatalf("find leader: %v", err)
		}
		if status.Leader == status.Header.MemberId {
			return i
		}
	}
	t.Fatal("find leader: no running member leads")
	return -1
}

// Restart starts a killed member with its previous data and ports. It doesn't wait until the member is ready.
func (m *Member) Restart() {
	m.t.Helper()
	program, err := Build()
	if err != nil {
		m.t.Fatal(err)
	}
	m.cmd = newCommand(cmp.Or(ExternalBinary(), program), m.args)
	if m.prepare != nil {
		m.prepare(m.cmd)
	}
	m.stdin, err = m.cmd.StdinPipe()
	if err == nil {
		err = m.cmd.Start()
	}
	if err != nil {
		m.t.Fatalf("start etcd: %v", err)
	}
}

// Reconfigure restarts the member with additional flags, which override earlier ones, and waits until it is ready.
func (m *Member) Reconfigure(flags ...string) {
	m.t.Helper()
	m.Kill()
	m.args = append(m.args, flags...)
	m.Restart()
	m.WaitReady()
}

// StartEmpty starts a process without data at the addresses of a killed member, with additional flags. It runs until
// the test ends, and leaves the member's data alone. StartEmpty doesn't wait until it is ready.
func (m *Member) StartEmpty(flags ...string) *Member {
	m.t.Helper()
	empty := *m
	empty.args = slices.Concat(m.args, []string{"--data-dir=" + filepath.Join(m.t.TempDir(), "data")}, flags)
	empty.Restart()
	m.t.Cleanup(empty.Kill)
	return &empty
}

// StartAlone is like StartEmpty, but starts an etcd of its own, and waits until that is ready.
func (m *Member) StartAlone() *Member {
	m.t.Helper()
	alone := m.StartEmpty("--initial-cluster=" + m.Name + "=" + m.PeerURL)
	alone.WaitReady()
	return alone
}

// WaitReady waits until the member serves a linearizable read, or asks for a login.
func (m *Member) WaitReady() {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	client := Client(m.t, []string{m.Endpoint})
	for {
		once, stop := context.WithTimeout(ctx, time.Second)
		_, err := client.Get(once, "etcdtest", clientv3.WithCountOnly())
		stop()
		if err == nil || errors.Is(err, rpctypes.ErrUserEmpty) {
			return
		}
		if ctx.Err() != nil {
			log, _ := os.ReadFile(m.log)
			m.t.Fatalf("start etcd: %v\n%s", errors.Join(ctx.Err(), err), log)
		}
	}
}

// PID returns the process ID, or 0 if the member is not running.
func (m *Member) PID() int {
	if m.cmd == nil {
		return 0
	}
	return m.cmd.Process.Pid
}

// Kill sends SIGKILL to the member and waits for it to exit. It does nothing if the member is not running.
func (m *Member) Kill() {
	if m.cmd == nil {
		return
	}
	_ = m.cmd.Process.Kill()
	_ = m.stdin.Close()
	_ = m.cmd.Wait() // the exit status of a killed process is irrelevant
	m.cmd = nil
}

// Add adds a member to the cluster, starts it, and waits until it responds to a status request, as a learner also does.
// A test that removes a member must kill it itself.
func (c *Cluster) Add(t testing.TB, learner bool) *Member {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	client := Client(t, c.Endpoints())
	peer, name := "http://"+ports.Take(t, "127.0.0.1"), fmt.Sprintf("added%d", len(c.Members))
	add := client.MemberAdd
	if learner {
		add = client.MemberAddAsLearner
	}
	answer, err := add(ctx, []string{peer})
	if err != nil {
		t.Fatalf("add member: %v", err)
	}
	initial := []string{name + "=" + peer}
	for _, m := range answer.Members {
		if m.ID != answer.Member.ID {
			initial = append(initial, m.Name+"="+m.PeerURLs[0])
		}
	}
	dir := t.TempDir()
	m := &Member{t: t, Endpoint: "http://" + ports.Take(t, "127.0.0.1"), Name: name, PeerURL: peer, log: filepath.Join(dir, "log")}
	m.args = []string{
		"--name=" + name, "--data-dir=" + filepath.Join(dir, "data"),
		"--listen-client-urls=" + m.Endpoint, "--advertise-client-urls=" + m.Endpoint,
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer,
		"--initial-cluster=" + strings.Join(initial, ","), "--initial-cluster-state=existing",
		"--unsafe-no-fsync", "--log-level=error", "--log-outputs=" + m.log,
		"--strict-reconfig-check=false", // or the member refuses changes for its first 5 s
	}
	c.Members = append(c.Members, m)
	m.Restart()
	t.Cleanup(m.Kill)
	for !m.responds(ctx, client) {
		if ctx.Err() != nil {
			log, _ := os.ReadFile(m.log)
			t.Fatalf("start added member: %v\n%s", ctx.Err(), log)
		}
	}
	return m
}

// responds reports whether the member responds to a status request within a second.
func (m *Member) responds(ctx context.Context, client *clientv3.Client) bool {
	once, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	_, err := client.Status(once, m.Endpoint)
	return err == nil
}

// Proxy runs etcd's grpc-proxy in front of endpoints until the test ends, and returns its endpoint once it is ready.
func Proxy(t testing.TB, endpoints []string) string {
	t.Helper()
	return StartProxy(t, endpoints).Endpoint
}

// StartProxy is like Proxy, but returns the process. Freezing it cuts its clients off from etcd.
func StartProxy(t testing.TB, endpoints []string) *Member {
	t.Helper()
	address := ports.Take(t, "127.0.0.1")
	m := &Member{t: t, Endpoint: "http://" + address, log: os.DevNull}
	m.args = []string{
		"grpc-proxy", "start", "--endpoints=" + strings.Join(endpoints, ","),
		"--listen-addr=" + address, "--advertise-client-url=" + address, "--data-dir=" + t.TempDir(),
	}
	m.Restart()
	t.Cleanup(m.Kill)
	m.WaitReady()
	return m
}
