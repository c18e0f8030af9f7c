//go:build linux && e2e

package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

const (
	onCallRole  = "drm-operator"
	onCallToken = "the-token-of-on-call"
	accessFile  = "prometheus read " + scrapeToken + "\noncall read,operate " + onCallToken + "\nnodes operate the-token-of-the-nodes\n"
)

// site is a world as the manual sets it up. etcd has the roles of the manual, each with a user of the same name, and
// the nodes require tokens.
type site struct {
	*world
	etcd      *etcdtest.Cluster
	addresses map[string]string // of the nodes n1 to n5, which keep them across restarts
	shellDir  string            // the working directory of commands, and the first in their PATH
	etcdctl   string

	// The remaining fields are for TestRunbooks.
	monitor      *monitor
	causedAt     time.Time   // when the current situation began
	debugAddress string      // the --debug-listen of a node
	fixed        atomic.Bool // makes the receiver of putWebhookTo accept events
	tls          *siteTLS    // nil until requireCertificates
}

// newSite returns a site without nodes.
func newSite(t *testing.T, members int, etcdFlags ...string) *site {
	t.Helper()
	s := &site{shellDir: t.TempDir(), addresses: map[string]string{}}
	s.etcd = etcdtest.Processes(t, members, append(etcdFlags, "--bcrypt-cost=4")...)
	access := filepath.Join(t.TempDir(), "access")
	s.world = newWorld(t, s.etcd.Endpoints(), "--user=drm:pass", "--access-file="+access)
	s.must(os.WriteFile(access, []byte(accessFile), 0o600))
	var err error
	s.etcdctl, err = etcdtest.FindTool(s.ctx, "etcdctl")
	s.must(err)
	for i := range 5 {
		s.addresses[nodeID(i)] = ports.Take(t, "127.0.0.1")
	}
	s.enableAuth()
	return s
}

// enableAuth creates the roles of the manual, turns authentication on, and logs the world's client in as root.
func (s *site) enableAuth() {
	check := func(_ any, err error) { s.t.Helper(); s.must(err) }
	page := manual.ReadPage(s.t, "security.md") + manual.ReadPage(s.t, "reference/etcd.md") + "\netcdctl role add root"
	for _, role := range regexp.MustCompile(`(?m)^etcdctl role add (\S+)`).FindAllStringSubmatch(page, -1) {
		check(s.Client.RoleAdd(s.ctx, role[1]))
		check(s.Client.UserAdd(s.ctx, role[1], "pass"))
		check(s.Client.UserGrantRole(s.ctx, role[1], role[1]))
	}
	for _, g := range regexp.MustCompile(`(?m)^etcdctl role grant-permission (\S+) (\w+) --prefix (\S+)`).FindAllStringSubmatch(page, -1) {
		mode, err := clientv3.StrToPermissionType(g[2])
		s.must(err)
		check(s.Client.RoleGrantPermission(s.ctx, g[1], g[3], clientv3.GetPrefixRangeEnd(g[3]), mode))
	}
	check(s.Client.AuthEnable(s.ctx))
	// A member that lags rejects a watch with a token that another has just issued, so the client uses only one.
	s.Endpoints = s.etcd.Endpoints()
	s.Client = etcdtest.Client(s.t, s.Endpoints[:1], func(c *clientv3.Config) { c.Username, c.Password = "root", "pass" })
}

// startNode starts a node at its address, and waits until it has joined.
func (s *site) startNode(id string, flags ...string) *fleet.Node {
	s.t.Helper()
	return s.start(id, append(flags, "--listen="+s.addresses[id])...)
}

// findNode returns the latest start of a node.
func (s *site) findNode(id string) (latest *fleet.Node) {
	for _, n := range s.Nodes() {
		if n.ID == id {
			latest = n
		}
	}
	return latest
}

// newShell returns a shell that runs script as the etcd user of role, with the on-call token.
func (s *site) newShell(ctx context.Context, role, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", script)
	cmd.Dir = s.shellDir
	cmd.Env = []string{
		"PATH=" + strings.Join([]string{s.shellDir, filepath.Dir(s.Program), filepath.Dir(s.etcdctl), os.Getenv("PATH")}, ":"),
		"DRM_TOKEN=" + onCallToken, "GORACE=" + os.Getenv("GORACE"),
	}
	if s.tls == nil {
		cmd.Env = append(cmd.Env, "ETCDCTL_ENDPOINTS="+strings.Join(s.etcd.Endpoints(), ","), "ETCDCTL_USER="+role+":pass")
	} else {
		cmd.Env = append(cmd.Env, s.tls.formatEnv(role)...)
	}
	if !strings.Contains(script, "--command-timeout") { // etcdctl refuses the flag together with its variable
		cmd.Env = append(cmd.Env, "ETCDCTL_COMMAND_TIMEOUT=1m") // the default of 5 s is too short for a busy machine
	}
	if role == "root" {
		cmd.Env = append(cmd.Env, "ETCDCTL_DIAL_TIMEOUT=10s") // on a busy machine, a login may take more than the default of 2 s
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// runShell runs script as role, and returns its combined output and exit code.
func (s *site) runShell(role, script string) (output string, code int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, waitTimeout)
	defer cancel()
	cmd := s.newShell(ctx, role, script)
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		s.must(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// expectShell runs script as role, and fails the test unless it exits with code and its output matches pattern.
func (s *site) expectShell(role, script string, code int, pattern string) {
	s.t.Helper()
	output, got := s.runShell(role, script)
	s.t.Logf("%s$ %s\n%.2500s", role, script, output)
	if got != code || !regexp.MustCompile(pattern).MatchString(output) {
		s.t.Errorf("%s, as %s: exit code %d; want %d, and output that matches %q", script, role, got, code, pattern)
	}
}

// awaitOutput waits until the output of a script that changes nothing matches pattern.
func (s *site) awaitOutput(script, pattern string) {
	s.t.Helper()
	s.eventually(script+" prints "+pattern, func() (bool, string) {
		output, _ := s.runShell("root", script)
		return regexp.MustCompile(pattern).MatchString(output), output
	})
}

// awaitLog waits until a node has logged text.
func (s *site) awaitLog(text string) {
	s.t.Helper()
	s.eventually("a node logs "+text, func() (bool, string) {
		for _, n := range s.Nodes() {
			if strings.Contains(n.Log(), text) {
				return true, ""
			}
		}
		return false, "none has"
	})
}

// serve runs an HTTP server until the test ends, and returns its URL.
func (s *site) serve(handler http.HandlerFunc) (url string) {
	server := httptest.NewServer(handler)
	s.t.Cleanup(server.Close)
	return server.URL
}

func (s *site) putSpec(resource, spec string) {
	s.t.Helper()
	s.must(s.Put(s.ctx, "resources/"+resource, spec))
}

// fillEtcd puts values of 32 KiB under the keys that keyOf returns, until enough returns true or etcd is full.
func (s *site) fillEtcd(keyOf func(i int) string, enough func() bool) {
	s.t.Helper()
	value := fmt.Sprintf("%q", strings.Repeat("x", 32<<10))
	for i := 0; enough == nil || !enough(); i++ {
		_, err := s.Client.Put(s.ctx, keyOf(i), value)
		if errors.Is(err, rpctypes.ErrNoSpace) {
			s.awaitOutput("etcdctl alarm list", "NOSPACE")
			return
		}
		s.must(err)
	}
}
