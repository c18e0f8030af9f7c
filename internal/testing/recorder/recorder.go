//go:build linux

package recorder

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/tcp"
)

// fenceHeader repeats drm's constant on purpose, so that a change of the wire format fails the tests.
const fenceHeader = "drm-fence"

// Server is a running recorder. Its methods may be called concurrently.
type Server struct {
	address string
	server  http.Server
	group   sync.WaitGroup

	isOpenAtClient func(client netip.AddrPort) (open bool) // set by SetClientCheck; may be nil

	mu        sync.Mutex
	changed   chan struct{} // closed and replaced with every change
	closed    bool
	record    Record // without Conns
	conns     []*conn
	resources map[string]*resource
}

// resource is the recorder's state for one resource.
type resource struct {
	highest int64 // epoch
	open    []*conn
	last    *conn
}

// conn is a Conn with its socket. Server.mu guards its fields.
type conn struct {
	Conn
	link           *link
	handshake      int64 // size of the handshake in bytes
	closedByServer bool  // set by HangUp

	writeMu sync.Mutex
	ws      *websocket.Conn
}

// Start listens on a free port of a loopback address, such as 127.0.0.1. Close must be called.
func Start(ip string) (*Server, error) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(ip)})
	if err != nil {
		return nil, fmt.Errorf("start recorder: %w", err)
	}
	s := &Server{address: l.Addr().String(), changed: make(chan struct{}), resources: map[string]*resource{}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hold/{resource}", s.serve)
	mux.HandleFunc("GET /record", s.serveRecord)
	mux.HandleFunc("GET /collect", serveCollect)
	mux.HandleFunc("GET /wait", s.serveWait)
	s.server = http.Server{Handler: mux, ConnContext: withLink, ReadHeaderTimeout: time.Minute}
	s.group.Go(func() { _ = s.server.Serve(listener{l}) }) // returns on Close
	return s, nil
}

// Close closes all connections and waits for all goroutines.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	_ = s.server.Close()
	s.HangUp(func(Conn) bool { return true })
	s.group.Wait()
}

// Address returns the address on which the recorder listens.
func (s *Server) Address() string { return s.address }

// URL returns the websocket URL for a resource.
func (s *Server) URL(resource string) string { return URL(s.address, resource) }

// URL returns the websocket URL for a resource on the recorder at address.
func URL(address, resource string) string { return "ws://" + address + "/hold/" + resource }

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	epoch, err := strconv.ParseInt(r.Header.Get(fenceHeader), 10, 64)
	if err != nil {
		s.update(func() { s.record.Unfenced++ })
		http.Error(w, "no epoch", http.StatusBadRequest)
		return
	}
	l := r.Context().Value(linkKey{}).(*link)
	c := &conn{Resource: r.PathValue("resource"), Epoch: epoch, link: l, handshake: l.received.Load()}
	if !s.admit(c) {
		http.Error(w, "this epoch is over", http.StatusConflict)
		return
	}
	defer s.group.Done()
	defer s.unregister(c)
	upgrader := websocket.Upgrader{ReadBufferSize: 512, WriteBufferSize: 512}
	ws, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has sent the response
	}
	defer ws.Close()
	// The default handler closes the connection if a pong takes a second, which can happen on a busy machine.
	ws.SetPingHandler(func(text string) error {
		_ = ws.WriteControl(websocket.PongMessage, []byte(text), time.Now().Add(time.Minute)) // the reader sees any failure
		return nil
	})
	s.update(func() { c.ws = ws })
	for {
		if _, _, err := ws.NextReader(); err != nil {
			return
		}
		s.update(func() {}) // wake waiters; the link has counted the bytes
	}
}

// admit records a new connection, along with any overlap or repeated epoch. It returns false if the dial must be
// refused.
func (s *Server) admit(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !c.link.isEstablished() {
		return false // an abandoned dial proves nothing
	}
	defer s.notify()
	res := s.resources[c.Resource]
	if res == nil {
		res = &resource{}
		s.resources[c.Resource] = res
	}
	c.Opened = time.Now()
	if c.Epoch < res.highest {
		s.record.Stale = append(s.record.Stale, c.Conn)
		return false
	}
	for _, other := range res.open {
		if s.isAlive(other) {
			s.record.Overlaps = append(s.record.Overlaps, Overlap{Older: other.snapshot(), Newer: c.Conn})
		} else if other.Open() {
			other.Closed = c.Opened // at the latest; its reader has not run yet
		}
	}
	if c.Epoch == res.highest && !res.last.closedByServer {
		s.record.Repeated = append(s.record.Repeated, c.Conn)
	}
	if len(res.open) == 0 {
		s.record.Held++
	}
	res.highest, res.last = c.Epoch, c
	res.open = append(res.open, c)
	s.conns = append(s.conns, c)
	s.record.Open++
	s.record.Ever++
	s.group.Add(1)
	return true
}

func (s *Server) unregister(c *conn) {
	s.update(func() {
		if c.Open() {
			c.Closed = time.Now()
		}
		s.record.Open--
		res := s.resources[c.Resource]
		for i, other := range res.open {
			if other == c {
				res.open = append(res.open[:i:i], res.open[i+1:]...)
				break
			}
		}
		if len(res.open) == 0 {
			s.record.Held--
		}
	})
}

// update calls f with s.mu held, and then wakes the waiters.
func (s *Server) update(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	s.notify()
}

func (s *Server) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// snapshot returns the connection's record with the current byte count.
func (c *conn) snapshot() Conn {
	seen := c.Conn
	seen.Received = c.link.received.Load() - c.handshake
	return seen
}

// Record returns everything seen so far.
func (s *Server) Record() Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fullRecord()
}

func (s *Server) fullRecord() Record {
	r := s.record
	r.Conns = make([]Conn, len(s.conns))
	for i, c := range s.conns {
		r.Conns[i] = c.snapshot()
	}
	return r
}

// errNotReached is wrapped by Wait when its context ends first.
var errNotReached = errors.New("condition not reached")

// Wait waits until cond returns true. It calls cond after every change, with a Record that has no Conns.
func (s *Server) Wait(ctx context.Context, cond func(Record) bool) error {
	for {
		s.mu.Lock()
		r, changed := s.record, s.changed
		s.mu.Unlock()
		if cond(r) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("wait with %d connections open for %d resources: %w: %w", r.Open, r.Held, errNotReached, ctx.Err())
		}
	}
}

// WaitFull is like Wait, but the Record includes Conns, which costs more.
func (s *Server) WaitFull(ctx context.Context, cond func(Record) bool) error {
	return s.Wait(ctx, func(Record) bool { return cond(s.Record()) })
}

// HangUp closes the connections for which the predicate returns true, as a restarting server would.
func (s *Server) HangUp(which func(Conn) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if c.Open() && which(c.Conn) {
			c.closedByServer = true
			_ = c.link.Close() // its reader records the close
		}
	}
}

// Send sends a text message and a ping on every open connection, to provoke a reaction from the client.
func (s *Server) Send(text string) {
	s.mu.Lock()
	var open []*conn
	for _, c := range s.conns {
		if c.Open() && c.ws != nil {
			open = append(open, c)
		}
	}
	s.mu.Unlock()
	for _, c := range open {
		c.send(text)
	}
}

func (c *conn) send(text string) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	soon := time.Now().Add(time.Second)
	_ = c.ws.SetWriteDeadline(soon)
	// The reader sees any failure.
	_ = c.ws.WriteMessage(websocket.TextMessage, []byte(text))
	_ = c.ws.WriteControl(websocket.PingMessage, []byte(strings.Repeat("?", 4)), soon)
}

// ListenTLS adds a TLS listener on the same IP and returns its address. It writes the CA certificate to caFile.
func (s *Server) ListenTLS(caFile string) (address string, err error) {
	ip, _, err := net.SplitHostPort(s.address)
	if err != nil {
		return "", fmt.Errorf("listen with TLS: %w", err)
	}
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(ip)})
	if err != nil {
		return "", fmt.Errorf("listen with TLS: %w", err)
	}
	donor := httptest.NewTLSServer(nil) // only for its test certificate
	defer donor.Close()
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: donor.Certificate().Raw})
	if err := os.WriteFile(caFile, text, 0o600); err != nil {
		return "", errors.Join(fmt.Errorf("listen with TLS: %w", err), l.Close())
	}
	config := &tls.Config{Certificates: donor.TLS.Certificates, NextProtos: []string{"http/1.1"}}
	s.group.Go(func() { _ = s.server.Serve(tls.NewListener(listener{l}, config)) }) // returns on Close
	return l.Addr().String(), nil
}

// SetClientCheck sets a callback that reports whether a connection is open in the client's kernel. When packets are
// dropped, our kernel doesn't learn of a close. Call SetClientCheck before any client connects.
func (s *Server) SetClientCheck(isOpen func(client netip.AddrPort) (open bool)) {
	s.isOpenAtClient = isOpen
}

// isAlive reports whether c is open at both ends.
func (s *Server) isAlive(c *conn) bool {
	return c.link.isEstablished() && (s.isOpenAtClient == nil || s.isOpenAtClient(c.link.clientAddr()))
}

// Alive returns the connections that are open at both ends. A Record may also show connections whose close was lost in
// transit.
func (s *Server) Alive() []Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []Conn
	for _, res := range s.resources {
		for _, c := range res.open {
			if s.isAlive(c) {
				all = append(all, c.snapshot())
			}
		}
	}
	return all
}

// link is a TCP connection that counts the bytes received.
type link struct {
	*net.TCPConn
	received atomic.Int64
}

// Read implements net.Conn.
func (l *link) Read(b []byte) (int, error) {
	n, err := l.TCPConn.Read(b)
	l.received.Add(int64(n))
	return n, err
}

// isEstablished reports whether neither side has closed the connection, according to our kernel.
func (l *link) isEstablished() bool { return tcp.IsEstablished(l.TCPConn) }

// clientAddr returns the remote address.
func (l *link) clientAddr() netip.AddrPort { return l.RemoteAddr().(*net.TCPAddr).AddrPort() }

// listener wraps each accepted connection in a link.
type listener struct{ *net.TCPListener }

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.AcceptTCP()
	if err != nil {
		return nil, fmt.Errorf("accept connection: %w", err)
	}
	return &link{TCPConn: conn}, nil
}

type linkKey struct{}

// withLink stores a connection's link in the context of its requests.
func withLink(ctx context.Context, conn net.Conn) context.Context {
	if secured, ok := conn.(*tls.Conn); ok {
		conn = secured.NetConn()
	}
	return context.WithValue(ctx, linkKey{}, conn)
}
