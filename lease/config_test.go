package lease

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

func TestFromEnvReadsEtcdctlVariables(t *testing.T) {
	env := map[string]string{
		"ETCDCTL_ENDPOINTS": "a:1,https://b:2", "ETCDCTL_CACERT": "ca", "ETCDCTL_CERT": "cert", "ETCDCTL_KEY": "key",
		"ETCDCTL_USER": "name:pa:ss", "ETCDCTL_DIAL_TIMEOUT": "3s", "ETCDCTL_COMMAND_TIMEOUT": "7s",
		"ETCDCTL_KEEPALIVE_TIME": "11s", "ETCDCTL_KEEPALIVE_TIMEOUT": "4s",
		"ETCDCTL_INSECURE_TRANSPORT": "false", "ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "true",
	}
	lookup := func(name string) (string, bool) { v, ok := env[name]; return v, ok }
	c, err := FromEnv(lookup)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Join(c.Endpoints, " ") != "https://a:1 https://b:2" || c.CACert != "ca" || c.Cert != "cert" || c.Key != "key" ||
		c.User != "name" || c.Password != "pa:ss" || c.DialTimeout != 3*time.Second || c.RequestTimeout != 7*time.Second ||
		c.PingEvery != 11*time.Second || c.PingTimeout != 4*time.Second || !c.InsecureSkipVerify {
		t.Errorf("got %+v", c)
	}
	env["ETCDCTL_PASSWORD"], env["ETCDCTL_USER"] = "other", "name"
	if c, _ = FromEnv(lookup); c.User != "name" || c.Password != "other" {
		t.Errorf("user %q, password %q", c.User, c.Password)
	}
	env["ETCDCTL_DIAL_TIMEOUT"], env["ETCDCTL_INSECURE_TRANSPORT"] = "3", "maybe"
	_, err = FromEnv(lookup)
	wantErrorContains(t, err, `ETCDCTL_DIAL_TIMEOUT "3"`, `ETCDCTL_INSECURE_TRANSPORT "maybe"`)
	_, err = FromEnv(func(name string) (string, bool) { return "example.com", name == "ETCDCTL_DISCOVERY_SRV" })
	wantErrorContains(t, err, "ETCDCTL_ENDPOINTS")
	if c, err = FromEnv(func(string) (string, bool) { return "", false }); err != nil || len(c.Endpoints) != 0 {
		t.Errorf("no variables: %+v, %v", c, err)
	}
}

func TestValidateNamesTheFix(t *testing.T) {
	one := []string{"http://a:1"}
	for word, c := range map[string]Config{
		"no endpoints":                     {},
		"give all endpoints the same":      {Endpoints: []string{"http://a:1", "https://a:2"}},
		"must end in /":                    {Endpoints: one, Prefix: "/drm"},
		"needs both its certificate":       {Endpoints: []string{"a:1"}, Cert: "x"},
		"both a user and a password":       {Endpoints: one, User: "x"},
		"write https://":                   {Endpoints: one, CACert: "x"},
		"must be positive":                 {Endpoints: one, DialTimeout: -1},
		"read CA certificates: open /none": {Endpoints: []string{"a:1"}, CACert: "/none"},
		"host and port are needed":         {Endpoints: []string{"http://a"}},
		"write http://host:port":           {Endpoints: []string{"unix://a:1"}},
		"don't belong there":               {Endpoints: []string{"http://u:secret/x@a:1"}}, // which url.Parse takes for a port
		"nothing may follow":               {Endpoints: []string{"http://a:1/x"}},
		"no PEM certificate":               {Endpoints: []string{"a:1"}, CACert: "config_test.go"},
	} {
		err := c.Validate()
		wantErrorContains(t, err, word)
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: reveals a password", err)
		}
	}
	for _, c := range []Config{
		{Endpoints: []string{"a:1", "http://b:2", "[::1]:3"}},
		{Endpoints: []string{"https://a:1"}, InsecureSkipVerify: true, Prefix: "/x/y/"},
		{Endpoints: one, User: "u", Password: "p"},
		{Endpoints: []string{"https://a:1/"}},
	} {
		if err := c.Validate(); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
	if _, err := Open(Config{}); err == nil {
		t.Error("Open takes a configuration without endpoints")
	}
}

// Nodes with the same endpoints don't all start with the same member.
func TestStoresSpreadOverMembers(t *testing.T) {
	began := map[int]int{}
	for range 60 {
		s := open(t, []string{"http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"})
		began[slices.Index(s.currentMembers(), s.preferred.Load())]++
	}
	if len(began) != 3 {
		t.Errorf("60 stores began with %v", began)
	}
}

// startTLSEtcd starts an etcd that requires client certificates from the CA a.
func startTLSEtcd(t *testing.T, a *certtest.Authority) *etcdtest.Server {
	a.Leaf("server")
	return etcdtest.Start(t, "--cert-file="+a.Cert("server"), "--key-file="+a.Key("server"),
		"--trusted-ca-file="+a.Cert("ca"), "--client-cert-auth")
}

func withCertificate(a *certtest.Authority, name string) func(*Config) {
	return func(c *Config) {
		c.CACert, c.Cert, c.Key = a.Cert("ca"), a.Cert(name), a.Key(name)
	}
}

func TestTLSWithClientCertificates(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	e := startTLSEtcd(t, a)
	a.Leaf("node")
	s := open(t, e.Endpoints(), withCertificate(a, "node"))
	if _, err := s.Check(testContext(t)); err != nil {
		t.Fatal(err)
	}
	grant(t, s, 1<<16, time.Minute)
	if acks, err := renew(t, s, waitLimit, 1<<16); err != nil || len(acks) != 1 {
		t.Error(acks, err)
	}
	follow(t, s).readListing()

	quick := func(c *Config) { c.RequestTimeout = 3 * time.Second }
	stranger := open(t, e.Endpoints(), func(c *Config) { c.InsecureSkipVerify = true }, quick)
	if _, err := stranger.Check(testContext(t)); err == nil {
		t.Error("a client without a certificate was let in")
	}
	suspicious := open(t, e.Endpoints(), withCertificate(a, "node"), func(c *Config) { c.ServerName = "etcd.example" }, quick)
	_, err := suspicious.Check(testContext(t))
	wantErrorContains(t, err, "certificate", "etcd.example", "reach etcd")
}

// All certificates and the CA are replaced without a signal, and the next connection uses the new files. While the
// files are unusable, the previous certificates stay in use.
func TestCertificatesAreReadForEachConnection(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := certtest.New(t, dir)
	e := startTLSEtcd(t, a)
	a.Leaf("node")
	s := open(t, e.Endpoints(), withCertificate(a, "node"))
	commit(t, s, put("claims/a/1"))

	if err := os.Rename(a.Key("node"), a.Key("later")); err != nil {
		t.Fatal(err)
	}
	wantErrorContains(t, s.ReloadTLS(), "node.key", "stay in use")
	e.Stop()
	e.Start(t)
	commit(t, s, put("claims/a/2"))
	if err := os.Rename(a.Key("later"), a.Key("node")); err != nil {
		t.Fatal(err)
	}
	if err := s.ReloadTLS(); err != nil {
		t.Fatal(err)
	}

	e.Stop()
	a = certtest.New(t, dir)
	a.Leaf("node")
	a.Leaf("server")
	e.Start(t)
	commit(t, s, put("claims/a/3"))
}

func TestCertificateExpiryFollowsTheFiles(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	endpoints, now := startTLSEtcd(t, a).Endpoints(), time.Now().Truncate(time.Second)
	issue := func(name string, days int) { a.LeafUntil(name, now.AddDate(0, 0, days)) }
	issue("node", 1)
	s := open(t, endpoints, withCertificate(a, "node"))
	want := func(when string, days int, err error) {
		t.Helper()
		if got := s.CertificateExpiry(); err != nil || !got.Equal(now.AddDate(0, 0, days)) {
			t.Errorf("%s: expires at %v (%v), want in %d days", when, got, err, days)
		}
	}
	commit(t, s, put("claims/a/1"))
	want("at the start", 1, nil)
	issue("other", 2)
	want("renewed without its key", 1, os.Rename(a.Cert("other"), a.Cert("node")))
	want("renewed in place", 2, os.Rename(a.Key("other"), a.Key("node")))

	issue("other", 4)
	cfg := Config{Endpoints: endpoints}
	withCertificate(a, "other")(&cfg)
	want("reloaded from other files", 4, s.Reload(cfg))

	issue("intermediate", 3)
	leaf, _ := os.ReadFile(a.Cert("other"))
	intermediate, _ := os.ReadFile(a.Cert("intermediate"))
	want("with a chain", 3, os.WriteFile(a.Cert("other"), append(leaf, intermediate...), 0o600))
}
