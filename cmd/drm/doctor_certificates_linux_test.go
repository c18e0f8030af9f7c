package main

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/ports"
)

// awaitResponse waits until the response from url contains text, whatever its status.
func (s *testCluster) awaitResponse(url, text string) {
	s.t.Helper()
	for body := []byte{}; !strings.Contains(string(body), text); {
		if times.Sleep(s.ctx, 20*time.Millisecond) != nil {
			s.t.Fatalf("%s has %s, want %q", url, body, text)
		}
		if response, err := http.Get(url); err == nil {
			body, _ = io.ReadAll(response.Body)
			response.Body.Close()
		}
	}
}

// awaitLog waits until the node's log contains text.
func (s *testCluster) awaitLog(n *fleet.Node, text string) {
	s.t.Helper()
	for !strings.Contains(n.Log(), text) {
		if times.Sleep(s.ctx, 20*time.Millisecond) != nil {
			s.t.Fatalf("the log of %s lacks %q:\n%s", n.ID, text, n.Tail())
		}
	}
}

// Nodes with certificates from one CA call each other. A node from another CA can't, and says that it has no history.
func TestDoctorFindsNodesThatCannotCallEachOther(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	ca, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	access := writeTempFile(t, "access", "nodes operate token-of-all-nodes")
	start := func(id string, ca *certtest.Authority) *fleet.Node {
		ca.LeafUntil(id, time.Now().AddDate(0, 3, 0))
		n := s.startNode(id, "--access-file="+access, "--listen-cert="+ca.Cert(id), "--listen-key="+ca.Key(id))
		s.awaitResponse("http://"+n.Address+"/readyz", "ok\n")
		return n
	}
	flags := []string{"--token=token-of-all-nodes", "--node-cacert=" + joinCAs(t, ca, other)}
	start("a", ca)
	start("b", ca)
	_, of := callDoctor(t, s.env, flags...)
	expectFinding(t, of("peers"), diagnose.OK, "2 calls succeeded")

	s.awaitLog(start("c", other), "fetching the history failed")
	_, of = callDoctor(t, s.env, flags...)
	expectFinding(t, of("peers"), diagnose.Warning, "unknown authority")
	expectFinding(t, of("history"), diagnose.Warning, "node c has no history from before")
}

// Node a needs the system's CAs to verify b. Node b knows the CA of a, so it never reads them: that would block.
func TestSystemCAsAreReadOnlyIfNeeded(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	private, public := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	systemDirs := map[string]string{"a": t.TempDir(), "b": t.TempDir()}
	if err := unix.Mkfifo(filepath.Join(systemDirs["b"], "blocking.pem"), 0o600); err != nil {
		t.Fatal(err)
	}
	prepare := s.Prepare
	s.Prepare = func(id string, cmd *exec.Cmd) {
		prepare(id, cmd)
		cmd.Env = append(cmd.Env, "SSL_CERT_FILE="+public.Cert("ca"), "SSL_CERT_DIR="+systemDirs[id])
	}
	access := writeTempFile(t, "access", "nodes operate token-of-all-nodes")
	for id, ca := range map[string]*certtest.Authority{"a": private, "b": public} {
		ca.LeafUntil(id, time.Now().AddDate(0, 3, 0))
		n := s.startNode(id, "--access-file="+access, "--listen-cert="+ca.Cert(id), "--listen-key="+ca.Key(id), "--node-cacert="+private.Cert("ca"))
		s.awaitResponse("http://"+n.Address+"/readyz", "ok\n")
	}
	_, of := callDoctor(t, s.env, "--token=token-of-all-nodes", "--node-cacert="+joinCAs(t, private, public))
	expectFinding(t, of("peers"), diagnose.OK, "2 calls succeeded")
}

// joinCAs returns the path of a file with the certificates of the given CAs.
func joinCAs(t *testing.T, cas ...*certtest.Authority) string {
	t.Helper()
	var all []byte
	for _, ca := range cas {
		one, err := os.ReadFile(ca.Cert("ca"))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, one...)
	}
	return writeTempFile(t, "cas", string(all))
}

func TestEveryCertificateHasAMetricAndACheck(t *testing.T) {
	t.Parallel()
	s := newTestCluster(t)
	inDays := func(days int) time.Time { return time.Now().AddDate(0, 0, days).Truncate(time.Second) }
	ends := map[string]time.Time{
		"etcd_client": inDays(1), "etcd_server": inDays(2), "etcd_ca": inDays(3), "listen": inDays(4), "node_ca": inDays(5), "client_ca": inDays(6), "spec": inDays(7),
	}
	newCA := func(use string) *certtest.Authority { return certtest.NewUntil(t, t.TempDir(), ends[use]) }
	etcd, port := newCA("etcd_ca"), certtest.New(t, t.TempDir())
	etcd.LeafUntil("client", ends["etcd_client"])
	etcd.LeafUntil("server", ends["etcd_server"])
	port.LeafUntil("a", ends["listen"])
	probes := ports.Take(t, "127.0.0.1")
	n := s.startNode("a", "--endpoints="+terminateTLS(t, s.etcd.Endpoints()[0], etcd.Server("server")), "--metrics-listen="+probes,
		"--cacert="+etcd.Cert("ca"), "--cert="+etcd.Cert("client"), "--key="+etcd.Key("client"), "--listen-cert="+port.Cert("a"), "--listen-key="+port.Key("a"),
		"--node-cacert="+newCA("node_ca").Cert("ca"), "--listen-client-ca="+newCA("client_ca").Cert("ca"), "--access-file="+writeTempFile(t, "access", "anonymous read"))
	defer n.KillBoth() // the forwarder waits for its connections
	s.put("websocket", "feed", `, "tls": {"ca_file": "`+newCA("spec").Cert("ca")+`"}`)
	s.awaitConnections(1)

	n.Address = probes
	figures, err := n.Metrics(s.ctx)
	if err != nil {
		t.Fatal(err)
	}
	_, stdout, _ := callDRM(s.env, "doctor", "-o", "json", "--node-cacert="+port.Cert("ca"))
	for use, end := range ends {
		if got := figures[`drm_certificate_expiry_timestamp_seconds{use="`+use+`"}`]; int64(got) != end.Unix() {
			t.Errorf("the metric of %s is %.0f, want %d", use, got, end.Unix())
		}
		if want := "node a expires on " + end.UTC().Format("2006-01-02 15:04"); !strings.Contains(stdout, want) {
			t.Errorf("of %s, drm doctor doesn't say %q: %s", use, want, stdout)
		}
	}
}

// A node that waits for etcd, and one that has lost its connections, name the certificate in /readyz and the log.
func TestCertificateOutageIsNamed(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("etcd")
	ca.LeafUntil("node", time.Now().Add(-time.Hour))
	etcd := etcdtest.Start(t, "--cert-file="+ca.Cert("etcd"), "--key-file="+ca.Key("etcd"), "--trusted-ca-file="+ca.Cert("ca"), "--client-cert-auth")
	s, address := newTestCluster(t), ports.Take(t, "127.0.0.1")
	n, err := s.Launch("a", "--listen="+address, "--endpoints="+etcd.Endpoint, "--cacert="+ca.Cert("ca"), "--cert="+ca.Cert("node"), "--key="+ca.Key("node"))
	if err != nil {
		t.Fatal(err)
	}
	wantReason := func(reason string) {
		t.Helper()
		s.awaitResponse("http://"+address+"/readyz", reason)
		s.awaitLog(n, reason)
	}
	wantReason("etcd rejects the client certificate, which expired on")
	ca.Leaf("node")
	s.awaitResponse("http://"+address+"/readyz", "ok\n")

	etcd.Stop()
	ca.LeafUntil("etcd", time.Now().Add(-time.Hour))
	etcd.Start(t)
	wantReason("etcd's certificate is not accepted: tls: failed to verify certificate: x509: certificate has expired")
}
