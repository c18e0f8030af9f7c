package lease

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"

	"github.com/drm-cluster/drm/internal/base/limit"
)

// connection is one gRPC connection of a channel. gRPC opens a new socket for it when the last one has closed, and
// another etcd cluster may respond there.
type connection struct {
	*grpc.ClientConn
	refs   int           // one for each call in flight, plus one while this is the channel's connection
	unused chan struct{} // closed when refs reaches 0

	onHandshake func(address string) // called when the endpoint has accepted a socket
	handshakes  atomic.Int64         // the sockets accepted so far
	openSockets atomic.Int64
	heard       atomic.Bool // the endpoint has sent at least one byte

	identifying limit.Slots // has one slot, so that concurrent calls share one request of identify
	seen        atomic.Pointer[socketSighting]
}

// socketSighting is what the server has said of itself on a connection's socket.
type socketSighting struct {
	sighting
	handshakes int64 // connection.handshakes at the time
}

// newConnection returns a connection that opens its socket at the first call.
func newConnection(target string, transport credentials.TransportCredentials, options []grpc.DialOption, onHandshake func(string)) (c *connection, err error) {
	c = &connection{refs: 1, unused: make(chan struct{}), onHandshake: onHandshake, identifying: limit.NewSlots(1)}
	observed := grpc.WithTransportCredentials(observedTransport{transport, c})
	c.ClientConn, err = grpc.NewClient(target, append([]grpc.DialOption{observed}, options...)...)
	return c, err
}

// identify returns what the server to which c leads says of itself. It asks once for each socket.
func (c *connection) identify(ctx context.Context) (sighting, error) {
	if seen, known := c.lastSighting(); known {
		return seen, nil
	}
	release, err := c.identifying.Acquire(ctx)
	if err != nil {
		return sighting{}, err
	}
	defer release()
	if seen, known := c.lastSighting(); known {
		return seen, nil
	}
	return c.identifyAgain(ctx)
}

// identifyAgain is like identify, but always asks.
func (c *connection) identifyAgain(ctx context.Context) (sighting, error) {
	seen, err := fetchSighting(ctx, c.ClientConn)
	if err == nil {
		c.seen.Store(&socketSighting{seen, c.handshakes.Load()})
	}
	return seen, err
}

// lastSighting returns the sighting that was recorded for the open socket, if there is one.
func (c *connection) lastSighting() (seen sighting, known bool) {
	last := c.seen.Load()
	if last == nil || c.GetState() != connectivity.Ready || last.handshakes != c.handshakes.Load() {
		return sighting{}, false
	}
	return last.sighting, true
}

// correctClusterID replaces the recorded sighting if a response has had another cluster ID.
func (c *connection) correctClusterID(id uint64) {
	if last := c.seen.Load(); last != nil && last.cluster.id != id {
		c.seen.CompareAndSwap(last, &socketSighting{sighting{cluster: clusterIdentity{id: id}}, last.handshakes})
	}
}

// isTransportError reports whether err means that no server has responded, or one that can't serve for now.
func isTransportError(err error) bool {
	code := codeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled
}

// observedTransport reports the sockets of a connection to it. gRPC's state doesn't tell an unanswered TCP packet,
// which costs etcd nothing, from a handshake that etcd is working on. Credentials are gRPC's hook between the two.
type observedTransport struct {
	credentials.TransportCredentials
	conn *connection
}

func (t observedTransport) Clone() credentials.TransportCredentials { return t }

func (t observedTransport) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	t.conn.handshakes.Add(1)
	t.conn.openSockets.Add(1)
	t.conn.onHandshake(raw.RemoteAddr().String())
	socket := &observedSocket{Conn: raw, conn: t.conn}
	secured, info, err := t.TransportCredentials.ClientHandshake(ctx, authority, socket)
	if err != nil {
		_ = socket.Close() // gRPC closes only raw
	}
	return secured, info, err
}

// observedSocket is a socket that updates the counters of its connection.
type observedSocket struct {
	net.Conn
	conn   *connection
	closed sync.Once
}

func (s *observedSocket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if n > 0 {
		s.conn.heard.Store(true)
	}
	return n, err
}

func (s *observedSocket) Close() error {
	s.closed.Do(func() { s.conn.openSockets.Add(-1) })
	return s.Conn.Close()
}
