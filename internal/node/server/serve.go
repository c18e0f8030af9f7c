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
	// closeTimeout is how long requests in progress may take during shutdown.
	closeTimeout   = 2 * time.Second
	maxHeaderBytes = 16 << 10
)

// Serve serves HTTP on ln until ctx ends. It then gives requests in progress up to two seconds, closes the remaining
// connections and ln, and returns nil. An error means that ln has failed.
func Serve(ctx context.Context, ln net.Listener, handler http.Handler) error {
	return serve(ctx, ln, handler, writeTimeout)
}

// serve is Serve with the given write timeout; 0 means none.
func serve(ctx context.Context, ln net.Listener, handler http.Handler, timeout time.Duration) error {
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      timeout,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnContext:       withConn,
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

// Debug serves Go's profiles under /debug/pprof/ at addr until ctx ends, and then returns nil. It rejects an address
// that is not loopback, because a heap profile contains secrets and a CPU profile costs time.
func Debug(ctx context.Context, addr string) error {
	ln, err := listenLoopback(ctx, addr)
	if err != nil {
		return err
	}
	// The client chooses the duration of a profile, so there is no write timeout.
	return serve(ctx, ln, debugHandler(), 0)
}

// listenLoopback listens on addr, and fails unless addr resolves to a loopback address.
func listenLoopback(ctx context.Context, addr string) (net.Listener, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("listen for debugging on %q: %w; write it as 127.0.0.1:PORT", addr, err)
	}
	if host == "" {
		return nil, fmt.Errorf("listen for debugging on %q: that listens on all interfaces; write it as 127.0.0.1%s", addr, addr)
	}
	var config net.ListenConfig
	ln, err := config.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for debugging: %w", err)
	}
	// Check the address that the name resolved to, before any connection is accepted.
	if bound, ok := ln.Addr().(*net.TCPAddr); !ok || !bound.IP.IsLoopback() {
		return nil, errors.Join(
			fmt.Errorf("listen for debugging on %q: the address can be reached from outside; write it as 127.0.0.1:PORT", addr), ln.Close())
	}
	return ln, nil
}

// debugHandler returns the handler of the pprof routes, protected against DNS rebinding.
func debugHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	return withSecurityHeaders(newHostCheck(nil, mux))
}

// Listen wraps ln for TLS, if the port has a certificate.
//
// The first byte of each connection selects TLS or plaintext. Health checks use plain HTTP, and authorize refuses all
// other plaintext requests.
func (a *Access) Listen(ln net.Listener) net.Listener {
	if !a.Secure() {
		return ln
	}
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return refresh(a.certs, a.Log).configFor(hello), nil
	}}
	return &sniffingListener{ln, config}
}

// sniffingListener accepts both TLS and plaintext connections.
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

// sniffingConn is a server connection that switches to TLS if the client's first byte begins a TLS handshake.
type sniffingConn struct {
	net.Conn
	config  *tls.Config
	sniffed bool // the first byte has been read; needs no lock, because reads are not concurrent
	tlsConn atomic.Pointer[tls.Conn]
}

// tlsHandshakeRecord is the record type of a handshake, and so the first byte of a TLS connection.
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

// prefixedConn is a connection that returns prefix, which was already read, before any further data.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

// Read implements net.Conn.
func (c *prefixedConn) Read(b []byte) (int, error) {
	if len(c.prefix) > 0 {
		n := copy(b, c.prefix)
		c.prefix = c.prefix[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

type connKey struct{}

// withConn stores a sniffingConn in the context of its requests.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	if sniffing, ok := conn.(*sniffingConn); ok {
		//nolint:forbidigo // net/http gives a handler no connection
		return context.WithValue(ctx, connKey{}, sniffing)
	}
	return ctx
}

// withTLS sets r.TLS from the request's sniffingConn and returns r. http.Server sets the field only for a *tls.Conn.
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

// hostCheck is middleware that protects against DNS rebinding, by rejecting requests for unknown host names.
//
// A web page may read what its own origin serves. DNS rebinding makes a node part of that origin: the attacker's name
// first resolves to the attacker's server and then to the node, which neither the same-origin policy nor an Origin
// check notices. The Host header still has the attacker's name, however.
//
// An IP address is always allowed, because it can't be rebound. It need not be an address of this machine, and isn't
// behind a published container port.
type hostCheck struct {
	names    map[string]bool
	suffixes []string // each with its leading dot
	next     http.Handler
}

// newHostCheck returns a hostCheck that allows localhost and the names in allowed. A name with a leading dot matches
// its subdomains.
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

// ServeHTTP calls the next handler, or responds with 421 and how to allow the host name.
func (h *hostCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h.allows(r.Host) {
		h.next.ServeHTTP(w, r)
		return
	}
	text, _ := json.Marshal(fmt.Sprintf("this node is not known as %q; call it by IP address or as localhost, or, if the name is "+
		"its own, start drm with --allow-host %s", r.Host, hostName(r.Host))) // a string always encodes
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusMisdirectedRequest)
	fmt.Fprintf(w, "{\"error\": %s}\n", text)
}

// allows reports whether the Host header host is empty, an IP address or an allowed name.
func (h *hostCheck) allows(host string) bool {
	if host == "" {
		return true // simple health checkers use HTTP/1.0 without Host; browsers always send it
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

// hostName returns host in lower case, without port, IPv6 brackets or trailing dot.
func hostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// withSecurityHeaders sets headers on every response that forbid caching, scripts, framing, MIME sniffing and use by
// other origins.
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
