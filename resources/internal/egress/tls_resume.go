package egress

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"net"
	"sync"
	"syscall"

	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// This file lets the connections to one server resume each other's TLS sessions, which spares both sides the
// certificates. The key exchange is the usual one. Every kind and sink uses the same cache.
//
// A server that ends a handshake with an alert when it is offered a session is offered none again. OpenSSL does that for
// every resumption if it asks for client certificates without a session id context, which is its default.

// maxSessions limits the sessions of the process. The one that was used longest ago is forgotten first.
const maxSessions = 4096

var (
	// sessions has the last session of each server and identity, or refusal.
	sessions = tls.NewLRUClientSessionCache(maxSessions)
	// sessionsMu orders the writes to sessions, so that a late ticket doesn't replace a refusal.
	sessionsMu sync.Mutex
	// refusal stands in place of a session for a server that refuses sessions.
	refusal = &tls.ClientSessionState{}

	passwordSeed = maphash.MakeSeed()

	errSessionRefused = errors.New("resume the TLS session")
)

// Handshake is the TLS handshake of one connection. It is also the connection's view of the session cache.
type Handshake struct {
	Config *tls.Config // belongs to this connection, so it may be modified

	shared   *tls.Config // keeps the parsed files in the cache of TLS.Config while the connection lasts
	identity [sha256.Size]byte
	lastKey  string // in sessions, of the last lookup
	offered  bool   // that lookup has found a session
}

// NewHandshake prepares a handshake with the server at addr over a connection that is opened under n. host and protos
// are those of Config.
//
// Connections share a session only if they have the same settings, proxy and client certificate. A resumed session keeps
// its certificate, and the server could link connections through different proxies. crypto/tls itself checks a session
// against the current CAs.
func (t TLS) NewHandshake(n Network, host, addr string, protos ...string) (*Handshake, error) {
	shared, err := t.Config(host, protos...)
	if err != nil {
		return nil, err
	}
	identity := fmt.Appendf(nil, "%#v %q %q %d ", t, addr, n.Proxy, maphash.Comparable(passwordSeed, n.ProxyPassword))
	for _, c := range shared.Certificates {
		identity = append(identity, bytes.Join(c.Certificate, nil)...)
	}
	h := &Handshake{Config: shared.Clone(), shared: shared, identity: sha256.Sum256(identity)}
	h.Config.ClientSessionCache = h
	return h, nil
}

// Get implements tls.ClientSessionCache.
func (h *Handshake) Get(server string) (*tls.ClientSessionState, bool) {
	h.lastKey = string(h.identity[:]) + server
	session, _ := sessions.Get(h.lastKey)
	if h.offered = session != nil && session != refusal; !h.offered {
		return nil, false
	}
	return session, true
}

// Put implements tls.ClientSessionCache.
func (h *Handshake) Put(server string, session *tls.ClientSessionState) {
	key := string(h.identity[:]) + server
	sessionsMu.Lock()
	defer sessionsMu.Unlock()
	if old, _ := sessions.Get(key); old != refusal {
		sessions.Put(key, session)
	}
}

// Run performs the handshake on conn. Canceling ctx aborts it.
func (h *Handshake) Run(ctx context.Context, conn net.Conn) (*tls.Conn, error) {
	secured := tls.Client(conn, h.Config)
	return secured, h.Finish(secured.HandshakeContext(ctx))
}

// Finish takes the result of a handshake that a library has performed with h.Config, and returns it, marked for Redial
// if the server has refused a session.
func (h *Handshake) Finish(err error) error {
	failure, _ := errors.AsType[*net.OpError](err)
	isAlert := failure != nil && failure.Op == "remote error"
	if isAlert {
		var next *tls.ClientSessionState // if the server fails without a session too, an earlier alert proves nothing
		if h.offered {
			next = refusal
		}
		sessionsMu.Lock()
		sessions.Put(h.lastKey, next)
		sessionsMu.Unlock()
	}
	// A connection that is closed without an alert may have any cause, so it costs only the session that was offered.
	if h.offered && (isAlert || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) {
		return fmt.Errorf("%w: %w", errSessionRefused, err)
	}
	return err
}

// Redial calls dial, and calls it again if the server has refused a session. That session is forgotten by then, so a
// failed resumption costs the caller no attempt.
func Redial[C any](dial func() (C, error)) (C, error) {
	conn, err := dial()
	if errors.Is(err, errSessionRefused) {
		return dial()
	}
	return conn, err
}

// ResumeTLS performs a Handshake on conn, which was opened under n, with the server at addr (host:port).
func ResumeTLS(ctx context.Context, t TLS, n Network, conn net.Conn, addr string, protos ...string) (*tls.Conn, error) {
	host, _, err := net.SplitHostPort(httpx.ASCIIAddress(addr))
	if err != nil {
		return nil, fmt.Errorf("read address: %w", err)
	}
	h, err := t.NewHandshake(n, host, addr, protos...)
	if err != nil {
		return nil, err
	}
	return h.Run(ctx, conn)
}
