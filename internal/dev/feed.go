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

	"github.com/drm-cluster/drm/internal/tcp"
	"github.com/drm-cluster/drm/resources"
)

// feed is a websocket server to try drm on: it sends a message each second on every connection, takes what a
// sink posts, and tells who connects and who goes. It stands for the other company's cloud.
type feed struct {
	address  string
	events   chan feedEvent
	received atomic.Int64 // messages that came to /sink

	server http.Server
	stop   chan struct{}
	group  sync.WaitGroup

	mu      sync.Mutex
	sockets map[string][]*feedSocket // that were told to be open, by resource
}

// feedSocket is a holder's connection to the feed.
type feedSocket struct {
	*websocket.Conn
	id    string
	epoch int64
}

func (s *feedSocket) isClosed() bool { return !tcp.Established(s.NetConn().(*net.TCPConn)) }

// feedAddress is where the feed of drm dev is if it can be, so that what the README says to put can be copied.
const feedAddress = "127.0.0.1:7375"

// feedEvent tells that a connection for a resource was opened or is gone.
type feedEvent struct {
	id    string // of the resource: the path that was dialled
	epoch int64  // sent along by the holder
	open  bool
	at    time.Time
}

// startFeed listens on the address; close must be called.
func startFeed(listen string) (*feed, error) {
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return nil, fmt.Errorf("start feed: %w", err)
	}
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
	return f, nil
}

// close ends all connections and joins all goroutines.
func (f *feed) close() {
	close(f.stop)
	_ = f.server.Close()
	f.forEachSocket(func(s *feedSocket) { _ = s.Close() })
	f.group.Wait()
}

// handleSink is the sink: it only counts.
func (f *feed) handleSink(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	f.received.Add(1)
	w.WriteHeader(http.StatusNoContent)
}

func (f *feed) handleWebsocket(w http.ResponseWriter, r *http.Request) {
	upgrader := websocket.Upgrader{ReadBufferSize: 1024, WriteBufferSize: 1024}
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has answered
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

func (f *feed) emit(s *feedSocket, open bool) {
	select {
	case f.events <- feedEvent{id: s.id, epoch: s.epoch, open: open, at: time.Now()}:
	case <-f.stop:
	}
}

// addSocket takes up a socket, unless the feed is closing or the holder has given it up. The end of older ones is told
// first: their readers may be late, and the resource would seem to be connected twice.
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

func (f *feed) removeSocket(s *feedSocket) {
	f.mu.Lock()
	f.pruneSockets(s.id, func(other *feedSocket) bool { return other == s })
	f.mu.Unlock()
	_ = s.Close()
	f.group.Done()
}

// pruneSockets tells of those sockets of a resource that are gone, once. The caller holds the mutex.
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

// sendTicks sends the time on every connection, each second.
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
		_ = s.WriteMessage(websocket.TextMessage, []byte(text)) // one that fails is seen by its reader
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

// ServeFeed serves until ctx ends, and prints a line for each connection that comes or goes.
func ServeFeed(ctx context.Context, out io.Writer, listen string) error {
	f, err := startFeed(listen)
	if err != nil {
		return fmt.Errorf("%w; choose another address with --listen", err)
	}
	defer f.close()
	fmt.Fprintf(out, "serving ws://%s/NAME\n", f.address)
	for {
		select {
		case <-ctx.Done():
			return nil
		case e := <-f.events:
			what := "closed"
			if e.open {
				what = "opened"
			}
			fmt.Fprintf(out, "%s  %s  %s  (epoch %d)\n", e.at.Format(timestampLayout), e.id, what, e.epoch)
		}
	}
}
