package natsconn

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/pool"
)

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// newLocalConns returns Conns that may connect to loopback addresses.
func newLocalConns() *Conns {
	return New(&egress.Guard{AllowLoopback: true}, "drm/test", slog.New(slog.DiscardHandler))
}

// decodeTarget decodes a target from a spec.
func decodeTarget(spec string) (Target, error) {
	var to Target
	if err := specs.Decode([]byte(spec), &to); err != nil {
		return to, err
	}
	return to, to.Check()
}

// mustTarget decodes a target from the fields of a valid spec.
func mustTarget(t *testing.T, url, fields string) Target {
	t.Helper()
	to, err := decodeTarget(`{"url": "` + url + `"` + fields + `}`)
	if err != nil {
		t.Fatal(err)
	}
	return to
}

// mustConnect waits for the connection and fails the test if there is none.
func mustConnect(t *testing.T, c *Conn) *nats.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conn, err := c.Get(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// awaitConnectError waits for the given time, or until an attempt has failed, and returns the connection error.
func awaitConnectError(t *testing.T, c *Conn, after time.Duration) error {
	t.Helper()
	for begun := time.Now(); ; {
		ctx, cancel := context.WithTimeout(t.Context(), after)
		_, err := c.Get(ctx)
		cancel()
		if err == nil {
			t.Fatal("it is connected")
		}
		if !errors.Is(err, errPending) || time.Since(begun) > testTimeout {
			return err
		}
	}
}

// Close does not wait for an unresponsive server.
func TestCloseLeavesASilentServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	t.Cleanup(timeouts.Stretch(timeouts.NATSConnect))
	conns := newLocalConns()
	c := conns.Open(mustTarget(t, "nats://"+l.Addr().String(), ""))
	silent, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	if _, err := silent.Write([]byte("INFO {}\r\n")); err != nil {
		t.Fatal(err)
	}
	if _, err := silent.Read(make([]byte, 1)); err != nil { // the client has sent CONNECT and waits for the reply
		t.Fatal(err)
	}
	hangUp := time.AfterFunc(testTimeout, func() { _ = silent.Close() })
	c.Close()
	if !hangUp.Stop() {
		t.Error("Close returned only when the server had closed the connection")
	}
}

// Bind interrupts a blocked write 50 ms after its context ends, which leaves most of the stop budget to the caller.
func TestBindInterruptsABlockedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		c := &Conn{share: &pool.Share[Target, *link]{Value: &link{current: linkState{netConn: client}}}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		defer c.Bind(ctx)()
		began := time.Now()
		_ = client.SetWriteDeadline(began.Add(writeTimeout))
		_, err := client.Write([]byte("PUB"))
		if took, want := time.Since(began), 1050*time.Millisecond; !errors.Is(err, io.ErrClosedPipe) || took != want {
			t.Errorf("the write ended with %v after %v; want a closed connection after %v", err, took, want)
		}
	})
}
