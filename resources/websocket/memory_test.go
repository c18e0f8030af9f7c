package websocket

import (
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

// This file has an in-memory network for tests that run in a testing/synctest bubble. A goroutine that waits for a real
// socket would stop the bubble's clock.

const (
	memoryURL     = "ws://feed.invalid/feed" // never resolved
	memoryLatency = time.Millisecond         // in each direction
)

// newMemoryConns returns the two ends of an in-memory connection, which are closed when the test ends. As with TCP, and
// unlike net.Pipe, a write does not wait for the reader, and one read may return the data of several writes.
func newMemoryConns(t *testing.T) (client, server net.Conn) {
	client, clientRelay := net.Pipe()
	server, serverRelay := net.Pipe()
	var relays sync.WaitGroup
	relays.Go(func() { relayBytes(serverRelay, clientRelay) })
	relays.Go(func() { relayBytes(clientRelay, serverRelay) })
	t.Cleanup(func() {
		_, _ = client.Close(), server.Close()
		relays.Wait()
	})
	return lenientConn{client}, server
}

// lenientConn accepts a deadline after its peer has closed, as TCP does. A net.Pipe would fail a handshake whose response
// arrives together with the close, because the dialer clears its deadline last.
type lenientConn struct{ net.Conn }

func (c lenientConn) SetDeadline(t time.Time) error {
	_ = c.Conn.SetDeadline(t) // fails only if an end is closed
	return nil
}

// relayBytes copies src to dst until src ends, and then closes dst. It waits for memoryLatency before each write, and
// combines all data that has arrived by then.
func relayBytes(dst, src net.Conn) {
	defer dst.Close()
	chunks := make(chan []byte, 1024)
	go func() {
		defer close(chunks)
		for {
			chunk := make([]byte, 4<<10)
			n, err := src.Read(chunk)
			if err != nil {
				return
			}
			chunks <- chunk[:n]
		}
	}()
	for data := range chunks {
		time.Sleep(memoryLatency)
		for len(chunks) > 0 {
			data = append(data, <-chunks...)
		}
		_, _ = dst.Write(data) // data for a closed end is discarded
	}
}

// memoryListener is a net.Listener that accepts the connections that are sent to conns.
type memoryListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l memoryListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close must be called only once, which http.Server ensures.
func (l memoryListener) Close() error {
	close(l.closed)
	return nil
}

func (memoryListener) Addr() net.Addr { return &net.TCPAddr{} }

// serveInMemory is serveWebsocket for a synctest bubble. It returns the function that connects to the server.
func serveInMemory(t *testing.T, f func(*websocket.Conn, *http.Request)) dialFunc {
	t.Helper()
	return serveHandlerInMemory(t, upgradeHandler(t, f))
}

// startInMemory is startWith for a synctest bubble. The resource connects through dial.
func startInMemory(t *testing.T, dial dialFunc, fields string, stdout writerFunc) *testRun {
	t.Helper()
	return launch(t, setup{url: memoryURL, dial: dial, fields: fields, stdout: stdout})
}
