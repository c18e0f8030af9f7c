// Package redisconn connects to Redis servers, for the redis kind and the redis sink.
//
//	spec ──▶ Target ──Dialer.Dial──▶ sentinels: find the master ──▶ guard, TCP, TLS, AUTH, SELECT ──▶ Conn
//
// Guarantees:
//
//   - The operator's egress guard checks every address that is dialed, including those from a sentinel or a cluster
//     redirect.
//   - A connection made through sentinels fails as soon as they name another master.
//   - A cluster stays reachable without the member in the URL, once the Dialer has learned the other members.
//   - Memory is bounded whatever the server sends, because announced lengths are checked before anything is allocated
//     (see Limits). An oversized string is skipped and read as nil, so one long message does not break a shared
//     connection.
//   - Errors contain no secrets, even if the server echoes the password in its error.
//
// The protocol is RESP2, implemented by github.com/gomodule/redigo.
package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// Dialer opens the Redis connections of a node. It is safe for concurrent use.
type Dialer struct {
	egressGuard *egress.Guard
	sentinels   registry[*sentinelWatcher]
	clusters    registry[*clusterWatcher]
}

// NewDialer returns a Dialer that checks addresses with egressGuard.
func NewDialer(egressGuard *egress.Guard) *Dialer { return &Dialer{egressGuard: egressGuard} }

// Dial connects to t, which must have passed Check. ioTimeout is the connection's timeout for writing a command and for
// reading a reply; 0 means none. If the server in the URL is an unreachable member of a cluster, Dial connects to
// another member. The caller must close the connection, even after it has failed.
func (d *Dialer) Dial(ctx context.Context, t *Target, ioTimeout time.Duration) (*Conn, error) {
	if t.Sentinel.Master != "" {
		return d.dialMaster(ctx, t, ioTimeout)
	}
	w := d.clusterWatcherOf(t)
	conn, err := w.dialAnyMember(ctx, ioTimeout)
	if err == nil {
		conn.release = new(w.retain())
	}
	return conn, err
}

// DialAt is like Dial, but connects to the cluster member at addr (host:port), such as the target of a MOVED redirect.
// If addr is empty, DialAt calls Dial.
func (d *Dialer) DialAt(ctx context.Context, t *Target, addr string, ioTimeout time.Duration) (*Conn, error) {
	if addr == "" {
		return d.Dial(ctx, t, ioTimeout)
	}
	conn, err := d.connect(ctx, t, t.paramsFor(addr, ioTimeout))
	if err == nil && t.Sentinel.Master == "" {
		w := d.clusterWatcherOf(t)
		w.addMember(addr)
		conn.release = new(w.retain())
	}
	return conn, err
}

// paramsFor returns the parameters of a connection to the data server at addr.
func (t *Target) paramsFor(addr string, ioTimeout time.Duration) dialParams {
	return dialParams{addr: addr, user: t.user(), password: t.Password, db: t.database(), dialTimeout: time.Duration(t.DialTimeout), ioTimeout: ioTimeout}
}

// dialParams holds the address, credentials and timeouts of one connection.
type dialParams struct {
	addr, user  string
	password    specs.Secret
	db          int
	dialTimeout time.Duration // for everything up to and including authentication
	ioTimeout   time.Duration
	ping        bool // the server must reply to PING; a frozen one still accepts connections
}

// connect dials l.addr through the egress guard and performs the handshake, within l.dialTimeout of the DNS lookup.
func (d *Dialer) connect(ctx context.Context, t *Target, l dialParams) (conn *Conn, err error) {
	cause := fmt.Errorf("no response within %s (dial_timeout)", l.dialTimeout)
	timeout := limit.WithConnectTimeout(ctx, l.dialTimeout, cause)
	defer timeout.Cancel()
	ctx = timeout
	defer func() {
		if err != nil {
			err = fmt.Errorf("connect to %s: %w", l.addr, err)
		}
	}()
	return egress.Redial(func() (*Conn, error) { return d.connectOnce(ctx, t, l) })
}

// connectOnce opens one connection and performs its handshake, until ctx ends.
func (d *Dialer) connectOnce(ctx context.Context, t *Target, l dialParams) (*Conn, error) {
	plain, err := d.egressGuard.Connect(ctx, t.Network.toEgressRules(), "tcp", l.addr)
	if err != nil {
		return nil, explainDialError(ctx, err)
	}
	unbind := context.AfterFunc(ctx, func() { _ = plain.Close() })
	conn, err := d.handshake(ctx, t, plain, l)
	if bound := unbind(); err != nil || !bound {
		_ = plain.Close()
		return nil, explainDialError(ctx, err)
	}
	return conn, nil
}

// explainDialError is fence.PreferCause, except that it keeps an error of the egress guard, one of DNS, and one that
// wraps the cause.
func explainDialError(ctx context.Context, err error) error {
	if errors.As(err, new(*net.DNSError)) {
		return err
	}
	if cause := fence.PreferCause(ctx, err); !egress.IsBlocked(err) && !errors.Is(err, cause) {
		return cause
	}
	return err
}

// handshake starts TLS, authenticates and selects the database. Secrets and files are read for each connection, so
// rotated ones apply from the next connection.
func (d *Dialer) handshake(ctx context.Context, t *Target, plain net.Conn, l dialParams) (*Conn, error) {
	password, err := l.password.Read()
	if err != nil {
		return nil, err
	}
	stream, err := d.startTLS(ctx, t, plain, l.addr)
	if err != nil {
		return nil, egress.ExplainTLS(err)
	}
	w := newLimitConn(stream, plain)
	raw, ok := redis.NewConn(w, l.ioTimeout, l.ioTimeout).(redis.ConnWithTimeout)
	if !ok {
		return nil, errors.New("the redis library does not support timeouts")
	}
	c := &Conn{ConnWithTimeout: raw, Addr: l.addr, wire: w}
	if password != "" {
		if err := c.authenticate(l.user, password); err != nil {
			return nil, err
		}
	}
	if l.db != 0 {
		if _, err := c.Do("SELECT", l.db); err != nil {
			return nil, fmt.Errorf("select database %d: %w", l.db, toReplyError(err))
		}
	}
	if l.ping {
		if refusal, err := c.Ping(); err != nil || Code(refusal) == "LOADING" { // another member serves at once
			return nil, cmp.Or(err, refusal)
		}
	}
	return c, nil
}

// startTLS performs the TLS handshake if the URL requires TLS, and otherwise returns plain.
func (d *Dialer) startTLS(ctx context.Context, t *Target, plain net.Conn, addr string) (conn net.Conn, err error) {
	if !t.usesTLS() {
		return plain, nil
	}
	limit.FindProcessor(ctx).Handshake(ctx, plain, func(plain net.Conn) {
		conn, err = egress.ResumeTLS(ctx, t.TLS, t.Network.toEgressRules(), plain, addr)
	})
	if cause := fence.Cause(ctx); cause != nil { // a Redis server without TLS waits for the rest of a command
		return nil, fmt.Errorf("%w, not even to a TLS handshake; does the server speak TLS on that port?", cause)
	}
	return conn, err
}

// authenticate sends AUTH. It reports only the code of an error reply, because a server that does not know AUTH echoes
// the password.
func (c *Conn) authenticate(user, password string) error {
	args := []any{password}
	if user != "" {
		args = []any{user, password}
	}
	_, err := c.Do("AUTH", args...)
	if code := Code(err); code != "" {
		return fmt.Errorf("log in: %w", &ReplyError{Code: code, login: true, hint: "check the user in url and the password"})
	}
	return toReplyError(err)
}
