package egress

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// serve returns the address of a server that sends one byte on each connection, after its session ticket.
func serve(t *testing.T, config *tls.Config) string {
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); running.Wait() })
	running.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = io.WriteString(conn, "x")
			_ = conn.Close()
		}
	})
	return l.Addr().String()
}

// connect returns the state of a new connection, which stays open until the test ends.
func connect(t *testing.T, addr string, settings TLS, n Network) (tls.ConnectionState, error) {
	plain, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := ResumeTLS(t.Context(), settings, n, plain, addr)
	if err != nil {
		return tls.ConnectionState{}, errors.Join(err, plain.Close())
	}
	t.Cleanup(func() { _ = conn.Close() })
	_, err = conn.Read(make([]byte, 1))
	return conn.ConnectionState(), err
}

func TestWhichConnectionsShareASession(t *testing.T) {
	a := certtest.New(t, t.TempDir())
	a.Leaf("feed")
	config := a.Server("feed")
	config.ClientAuth = tls.VerifyClientCertIfGiven
	addr, usual := serve(t, config), TLS{CAFile: a.Cert("ca")}
	withCertificate := TLS{CAFile: usual.CAFile, CertFile: a.Cert("feed"), KeyFile: a.Key("feed")}
	for _, step := range []struct {
		name     string
		settings TLS
		network  Network
		resumes  bool
	}{
		{"without verification", TLS{InsecureSkipVerify: true}, Network{}, false},
		{"the first that verifies", usual, Network{}, false},
		{"the second", usual, Network{}, true},
		{"the third", usual, Network{}, true},
		{"another server name", TLS{CAFile: usual.CAFile, ServerName: "feed"}, Network{}, false},
		{"a client certificate", withCertificate, Network{}, false},
		{"that certificate again", withCertificate, Network{}, true},
		{"a proxy", usual, Network{Proxy: "http://a@proxy:1"}, false},
		{"that proxy again", usual, Network{Proxy: "http://a@proxy:1"}, true},
		{"another user of it", usual, Network{Proxy: "http://b@proxy:1"}, false},
	} {
		state, err := connect(t, addr, step.settings, step.network)
		if err != nil || state.DidResume != step.resumes || state.CurveID != tls.X25519MLKEM768 {
			t.Errorf("%s: resumed is %t with %s and the error %v, want %t with X25519MLKEM768", step.name, state.DidResume, state.CurveID, err, step.resumes)
		}
	}
}

// A replaced CA takes effect at once, also if its file is old enough to be cached.
func TestReplacedCA(t *testing.T) {
	dir, old := t.TempDir(), time.Now().Add(-time.Hour)
	a := certtest.New(t, dir)
	a.Leaf("feed")
	config, settings := a.Server("feed"), TLS{CAFile: a.Cert("ca")}
	config.ClientAuth = tls.NoClientCert
	addr := serve(t, config)
	for i, isTrusted := range []bool{true, true, false} {
		if !isTrusted {
			certtest.New(t, dir)
			old = old.Add(time.Second)
		}
		if err := os.Chtimes(settings.CAFile, old, old); err != nil {
			t.Fatal(err)
		}
		if _, err := connect(t, addr, settings, Network{}); (err == nil) != isTrusted {
			t.Errorf("connection %d: got the error %v, want success: %t", i, err, isTrusted)
		}
	}
}
