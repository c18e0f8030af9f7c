package lease

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	// checkInterval is how long a call may wait for its response before its connection is checked.
	checkInterval = 150 * time.Millisecond
	// pingTimeout limits that check. etcd serves a ping from memory, so a member that is only slow to commit keeps its
	// connections.
	pingTimeout = 500 * time.Millisecond
	// candidateTimeout is how long a new connection has to respond. After a second, TCP would retransmit its first
	// packet.
	candidateTimeout = time.Second

	// The delays between two new connections. The delay grows with the outage, up to maxRedialDelay.
	keepaliveRedialDelay = 100 * time.Millisecond
	defaultRedialDelay   = 500 * time.Millisecond
	maxRedialDelay       = 2 * time.Second
)

// channel is a gRPC connection to one endpoint that is replaced when it stops working.
//
// gRPC's own recovery takes longer than a lease is trusted. It detects a silent connection after 10 s at the earliest,
// backs off between dials, and resolves a name once in 30 s. After lost packets, TCP backs off too. A new connection
// has none of these delays, and a load balancer gives it a working member.
//
// The old connection is used until a new one works, so a DNS outage costs nothing. It is closed when its last call
// has ended: a write that is cut off would have an unknown outcome.
type channel struct {
	dial        func() (*grpc.ClientConn, error)
	redialDelay time.Duration // the shortest delay between two new connections
	onReconnect func()        // called when the channel works again after a failed check

	ctx      context.Context // cancelled by close
	cancel   context.CancelFunc
	work     sync.WaitGroup
	checking atomic.Bool
	failing  atomic.Bool // a check has failed, and no connection has responded since

	mu   sync.Mutex // guards conn, the refs of each connection, and additions to work
	conn *connection
}

// connection is one gRPC connection of a channel.
type connection struct {
	*grpc.ClientConn
	refs   int           // one for each call in flight, plus one while this is the channel's connection
	unused chan struct{} // closed when refs reaches 0
}

// newChannel returns a channel with its first connection. restored is called whenever the channel recovers.
func newChannel(dial func() (*grpc.ClientConn, error), redial time.Duration, restored func()) (*channel, error) {
	conn, err := dial()
	if err != nil {
		return nil, err
	}
	c := &channel{dial: dial, redialDelay: redial, onReconnect: restored}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.setConn(conn)
	return c, nil
}

// close cancels all calls and closes all connections.
func (c *channel) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.work.Wait()
}

// setConn makes conn the channel's connection. The previous connection is closed when its last call ends.
func (c *channel) setConn(conn *grpc.ClientConn) {
	next := &connection{ClientConn: conn, refs: 1, unused: make(chan struct{})}
	c.work.Go(func() {
		select {
		case <-next.unused:
		case <-c.ctx.Done():
		}
		_ = conn.Close() // fails only if it is closed already
	})
	c.mu.Lock()
	old := c.conn
	c.conn = next
	c.mu.Unlock()
	if old != nil {
		c.release(old)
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
	conn := c.acquire()
	defer c.release(conn)
	defer c.checkWhileWaiting()()
	err := conn.Invoke(ctx, method, request, reply, options...)
	if codeOf(err) == codes.Unavailable {
		c.startCheck()
	}
	return err
}

// NewStream implements grpc.ClientConnInterface. The caller must cancel ctx when it is done with the stream, and call
// startCheck when a response is late.
func (c *channel) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	conn := c.acquire()
	context.AfterFunc(ctx, func() { c.release(conn) })
	return conn.NewStream(ctx, desc, method, options...)
}

// awaitConnected waits while the channel is connecting, and reports whether it is connected.
func (c *channel) awaitConnected(ctx context.Context) bool {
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

// startCheck pings the connection in the background, and replaces it if it doesn't respond. It doesn't block.
func (c *channel) startCheck() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil || c.checking.Swap(true) {
		return
	}
	conn := c.conn.ClientConn
	c.work.Go(func() {
		defer c.checking.Store(false)
		ctx, cancel := context.WithTimeout(c.ctx, pingTimeout)
		defer cancel()
		if ping(ctx, conn) == nil {
			_ = times.Sleep(c.ctx, checkInterval) // limits the pings to a member that is slow
			return
		}
		c.failing.Store(true)
		working := c.findWorking(conn)
		if working == nil {
			return
		}
		if working != conn {
			c.setConn(working)
		}
		c.failing.Store(false)
		c.onReconnect()
	})
}

// findWorking races the old connection against a series of new ones, and returns the first that responds to a ping. It
// returns nil if the channel is closed first.
func (c *channel) findWorking(old *grpc.ClientConn) *grpc.ClientConn {
	var pings sync.WaitGroup
	defer pings.Wait()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	working := make(chan *grpc.ClientConn)
	var leaderless atomic.Bool
	try := func(ctx context.Context, conn *grpc.ClientConn) (won bool) {
		err := ping(ctx, conn)
		leaderless.Store(errors.Is(err, rpctypes.ErrNoLeader))
		if err != nil {
			return false
		}
		select {
		case working <- conn:
			return true
		case <-ctx.Done():
			return false
		}
	}
	pings.Go(func() {
		for !try(ctx, old) && times.Sleep(ctx, defaultRedialDelay) == nil {
		}
	})
	for began := time.Now(); ; {
		pings.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, candidateTimeout)
			defer cancel()
			if conn, err := c.dial(); err == nil && !try(ctx, conn) {
				_ = conn.Close() // no call has used the connection
			}
		})
		pause := max(c.redialDelay, min(time.Since(began)/30, maxRedialDelay))
		if leaderless.Load() {
			pause = max(pause, defaultRedialDelay) // a flood of handshakes would only delay the election
		}
		select {
		case conn := <-working:
			return conn
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
}

// ping returns an error unless conn leads to a member that knows a leader. A refusal counts as a response.
func ping(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := healthpb.NewHealthClient(conn).Check(withRequestMetadata(ctx, ""), &healthpb.HealthCheckRequest{})
	if code := codeOf(err); code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled {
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
