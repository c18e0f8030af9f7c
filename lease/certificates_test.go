//go:build e2e

package lease

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/base/certs"
	"github.com/drm-cluster/drm/test/certtest"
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
		s.repeatHandshakes(testContext(t))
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
