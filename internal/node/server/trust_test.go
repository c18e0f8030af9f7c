package server

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// mountSecret writes a certificate and its CA to dir as the kubelet writes a Secret of cert-manager: the files are
// links through ..data, which is replaced in one step. It returns the options of a node that uses them.
func mountSecret(t *testing.T, dir string, ca *certtest.Authority, name string) AccessOptions {
	t.Helper()
	version := t.TempDir()
	for file, from := range map[string]string{"tls.crt": ca.Cert(name), "tls.key": ca.Key(name), "ca.crt": ca.Cert("ca")} {
		replaceFile(t, filepath.Join(version, file), readText(t, from))
		if err := os.Symlink(filepath.Join("..data", file), filepath.Join(dir, file)); err != nil && !os.IsExist(err) {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(version, filepath.Join(dir, "..next")); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(filepath.Join(dir, "..next"), filepath.Join(dir, "..data")); err != nil {
		t.Fatal(err)
	}
	return AccessOptions{
		CertFile: filepath.Join(dir, "tls.crt"), KeyFile: filepath.Join(dir, "tls.key"),
		RightsFile: replaceFile(t, filepath.Join(dir, "access"), accessLines),
	}
}

// callNode reads a route that needs credentials, on a new connection.
func callNode(t *testing.T, from, to *securedNode) error {
	return from.access.Caller().Read(t.Context(), to.nodeRecord(), "/v1/cluster", from.id, new(any))
}

func TestNodesWithOwnCertificatesCallEachOther(t *testing.T) {
	ca := certtest.New(t, t.TempDir())
	for where, move := range map[string]func(o *AccessOptions){
		"beside the certificate": func(*AccessOptions) {},
		"in the certificate's file": func(o *AccessOptions) {
			o.CertFile = replaceFile(t, filepath.Join(t.TempDir(), "chain"), readText(t, o.CertFile)+readText(t, ca.Cert("ca")))
		},
		"in a file of its own": func(o *AccessOptions) {
			o.CertFile, o.NodeCAFile = replaceFile(t, filepath.Join(t.TempDir(), "leaf"), readText(t, o.CertFile)), ca.Cert("ca")
		},
	} {
		start := func(id string, holds ...string) *securedNode {
			ca.Leaf(id)
			o := mountSecret(t, t.TempDir(), ca, id)
			move(&o)
			return startSecuredNode(t, id, o, holds...)
		}
		a, b := start("a"), start("b", "feed")
		a.addPeer(b, "feed")
		status, body := a.request(t, clientTLSConfig(t, ca, ""), "POST", "/v1/resources/websocket/feed/send", "Authorization", "Bearer "+operateToken)
		if status != http.StatusOK {
			t.Errorf("with the CA %s: got %d %s, want the message forwarded", where, status, body)
		}
	}
}

// Nodes get their renewed Secrets one after the other, and can call each other at every step.
func TestNodesCallEachOtherDuringARenewal(t *testing.T) {
	own := func(ca *certtest.Authority) { ca.Leaf("a"); ca.Leaf("b") }
	shared := func(ca *certtest.Authority) {
		ca.ServerLeaf("a", "drm.svc")
		replaceFile(t, ca.Cert("b"), readText(t, ca.Cert("a")))
		replaceFile(t, ca.Key("b"), readText(t, ca.Key("a")))
	}
	for name, c := range map[string]struct {
		issue             func(*certtest.Authority)
		newCA, clientAuth bool
	}{
		"own certificates":                    {own, false, false},
		"own certificates, new CA":            {own, true, false},
		"own certificates, new client CA":     {own, true, true},
		"shared certificate":                  {shared, false, false},
		"shared certificate, new CA":          {shared, true, false},
		"certificate only for servers and CA": {shared, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			ca := certtest.New(t, t.TempDir())
			c.issue(ca)
			start := func(id string) *securedNode {
				o := mountSecret(t, t.TempDir(), ca, id)
				if c.clientAuth {
					o.ClientCAFile = issuerFile(o.CertFile)
				}
				return startSecuredNode(t, id, o)
			}
			a, b := start("a"), start("b")
			check := func(when string) {
				t.Helper()
				command := NewCaller(Caller{CAFile: b.access.CertFile, Token: operateToken}) // as in the pod of b
				for call, err := range map[string]error{
					"a to b": callNode(t, a, b), "b to a": callNode(t, b, a),
					"a command to a": command.Read(t.Context(), a.nodeRecord(), "/v1/cluster", "", new(any)),
				} {
					if err != nil {
						t.Errorf("%s, %s: %v", when, call, err)
					}
				}
			}
			check("before the renewal")
			if c.newCA {
				ca = certtest.New(t, t.TempDir())
			}
			c.issue(ca)
			mountSecret(t, filepath.Dir(a.access.CertFile), ca, "a")
			check("with only a renewed")

			port := a.access.certs.Value()
			port.renewedAt = port.renewedAt.Add(-renewalGrace - 1)
			if to, from := callNode(t, a, b), callNode(t, b, a); (to != nil) != c.newCA || (from != nil) != c.newCA {
				t.Errorf("after the grace period: got %v and %v, want errors only with a new CA", to, from)
			}
			mountSecret(t, filepath.Dir(b.access.CertFile), ca, "b")
			check("with both renewed")
		})
	}
}

// A node sends no request, and so no token, to a server that it can't authenticate.
func TestNodesSendNothingToStrangers(t *testing.T) {
	ca, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	ca.ServerLeaf("node", "drm.svc", "localhost")
	ca.ServerLeaf("wiki", "wiki.svc")
	ca.ServerLeaf("local", "localhost")
	other.Leaf("drm.svc")
	o := mountSecret(t, t.TempDir(), ca, "node")
	replaceFile(t, issuerFile(o.CertFile), readText(t, other.Cert("ca"))+readText(t, ca.Cert("ca")))
	a := startSecuredNode(t, "a", o)
	for want, config := range map[string]*tls.Config{"unknown authority": other.Server("drm.svc"), "IP SANs": ca.Server("wiki")} {
		stranger := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			t.Errorf("a stranger got a request with %q, want the error %q", r.Header.Get("Authorization"), want)
		}))
		stranger.TLS = &tls.Config{Certificates: config.Certificates}
		stranger.StartTLS()
		err := a.access.Caller().Read(t.Context(), cluster.Node{ID: "b", Scheme: "https", Address: stranger.Listener.Addr().String()}, "/v1/cluster", "a", new(any))
		stranger.Close()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	local := []*x509.Certificate{ca.Server("local").Certificates[0].Leaf}
	if err := a.access.certs.Value().client.verifyChain(local, "10.0.0.7"); err == nil {
		t.Error("a certificate for localhost was accepted from another machine, want an error")
	}
}

func TestCheckPeersNamesTheRemedy(t *testing.T) {
	ca, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	ca.Leaf("node")
	ca.ServerLeaf("wiki", "wiki.svc")
	ca.LeafUntil("old", time.Now().Add(-time.Hour))
	other.Leaf("node")
	start := func(id string, ca *certtest.Authority, name string) *securedNode {
		g := startSecuredNode(t, id, mountSecret(t, t.TempDir(), ca, name))
		g.info.Self = id
		return g
	}
	a, token := start("a", ca, "node"), start("token", ca, "node")
	replaceFile(t, token.access.RightsFile, "nodes operate a-token-of-its-own")
	nodes := []cluster.Node{
		start("fine", ca, "node").nodeRecord(), a.nodeRecord(), token.nodeRecord(),
		{ID: "no port"},
		start("ca", other, "node").nodeRecord(), start("name", ca, "wiki").nodeRecord(), start("expired", ca, "old").nodeRecord(),
		{ID: "misdirected", Address: a.addr, Scheme: "https"},
	}
	want := map[string]string{
		"fine": "", "token": "nodes operate TOKEN", "ca": "--node-cacert", "name": "common DNS name", "expired": "renew", "misdirected": "set --advertise",
	}
	checks := CheckPeers(t.Context(), a.access.Caller(), "a", nodes, long.Timeout())
	if len(checks) != len(want) {
		t.Errorf("got %+v, want a check of each of %v", checks, want)
	}
	for _, c := range checks {
		if !strings.Contains(c.Remedy, want[c.Node]) || (c.Error == "") != (c.Node == "fine") {
			t.Errorf("got %+v, want the remedy %q", c, want[c.Node])
		}
	}
}
