package main

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// With access control, a node rejects unauthorized writes and serves metrics openly on a separate listener. Specs
// cannot read the access control files.
func TestPortIsGuarded(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("node")
	access := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(access, []byte("oncall operate hush-hush-hush-hush\nnodes operate hush-hush-hush-nodes\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := newTestCluster(t)
	s.start("a --metrics-listen 127.0.0.1:0 --access-file " + access + " --listen-cert " + ca.Cert("node") + " --listen-key " + ca.Key("node"))
	s.put("websocket", "feed", "")
	s.put("websocket", "thief", `, "headers": {"X-Stolen": {"from_file": "`+access+`"}}`)
	s.awaitConnections(1)

	send := func(env ...string) (int, string) {
		code, stdout, stderr := callDRM(append(env, s.env...), "send", "websocket/feed", "hello", "--node-cacert", ca.Cert("ca"))
		return code, stdout + stderr
	}
	if code, output := send(); code == exitOK || !strings.Contains(output, "authentication required") {
		t.Errorf("without a token: %d %s", code, output)
	}
	if code, output := send("DRM_TOKEN=hush-hush-hush-hush"); code != exitOK || !strings.Contains(output, "sent by a") {
		t.Errorf("with it: %d %s", code, output)
	}
	s.awaitLog(s.Nodes()[0], `msg="http write" node=a by=oncall`) // the log is written asynchronously
	log := s.Nodes()[0].Log()
	at := regexp.MustCompile(`without authentication" node=a at=(\S+)`).FindStringSubmatch(log)
	if at == nil {
		t.Fatalf("the metrics address is not logged:\n%s", log)
	}
	answer, err := http.Get("http://" + at[1] + "/metrics") //nolint:noctx // on this machine
	if err != nil {
		t.Fatalf("%v\n%s", err, log)
	}
	defer answer.Body.Close()
	if body, err := io.ReadAll(answer.Body); err != nil || !strings.Contains(string(body), "drm_cluster_resources") {
		t.Errorf("metrics: %v %s", err, body)
	}
	if strings.Contains(log, "hush") {
		t.Errorf("the log says:\n%s", log)
	}
	for deadline := time.Now().Add(time.Minute); ; {
		_, stdout, _ := callDRM(s.env, "get", "websocket/thief")
		if strings.Contains(stdout, "one of this node's own files") {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the thief has this to say: %s", stdout)
		}
	}
}

// In Kubernetes other nodes cannot resolve the host name, so --advertise sets the address.
func TestAddressForOtherNodes(t *testing.T) {
	t.Parallel()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	_, number, err := net.SplitHostPort(listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for advertise, want := range map[string]string{
		"": "127.0.0.1:" + number, "10.0.0.7": "10.0.0.7:" + number, "fd00::7": "[fd00::7]:" + number, "[fd00::7]": "[fd00::7]:" + number,
		"a.example.com": "a.example.com:" + number, "a.example.com:443": "a.example.com:443", "[fd00::7]:443": "[fd00::7]:443",
	} {
		w := &worker{nodeProcess: &nodeProcess{settings: &settings{advertise: advertise}}, listener: listener}
		if got := w.advertisedAddress(); got != want {
			t.Errorf("--advertise %q: %s, want %s", advertise, got, want)
		}
	}
}
