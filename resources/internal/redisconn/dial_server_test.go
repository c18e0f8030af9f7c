//go:build e2e

package redisconn_test

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/testing/certtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// User, password and database are applied, and the server's errors are reported with a hint.
func TestLogin(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("ACL", "SETUSER", "me", "on", ">hush", "~*", "&*", "+@all")
	s.Do("ACL", "SETUSER", "you", "on", ">hush", "~*", "&*", "+@all", "-select")
	s.Do("ACL", "SETUSER", "default", "off")
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("hush\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		`{"url": "redis://me@ADDR/3", "password": {"from_file": "FILE"}}`:               "",
		`{"url": "redis://me@ADDR/3", "password": {"from_env": "REDISCONN_TEST_NONE"}}`: "variable REDISCONN_TEST_NONE is not set",
		`{"url": "redis://me@ADDR", "password": "hushh"}`:                               "log in: the server replied WRONGPASS; check the user in url and the password",
		`{"url": "redis://ADDR", "password": "hush"}`:                                   "log in: the server replied ERR",
		`{"url": "redis://ADDR/3"}`:                                                     "NOAUTH Authentication required.; set password",
		`{"url": "redis://me@ADDR/99", "password": "hush"}`:                             "select database 99: the server replied ERR DB index is out of range",
		`{"url": "redis://you@ADDR/3", "password": "hush"}`:                             "ACL SETUSER",
	} {
		conn, err := localDialer.Dial(t.Context(), mustTarget(t, strings.NewReplacer("ADDR", s.Addr, "FILE", file).Replace(text)), ioTimeout)
		if want == "" && err == nil {
			if list, err := redis.String(conn.Do("CLIENT", "INFO")); !strings.Contains(list, "db=3") || !strings.Contains(list, "user=me") {
				t.Errorf("%s: connected as %s (%v)", text, list, err)
			}
			_ = conn.Close()
			continue
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s\n  error %v\n  want  %s", text, err, want)
		}
		if login := strings.Contains(want, "log in") || strings.Contains(want, "NOAUTH"); redisconn.IsLogin(err) != login {
			t.Errorf("%s: it is about the login: %v, want %v", text, !login, login)
		}
	}
}

// A server that does not know AUTH echoes the password in its error.
func TestPasswordIsNotRepeated(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t, "--rename-command", "AUTH", "")
	_, err := localDialer.Dial(t.Context(), mustTarget(t, `{"url": "redis://`+s.Addr+`", "password": "hush"}`), ioTimeout)
	if err == nil || strings.Contains(err.Error(), "hush") || !redisconn.IsLogin(err) {
		t.Errorf("error %v", err)
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("redis")
	ca.Leaf("client")
	s := redistest.StartTLS(t, ca.Cert("ca"), ca.Cert("redis"), ca.Key("redis"))
	files := func(names ...string) string {
		all := map[string]string{}
		for i, field := range []string{"ca_file", "cert_file", "key_file"}[:len(names)] {
			all[field] = names[i]
		}
		b, err := json.Marshal(all)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	for text, want := range map[string]string{
		`{"url": "rediss://ADDR", "tls": ` + files(ca.Cert("ca"), ca.Cert("client"), ca.Key("client")) + `}`: "",
		// the alert and the close may arrive in either order
		`{"url": "rediss://ADDR", "tls": ` + files(ca.Cert("ca")) + `}`: ":",
		`{"url": "rediss://ADDR"}`:                                      "see tls.ca_file",
		`{"url": "redis://ADDR"}`:                                       ":",
	} {
		conn, err := localDialer.Dial(t.Context(), mustTarget(t, strings.ReplaceAll(text, "ADDR", s.TLSAddr)), ioTimeout)
		if err == nil {
			_, err = conn.Do("PING") // with TLS 1.3, the server verifies a client certificate only after the handshake
			err = egress.ExplainTLS(err)
			_ = conn.Close()
		}
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s\n  error %v\n  want  %s", text, err, want)
		}
	}
	_, err := localDialer.Dial(t.Context(), mustTarget(t, `{"url": "rediss://`+s.Addr+`", "dial_timeout": "200ms"}`), ioTimeout)
	if err == nil || !strings.Contains(err.Error(), "does the server speak TLS") {
		t.Errorf("without TLS at the other end: %v", err)
	}
}

// Redis resumes sessions. If it doesn't cache them, it refuses to, and drm connects again without one.
func TestTLSSessions(t *testing.T) {
	t.Parallel()
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("redis")
	for _, caching := range []string{"yes", "no"} {
		s := redistest.StartTLS(t, ca.Cert("ca"), ca.Cert("redis"), ca.Key("redis"), "--tls-auth-clients", "optional", "--tls-session-caching", caching)
		target, failures := mustTarget(t, `{"url": "rediss://`+s.TLSAddr+`", "tls": {"ca_file": "`+ca.Cert("ca")+`"}}`), 0
		for range 6 {
			conn, err := localDialer.Dial(t.Context(), target, ioTimeout)
			if err == nil {
				t.Cleanup(func() { _ = conn.Close() })
				_, err = conn.Do("PING") // reads the session ticket
			}
			if err != nil {
				failures++
			}
		}
		if failures > 0 {
			t.Errorf("with tls-session-caching %s, %d connections have failed, want none", caching, failures)
		}
	}
}

// One sentinel is down, one does not know the master, and the third does. After a failover it names the new master.
func TestSentinel(t *testing.T) {
	t.Parallel()
	master := redistest.Start(t)
	replica := redistest.Start(t)
	replica.Follow(master)
	sentinel := redistest.StartSentinel(t, "main", master)
	other := redistest.Start(t)
	spec := func(name string) string {
		return `{"url": "redis:///2", "sentinel": {"master": "` + name + `", "addrs": ["127.0.0.1:1", "` + other.Addr + `", "` + sentinel.Addr + `"]}}`
	}
	conn, err := localDialer.Dial(t.Context(), mustTarget(t, spec("main")), ioTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if conn.Addr != master.Addr {
		t.Errorf("connected to %s, want %s", conn.Addr, master.Addr)
	}
	_, err = localDialer.Dial(t.Context(), mustTarget(t, spec("mian")), ioTimeout)
	if err == nil || !strings.Contains(err.Error(), "the sentinel knows no such master; see sentinel.master") || !strings.Contains(err.Error(), "refused") {
		t.Errorf("asked for an unknown master: %v", err)
	}
}

// A sentinel that has missed a failover names a server that is now a replica. The next sentinel is queried; if there is
// none, the error is reported.
func TestSentinelIsBehind(t *testing.T) {
	t.Parallel()
	master := redistest.Start(t)
	replica := redistest.Start(t)
	replica.Follow(master)
	behind := redistest.StartSentinel(t, "main", master)
	replica.Do("REPLICAOF", "NO", "ONE")
	master.Follow(replica) // without the sentinel's knowledge
	right := redistest.StartSentinel(t, "main", replica)
	spec := func(addrs string) string {
		return `{"url": "redis:///", "sentinel": {"master": "main", "addrs": ["` + addrs + `"]}}`
	}
	if _, err := localDialer.Dial(t.Context(), mustTarget(t, spec(behind.Addr)), ioTimeout); err == nil || !strings.Contains(err.Error(), `its role is "slave"`) {
		t.Errorf("error %v", err)
	}
	conn, err := localDialer.Dial(t.Context(), mustTarget(t, spec(behind.Addr+`", "`+right.Addr)), ioTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if conn.Addr != replica.Addr {
		t.Errorf("connected to %s, want %s", conn.Addr, replica.Addr)
	}
	if code := redisconn.Code(nil); code != "" {
		t.Errorf("no error has the code %q", code)
	}
}

// Dial does not await an unresponsive sentinel if another one responds. It awaits a slow one if no other responds.
func TestSentinelIsSilent(t *testing.T) {
	t.Parallel()
	master := redistest.Start(t)
	sentinel := redistest.StartSentinel(t, "main", master)
	silent, calls := startSilentServer(t)
	target := mustTarget(t, `{"url": "redis:///", "dial_timeout": "5m", "sentinel": {"master": "main", "addrs": ["`+silent+`", "`+sentinel.Addr+`"]}}`)
	ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
	defer cancel()
	conn, err := newLocalDialer().Dial(ctx, target, ioTimeout)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
	<-calls
	sentinel.Stop() // it responds only after the other has been queried
	go func() {
		<-calls
		_ = sentinel.Process.Cont() // a failure shows in the dial
	}()
	conn, err = newLocalDialer().Dial(ctx, target, ioTimeout)
	if err != nil {
		t.Fatalf("a slow one is not awaited: %v", err)
	}
	conn.Close()
}
