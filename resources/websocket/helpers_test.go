package websocket

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/leaktest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// serveWebsocket starts a WebSocket server with handler f and returns its URL. The test waits for every call of f to
// return.
func serveWebsocket(t *testing.T, f func(*websocket.Conn, *http.Request)) string {
	t.Helper()
	return serve(t, upgradeHandler(t, f))
}

// upgradeHandler returns an HTTP handler that upgrades the connection and calls f.
func upgradeHandler(t *testing.T, f func(*websocket.Conn, *http.Request)) http.HandlerFunc {
	upgrader := websocket.Upgrader{EnableCompression: true, Subprotocols: []string{"v2"}}
	return func(w http.ResponseWriter, r *http.Request) {
		conn, err := upgrader.Upgrade(w, r, nil)
		if errs := (websocket.HandshakeError{}); errors.As(err, &errs) {
			t.Errorf("upgrade: %v", err)
		}
		if err != nil {
			return // the client may already have disconnected at the end of a test
		}
		defer conn.Close()
		f(conn, r)
	}
}

// serve starts an HTTP server with handler f and returns its WebSocket URL.
func serve(t *testing.T, f http.HandlerFunc) string {
	t.Helper()
	return serveWith(t, (*httptest.Server).Start, f)
}

// serveWith is like serve, but starts the server with the given function.
func serveWith(t *testing.T, start func(*httptest.Server), f http.HandlerFunc) string {
	t.Helper()
	var running sync.WaitGroup
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		running.Add(1)
		defer running.Done()
		f(w, r)
	}))
	start(server)
	t.Cleanup(func() {
		server.Close() // waits for all requests except upgraded ones
		running.Wait()
	})
	return strings.Replace(server.URL, "http", "ws", 1) + "/feed?token=hush"
}

// serveHandlerInMemory is serveInMemory for a server that may refuse the upgrade.
func serveHandlerInMemory(t *testing.T, handle http.HandlerFunc) dialFunc {
	t.Helper()
	var running sync.WaitGroup
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		running.Add(1)
		defer running.Done()
		handle(w, r)
	})}
	listener := memoryListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	running.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() {
		_ = server.Shutdown(context.Background()) // waits for all requests except upgraded ones
		running.Wait()
	})
	return func(context.Context, egress.Network, string, string) (net.Conn, error) {
		client, accepted := newMemoryConns(t)
		listener.conns <- accepted
		return client, nil
	}
}

// readUntilClosed answers control frames and returns the error that ended the connection.
func readUntilClosed(conn *websocket.Conn) error {
	for {
		if _, _, err := conn.ReadMessage(); err != nil {
			return err
		}
	}
}

// testRun is one run of a resource in a test.
type testRun struct {
	t          *testing.T
	runner     *Runner
	stop       context.CancelCauseFunc
	lose       context.CancelCauseFunc // ends Claim.Held, and the run with it
	conditions chan cluster.Condition
	lines      chan map[string]any // events written to standard output
	result     chan error
	count      *metertest.Series
}

// writerFunc adapts a function to io.Writer.
type writerFunc func([]byte)

func (w writerFunc) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

// start runs a resource until the test ends. Its spec consists of url and fields.
func start(t *testing.T, url, fields string) *testRun {
	t.Helper()
	return startWith(t, url, fields, nil, nil)
}

// startWith is like start, with a custom standard output and a wrapper for the contexts.
func startWith(t *testing.T, url, fields string, stdout writerFunc, wrap func(context.Context) context.Context) *testRun {
	t.Helper()
	return launch(t, setup{url: url, fields: fields, stdout: stdout, wrap: wrap})
}

// setup configures how a test runs a resource.
type setup struct {
	url, fields string // if url is empty, fields is the whole spec
	stdout      writerFunc
	wrap        func(context.Context) context.Context
	batcher     *state.Batcher
	claim       cluster.Claim // overrides for the default claim
	log         *slog.Logger
	dial        dialFunc // if not nil, replaces the network
}

// launch runs a resource until the test ends.
func launch(t *testing.T, s setup) *testRun {
	t.Helper()
	h := &testRun{
		t:          t,
		conditions: make(chan cluster.Condition, 10_000),
		lines:      make(chan map[string]any, 10_000),
		result:     make(chan error, 1),
		count:      metertest.New(),
	}
	if s.stdout == nil {
		s.stdout = h.handleLine
	}
	c := newConfig()
	c.Stdout, c.Meter, c.Log = s.stdout, h.count.Meter, cmp.Or(s.log, c.Log)
	if c.Batcher = s.batcher; c.Batcher == nil {
		c.Batcher = statetest.Run(t, state.EmptyStore{})
	}
	h.runner = New(kindenv.New(c))
	if s.dial != nil {
		h.runner.dialTCP = s.dial
	}
	spec := json.RawMessage(`{"url": "` + s.url + `"` + s.fields + `}`)
	if s.url == "" {
		spec = json.RawMessage(s.fields)
	}
	if err := h.runner.Check(spec); err != nil {
		t.Fatal(err)
	}
	held, lose := context.WithCancelCause(t.Context())
	ctx, stop := context.WithCancelCause(held)
	h.lose = lose
	h.stop = func(cause error) {
		if errors.Is(cause, cluster.ErrTrustEnded) || errors.Is(cause, cluster.ErrClaimLost) {
			lose(cause)
		}
		stop(cause)
	}
	if s.wrap != nil {
		held, ctx = s.wrap(held), s.wrap(ctx)
	}
	claim := s.claim
	claim.Key, claim.Spec, claim.Node, claim.Held = cluster.Key{Kind: Kind, ID: "feed"}, spec, cmp.Or(claim.Node, "n1"), held
	claim.Epoch = cmp.Or(claim.Epoch, 77)
	claim.Report = func(c cluster.Condition) { h.conditions <- c }
	go func() { h.result <- h.runner.Run(ctx, claim) }()
	t.Cleanup(func() {
		lose(nil)
		select {
		case err := <-h.result:
			if err == nil {
				t.Error("Run returned nil, although a websocket never finishes")
			}
		case <-time.After(testTimeout):
			t.Error("Run did not return")
		}
		if err := h.runner.env.Sinks.Close(context.Background()); err != nil {
			t.Error(err)
		}
		for state, n := range h.count.Counts("drm_connections", "state") {
			t.Errorf("%d connections left in state %s", n, state)
		}
	})
	return h
}

func (h *testRun) handleLine(b []byte) {
	for line := range bytes.Lines(b) {
		var event map[string]any
		if err := json.Unmarshal(line, &event); err != nil {
			h.t.Errorf("standard output got %q: %v", line, err)
			continue
		}
		h.lines <- event
	}
}

// awaitState waits until state is reported, and returns the condition.
func (h *testRun) awaitState(state string) cluster.Condition {
	h.t.Helper()
	deadline := time.After(testTimeout)
	for {
		select {
		case c := <-h.conditions:
			if c.State == state {
				return c
			}
		case <-deadline:
			h.t.Fatalf("never %s", state)
		}
	}
}

// awaitError waits until state is reported with an error that contains text.
func (h *testRun) awaitError(state, text string) {
	h.t.Helper()
	c := h.awaitState(state)
	if c.Err == nil || !strings.Contains(c.Err.Error(), text) {
		h.t.Errorf("%s with error %v, want %q", state, c.Err, text)
	}
}

// nextEvent returns the next event written to standard output.
func (h *testRun) nextEvent() map[string]any {
	h.t.Helper()
	return receive(h.t, h.lines, "no event")
}

// awaitExit waits for Run to return, and records that for the test's cleanup.
func (h *testRun) awaitExit() error {
	h.t.Helper()
	err := receive(h.t, h.result, "Run did not return")
	h.result <- err
	return err
}

// stopPromptly ends the run with cause and returns the result of Run. It fails the test if that takes more than 100 ms,
// so it must be called in a synctest bubble.
func (h *testRun) stopPromptly(cause error) error {
	h.t.Helper()
	const limit = 100 * time.Millisecond
	begin := time.Now()
	h.stop(cause)
	err := h.awaitExit()
	if took := time.Since(begin); took > limit {
		h.t.Errorf("Run returned after %s, want at most %s", took, limit)
	}
	return err
}

// receive waits for a value.
func receive[T any](t *testing.T, from <-chan T, otherwise string) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(testTimeout):
		t.Fatal(otherwise)
		panic("unreachable")
	}
}

// elapse sleeps, for tests on real sockets that check that nothing happens during some time. A test that a longer sleep
// would fail must use testing/synctest and serveInMemory instead.
func elapse(d time.Duration) { <-time.After(d) }

// TestMain runs the tests and then checks for leaked goroutines. In the child process of BenchmarkIdle it runs the
// server instead, so that only the client is measured.
func TestMain(m *testing.M) {
	if os.Getenv("DRM_TEST_IDLE_SERVER") != "" {
		idleServer()
		return
	}
	long.SetParallelism(8)
	specs.AllowAll()
	timeouts.Stretch(timeouts.OfFeeds...)
	os.Exit(leaktest.Run(m))
}

// idleServer accepts websockets and only answers pings, until its standard input ends.
func idleServer() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	upgrader := websocket.Upgrader{ReadBufferSize: 512, WriteBufferSize: 512}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := upgrader.Upgrade(w, r, nil)
		for err == nil {
			_, _, err = conn.NextReader()
		}
	})}
	go func() {
		if leaf := os.Getenv("DRM_TEST_IDLE_LEAF"); leaf != "" {
			_ = server.ServeTLS(listener, leaf+".crt", leaf+".key")
			return
		}
		_ = server.Serve(listener)
	}()
	fmt.Println(listener.Addr())
	_, _ = os.Stdin.Read(make([]byte, 1))
	_ = server.Close()
}

// newConfig returns the Config of a node without etcd that may connect to this machine.
func newConfig() kindenv.Config {
	c := kindenv.Offline()
	c.Guard.AllowLoopback = true
	return c
}
