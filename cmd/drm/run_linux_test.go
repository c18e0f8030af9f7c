package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/node/supervise"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// followLog runs cmd, calls f for each line of its log, and expects a clean exit.
func followLog(t *testing.T, cmd *exec.Cmd, f func(line map[string]any)) {
	t.Helper()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		t.Log(lines.Text())
		line := map[string]any{}
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
			t.Errorf("the log is not JSON: %v", err)
		}
		if line["node"] != "a" {
			t.Errorf("the line doesn't say whose it is: %s", lines.Text())
		}
		f(line)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("want an orderly end, got %v", err)
	}
}

func runNode(etcd *etcdtest.Server, args ...string) *exec.Cmd {
	return newDRMCmd(nil, append([]string{
		"run", "--endpoints", etcd.Endpoint, "--node", "a", "--listen", "127.0.0.1:0", "--log-format", "json",
	}, args...)...)
}

// SIGHUP and SIGTERM must not kill a node that is still starting.
func TestSignalsAtTheStart(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	t.Run("SIGHUP", func(t *testing.T) {
		cmd, seen := runNode(etcd), 0
		followLog(t, cmd, func(line map[string]any) {
			if seen++; seen < 20 {
				_ = cmd.Process.Signal(syscall.SIGHUP)
			}
			if line["msg"] == "term started" {
				_ = cmd.Process.Signal(syscall.SIGTERM)
			}
		})
	})
	t.Run("SIGTERM", func(t *testing.T) {
		cmd := runNode(etcd)
		followLog(t, cmd, func(line map[string]any) {
			if line["msg"] == supervise.WorkerStarted {
				_ = cmd.Process.Signal(syscall.SIGTERM)
			}
		})
	})
}

func TestReloadLogLevel(t *testing.T) {
	t.Parallel()
	etcd := etcdtest.Start(t)
	file := t.TempDir() + "/env"
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("DRM_LOG_LEVEL=info\n")
	cmd := runNode(etcd, "--env-file", file)
	reloads, refused := 0, 0
	followLog(t, cmd, func(line map[string]any) {
		switch {
		case line["msg"] == "term started":
			write("DRM_LOG_LEVEL=debug\n")
			_ = cmd.Process.Signal(syscall.SIGHUP)
		case line["msg"] == "settings reloaded":
			if line["log_level"] != "DEBUG" {
				t.Errorf("the level is %v after the reload", line["log_level"])
			}
			if reloads++; reloads == 2 { // supervisor and worker
				write("DRM_LOG_LEVEL=loud\n")
				_ = cmd.Process.Signal(syscall.SIGHUP)
			}
		case line["level"] == "ERROR":
			if refused++; refused == 2 {
				_ = cmd.Process.Signal(syscall.SIGTERM)
			}
		}
	})
	if reloads != 2 || refused != 2 {
		t.Errorf("supervisor and worker reloaded %d times and refused a bad file %d times, want 2 and 2", reloads, refused)
	}
}

// secureEtcd starts an etcd that requires client certificates signed by a.
func secureEtcd(t *testing.T, a *certtest.Authority) *etcdtest.Server {
	t.Helper()
	a.Leaf("etcd")
	return etcdtest.Start(t, "--cert-file="+a.Cert("etcd"), "--key-file="+a.Key("etcd"),
		"--trusted-ca-file="+a.Cert("ca"), "--client-cert-auth")
}

// SIGHUP logs whether the certificate files are usable, and the node keeps running if they are not.
func TestReloadCertificates(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("node")
	etcd := secureEtcd(t, a)
	cmd := runNode(etcd, "--cacert", a.Cert("ca"), "--cert", a.Cert("node"), "--key", a.Key("node"))
	reloads, refused := 0, 0
	followLog(t, cmd, func(line map[string]any) {
		switch {
		case line["msg"] == "term started":
			if err := os.Remove(a.Key("node")); err != nil {
				t.Error(err)
			}
			_ = cmd.Process.Signal(syscall.SIGHUP)
		case line["level"] == "ERROR":
			if refused++; refused == 2 { // supervisor and worker
				a.Leaf("node")
				_ = cmd.Process.Signal(syscall.SIGHUP)
			}
		case line["msg"] == "settings reloaded":
			if reloads++; reloads == 2 {
				_ = cmd.Process.Signal(syscall.SIGTERM)
			}
		}
	})
	if reloads != 2 || refused != 2 {
		t.Errorf("supervisor and worker reloaded %d times and refused missing files %d times, want 2 and 2", reloads, refused)
	}
}

// After a reload, specs can read neither the new client key nor the old one.
func TestReloadKeepsTheNewKey(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("node")
	a.Leaf("next")
	etcd, file := secureEtcd(t, a), t.TempDir()+"/env"
	own := etcdtest.Client(t, etcd.Endpoints(), func(c *clientv3.Config) {
		var err error
		c.TLS, err = transport.TLSInfo{CertFile: a.Cert("node"), KeyFile: a.Key("node"), TrustedCAFile: a.Cert("ca")}.ClientConfig()
		if err != nil {
			t.Fatal(err)
		}
	})
	use := func(name string) {
		t.Helper()
		text := "DRM_CERT=" + a.Cert(name) + "\nDRM_KEY=" + a.Key(name) + "\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	use("node")
	cmd := runNode(etcd, "--cacert", a.Cert("ca"), "--env-file", file, "--egress-allow-loopback", "--secret-dir", "/")
	reloads, kept := 0, false
	followLog(t, cmd, func(line map[string]any) {
		switch {
		case line["msg"] == "term started":
			use("next")
			_ = cmd.Process.Signal(syscall.SIGHUP)
		case line["msg"] == "settings reloaded":
			if reloads++; reloads < 2 { // supervisor and worker
				return
			}
			spec := `{"url": "ws://127.0.0.1:1/", "headers": {"X-Stolen": {"from_file": "` + a.Key("next") + `"}}}`
			if _, err := own.Put(t.Context(), "/drm/resources/websocket/thief", spec); err != nil {
				t.Error(err)
			}
		case line["resource"] == "thief" && line["err"] != nil:
			kept = strings.Contains(fmt.Sprint(line["err"]), "one of this node's own files")
			_ = cmd.Process.Signal(syscall.SIGTERM)
		}
	})
	if !kept {
		t.Error("a spec may read the key")
	}
}
