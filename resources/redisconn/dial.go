// Package redisconn connects to Redis servers. The redis kind and the redis sink share it.
//
//	spec ──▶ Target ──Dialer.Dial──▶ sentinels: find the master ──▶ guard, TCP, TLS, AUTH, SELECT ──▶ Conn
//
// Guarantees:
//
//   - The operator's egress guard checks every address that is dialed, including those from a sentinel or a cluster
//     redirect.
//   - Memory is bounded whatever the server sends, because announced lengths are checked before anything is allocated
//     (see Limits). An oversized string is skipped and read as nil, so one long message does not break a shared
//     connection.
//   - Errors contain no secrets, even if the server echoes the password in its error.
//
// The protocol is RESP2, implemented by github.com/gomodule/redigo.
package redisconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/internal/feed/ctxerr"
	"github.com/drm-cluster/drm/resources"
)

// Dialer opens the Redis connections of a node. It is safe for concurrent use.
type Dialer struct {
	guard     *resources.Guard
	sentinels sentinelHistory
}

// NewDialer returns a Dialer that checks addresses with guard. A nil guard is the strictest.
func NewDialer(guard *resources.Guard) *Dialer {
	if guard == nil {
		guard = &resources.Guard{}
	}
	return &Dialer{guard: guard}
}

// Dial connects to t, which must have passed Check. ioTimeout is the connection's timeout for writing a command and for
// reading a reply; 0 means none.
func (d *Dialer) Dial(ctx context.Context, t *Target, ioTimeout time.Duration) (*Conn, error) {
	if t.Sentinel.Master == "" {
		return d.DialAt(ctx, t, t.address(), ioTimeout)
	}
	return d.dialMaster(ctx, t, ioTimeout)
}

// DialAt is like Dial, but connects to addr (host:port), such as the target of a MOVED redirect.
func (d *Dialer) DialAt(ctx context.Context, t *Target, addr string, ioTimeout time.Duration) (*Conn, error) {
	return d.connect(ctx, t, dialParams{addr: addr, user: t.user(), password: t.Password, db: t.database(), dialTimeout: time.Duration(t.DialTimeout), ioTimeout: ioTimeout})
}

// dialParams holds the address, credentials and timeouts of one connection.
type dialParams struct {
	addr, user  string
	password    resources.Secret
	db          int
	dialTimeout time.Duration // for everything up to and including authentication
	ioTimeout   time.Duration
}

// connect dials l.addr through the guard and performs the handshake, all within l.dialTimeout.
func (d *Dialer) connect(ctx context.Context, t *Target, l dialParams) (conn *Conn, err error) {
	ctx, cancel := resources.WithTimeout(ctx, l.dialTimeout, fmt.Errorf("no response within %s (dial_timeout)", l.dialTimeout))
	defer cancel()
	defer func() {
		if err != nil {
			err = fmt.Errorf("connect to %s: %w", l.addr, err)
		}
	}()
	plain, err := d.guard.Connect(ctx, t.Network.toGuard(), "tcp", l.addr)
	if err != nil {
		return nil, explainDialError(ctx, err)
	}
	unbind := context.AfterFunc(ctx, func() { _ = plain.Close() })
	conn, err = t.handshake(ctx, plain, l)
	if bound := unbind(); err != nil || !bound {
		_ = plain.Close()
		return nil, explainDialError(ctx, err)
	}
	return conn, nil
}

// explainDialError is ctxerr.PreferCause, except that it keeps an error of the guard and one that wraps the cause.
func explainDialError(ctx context.Context, err error) error {
	if cause := ctxerr.PreferCause(ctx, err); !resources.IsBlocked(err) && !errors.Is(err, cause) {
		return cause
	}
	return err
}

// handshake starts TLS, authenticates and selects the database. Secrets and files are read for each connection, so
// rotated ones apply from the next connection.
func (t *Target) handshake(ctx context.Context, plain net.Conn, l dialParams) (*Conn, error) {
	password, err := l.password.Read()
	if err != nil {
		return nil, err
	}
	stream, err := t.startTLS(ctx, plain, l.addr)
	if err != nil {
		return nil, resources.ExplainTLS(err)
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
	return c, nil
}

// startTLS performs the TLS handshake if the URL requires TLS, and otherwise returns plain.
func (t *Target) startTLS(ctx context.Context, plain net.Conn, addr string) (net.Conn, error) {
	if !t.usesTLS() {
		return plain, nil
	}
	conn, err := t.TLS.Client(ctx, plain, addr)
	if cause := resources.Cause(ctx); cause != nil { // a Redis server without TLS waits for the rest of a command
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

// sentinelProbeTimeout is each sentinel's timeout in the first round, so that a dead machine causes little delay. If no
// master is found, the sentinels that timed out are queried again with the full dial_timeout.
const sentinelProbeTimeout = 500 * time.Millisecond

// dialMaster queries the sentinels in turn for the master's address and connects to it. It accepts the first address
// whose server confirms that it is the master, because a sentinel may not know of a failover yet. The sentinel that
// last succeeded is queried first.
func (d *Dialer) dialMaster(ctx context.Context, t *Target, ioTimeout time.Duration) (*Conn, error) {
	var failed error
	tried := map[string]bool{}
	limit := time.Duration(t.DialTimeout)
	addrs := d.sentinels.order(t.Sentinel.Addrs)
	for _, timeout := range []time.Duration{min(sentinelProbeTimeout, limit), limit} {
		var slow []string
		for _, addr := range addrs {
			start := time.Now()
			master, err := d.querySentinel(ctx, t, withPort(addr, sentinelPort), timeout)
			timedOut := err != nil && time.Since(start) >= timeout && timeout < limit
			if err == nil && !tried[master] {
				tried[master] = true
				var conn *Conn
				if conn, err = d.dialAsMaster(ctx, t, master, ioTimeout); err == nil {
					d.sentinels.recordSuccess(addr)
					return conn, nil
				}
			}
			if ctx.Err() != nil {
				return nil, resources.Cause(ctx)
			}
			if timedOut {
				slow = append(slow, addr)
			} else {
				failed = errors.Join(failed, err)
			}
		}
		addrs = slow
	}
	return nil, fmt.Errorf("find the master %q by its sentinels: %w", t.Sentinel.Master, failed)
}

// sentinelHistory records when each sentinel last named the correct master. The zero value is ready to use.
type sentinelHistory struct {
	mu          sync.Mutex
	succeededAt map[string]time.Time
}

func (h *sentinelHistory) recordSuccess(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.succeededAt == nil {
		h.succeededAt = map[string]time.Time{}
	}
	h.succeededAt[addr] = time.Now()
}

// order returns a copy of addrs with the most recently successful sentinel first. The others keep their order.
func (h *sentinelHistory) order(addrs []string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	best := 0
	for i, addr := range addrs {
		if h.succeededAt[addr].After(h.succeededAt[addrs[best]]) {
			best = i
		}
	}
	return slices.Insert(slices.Delete(slices.Clone(addrs), best, best+1), 0, addrs[best])
}

// querySentinel returns the master's address according to the sentinel at addr.
func (d *Dialer) querySentinel(ctx context.Context, t *Target, addr string, timeout time.Duration) (string, error) {
	conn, err := d.connect(ctx, t, dialParams{
		addr: addr, user: t.Sentinel.Username, password: t.Sentinel.Password, dialTimeout: timeout, ioTimeout: timeout,
	})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	at, err := parseMasterAddr(conn.Do("SENTINEL", "get-master-addr-by-name", t.Sentinel.Master))
	if err != nil {
		return "", fmt.Errorf("query sentinel %s: %w", addr, err)
	}
	return at, nil
}

// parseMasterAddr parses a sentinel's reply into the host:port of the master.
func parseMasterAddr(reply any, err error) (string, error) {
	at, err := redis.Strings(reply, err)
	switch {
	case errors.Is(err, redis.ErrNil):
		return "", errors.New("the sentinel knows no such master; see sentinel.master")
	case err != nil:
		return "", err
	case len(at) != 2:
		return "", fmt.Errorf("the reply has %d values instead of host and port", len(at))
	}
	addr, ok := joinAddress(at[0], at[1])
	if !ok {
		return "", fmt.Errorf("the reply is %.64q instead of host and port", at)
	}
	return addr, nil
}

// dialAsMaster connects to addr and verifies with ROLE that the server is a master.
func (d *Dialer) dialAsMaster(ctx context.Context, t *Target, addr string, ioTimeout time.Duration) (*Conn, error) {
	c, err := d.DialAt(ctx, t, addr, ioTimeout)
	if err != nil {
		return nil, err
	}
	role, err := redis.Values(c.Do("ROLE"))
	if err != nil {
		_ = c.Close()
		return nil, fmt.Errorf("query the role of %s: %w", c.Addr, err)
	}
	var name string
	if _, err := redis.Scan(role, &name); err != nil || name != "master" {
		_ = c.Close()
		return nil, fmt.Errorf("connect to %s: a sentinel named it as the master, but its role is %q", c.Addr, name)
	}
	return c, nil
}
