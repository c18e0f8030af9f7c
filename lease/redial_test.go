package lease

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
)

// virtualMember is an endpoint in a synctest bubble that confirms renewals and pings, and counts its sockets.
type virtualMember struct {
	listener *bufconn.Listener

	mu       sync.Mutex
	sockets  []*virtualSocket
	dials    int
	resumeAt time.Time                                   // no socket is served before then
	latency  time.Duration                               // of each response
	connect  func(ctx context.Context) (net.Conn, error) // if not nil, replaces the acceptance of a socket
}

// virtualSocket is the client's end of a socket to a virtualMember.
type virtualSocket struct {
	net.Conn
	member *virtualMember
	closed context.Context
	close  context.CancelFunc
	silent atomic.Bool // responses are lost
}

func (s *virtualSocket) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	s.member.mu.Lock()
	delay := max(time.Until(s.member.resumeAt), s.member.latency)
	s.member.mu.Unlock()
	if s.silent.Load() {
		delay = time.Hour
	}
	if err == nil && delay > 0 && times.Sleep(s.closed, delay) != nil {
		return 0, net.ErrClosed
	}
	return n, err
}

func (s *virtualSocket) Close() error {
	s.close()
	return s.Conn.Close()
}

// openVirtual returns a store whose only endpoint is a new virtualMember.
func openVirtual(t *testing.T) (*Store, *virtualMember) {
	m, server := &virtualMember{listener: bufconn.Listen(1 << 20)}, grpc.NewServer()
	pb.RegisterLeaseServer(server, &lateLeaseServer{})
	healthpb.RegisterHealthServer(server, &slowServer{})
	go func() { _ = server.Serve(m.listener) }() // Stop ends it
	t.Cleanup(server.Stop)
	return open(t, []string{"127.0.0.1:1"}, func(c *Config) {
		c.PingEvery, c.DialOptions = time.Hour, []grpc.DialOption{grpc.WithContextDialer(m.dial)}
	}), m
}

func (m *virtualMember) dial(ctx context.Context, _ string) (net.Conn, error) {
	m.mu.Lock()
	m.dials++
	connect := m.connect
	m.mu.Unlock()
	if connect != nil {
		return connect(ctx)
	}
	conn, err := m.listener.DialContext(ctx)
	if err != nil {
		return nil, err
	}
	s := &virtualSocket{Conn: conn, member: m}
	s.closed, s.close = context.WithCancel(context.Background())
	m.adjust(func() { m.sockets = append(m.sockets, s) })
	return s, nil
}

// adjust calls change, which may access the member's fields.
func (m *virtualMember) adjust(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

// countSockets returns how many sockets the member has accepted, and how many of them are open.
func (m *virtualMember) countSockets() (accepted, open int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.sockets {
		if s.closed.Err() == nil {
			open++
		}
	}
	return len(m.sockets), open
}

// useAllChannels renews a lease, and makes a call on both other channels, twice a second until the test ends. It
// returns when each has connected, with a channel that has the time of an ack.
func useAllChannels(t *testing.T, s *Store, urgency cluster.Urgency) <-chan time.Time {
	ctx := t.Context()
	s.observeTTL(8)
	acked, m := make(chan time.Time, 1), s.currentMembers()[0]
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	calls.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
			time.AfterFunc(4*time.Second, cancel)
			calls.Go(func() {
				_ = s.Renew(ctx, []cluster.LeaseID{1}, urgency, func(cluster.Ack) {
					select {
					case acked <- time.Now():
					default:
					}
				})
			})
			for _, c := range []*channel{m.requests, m.watches} {
				calls.Go(func() { _, _ = healthpb.NewHealthClient(c).Check(ctx, &healthpb.HealthCheckRequest{}) })
			}
		}
	})
	time.Sleep(1010 * time.Millisecond)
	<-acked
	return acked
}

func TestHandshakesWithAStalledMemberBackOff(t *testing.T) {
	for _, c := range []struct {
		name        string
		holds       bool
		stall       time.Duration
		least, most int
	}{
		{"holder", true, 3200 * time.Millisecond, 6, 6},
		{"holder", true, time.Minute, 15, 22},
		{"idle process", false, 2 * time.Second, 0, 0},
		{"idle process", false, time.Minute, 3, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, m := openVirtual(t)
			acked := useAllChannels(t, s, cluster.Urgency(c.holds))
			before, _ := m.countSockets()
			resumeAt := time.Now().Add(c.stall)
			m.adjust(func() { m.resumeAt = resumeAt })
			time.Sleep(c.stall - time.Millisecond)
			accepted, open := m.countSockets()
			if n := accepted - before; n < c.least || n > c.most {
				t.Errorf("%s: %d handshakes in a stall of %v, want %d to %d", c.name, n, c.stall, c.least, c.most)
			}
			if c.stall < handshakeTimeout && open < accepted {
				t.Errorf("%s: %d handshakes were abandoned in a stall of %v, want none", c.name, accepted-open, c.stall)
			}
			if late := (<-acked).Sub(resumeAt); late > 0 {
				t.Errorf("%s: a renewal was confirmed %v after a stall of %v, want at once", c.name, late, c.stall)
			}
			time.Sleep(time.Second)
			if _, open := m.countSockets(); open > 6 { // a replaced connection stays open for its stream
				t.Errorf("%s: %d sockets are open after a stall of %v, want at most two for each channel", c.name, open, c.stall)
			}
		})
	}
}

// Each ping is late and then succeeds, so no single check lasts long enough to back off.
func TestHandshakesWithASlowMemberBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := openVirtual(t)
		useAllChannels(t, s, cluster.HighUrgency)
		before, _ := m.countSockets()
		m.adjust(func() { m.latency = 600 * time.Millisecond })
		time.Sleep(time.Minute)
		if accepted, _ := m.countSockets(); accepted-before > 19 {
			t.Errorf("%d handshakes in a minute with a slow member, want at most 19", accepted-before)
		}
	})
}

// Attempts that cost etcd nothing stay frequent for a holder, which has 200 ms to spare after the tolerated outage.
func TestAttemptsWithoutAHandshakeDoNotBackOff(t *testing.T) {
	for outage, connect := range map[string]func(context.Context) (net.Conn, error){
		"packets lost": func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
		"refused":      func(context.Context) (net.Conn, error) { return nil, errors.New("connection refused") },
		"closed by a proxy": func(context.Context) (net.Conn, error) {
			near, far := net.Pipe()
			return near, far.Close()
		},
	} {
		for _, holds := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				s, m := openVirtual(t)
				acked := useAllChannels(t, s, cluster.Urgency(holds))
				m.adjust(func() {
					m.connect, m.dials = connect, 0
					for _, s := range m.sockets {
						s.silent.Store(true)
					}
				})
				time.Sleep(3200 * time.Millisecond)
				var dials int
				m.adjust(func() { m.connect, dials = nil, m.dials })
				endedAt := time.Now()
				if late := (<-acked).Sub(endedAt); holds && late > keepaliveRedialDelay {
					t.Errorf("%s: a renewal was confirmed %v after the outage, want within %v", outage, late, keepaliveRedialDelay)
				}
				if !holds && dials > 3 {
					t.Errorf("%s: an idle process has dialed %d times in 3.2 s, want at most once for each channel", outage, dials)
				}
			})
		}
	}
}

func TestAProcessIsIdleSoonAfterItsLastRenewal(t *testing.T) {
	s := open(t, []string{"127.0.0.1:1"})
	s.observeTTL(1000)
	s.heldAt.Store(int64(Boottime().Add(-holderMemory)))
	if got := s.currentPace(); got != idlePace {
		t.Errorf("%v after the last renewal, the pace is %+v, want %+v", holderMemory, got, idlePace)
	}
}
