//go:build linux && e2e

package integration

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/servertest"
)

// The manual's TLS example runs as written, apart from its ports, and its etcd refuses a client without a certificate.
func TestManualTLSExample(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	servertest.FindProgram(t, "openssl", "openssl")
	program, err := etcdtest.Build()
	w := &world{t: t}
	w.must(err)
	blocks, shell := manual.ReadBlocks(t, "security.md", "TLS with client certificates", 4), manual.NewShell(t, locateDrm(), program)
	client, api := ports.Take(t, "127.0.0.1"), ports.Take(t, "127.0.0.1")
	localize := strings.NewReplacer("127.0.0.1:2379", client, "127.0.0.1:2380", ports.Take(t, "127.0.0.1")).Replace
	shell.Run(blocks[0])
	for _, server := range blocks[1:3] {
		cmd := shell.NewCommand("exec "+localize(server), "DRM_LISTEN="+api, "DRM_NODE=a", "DRM_WAIT_FOR_ETCD=3m")
		cmd.Stderr, cmd.Cancel = t.Output(), nil
		_, err := cmd.StdinPipe() // etcd exits when it is closed
		w.must(err)
		w.must(cmd.Start())
		t.Cleanup(func() {
			_ = cmd.Process.Signal(os.Interrupt)
			_ = cmd.Wait() // the exit code after a signal is irrelevant
		})
	}
	w.eventually("the node is ready", func() (bool, string) {
		output, err := exec.CommandContext(t.Context(), locateDrm(), "healthcheck", "--ready", "--listen="+api).CombinedOutput()
		return err == nil, string(output)
	})
	if output := shell.Run(localize(blocks[3])); !regexp.MustCompile(`(?s)is healthy.*\na +ready`).MatchString(output) {
		t.Errorf("want a healthy etcd and the node a, got:\n%s", output)
	}
	if output, err := shell.NewCommand("etcdctl get health --cacert etcd-ca.crt --command-timeout 1s --endpoints https://" + client).CombinedOutput(); err == nil {
		t.Errorf("etcd has served a client without a certificate: %s", output)
	}
}

// Prometheus scrapes a secured node with the manual's configuration, and the node's metrics port without credentials,
// as the Kubernetes monitors do.
func TestManualScrapeWithAToken(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	prometheus, dir := servertest.FindProgram(t, "prometheus", "prometheus"), t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	const token = "8Zq3vN1xR7kP0sT5wY2b"
	access, metricsPort := servertest.WriteConfig(t, "prometheus read "+token+"\n"), ports.Take(t, "127.0.0.1")
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	n := w.start("n1", "--access-file="+access, "--listen-cert="+ca.Cert("node"), "--listen-key="+ca.Key("node"), "--metrics-listen="+metricsPort)
	w.must(os.WriteFile(filepath.Join(dir, "drm.token"), []byte(token+"\n"), 0o600))
	api := strings.TrimPrefix(n.Address, "https://")
	config := strings.NewReplacer("/etc/prometheus/drm-ca.crt", ca.Cert("ca"), "/etc/prometheus", dir,
		`"10.0.0.1:7376", "10.0.0.2:7376", "10.0.0.3:7376"`, fmt.Sprintf("%q", api)).Replace(manual.ReadBlocks(t, "reference/metrics.md", "Metrics", 1)[0])
	if strings.Contains(config, "10.0.0.") {
		t.Fatalf("the targets were not replaced:\n%s", config)
	}
	config += fmt.Sprintf(`
  - {job_name: metrics-port, static_configs: [{targets: [%q]}]}
  - {job_name: no-token, scheme: https, tls_config: {ca_file: %q}, static_configs: [{targets: [%q]}]}
global: {scrape_interval: 2s}
`, metricsPort, ca.Cert("ca"), api)
	address := ports.Take(t, "127.0.0.1")
	servertest.Start(t, address, prometheus, "--config.file="+servertest.WriteConfig(t, config), "--storage.tsdb.path=data", "--web.listen-address="+address)
	for path, want := range map[string]string{
		"query?query=drm_node_info": `(?s)"job":"drm".*"job":"metrics-port"|"job":"metrics-port".*"job":"drm"`,
		"targets":                   `401 Unauthorized`,
	} {
		w.eventually(path+" has "+want, func() (bool, string) {
			response, err := http.Get("http://" + address + "/api/v1/" + path)
			w.must(err)
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			w.must(err)
			return regexp.MustCompile(want).Match(body), string(body)
		})
	}
}
