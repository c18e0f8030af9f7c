package lease

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// gRPC's own recovery takes longer than a lease is trusted. It detects a silent connection after 10 s at the earliest,
// backs off between dials, and resolves a name once in 30 s. After lost packets, TCP backs off too. A new connection
// has none of these delays, and a load balancer gives it a working member. So a channel whose ping is late races its
// connection against a series of candidates.
//
// An etcd that is short of CPU is late too, and each TLS handshake makes it later. Candidates therefore have two paces:
//
//   - A candidate that is refused, or whose packets are lost, costs etcd nothing. The next one follows after 100 ms,
//     which is what outlasts a network outage of the documented length.
//   - A candidate that the endpoint has accepted is given time to finish, and counts toward the member's
//     handshakeBackoff.

const (
	// connectTimeout is how long a candidate waits to be accepted. After a second, TCP would retransmit its first
	// packet.
	connectTimeout = time.Second
	// handshakeTimeout is how long an accepted socket has to respond. It is above every redialPace.maxBackoff, so that
	// a handshake is waiting whenever a frozen member resumes.
	handshakeTimeout = 20 * time.Second
	// promptResponse is the longest time in which a healthy member responds to a ping, also on a new connection. etcd
	// serves a ping from memory, so a member that is only slow to commit keeps its connections.
	promptResponse = 500 * time.Millisecond
	// repingDelay is the delay before a connection whose ping has failed is pinged again.
	repingDelay = 500 * time.Millisecond

	// The delays between two candidates of a channel. The delay grows with the outage, up to maxRedialDelay.
	keepaliveRedialDelay = 100 * time.Millisecond
	defaultRedialDelay   = 500 * time.Millisecond
	idleRedialDelay      = time.Second
	maxRedialDelay       = 2 * time.Second

	// maxReconnectDelay is the longest delay before gRPC itself opens a new socket for a failed connection.
	maxReconnectDelay = 5 * time.Second
)

// redialPace says how urgently a store replaces a connection.
type redialPace struct {
	patience time.Duration // how long a ping may take before the first candidate is dialed
	minDelay time.Duration // between two candidates of a channel

	freeHandshakes         int           // how many a member gets without a delay
	minBackoff, maxBackoff time.Duration // the delay before the next handshake doubles from one to the other
}

// idlePace is the pace of a process that holds nothing, of which a crontab has dozens. A command still gets a second
// connection within its request timeout, and a supervisor within the 3 s in which it ends a term.
var idlePace = redialPace{
	patience: 2 * time.Second, minDelay: idleRedialDelay, freeHandshakes: 1, minBackoff: 2 * time.Second, maxBackoff: 15 * time.Second,
}

// holderPace returns the pace of a process that holds leases with the given TTL. Each channel gets one handshake at
// once. At the default TTL, more follow after 0.2, 0.6, 1.4 and 3 s, so six fit into the tolerated outage. Behind a
// load balancer with one frozen member of three, all six miss once in 729 times. A longer TTL stretches these times.
func holderPace(ttl time.Duration) redialPace {
	return redialPace{
		patience:       min(max(ttl/16, promptResponse), idlePace.patience),
		freeHandshakes: 3, minBackoff: min(ttl/40, time.Second), maxBackoff: 5 * time.Second,
	}
}

// holderMemory is how long after its last renewal a process counts as a holder, which renews at least twice a second. A
// node that was fenced by a short outage therefore rejoins at that pace too.
const holderMemory = 8 * time.Second

// currentPace returns holderPace if a resource or lock has recently depended on a renewal, and otherwise idlePace.
func (s *Store) currentPace() redialPace {
	if at := cluster.Instant(s.heldAt.Load()); at != 0 && Boottime().Sub(at) < holderMemory {
		return holderPace(s.shortestTTL())
	}
	return idlePace
}

// handshakeBackoff spaces the handshakes that candidates have with one endpoint. It outlasts a check, because the pings
// to a slow member are late again and again.
type handshakeBackoff struct {
	mu     sync.Mutex
	count  int // recent handshakes that have not helped
	lastAt time.Time

	dialing  int // candidates that were allowed within acceptDelay, and have not been accepted
	dialedAt time.Time
}

// acceptDelay is how long a new candidate counts as a handshake in advance. The channels of a member fail together, and
// would otherwise all dial before the first is accepted.
const acceptDelay = keepaliveRedialDelay / 2

// permitDial reports whether a candidate may be dialed now.
func (b *handshakeBackoff) permitDial(p redialPace) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.dialedAt) >= acceptDelay {
		b.dialing = 0
	}
	const maxDoublings = 10 // more than any pace needs to reach maxBackoff
	excess := b.count + b.dialing - p.freeHandshakes
	if excess >= 0 && (b.dialing > 0 || time.Since(b.lastAt) < min(p.minBackoff<<min(excess, maxDoublings), p.maxBackoff)) {
		return false
	}
	b.dialing, b.dialedAt = b.dialing+1, time.Now()
	return true
}

// record counts a handshake that begins. It forgets an earlier one for each maxBackoff since the last.
func (b *handshakeBackoff) record(p redialPace) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count = max(0, b.count-int(time.Since(b.lastAt)/p.maxBackoff)) + 1
	b.lastAt, b.dialing = time.Now(), max(0, b.dialing-1)
}

// retract undoes n calls of record.
func (b *handshakeBackoff) retract(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count = max(0, b.count-n)
}

func (b *handshakeBackoff) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count = 0
}

// repairConnection pings conn, the channel's connection. If that fails, it blocks until conn or a replacement works.
func (c *channel) repairConnection(conn *connection) {
	ctx, cancel := context.WithTimeout(c.ctx, c.member.store.currentPace().patience)
	defer cancel()
	if c.member.ping(ctx, conn) == nil {
		_ = times.Sleep(c.ctx, checkInterval) // limits the pings to a member that is slow
		return
	}
	c.failing.Store(true)
	working := c.raceConnections(conn)
	if working == nil {
		return
	}
	if working != conn {
		c.member.handshakes.retract(1) // that one has helped
		c.setConn(working)
	}
	c.failing.Store(false)
	c.member.store.reconnects.notify()
}

// raceConnections races the old connection against a series of candidates, and returns the first that responds to a
// ping. It returns nil if the channel is closed first.
func (c *channel) raceConnections(old *connection) *connection {
	race, end := context.WithCancel(c.ctx)
	defer end()
	working := make(chan *connection)
	c.work.Go(func() {
		for c.member.ping(race, old) != nil {
			if times.Sleep(race, repingDelay) != nil {
				return
			}
		}
		offerConnection(race, working, old)
	})
	for began := time.Now(); ; {
		pace := c.member.store.currentPace()
		if c.member.handshakes.permitDial(pace) {
			c.work.Go(func() {
				if conn := c.dialCandidate(race); conn != nil && !offerConnection(race, working, conn) {
					_ = conn.Close() // no call has used the connection
				}
			})
		}
		select {
		case conn := <-working:
			return conn
		case <-time.After(max(c.redialDelay, pace.minDelay, min(time.Since(began)/30, maxRedialDelay))):
		case <-race.Done():
			return nil
		}
	}
}

// offerConnection sends conn to working, and reports whether it was received before race ended.
func offerConnection(race context.Context, working chan<- *connection, conn *connection) bool {
	select {
	case working <- conn:
		return true
	case <-race.Done():
		return false
	}
}

// dialCandidate returns a new connection that has responded to a ping, or nil. A handshake continues when race ends,
// because etcd has its cost anyway, and its duration shows whether etcd is slow.
func (c *channel) dialCandidate(race context.Context) *connection {
	m, began := c.member, time.Now()
	conn, err := c.dial(func() { m.handshakes.record(m.store.currentPace()) })
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, handshakeTimeout)
	defer cancel()
	defer time.AfterFunc(connectTimeout, func() {
		if conn.handshakes.Load() == 0 {
			cancel()
		}
	}).Stop()
	err = m.ping(ctx, conn)
	for errors.Is(err, rpctypes.ErrNoLeader) && times.Sleep(race, repingDelay) == nil { // an election needs no second handshake
		err = m.ping(ctx, conn)
	}
	if err == nil {
		if time.Since(began) < promptResponse {
			m.handshakes.reset()
		}
		return conn
	}
	if codeOf(err) == codes.Unavailable && !conn.heard.Load() { // a proxy accepts a socket before it finds that etcd is down
		m.handshakes.retract(int(conn.handshakes.Load()))
	}
	_ = conn.Close() // no call has used the connection
	return nil
}

// ping returns an error unless conn leads to a member that knows a leader, and that is not foreign. A refusal counts as
// a response.
func (m *member) ping(ctx context.Context, conn *connection) error {
	seen, err := conn.identify(ctx)
	if err == nil {
		err = m.admitConnection(ctx, conn, seen)
	}
	if err != nil {
		return err
	}
	_, err = healthpb.NewHealthClient(conn).Check(withRequestMetadata(ctx, ""), &healthpb.HealthCheckRequest{})
	if isTransportError(err) {
		return rpctypes.Error(err)
	}
	return nil
}

// reconnectSignal lets retries skip their backoff when a channel works again.
type reconnectSignal struct {
	mu     sync.Mutex
	next   context.Context // cancelled at the next reconnect; nil if there are no waiters
	cancel context.CancelFunc
}

// notify cancels the contexts that withCancelOnReconnect has returned.
func (r *reconnectSignal) notify() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next != nil {
		r.cancel()
		r.next = nil
	}
}

// withCancelOnReconnect returns a child of ctx that is also cancelled at the next reconnect.
func (r *reconnectSignal) withCancelOnReconnect(ctx context.Context) (context.Context, context.CancelFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next, r.cancel = context.WithCancel(context.Background())
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(r.next, cancel)
	return ctx, func() { stop(); cancel() }
}
