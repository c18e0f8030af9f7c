//go:build linux && e2e

package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// nobody is the uid of Linux's unprivileged user.
const nobody = 65534

// startEtcdWithAuth starts an etcd with authentication enabled as in docs/security.md, where user drm may use only the
// prefix /drm/. It also returns a root client.
func startEtcdWithAuth(t *testing.T) (*etcdtest.Server, *clientv3.Client) {
	t.Helper()
	e := etcdtest.Start(t, "--bcrypt-cost=4")
	ctx, c := t.Context(), etcdtest.Client(t, e.Endpoints())
	for i, step := range []func() error{
		func() error { _, err := c.RoleAdd(ctx, "drm"); return err },
		func() error {
			_, err := c.RoleGrantPermission(ctx, "drm", "/drm/", clientv3.GetPrefixRangeEnd("/drm/"), clientv3.PermissionType(clientv3.PermReadWrite))
			return err
		},
		func() error { _, err := c.UserAdd(ctx, "drm", "secret"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "drm", "drm"); return err },
		func() error { _, err := c.UserAdd(ctx, "root", "mighty"); return err },
		func() error { _, err := c.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := c.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatalf("set up users, step %d: %v", i, err)
		}
	}
	return e, etcdtest.Client(t, e.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "root", "mighty" })
}

// newUnprivilegedWorld returns a populated world whose nodes run as the user nobody, and may use only their prefix in
// etcd.
func newUnprivilegedWorld(t *testing.T, nodes, resources int) *world {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can start a process as another user")
	}
	e, root := startEtcdWithAuth(t)
	dir := t.TempDir()
	text, err := os.ReadFile(locateDrm())
	if err != nil {
		t.Fatal(err)
	}
	// Other users can't enter a test's directories by default.
	for _, err := range []error{os.Chmod(filepath.Dir(dir), 0o755), os.WriteFile(filepath.Join(dir, "drm"), text, 0o755)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	w := newWorld(t, e.Endpoints(), "--user=drm:secret")
	w.Client, w.Program = root, filepath.Join(dir, "drm")
	w.Prepare = func(_ string, cmd *exec.Cmd) {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	w.populate(nodes, resources)
	return w
}

// A node needs only its prefix in etcd, and no privileges on its machine, to hold resources, to kill a frozen worker,
// and to end the term of a killed one.
func TestUnprivilegedNodes(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newUnprivilegedWorld(t, 2, 60)
	killedNode, stopped := w.start("n3", noExpiry), w.node(0)
	w.awaitBalance(3, 60)
	for _, n := range w.Nodes() {
		for _, p := range []*fleet.Process{n.Supervisor, n.Worker} {
			if uid := procStatus(t, p.PID, "Uid"); strings.Fields(uid)[0] != fmt.Sprint(nobody) {
				t.Errorf("process %d runs as %s", p.PID, uid)
			}
			if caps := procStatus(t, p.PID, "CapEff"); strings.Trim(caps, "0") != "" {
				t.Errorf("process %d may do %s", p.PID, caps)
			}
		}
	}
	lost, at := w.heldBy(killedNode.ID), time.Now()
	killedNode.Worker.Kill()
	w.awaitReconnect(lost, 60, at)
	w.expectNodeExit(killedNode, exitKilled)
	lost, at = w.heldBy(stopped.ID), time.Now()
	w.must(stopped.Worker.Stop(w.ctx))
	w.awaitReconnect(lost, 60, at)
	w.awaitProcessExit(stopped.Worker)
	// etcd refuses access outside the role's prefix.
	drm := etcdtest.Client(t, w.Client.Endpoints(), func(c *clientv3.Config) { c.Username, c.Password = "drm", "secret" })
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	if _, err := drm.Get(ctx, "/other/key"); err == nil {
		t.Error("the role reads beyond its prefix")
	}
}

// procStatus returns the value of a field in /proc/PID/status.
func procStatus(t *testing.T, pid int, name string) string {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(rest)
		}
	}
	t.Fatalf("process %d has no %s", pid, name)
	return ""
}
