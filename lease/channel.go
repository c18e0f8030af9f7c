package lease

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
)

// checkInterval is how long a call may wait for its response before its connection is checked.
const checkInterval = 150 * time.Millisecond

// channel is a gRPC connection to one endpoint that is replaced when it stops working (redial.go). It sends calls only
// to the store's cluster, and returns only that cluster's responses (choice.go).
//
// The old connection is used until a new one works, so a DNS outage costs nothing. It is closed when its last call
// has ended: a write that is cut off would have an unknown outcome.
type channel struct {
	member      *member
	redialDelay time.Duration // the shortest delay between two new connections
	addresses   addressRotation

	ctx      context.Context // cancelled by close
	cancel   context.CancelFunc
	work     sync.WaitGroup
	checking atomic.Bool
	failing  atomic.Bool // a check has failed, and no connection has responded since

	mu   sync.Mutex // guards conn, the refs of each connection, and additions to work
	conn *connection
}

// newChannel returns a channel with its first connection.
func newChannel(m *member, redialDelay time.Duration) (*channel, error) {
	c := &channel{member: m, redialDelay: redialDelay, addresses: addressRotation{store: m.store}}
	conn, err := c.dial(func() {})
	if err != nil {
		return nil, err
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.setConn(conn)
	return c, nil
}

// dial returns a new connection, which calls onHandshake for each socket that the endpoint accepts.
func (c *channel) dial(onHandshake func()) (*connection, error) {
	return c.member.dial(func(address string) {
		c.addresses.recordUse(address)
		onHandshake()
	}, grpc.WithResolvers(&c.addresses))
}

// close cancels all calls and closes all connections.
func (c *channel) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.work.Wait()
}

// setConn makes next the channel's connection. The previous connection is closed when its last call ends.
func (c *channel) setConn(next *connection) {
	c.work.Go(func() {
		select {
		case <-next.unused:
		case <-c.ctx.Done():
		}
		_ = next.Close() // fails only if it is closed already
	})
	c.mu.Lock()
	old := c.conn
	c.conn = next
	c.mu.Unlock()
	if old != nil {
		c.release(old)
	}
}

// replaceConn gives the channel a new connection, although the current one responds.
func (c *channel) replaceConn() {
	c.mu.Lock()
	if c.ctx.Err() != nil {
		c.mu.Unlock()
		return
	}
	c.work.Add(1) // keeps close waiting, so that setConn may add to work
	c.mu.Unlock()
	defer c.work.Done()
	if next, err := c.dial(func() {}); err == nil { // the same options have worked for the current connection
		c.setConn(next)
	}
}

func (c *channel) current() *connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conn
}

// acquire returns the current connection, which stays open until it is released.
func (c *channel) acquire() *connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conn.refs++
	return c.conn
}

// release drops a reference to conn. Dropping the last one closes the connection.
func (c *channel) release(conn *connection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn.refs--
	if conn.refs == 0 {
		close(conn.unused)
	}
}

// Invoke implements grpc.ClientConnInterface.
func (c *channel) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	conn, err := c.acquireAdmitted(ctx)
	if err != nil {
		return err
	}
	defer c.release(conn)
	defer c.checkWhileWaiting()()
	err = conn.Invoke(ctx, method, request, reply, options...)
	if codeOf(err) == codes.Unavailable {
		c.startCheck()
	}
	if err != nil {
		return err
	}
	return c.checkSender(conn, reply)
}

// NewStream implements grpc.ClientConnInterface. The caller must cancel ctx when it is done with the stream, and call
// startCheck when a response is late.
func (c *channel) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	conn, err := c.acquireAdmitted(ctx)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { c.release(conn) })
	stream, err := conn.NewStream(ctx, desc, method, options...)
	if err != nil {
		return nil, err
	}
	return checkedStream{stream, c, conn}, nil
}

// checkedStream is a stream whose responses pass through checkSender.
type checkedStream struct {
	grpc.ClientStream
	channel *channel
	conn    *connection
}

func (s checkedStream) RecvMsg(response any) error {
	if err := s.ClientStream.RecvMsg(response); err != nil {
		return err
	}
	return s.channel.checkSender(s.conn, response)
}

// checkSender returns an error if a response comes from a foreign cluster although conn was admitted. gRPC may have
// opened a new socket in between, and a proxy may choose a member for each request.
func (c *channel) checkSender(conn *connection, response any) error {
	headed, ok := response.(interface{ GetHeader() *pb.ResponseHeader })
	if !ok || headed.GetHeader().GetClusterId() == 0 {
		return nil
	}
	id := headed.GetHeader().GetClusterId()
	conn.correctClusterID(id)
	return c.member.checkClusterID(id)
}

// acquireAdmitted is like acquire, but fails unless the connection leads to the store's cluster. A check of the
// response would be too late: a foreign cluster's "lease not found" has no header.
func (c *channel) acquireAdmitted(ctx context.Context) (*connection, error) {
	conn, seen, err := c.acquireIdentified(ctx)
	if err != nil {
		return nil, markNotSent(ctx, err)
	}
	if seen.cluster.id != 0 {
		err = c.member.store.awaitChoice(ctx)
	}
	if err == nil {
		err = c.member.admitConnection(ctx, conn, seen)
	}
	if err != nil {
		c.release(conn)
		c.startCheck() // a load balancer may lead a new connection elsewhere
		return nil, markNotSent(ctx, err)
	}
	return conn, nil
}

// acquireIdentified is like acquire, but waits for the connection and returns the result of connection.identify too.
func (c *channel) acquireIdentified(ctx context.Context) (conn *connection, seen sighting, err error) {
	if !c.awaitConnected(ctx) && c.current().GetState() == connectivity.Connecting { // in other states, gRPC has the reason
		return nil, sighting{}, c.member.explainNotSent()
	}
	conn = c.acquire()
	if seen, known := conn.lastSighting(); known {
		return conn, seen, nil
	}
	defer c.checkWhileWaiting()()
	if seen, err = conn.identify(ctx); err != nil {
		c.release(conn)
		c.startCheck()
		return nil, sighting{}, err
	}
	return conn, seen, nil
}

// awaitConnected waits while the channel is connecting, and reports whether it is connected. It gives up after
// Config.DialTimeout, but the handshake continues for a later call.
func (c *channel) awaitConnected(ctx context.Context) bool {
	if c.current().GetState() == connectivity.Ready {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, c.member.store.cfg.DialTimeout)
	defer cancel()
	for {
		conn := c.current()
		state := conn.GetState()
		switch state {
		case connectivity.Ready:
			return true
		case connectivity.TransientFailure, connectivity.Shutdown:
			c.startCheck()
			return false
		case connectivity.Idle:
			conn.Connect()
		}
		stop := c.checkWhileWaiting()
		changed := conn.WaitForStateChange(ctx, state) // a connection that is replaced is closed, which is a change
		stop()
		if !changed || c.ctx.Err() != nil {
			return false
		}
	}
}

// checkWhileWaiting checks the connection every checkInterval until stop is called. One check is not enough: the
// connection may stall after it has passed, and a check is skipped while another is in progress.
func (c *channel) checkWhileWaiting() (stop func()) {
	var stopped atomic.Bool
	var repeat func()
	repeat = func() {
		if !stopped.Load() {
			c.startCheck()
			time.AfterFunc(checkInterval, repeat)
		}
	}
	first := time.AfterFunc(checkInterval, repeat)
	return func() {
		stopped.Store(true)
		first.Stop()
	}
}

// startCheck runs repairConnection in the background, unless it is running. It doesn't block.
func (c *channel) startCheck() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil || c.checking.Swap(true) {
		return
	}
	conn := c.conn
	c.work.Go(func() {
		defer c.checking.Store(false)
		c.repairConnection(conn)
	})
}
