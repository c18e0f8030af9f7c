package server

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"
)

const (
	writeTimeout = 30 * time.Second
	// closeTimeout is how long requests that are being answered may take once the server is to end.
	closeTimeout   = 2 * time.Second
	maxHeaderBytes = 16 << 10
)

// Serve answers requests on ln until ctx ends, then lets those under way finish for up to two seconds, cuts the
// rest, and returns nil. It closes ln. An error says that ln broke.
func Serve(ctx context.Context, ln net.Listener, handler http.Handler) error {
	return serve(ctx, ln, handler, writeTimeout)
}

func serve(ctx context.Context, ln net.Listener, handler http.Handler, timeout time.Duration) error {
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      timeout,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnContext:       withConn,
		BaseContext:       func(net.Listener) context.Context { return context.WithValue(context.Background(), closingKey{}, ctx) },
		ErrorLog:          slog.NewLogLogger(slog.Default().Handler(), slog.LevelWarn),
	}
	served := make(chan error, 1)
	go func() { served <- server.Serve(ln) }()
	select {
	case err := <-served:
		return fmt.Errorf("serve http on %s: %w", ln.Addr(), err)
	case <-ctx.Done():
	}
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	err := server.Shutdown(shutdownCtx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = server.Close()
	}
	<-served
	if err != nil {
		return fmt.Errorf("close http on %s: %w", ln.Addr(), err)
	}
	return nil
}

type closingKey struct{}

// untilClosing returns a request's context that ends when the server is to end: who would go on for ever must not keep
// it from that.
func untilClosing(request context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(request)
	if serving, ok := request.Value(closingKey{}).(context.Context); ok {
		stop := context.AfterFunc(serving, cancel)
		return ctx, func() { stop(); cancel() }
	}
	return ctx, cancel
}

// Debug serves Go's profiles under /debug/pprof/ at addr until ctx ends, then returns nil. It refuses an address
// that is not loopback: a heap profile holds secrets, and a CPU profile costs time.
func Debug(ctx context.Context, addr string) error {
	ln, err := listenLoopback(ctx, addr)
	if err != nil {
		return err
	}
	// A profile takes as long as its caller asks for, so there is no limit on writing.
	return serve(ctx, ln, debugHandler(), 0)
}

func listenLoopback(ctx context.Context, addr string) (net.Listener, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for debugging on %q: %w; write it as 127.0.0.1:PORT", addr, err)
	}
	if host == "" {
		return nil, fmt.Errorf("listen for debugging on %q: that is every address; write it as 127.0.0.1%s", addr, addr)
	}
	var config net.ListenConfig
	ln, err := config.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for debugging: %w", err)
	}
	// What the name resolved to counts, and nothing is accepted before it is looked at.
	if bound, ok := ln.Addr().(*net.TCPAddr); !ok || !bound.IP.IsLoopback() {
		return nil, errors.Join(
			fmt.Errorf("listen for debugging on %q: that can be reached from outside; write it as 127.0.0.1:PORT", addr), ln.Close())
	}
	return ln, nil
}

func debugHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return withSecurityHeaders(newHostCheck(nil, mux))
}

// Listen returns a listener that speaks TLS, if the port is to.
//
// Nodes of an older version know nothing of TLS, and pass messages on in plain HTTP while a cluster is rolled. So the
// first byte of a connection decides how it goes on, and for what comes unsecured nobody but they are admitted.
func (a *Access) Listen(ln net.Listener) net.Listener {
	if !a.Secure() {
		return ln
	}
	config := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return refresh(a.certs, a.Log), nil }}
	return &sniffingListener{ln, config}
}

type sniffingListener struct {
	net.Listener
	config *tls.Config
}

// Accept implements net.Listener.
func (l *sniffingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &sniffingConn{Conn: conn, config: l.config}, nil
}

// sniffingConn is a connection on which the other side begins, by TLS or without.
type sniffingConn struct {
	net.Conn
	config  *tls.Config
	sniffed bool // by whoever reads; that is one at a time
	tlsConn atomic.Pointer[tls.Conn]
}

// tlsHandshakeRecord is the first byte of a connection by TLS: the type of the record that holds the handshake.
const tlsHandshakeRecord = 0x16

// Read implements net.Conn.
func (c *sniffingConn) Read(b []byte) (int, error) {
	if !c.sniffed && len(b) > 0 {
		first := make([]byte, 1)
		if _, err := c.Conn.Read(first); err != nil {
			return 0, err
		}
		c.sniffed = true
		if first[0] != tlsHandshakeRecord {
			b[0] = first[0]
			return 1, nil
		}
		c.tlsConn.Store(tls.Server(&prefixedConn{c.Conn, first}, c.config))
	}
	if secure := c.tlsConn.Load(); secure != nil {
		return secure.Read(b)
	}
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *sniffingConn) Write(b []byte) (int, error) {
	if secure := c.tlsConn.Load(); secure != nil {
		return secure.Write(b)
	}
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *sniffingConn) Close() error {
	if secure := c.tlsConn.Load(); secure != nil {
		return secure.Close()
	}
	return c.Conn.Close()
}

// prefixedConn is a connection of which something was read already.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

// Read implements net.Conn.
func (r *prefixedConn) Read(b []byte) (int, error) {
	if len(r.prefix) > 0 {
		n := copy(b, r.prefix)
		r.prefix = r.prefix[n:]
		return n, nil
	}
	return r.Conn.Read(b)
}

type connKey struct{}

// withConn has requests know the connection that they came on.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	if sniffing, ok := conn.(*sniffingConn); ok {
		return context.WithValue(ctx, connKey{}, sniffing)
	}
	return ctx
}

// withTLS returns the request with what TLS says of its connection, which http.Server knows only of its own.
func withTLS(r *http.Request) *http.Request {
	sniffing, ok := r.Context().Value(connKey{}).(*sniffingConn)
	if !ok {
		return r
	}
	if secure := sniffing.tlsConn.Load(); secure != nil {
		state := secure.ConnectionState()
		r.TLS = &state
	}
	return r
}

// hostCheck answers only requests made under a name that is the node's.
//
// A page in a browser may read what its own origin serves. DNS rebinding makes a node part of that origin: the
// attacker's name first resolves to the attacker's server and then to the node's address, and neither the same-origin
// policy nor a check of Origin sees a difference. The Host header shows it, since it still bears the attacker's name.
// An IP address in it is always fine: it can't be made to resolve to another, so the page came from there too. It need
// not be an address of this machine's, which it isn't behind a published container port.
type hostCheck struct {
	names    map[string]bool
	suffixes []string // with their dot
	next     http.Handler
}

func newHostCheck(allowed []string, next http.Handler) *hostCheck {
	h := &hostCheck{names: map[string]bool{"localhost": true}, suffixes: []string{".localhost"}, next: next}
	for _, name := range allowed {
		switch name = hostName(name); {
		case strings.HasPrefix(name, "."):
			h.suffixes = append(h.suffixes, name)
		case name != "":
			h.names[name] = true
		}
	}
	return h
}

// ServeHTTP passes the request on, or answers 421 with what to do if the name is the node's after all.
func (h *hostCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h.allows(r.Host) {
		h.next.ServeHTTP(w, r)
		return
	}
	text, _ := json.Marshal(fmt.Sprintf("this node is not known as %q; call it by IP address or as localhost, or, if the name is "+
		"its own, start drm with --allow-host %s", r.Host, hostName(r.Host))) // of a string
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusMisdirectedRequest)
	fmt.Fprintf(w, "{\"error\": %s}\n", text)
}

func (h *hostCheck) allows(host string) bool {
	if host == "" {
		return true // HTTP/1.0, as simple health checkers speak it; every browser names a host
	}
	name := hostName(host)
	if _, err := netip.ParseAddr(name); err == nil || h.names[name] {
		return true
	}
	for _, suffix := range h.suffixes {
		if strings.HasSuffix(name, suffix) && len(name) > len(suffix) {
			return true
		}
	}
	return false
}

// hostName takes the port, the brackets of IPv6 and a final dot off, and case with them.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// withSecurityHeaders sets what browsers are to be told of every answer: nothing is to be kept, run, framed, guessed at or used by
// pages of others.
func withSecurityHeaders(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Cache-Control", "no-store")
		header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("X-Content-Type-Options", "nosniff")
		next.ServeHTTP(w, r)
	})
}
