package lease

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/drm-cluster/drm/internal/base/certs"
)

const (
	// handshakeInterval is how often a store that polls etcd makes a new TLS connection to each member. etcd renews its
	// certificate without closing connections, so only a new one shows which certificate it has now, and whether it
	// still accepts the store's.
	handshakeInterval = time.Minute
	// refusalLifetime is how long a refused handshake explains an outage. A failing channel redials within it, so an
	// older refusal means that the member now fails in another way.
	refusalLifetime = 2 * maxReconnectDelay
)

// memberTLS are the credentials for one member. They record what the member's last TLS handshake showed, and explain
// the errors that certificates cause, of which gRPC keeps only the text.
type memberTLS struct {
	*reloadingCredentials
	endpoint string
	log      *slog.Logger

	mu        sync.Mutex
	presented []certs.Expiry // of the member's chain
	refusal   error          // matches certs.ErrRefused; nil after a successful handshake
	refusedAt time.Time
	loggedAt  time.Time // when a refusal was last logged
}

// Clone returns m itself, so that every connection records its handshake there.
func (m *memberTLS) Clone() credentials.TransportCredentials { return m }

// ClientHandshake performs the TLS handshake, and records the member's certificates, even if they are not trusted.
func (m *memberTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := m.reloadingCredentials.ClientHandshake(ctx, authority, conn)
	if unverified, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		m.recordChain(unverified.UnverifiedCertificates)
		return nil, nil, m.recordRefusal(fmt.Sprintf("etcd's certificate is not accepted: %v; renew it, or correct the CA file (--cacert) or the endpoint's host name", unverified))
	}
	if err != nil {
		return nil, nil, m.explainAlert(err)
	}
	if secured, ok := info.(credentials.TLSInfo); ok && len(secured.State.VerifiedChains) > 0 {
		m.recordChain(secured.State.VerifiedChains...)
	} else if ok {
		m.recordChain(secured.State.PeerCertificates)
	}
	return &unconfirmedConn{Conn: conn, member: m}, info, nil
}

// recordChain records the expiry of the chain that lasts longest.
func (m *memberTLS) recordChain(chains ...[]*x509.Certificate) {
	var longest []certs.Expiry
	for _, chain := range chains {
		if e := certs.FindExpiry(certs.UseEtcdServer, m.endpoint, chain); longest == nil || e != nil && e[0].At.After(longest[0].At) {
			longest = e
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.presented = longest
}

// clientCertificateAdvice says which client certificates etcd accepts.
const clientCertificateAdvice = "--cert must be valid for clients, and from a CA in etcd's --trusted-ca-file, which etcd reads only at its start"

// explainAlert records and returns a refusal if err is a TLS alert from etcd. It returns other errors, such as a
// timeout, unchanged.
func (m *memberTLS) explainAlert(err error) error {
	alert, ok := errors.AsType[*net.OpError](err)
	if !ok || alert.Op != "remote error" { // how crypto/tls reports an alert
		return err
	}
	own := findClientExpiry(m.reloader.Value(), m.cfg.Load().Cert)
	switch {
	case !strings.Contains(alert.Error(), "certificate"): // etcd can't load its own, or got no acceptable one in TLS 1.2
		return m.recordRefusal(fmt.Sprintf("etcd refuses the TLS handshake: %v; etcd's log has the reason; %s", alert, clientCertificateAdvice))
	case own == nil:
		return m.recordRefusal(fmt.Sprintf("etcd requires a client certificate: %v; set --cert and --key", alert))
	case time.Now().After(own[0].At):
		return m.recordRefusal(fmt.Sprintf("etcd rejects the client certificate, which expired on %s: %v; renew it (--cert)", own[0].At.Format(time.RFC3339), alert))
	}
	return m.recordRefusal(fmt.Sprintf("etcd rejects the client certificate: %v; %s", alert, clientCertificateAdvice))
}

// recordRefusal records and returns the error of a handshake that failed because of a certificate. It logs the
// first refusal, and then one in each handshakeInterval, because open connections hide the problem.
func (m *memberTLS) recordRefusal(text string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refusal == nil || time.Since(m.loggedAt) >= handshakeInterval {
		m.loggedAt = time.Now()
		m.log.Warn("a certificate prevents new connections to etcd", "endpoint", m.endpoint, "err", text)
	}
	m.refusal, m.refusedAt = &shortError{text, []error{certs.ErrRefused}}, time.Now()
	return m.refusal
}

// lastRefusal returns the refusal of the last handshake that had a verdict, or nil if that one succeeded. m may be nil.
func (m *memberTLS) lastRefusal() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refusal
}

// recentRefusal returns the endpoint and the refusal of the last handshake, unless that is too old to explain an
// outage. m may be nil.
func (m *memberTLS) recentRefusal() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.refusal == nil || time.Since(m.refusedAt) > refusalLifetime {
		return nil
	}
	return fmt.Errorf("%s: %w", m.endpoint, m.refusal)
}

// unconfirmedConn is a TLS connection whose client certificate etcd may still reject. In TLS 1.3 the client finishes
// its handshake first, and the first read gets the verdict.
type unconfirmedConn struct {
	net.Conn
	member    *memberTLS
	confirmed atomic.Bool
}

func (c *unconfirmedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	switch {
	case c.confirmed.Load():
	case n > 0:
		c.confirmed.Store(true)
		c.member.mu.Lock()
		c.member.refusal = nil
		c.member.mu.Unlock()
	case err != nil:
		err = c.member.explainAlert(err)
	}
	return n, err
}

// Write returns etcd's verdict instead of "broken pipe" if etcd has already closed the connection.
func (c *unconfirmedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil && !c.confirmed.Load() {
		if _, verdict := c.Read(make([]byte, 1)); errors.Is(verdict, certs.ErrRefused) { // a broken connection doesn't block
			return n, verdict
		}
	}
	return n, err
}

// findCertificateOutage returns an error that matches certs.ErrRefused if no member is reachable, and a certificate is
// the reason for at least one.
func (s *Store) findCertificateOutage() (refusal error) {
	for _, m := range s.currentMembers() {
		if !m.requests.failing.Load() && !m.keepalives.failing.Load() && !m.watches.failing.Load() {
			return nil
		}
		if refusal == nil {
			refusal = m.tls.recentRefusal()
		}
	}
	return refusal
}

// handshakeRound is the last time at which all members were due for a handshake, and the settings at that time.
type handshakeRound struct {
	at  time.Time
	cfg *Config // nil without TLS; Reload replaces it
}

func (s *Store) beginHandshakeRound() handshakeRound {
	if s.tls == nil {
		return handshakeRound{}
	}
	return handshakeRound{time.Now(), s.tls.cfg.Load()}
}

// selectDueMembers returns the members that are due for a handshake at this poll. After handshakeInterval or a Reload,
// it returns all, and updates last. Otherwise it returns those whose last handshake was refused, so that a repair shows
// at once.
func (s *Store) selectDueMembers(last *handshakeRound) []*member {
	if next := s.beginHandshakeRound(); next.cfg != last.cfg || next.at.Sub(last.at) >= handshakeInterval {
		*last = next
		return s.currentMembers()
	}
	return slices.DeleteFunc(slices.Clone(s.currentMembers()), func(m *member) bool { return m.tls.lastRefusal() == nil })
}

// repeatHandshakes makes a new TLS connection to each of members, for what memberTLS records, and closes it.
func (s *Store) repeatHandshakes(ctx context.Context, members []*member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DialTimeout)
	defer cancel()
	var dialing sync.WaitGroup
	for _, m := range members {
		dialing.Go(func() {
			if m.requests.failing.Load() { // its candidates make handshakes, at the pace that etcd can bear
				return
			}
			if conn, err := m.dial(func(string) {}); err == nil {
				_, _ = m.ping(ctx, conn), conn.Close() // a member that is down keeps its last record
			}
		})
	}
	dialing.Wait()
}

// Certificates returns the expiries of all certificates on which the next connection to etcd depends: the client's
// chain, the CA file, and the chain that each member presented last. With Config.TendEvery, that is at most about a
// minute ago for a member that is up.
func (s *Store) Certificates() []certs.Expiry {
	if s.tls == nil {
		return nil
	}
	cfg := s.tls.cfg.Load()
	all := findClientExpiry(s.tls.peekConfig(), cfg.Cert)
	if cfg.TLS == nil && cfg.CACert != "" {
		cas, _ := certs.ReadFile(cfg.CACert) // the next connection logs the error, and the members' chains include their CAs
		all = append(all, certs.FindExpiry(certs.UseEtcdCA, cfg.CACert, cas)...)
	}
	for _, m := range s.currentMembers() {
		m.tls.mu.Lock()
		all = append(all, m.tls.presented...)
		m.tls.mu.Unlock()
	}
	return all
}

// CertificateExpiry returns when the client certificate for the next connection expires, or an intermediate in its
// chain if that is earlier. It reads the files as a new connection does. The time is zero if there is no certificate,
// or if a callback in Config.TLS supplies it.
func (s *Store) CertificateExpiry() (expiry time.Time) {
	if s.tls != nil {
		for _, e := range findClientExpiry(s.tls.peekConfig(), "") {
			expiry = e.At
		}
	}
	return expiry
}

// findClientExpiry returns the expiry of the client certificate in config, which was read from file, if there is one.
func findClientExpiry(config *tls.Config, file string) []certs.Expiry {
	if config.GetClientCertificate != nil || len(config.Certificates) == 0 {
		return nil
	}
	return certs.FindExpiry(certs.UseEtcdClient, file, certs.ParseChain(config.Certificates[0]))
}
