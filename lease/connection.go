package lease

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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

	onHandshake func()       // called when the endpoint has accepted a socket
	handshakes  atomic.Int64 // the sockets accepted so far
	openSockets atomic.Int64
	heard       atomic.Bool // the endpoint has sent at least one byte

	identifying limit.Slots // has one slot, so that concurrent calls share one request of identify
	cluster     atomic.Pointer[socketCluster]
}

// socketCluster is the ID of the cluster that has responded on a connection's socket.
type socketCluster struct {
	id         uint64
	handshakes int64 // connection.handshakes at the time
}

// newConnection returns a connection that opens its socket at the first call.
func newConnection(target string, transport credentials.TransportCredentials, options []grpc.DialOption, onHandshake func()) (c *connection, err error) {
	c = &connection{refs: 1, unused: make(chan struct{}), onHandshake: onHandshake, identifying: limit.NewSlots(1)}
	observed := grpc.WithTransportCredentials(observedTransport{transport, c})
	c.ClientConn, err = grpc.NewClient(target, append([]grpc.DialOption{observed}, options...)...)
	return c, err
}

// identify returns the ID of the cluster to which c leads, or 0 if the server names none, as a learner or a proxy does.
// It sends one request for each socket.
func (c *connection) identify(ctx context.Context) (uint64, error) {
	if id, known := c.knownCluster(); known {
		return id, nil
	}
	release, err := c.identifying.Acquire(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	if id, known := c.knownCluster(); known {
		return id, nil
	}
	id, err := fetchClusterID(ctx, c.ClientConn)
	if isTransportError(err) {
		return 0, err
	}
	c.recordCluster(id)
	return id, nil
}

// knownCluster returns the cluster ID that was recorded for the open socket, if there is one.
func (c *connection) knownCluster() (id uint64, known bool) {
	last := c.cluster.Load()
	if last == nil || c.GetState() != connectivity.Ready || last.handshakes != c.handshakes.Load() {
		return 0, false
	}
	return last.id, true
}

func (c *connection) recordCluster(id uint64) {
	current := socketCluster{id, c.handshakes.Load()}
	if last := c.cluster.Load(); last == nil || *last != current {
		c.cluster.Store(new(current))
	}
}

// fetchClusterID returns the cluster ID in the response to a request for a watch. That is the only request with such a
// response that needs neither a leader nor a login, which would cost etcd a password hash: a denied watch has the
// header too.
func fetchClusterID(ctx context.Context, conn grpc.ClientConnInterface) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	remote, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return 0, err
	}
	// Recv reports any error of Send.
	_ = remote.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte{0}}}})
	response, err := remote.Recv()
	return response.GetHeader().GetClusterId(), err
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
	t.conn.onHandshake()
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
