package redisconn_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

const ioTimeout = 5 * time.Second

var localDialer = newLocalDialer()

func newLocalDialer() *redisconn.Dialer {
	return redisconn.NewDialer(&egress.Guard{AllowLoopback: true})
}

func mustTarget(t *testing.T, text string) *redisconn.Target {
	t.Helper()
	target := redisconn.DefaultTarget()
	if err := specs.Decode([]byte(text), &target); err != nil {
		t.Fatal(err)
	}
	if err := target.Check(); err != nil {
		t.Fatal(err)
	}
	return &target
}

// The egress guard checks dialed addresses, and the spec can restrict it further.
func TestGuard(t *testing.T) {
	t.Parallel()
	for text, d := range map[string]*redisconn.Dialer{
		`{"url": "redis://127.0.0.1:1"}`:                                                         redisconn.NewDialer(&egress.Guard{}),
		`{"url": "redis://127.0.0.1:2", "network": {"deny_cidrs": ["127.0.0.0/8"]}}`:             localDialer,
		`{"url": "redis:///", "sentinel": {"master": "m", "addrs": ["127.0.0.1:1"]}}`:            redisconn.NewDialer(&egress.Guard{}),
		`{"url": "redis://localhost:2", "network": {"allow_cidrs": ["10.0.0.0/8"]}}`:             localDialer,
		`{"url": "redis://[::ffff:127.0.0.1]:2", "network": {"allow_cidrs": ["198.18.0.0/15"]}}`: localDialer,
	} {
		if _, err := d.Dial(t.Context(), mustTarget(t, text), ioTimeout); !egress.IsBlocked(err) {
			t.Errorf("%s: error %v", text, err)
		}
	}
}

// Dialing a server that accepts but never replies ends after dial_timeout or with the context.
func TestSilence(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	text := `{"url": "redis://` + listener.Addr().String() + `/1", "dial_timeout": "100ms"}`
	if _, err := localDialer.Dial(t.Context(), mustTarget(t, text), ioTimeout); err == nil || !strings.Contains(err.Error(), "within 100ms (dial_timeout)") {
		t.Errorf("error %v", err)
	}
	cause := errors.New("moved")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	if _, err := localDialer.Dial(ctx, mustTarget(t, text), ioTimeout); !errors.Is(err, cause) {
		t.Errorf("with a context that has ended: %v", err)
	}
}

// MOVED and ASK redirects are parsed in all formats that servers use.
func TestMoved(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"MOVED 3999 127.0.0.1:6381": "127.0.0.1:6381",
		"MOVED 3999 :6381":          "old:6381",
		"MOVED 3999 ::1:6381":       "[::1]:6381",
		"MOVED 3999 node.example:1": "node.example:1",
		"MOVED 3999 ":               "",
		"MOVED":                     "",
		"MOVED 3999 a:0":            "",
		"MOVED 3999 a:65536":        "",
		"ERR MOVED 1 a:1":           "",
	} {
		if got, ok := redisconn.ParseMoved(redis.Error(text), "old:1"); got != want || ok != (want != "") {
			t.Errorf("%q sends to %q, want %q", text, got, want)
		}
		if got, asking := redisconn.ParseRedirect(redis.Error(strings.Replace(text, "MOVED", "ASK", 1)), "old:1"); got != want || asking != (want != "") {
			t.Errorf("%q with ASK sends to %q, want %q", text, got, want)
		}
	}
}

// startSilentServer starts a server that accepts connections, sends each to calls, and never replies.
func startSilentServer(t *testing.T) (addr string, calls chan net.Conn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	calls = make(chan net.Conn, 10)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			calls <- conn
		}
	})
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	return listener.Addr().String(), calls
}
