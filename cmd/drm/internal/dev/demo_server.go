package dev

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/tcp"
)

// demoServer is the websocket server of "drm feed", which plays the role of an external service. It sends a message
// each second on every connection, counts the messages that a sink posts to it, and emits an event when a connection
// opens or closes.
type demoServer struct {
	address  string
	events   chan socketEvent
	received atomic.Int64 // messages posted to /sink

	server http.Server
	stop   chan struct{}
	group  sync.WaitGroup

	mu      sync.Mutex
	sockets map[string][]*demoSocket // sockets reported as open, by resource ID
}

// demoSocket is a holder's connection to the demo server.
type demoSocket struct {
	*websocket.Conn
	id    string
	epoch int64
}

// isClosed reports whether the kernel has seen the end of the connection, even if the reader has not.
func (s *demoSocket) isClosed() bool { return !tcp.IsEstablished(s.NetConn().(*net.TCPConn)) }

// DefaultDemoAddress is the preferred address of the demo server in drm dev. The README's examples use it.
const DefaultDemoAddress = "127.0.0.1:7375"

// socketEvent reports that a resource's connection was opened or closed.
type socketEvent struct {
	id    string // the resource's ID, from the URL path
	epoch int64  // from the holder's fencing header
	open  bool
	at    time.Time
}

// startDemoServer starts a demo server on a listener. The caller must call close.
func startDemoServer(listener net.Listener) *demoServer {
	d := &demoServer{
		address: listener.Addr().String(),
		events:  make(chan socketEvent, 64),
		stop:    make(chan struct{}),
		sockets: map[string][]*demoSocket{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /sink", d.handleSink)
	mux.HandleFunc("GET /{id}", d.handleWebsocket)
	d.server.Handler = mux
	d.group.Go(func() { _ = d.server.Serve(listener) })
	d.group.Go(d.sendTicks)
	return d
}

// close closes all connections and waits for all goroutines.
func (d *demoServer) close() {
	close(d.stop)
	_ = d.server.Close()
	d.forEachSocket(func(s *demoSocket) { _ = s.Close() })
	d.group.Wait()
}

// handleSink counts and discards a posted message.
func (d *demoServer) handleSink(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	d.received.Add(1)
	w.WriteHeader(http.StatusNoContent)
}

// handleWebsocket accepts a websocket, and keeps it registered until it closes.
func (d *demoServer) handleWebsocket(w http.ResponseWriter, r *http.Request) {
	upgrader := websocket.Upgrader{ReadBufferSize: 1024, WriteBufferSize: 1024}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has sent the response
	}
	epoch, _ := strconv.ParseInt(r.Header.Get(cluster.FenceHeader), 10, 64)
	s := &demoSocket{Conn: conn, id: strings.TrimPrefix(r.URL.Path, "/"), epoch: epoch}
	if !d.addSocket(s) {
		_ = s.Close()
		return
	}
	defer d.removeSocket(s)
	for {
		if _, _, err := s.NextReader(); err != nil {
			return
		}
	}
}

// emit sends an event for s. It blocks until the event is queued or the demo server is closed.
func (d *demoServer) emit(s *demoSocket, open bool) {
	select {
	case d.events <- socketEvent{id: s.id, epoch: s.epoch, open: open, at: time.Now()}:
	case <-d.stop:
	}
}

// addSocket registers s and emits its event. It returns false if the demo server is closing or the client has already
// closed s.
//
// It first emits the events of the resource's closed sockets. Their readers may lag, and the resource would then seem
// to be connected twice.
func (d *demoServer) addSocket(s *demoSocket) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case <-d.stop:
		return false
	default:
	}
	if s.isClosed() {
		return false
	}
	d.pruneSockets(s.id, (*demoSocket).isClosed)
	d.group.Add(1)
	d.sockets[s.id] = append(d.sockets[s.id], s)
	d.emit(s, true)
	return true
}

// removeSocket unregisters and closes a socket that addSocket has accepted.
func (d *demoServer) removeSocket(s *demoSocket) {
	d.mu.Lock()
	d.pruneSockets(s.id, func(other *demoSocket) bool { return other == s })
	d.mu.Unlock()
	_ = s.Close()
	d.group.Done()
}

// pruneSockets unregisters the sockets of a resource for which gone returns true, and emits their events. The caller
// must hold d.mu.
func (d *demoServer) pruneSockets(id string, gone func(*demoSocket) bool) {
	all := d.sockets[id]
	delete(d.sockets, id)
	for _, s := range all {
		if gone(s) {
			d.emit(s, false)
		} else {
			d.sockets[id] = append(d.sockets[id], s)
		}
	}
}

// sendTicks sends the time on every connection once a second, until the demo server is closed.
func (d *demoServer) sendTicks() {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	for {
		select {
		case <-d.stop:
			return
		case now := <-second.C:
			d.broadcast(fmt.Sprintf(`{"tick":%q}`, now.Format(time.RFC3339)))
		}
	}
}

func (d *demoServer) broadcast(text string) {
	d.forEachSocket(func(s *demoSocket) {
		_ = s.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		_ = s.WriteMessage(websocket.TextMessage, []byte(text)) // the socket's reader notices a failure
	})
}

func (d *demoServer) forEachSocket(do func(*demoSocket)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, ofOne := range d.sockets {
		for _, s := range ofOne {
			do(s)
		}
	}
}

// RunDemoServer runs a demo server until ctx ends, and prints a line for each connection that opens or closes.
func RunDemoServer(ctx context.Context, out io.Writer, listen string) error {
	listener, err := tryListen(listen, "listen", nil)
	if err != nil {
		return err
	}
	d := startDemoServer(listener)
	defer d.close()
	fmt.Fprintf(out, "serving ws://%s/NAME\n", d.address)
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-d.events:
			verb := "closed"
			if e.open {
				verb = "opened"
			}
			fmt.Fprintf(out, "%s  %s  %s  (epoch %d)\n", e.at.Format(timestampLayout), e.id, verb, e.epoch)
		}
	}
}
