package kinds_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/kinds"
)

// A program has the same access settings as drm run: API permissions, TLS, and the files and variables that specs may read.
func TestAccessAndSecretDirs(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	const token = "a-token-that-may-only-read"
	dir, elsewhere := t.TempDir(), t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	certtest.New(t, elsewhere)
	access := drm.Access{File: filepath.Join(dir, "access"), CertFile: ca.Cert("node"), KeyFile: ca.Key("node")}
	if err := os.WriteFile(access.File, []byte("viewer read "+token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	node, err := drm.Open(ctx, drm.Options{Prefix: "/access/", Access: access, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	kinds.Add(node, kinds.Options{AllowLoopback: true, SecretDirs: []string{dir}, SecretEnv: []string{"FEED_*"}})
	defer specs.AllowFiles() // both are process-wide
	defer specs.AllowVariables()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer func() { cancel(); _ = node.Close(); running.Wait() }()
	running.Go(func() { _ = node.Run(ctx) })
	running.Go(func() { _ = node.Serve(ctx, listener) })

	roots := x509.NewCertPool()
	if err := certs.AddFile(roots, ca.Cert("ca")); err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	for _, test := range []struct {
		method, url, token string
		want               int
	}{
		{"GET", "https://%s/metrics", token, http.StatusOK},
		{"GET", "https://%s/metrics", "", http.StatusUnauthorized},
		{"GET", "http://%s/metrics", token, http.StatusUnauthorized},
		{"POST", "https://%s/v1/events/orders", token, http.StatusForbidden},
	} {
		request, _ := http.NewRequestWithContext(ctx, test.method, fmt.Sprintf(test.url, listener.Addr()), nil)
		request.SetBasicAuth("", test.token)
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != test.want {
			t.Errorf("%+v: %s", test, response.Status)
		}
	}

	for want, secret := range map[string]map[string]string{
		"--secret-dir": {"from_file": filepath.Join(elsewhere, "ca.crt")}, "own files": {"from_file": access.KeyFile},
		"add PATH to --secret-env": {"from_env": "PATH"}, "FEED_UNSET is not set": {"from_env": "FEED_UNSET"},
	} {
		spec := map[string]any{"url": "wss://127.0.0.1:1/", "headers": map[string]any{"X-Key": secret}}
		if err := node.Put(ctx, "websocket", "r", spec); err != nil {
			t.Fatal(err)
		}
		for reason := ""; !strings.Contains(reason, want); {
			list, err := node.List(ctx, "websocket")
			if err != nil {
				t.Fatalf("a spec that names %s has the reason %q, want %q: %v", secret, reason, want, err)
			}
			reason = list[0].Reason
		}
	}
}
