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

	"github.com/drm-cluster/drm/resources"
)

// feed is a websocket server that plays the role of an external service. It sends a message each second on every
// connection, counts the messages that a sink posts to it, and emits an event when a connection opens or closes.
type feed struct {
	address  string
	events   chan feedEvent
	received atomic.Int64 // messages posted to /sink

	server http.Server
	stop   chan struct{}
	group  sync.WaitGroup

	mu      sync.Mutex
	sockets map[string][]*feedSocket // sockets reported as open, by resource ID
}

// feedSocket is a holder's connection to the feed.
type feedSocket struct {
	*websocket.Conn
	id    string
	epoch int64
}

// isClosed reports whether the kernel has seen the end of the connection, even if the reader has not.
func (s *feedSocket) isClosed() bool { return !Established(s.NetConn().(*net.TCPConn)) }

// DefaultFeedAddress is the preferred address of the feed in drm dev. The README's examples use it.
const DefaultFeedAddress = "127.0.0.1:7375"

// feedEvent reports that a resource's connection was opened or closed.
type feedEvent struct {
	id    string // the resource's ID, from the URL path
	epoch int64  // from the holder's fencing header
	open  bool
	at    time.Time
}

// startFeed starts a feed on a listener. The caller must call close.
func startFeed(listener net.Listener) *feed {
	f := &feed{
		address: listener.Addr().String(),
		events:  make(chan feedEvent, 64),
		stop:    make(chan struct{}),
		sockets: map[string][]*feedSocket{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /sink", f.handleSink)
	mux.HandleFunc("GET /{id}", f.handleWebsocket)
	f.server.Handler = mux
	f.group.Go(func() { _ = f.server.Serve(listener) })
	f.group.Go(f.sendTicks)
	return f
}

// close closes all connections and waits for all goroutines.
func (f *feed) close() {
	close(f.stop)
	_ = f.server.Close()
	f.forEachSocket(func(s *feedSocket) { _ = s.Close() })
	f.group.Wait()
}

// handleSink counts and discards a posted message.
func (f *feed) handleSink(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	f.received.Add(1)
	w.WriteHeader(http.StatusNoContent)
}

// handleWebsocket accepts a websocket, and keeps it registered until it closes.
func (f *feed) handleWebsocket(w http.ResponseWriter, r *http.Request) {
	upgrader := websocket.Upgrader{ReadBufferSize: 1024, WriteBufferSize: 1024}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has sent the response
	}
	epoch, _ := strconv.ParseInt(r.Header.Get(resources.FenceHeader), 10, 64)
	s := &feedSocket{Conn: conn, id: strings.TrimPrefix(r.URL.Path, "/"), epoch: epoch}
	if !f.addSocket(s) {
		_ = s.Close()
		return
	}
	defer f.removeSocket(s)
	for {
		if _, _, err := s.NextReader(); err != nil {
			return
		}
	}
}

// emit sends an event for s. It blocks until the event is queued or the feed is closed.
func (f *feed) emit(s *feedSocket, open bool) {
	select {
	case f.events <- feedEvent{id: s.id, epoch: s.epoch, open: open, at: time.Now()}:
	case <-f.stop:
	}
}

// addSocket registers s and emits its event. It returns false if the feed is closing or the client has already closed
// s.
//
// It first emits the events of the resource's closed sockets. Their readers may lag, and the resource would then seem
// to be connected twice.
func (f *feed) addSocket(s *feedSocket) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	select {
	case <-f.stop:
		return false
	default:
	}
	if s.isClosed() {
		return false
	}
	f.pruneSockets(s.id, (*feedSocket).isClosed)
	f.group.Add(1)
	f.sockets[s.id] = append(f.sockets[s.id], s)
	f.emit(s, true)
	return true
}

// removeSocket unregisters and closes a socket that addSocket has accepted.
func (f *feed) removeSocket(s *feedSocket) {
	f.mu.Lock()
	f.pruneSockets(s.id, func(other *feedSocket) bool { return other == s })
	f.mu.Unlock()
	_ = s.Close()
	f.group.Done()
}

// pruneSockets unregisters the sockets of a resource for which gone returns true, and emits their events. The caller
// must hold f.mu.
func (f *feed) pruneSockets(id string, gone func(*feedSocket) bool) {
	all := f.sockets[id]
	delete(f.sockets, id)
	for _, s := range all {
		if gone(s) {
			f.emit(s, false)
		} else {
			f.sockets[id] = append(f.sockets[id], s)
		}
	}
}

// sendTicks sends the time on every connection once a second, until the feed is closed.
func (f *feed) sendTicks() {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	for {
		select {
		case <-f.stop:
			return
		case now := <-second.C:
			f.broadcast(fmt.Sprintf(`{"tick":%q}`, now.Format(time.RFC3339)))
		}
	}
}

func (f *feed) broadcast(text string) {
	f.forEachSocket(func(s *feedSocket) {
		_ = s.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		_ = s.WriteMessage(websocket.TextMessage, []byte(text)) // the socket's reader notices a failure
	})
}

func (f *feed) forEachSocket(do func(*feedSocket)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, ofOne := range f.sockets {
		for _, s := range ofOne {
			do(s)
		}
	}
}

// ServeFeed runs a feed until ctx ends, and prints a line for each connection that opens or closes.
func ServeFeed(ctx context.Context, out io.Writer, listen string) error {
	listener, err := tryListen(listen, "listen", nil)
	if err != nil {
		return err
	}
	f := startFeed(listener)
	defer f.close()
	fmt.Fprintf(out, "serving ws://%s/NAME\n", f.address)
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-f.events:
			verb := "closed"
			if e.open {
				verb = "opened"
			}
			fmt.Fprintf(out, "%s  %s  %s  (epoch %d)\n", e.at.Format(timestampLayout), e.id, verb, e.epoch)
		}
	}
}
