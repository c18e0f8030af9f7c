package lease

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A check and a request name the certificate that makes etcd unusable.
func TestErrorsNameTheCertificate(t *testing.T) {
	t.Parallel()
	a, other := certtest.New(t, t.TempDir()), certtest.New(t, t.TempDir())
	e := startTLSEtcd(t, a)
	a.Leaf("node")
	a.LeafUntil("expired", time.Now().Add(-time.Hour))
	other.Leaf("node")
	for want, change := range map[string]func(*Config){
		"rejects the client certificate, which expired on": withCertificate(a, "expired"),
		"from a CA in etcd's --trusted-ca-file":            func(c *Config) { c.Cert, c.Key = other.Cert("node"), other.Key("node") },
		"etcd requires a client certificate":               func(c *Config) { c.Cert, c.Key = "", "" },
		"etcd's certificate is not accepted":               func(c *Config) { c.CACert = other.Cert("ca") },
	} {
		s := open(t, e.Endpoints(), withCertificate(a, "node"), change, func(c *Config) { c.DialTimeout = waitLimit })
		_, err := s.Check(testContext(t))
		if wantErrorContains(t, err, want); !errors.Is(err, certs.ErrRefused) {
			t.Errorf("Check returned %v, want an error that matches ErrRefused", err)
		}
		m := s.currentMembers()[0]
		_, err = s.sendTxnTo(testContext(t), m, nil)
		wantErrorContains(t, err, want)
		s.Close()
	}
}

// etcd keeps its connections when its certificate is replaced. The store notices the new one, and reports no trouble
// while those connections work.
func TestCertificateOfEtcdIsFollowed(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	e := startTLSEtcd(t, a)
	a.Leaf("node")
	s := open(t, e.Endpoints(), withCertificate(a, "node"), func(c *Config) { c.DialTimeout = waitLimit })
	commit(t, s, put("claims/a/1"))
	for _, days := range []int{30, -1} {
		end := time.Now().AddDate(0, 0, days).Truncate(time.Second)
		a.LeafUntil("server", end)
		s.repeatHandshakes(testContext(t), s.currentMembers())
		all := s.Certificates()
		if !slices.ContainsFunc(all, func(e certs.Expiry) bool { return e.Use == certs.UseEtcdServer && e.At.Equal(end) }) {
			t.Errorf("got %v, want etcd's certificate until %v", all, end)
		}
	}
	commit(t, s, put("claims/a/2"))
	if err := s.Trouble(); err != nil {
		t.Errorf("with a working connection, Trouble returned %v, want nil", err)
	}
}

// A member that refuses new connections has an error while its open connections work, and only until the files are
// corrected.
func TestRefusedHandshakeIsAnEndpointError(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		replaced []string // the files that get the contents of another CA's
		etcdFlag string
		want     string
	}{
		"client":          {[]string{"node.crt", "node.key"}, "--tls-max-version=TLS1.3", "which etcd reads only at its start"},
		"client, TLS 1.2": {[]string{"node.crt", "node.key"}, "--tls-max-version=TLS1.2", "which etcd reads only at its start"},
		"server":          {[]string{"server.crt", "server.key"}, "--tls-max-version=TLS1.3", "etcd's certificate is not accepted"},
		"server's key":    {[]string{"server.key"}, "--tls-max-version=TLS1.3", "etcd's log"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, otherDir := t.TempDir(), t.TempDir()
			a, other := certtest.New(t, dir), certtest.New(t, otherDir)
			for _, leaf := range []string{"node", "server"} {
				a.Leaf(leaf)
				other.Leaf(leaf)
			}
			e := etcdtest.Start(t, "--cert-file="+a.Cert("server"), "--key-file="+a.Key("server"),
				"--trusted-ca-file="+a.Cert("ca"), "--client-cert-auth", c.etcdFlag)
			s := open(t, e.Endpoints(), withCertificate(a, "node"), withMonitoring, func(c *Config) { c.DialTimeout = waitLimit })
			commit(t, s, put("claims/a/1"))

			swapFiles(t, dir, otherDir, c.replaced)
			if err := s.Reload(*s.tls.cfg.Load()); err != nil { // or else the next handshake is a minute away
				t.Fatal(err)
			}
			wait.Until(t, "a refusal", func() bool { return errors.Is(s.EndpointErrors()[e.Endpoint], certs.ErrRefused) })
			wantErrorContains(t, s.EndpointErrors()[e.Endpoint], c.want)
			commit(t, s, put("claims/a/2"))
			if err := s.Trouble(); err != nil {
				t.Errorf("with a working connection, Trouble returned %v, want nil", err)
			}

			swapFiles(t, dir, otherDir, c.replaced)
			wait.Until(t, "the end of the refusal", func() bool { return s.EndpointErrors()[e.Endpoint] == nil })
		})
	}
}

// swapFiles exchanges the named files of two directories.
func swapFiles(t *testing.T, a, b string, names []string) {
	t.Helper()
	for _, name := range names {
		inA, inB, aside := filepath.Join(a, name), filepath.Join(b, name), filepath.Join(b, "aside")
		if err := errors.Join(os.Rename(inA, aside), os.Rename(inB, inA), os.Rename(aside, inB)); err != nil {
			t.Fatal(err)
		}
	}
}

// A handshake that etcd is too slow for is no refusal.
func TestLateHandshakeIsNoRefusal(t *testing.T) {
	t.Parallel()
	a := certtest.New(t, t.TempDir())
	a.Leaf("node")
	silent, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections, as for a frozen member
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s := open(t, []string{"https://" + silent.Addr().String()}, withCertificate(a, "node"))
	conn, err := net.Dial("tcp", silent.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	m := s.currentMembers()[0]
	if _, _, err := m.tls.ClientHandshake(ctx, silent.Addr().String(), conn); err == nil || m.tls.lastRefusal() != nil {
		t.Errorf("got the error %v and the refusal %v, want a timeout and no refusal", err, m.tls.lastRefusal())
	}
}
