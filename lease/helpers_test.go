package lease

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestMain(m *testing.M) {
	long.SetParallelism(8)
	os.Exit(m.Run())
}

// waitLimit is how long a test waits for something that should happen immediately.
var waitLimit = long.Timeout()

func open(t *testing.T, endpoints []string, configure ...func(*Config)) *Store {
	t.Helper()
	// A loaded machine may take longer than the default for a request.
	cfg := Config{Endpoints: endpoints, FreshEvery: 50 * time.Millisecond, RequestTimeout: 30 * time.Second}
	for _, c := range configure {
		c(&cfg)
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return s
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	t.Cleanup(cancel)
	return ctx
}

// followRun is a running call of Follow.
type followRun struct {
	t       *testing.T
	batches chan cluster.Batch
	end     chan error
	stop    func()
}

func follow(t *testing.T, s *Store) *followRun {
	ctx, cancel := context.WithCancel(t.Context())
	f := &followRun{t, make(chan cluster.Batch), make(chan error, 1), cancel}
	var running sync.WaitGroup
	running.Go(func() { f.end <- s.Follow(ctx, f.batches) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return f
}

// readUntil reads batches until one satisfies the predicate, and returns all that it has read.
func (f *followRun) readUntil(what string, matches func(cluster.Batch) bool) []cluster.Batch {
	f.t.Helper()
	late := time.NewTimer(waitLimit)
	defer late.Stop()
	var read []cluster.Batch
	for {
		select {
		case b := <-f.batches:
			if read = append(read, b); matches(b) {
				return read
			}
		case err := <-f.end:
			f.t.Fatalf("waiting for %s: Follow ended: %v", what, err)
		case <-late.C:
			f.t.Fatalf("waiting for %s: got %d batches", what, len(read))
		}
	}
}

func (f *followRun) readListing() []cluster.Batch {
	f.t.Helper()
	return f.readUntil("a whole listing", func(b cluster.Batch) bool { return b.Complete })
}

// readToRevision reads until everything up to rev has been delivered, and returns the records.
func (f *followRun) readToRevision(rev int64) []cluster.Record {
	f.t.Helper()
	return records(f.readUntil("a revision", func(b cluster.Batch) bool { return b.Rev >= rev && (!b.Listing || b.Complete) }))
}

func records(batches []cluster.Batch) []cluster.Record {
	var all []cluster.Record
	for _, b := range batches {
		all = append(all, b.Records...)
	}
	return all
}

func put(path string) cluster.Op { return cluster.Op{Path: path, Value: []byte(path)} }

func commit(t *testing.T, s *Store, ops ...cluster.Op) cluster.Answer {
	t.Helper()
	a, err := s.Commit(testContext(t), ops)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func grant(t *testing.T, s *Store, id cluster.LeaseID, ttl time.Duration) {
	t.Helper()
	if _, err := s.Grant(testContext(t), id, ttl); err != nil {
		t.Fatal(err)
	}
}

func wantErrorContains(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, w := range words {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Errorf("the error is %v; want it to say %q", err, w)
		}
	}
}

// proxy is a TCP proxy for etcd that can drop, throttle or delay responses.
type proxy struct {
	Endpoint       string
	target         atomic.Pointer[string] // of new connections
	dropResponses  atomic.Bool
	bytesPerSecond atomic.Int64 // 0 means no limit
	delay          atomic.Int64 // added to each response, in nanoseconds
	dropAfter      atomic.Int64 // responses are dropped after this many bytes; 0 means no limit
	responseBytes  atomic.Int64

	mu   sync.Mutex
	open []net.Conn
}

func newProxy(t *testing.T, endpoint string) *proxy {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{Endpoint: "http://" + l.Addr().String()}
	p.target.Store(&endpoint)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", strings.TrimPrefix(*p.target.Load(), "http://"))
			if err != nil {
				near.Close()
				continue
			}
			p.mu.Lock()
			p.open = append(p.open, near, far)
			p.mu.Unlock()
			running.Go(func() { _, _ = io.Copy(far, near); far.Close() })
			running.Go(func() { _, _ = io.Copy(throttledConn{near, p}, far); near.Close() })
		}
	})
	t.Cleanup(func() {
		l.Close()
		p.closeConnections()
		running.Wait()
	})
	return p
}

// closeConnections closes every connection and stops dropping responses.
func (p *proxy) closeConnections() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.open {
		c.Close()
	}
	p.open = nil
	p.dropResponses.Store(false)
}

type throttledConn struct {
	net.Conn
	p *proxy
}

func (h throttledConn) Write(b []byte) (int, error) {
	total, limit := h.p.responseBytes.Add(int64(len(b))), h.p.dropAfter.Load()
	if h.p.dropResponses.Load() || limit > 0 && total > limit {
		return len(b), nil
	}
	<-time.After(time.Duration(h.p.delay.Load()))
	if slow := h.p.bytesPerSecond.Load(); slow > 0 {
		<-time.After(time.Duration(len(b)) * time.Second / time.Duration(slow))
	}
	return h.Conn.Write(b)
}

// sleepFor sleeps for d, for an external process that offers no event to wait for.
func sleepFor(t *testing.T, what string, d time.Duration) {
	t.Helper()
	if err := times.Sleep(t.Context(), d); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// waitSent waits until a stream has n outstanding requests for a lease, and returns when it saw them.
func waitSent(t *testing.T, st *keepaliveStream, id cluster.LeaseID, n int) cluster.Instant {
	t.Helper()
	wait.Until(t, "requests to be sent", func() bool {
		st.mu.Lock()
		defer st.mu.Unlock()
		return len(st.sent[id]) >= n
	})
	return Boottime()
}

// waitAcks waits until a round has received n acks.
func waitAcks(t *testing.T, r *renewalRound, n int) (acks []cluster.Ack) {
	t.Helper()
	wait.Until(t, "acks", func() bool {
		more, _ := r.drainAcks()
		acks = append(acks, more...)
		return len(acks) >= n
	})
	return acks
}

// interceptCalls starts a gRPC proxy for e and returns its endpoints. The proxy calls before ahead of each call of
// method, and fails that call if before returns an error.
func interceptCalls(t *testing.T, e *etcdtest.Server, method string, before func() error) []string {
	t.Helper()
	return interceptAllCalls(t, e, func(call grpc.ServerStream) error {
		if called, _ := grpc.MethodFromServerStream(call); called == method {
			return before()
		}
		return nil
	})
}

// interceptAllCalls is like interceptCalls for every method.
func interceptAllCalls(t *testing.T, e *etcdtest.Server, before func(grpc.ServerStream) error) []string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	etcd := etcdtest.Client(t, e.Endpoints()).ActiveConnection()
	var running sync.WaitGroup
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, client grpc.ServerStream) error {
		if err := before(client); err != nil {
			return err
		}
		called, _ := grpc.MethodFromServerStream(client)
		headers, _ := metadata.FromIncomingContext(client.Context())
		ctx := metadata.NewOutgoingContext(client.Context(), headers)
		upstream, err := etcd.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, called)
		if err != nil {
			return err
		}
		running.Go(func() {
			_ = copyMessages(upstream.SendMsg, client.RecvMsg) // the other direction reports the error
			_ = upstream.CloseSend()
		})
		return copyMessages(client.SendMsg, upstream.RecvMsg)
	}))
	running.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() { server.Stop(); running.Wait() })
	return []string{"http://" + listener.Addr().String()}
}

func copyMessages(send, receive func(any) error) error {
	for {
		var message pb.StatusRequest // has no fields, so it carries any message as unknown fields
		if err := receive(&message); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := send(&message); err != nil {
			return err
		}
	}
}
