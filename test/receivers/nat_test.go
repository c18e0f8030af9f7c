//go:build linux && e2e

package receivers

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// forgetAfter is how many bytes a forgetful relay lets drm send: more than a TLS handshake, less than a large event.
const forgetAfter = 16 << 10

// startForgetfulRelay starts a TCP relay to target, and returns its address. Like a NAT, it forgets the first connection
// that exceeds forgetAfter: it drops the bytes and closes nothing. The test fails if that never happens.
func startForgetfulRelay(t *testing.T, target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var forgot atomic.Bool
	var running sync.WaitGroup
	relay := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer server.Close()
		running.Go(func() {
			<-t.Context().Done()
			_ = client.Close()
		})
		running.Go(func() { _, _ = io.Copy(client, server) })
		if _, err := io.CopyN(server, client, forgetAfter); err == nil && forgot.CompareAndSwap(false, true) {
			_ = server.Close()
			_, _ = io.Copy(io.Discard, client)
		}
		_, _ = io.Copy(server, client)
	}
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { relay(client) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		if running.Wait(); !forgot.Load() {
			t.Error("the relay has forgotten no connection")
		}
	})
	return listener.Addr().String()
}

// testForgottenConnection covers an HTTP/2 connection to nginx that dies silently. If the retries used it too, the events
// would become dead letters.
func testForgottenConnection(t *testing.T, s *sender) {
	c := &chain{}
	startNodeReceiver(t, c)
	startNginxHTTP2(t, c)
	c.address = startForgetfulRelay(t, c.front().Address)
	events := newStream(t, s, c)
	events.createWebhook(object{"delivery": "at_least_once", "timeout": "2s"})
	events.publishEvents(eventCount)
	events.requireDelivered()
	events.checkArrivals(true)
}
