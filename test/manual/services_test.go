package manual

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

// service is a websocket server that records its clients' messages and close codes.
type service struct {
	t        *testing.T
	url      string // ws://host:port
	received chan map[string]any
	ends     chan int // codes with which clients closed; 0: without one
	cuts     chan int // codes with which to close

	running  sync.WaitGroup
	slots    chan struct{} // a semaphore with a slot for each connected client
	overlaps atomic.Int32  // clients that were connected beyond the number of slots
}

// startService starts a service that calls talk for each client, unless refuse returns an HTTP status for it.
func startService(t *testing.T, refuse func(*http.Request) int, talk func(*service, *serviceConn)) *service {
	t.Helper()
	return startServiceWithLimit(t, 1, refuse, talk)
}

// startServiceWithLimit is startService with the number of concurrent connections that don't count as an overlap.
func startServiceWithLimit(t *testing.T, maxConns int, refuse func(*http.Request) int, talk func(*service, *serviceConn)) *service {
	t.Helper()
	s := &service{t: t, received: make(chan map[string]any, 1000), ends: make(chan int, 100), cuts: make(chan int), slots: make(chan struct{}, maxConns)}
	upgrader := websocket.Upgrader{Subprotocols: []string{"graphql-transport-ws"}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := refuse(r); status != 0 {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(status)
			return
		}
		s.running.Add(1)
		defer s.running.Done()
		conn, err := upgrader.Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		s.acquireSlot()
		l := &serviceConn{conn: conn, received: make(chan map[string]any, 1000), gone: make(chan struct{})}
		var reading sync.WaitGroup
		reading.Go(func() {
			s.ends <- l.read()
			<-s.slots
		})
		defer reading.Wait()
		defer conn.Close()
		talk(s, l)
	}))
	t.Cleanup(func() { server.CloseClientConnections(); server.Close(); s.running.Wait() })
	s.url = strings.Replace(server.URL, "http", "ws", 1)
	return s
}

// acquireSlot takes a slot for a new client. It waits briefly, because the previous client's close may not be seen yet.
func (s *service) acquireSlot() {
	select {
	case s.slots <- struct{}{}:
	case <-time.After(waitTimeout):
		s.overlaps.Add(1)
		s.slots <- struct{}{}
	}
}

// serviceConn is the server's side of one connection.
type serviceConn struct {
	conn     *websocket.Conn
	write    sync.Mutex
	received chan map[string]any
	gone     chan struct{}
}

// read forwards the client's messages, and returns its close code.
func (l *serviceConn) read() (code int) {
	defer close(l.gone)
	for {
		_, data, err := l.conn.ReadMessage()
		if closed, ok := errors.AsType[*websocket.CloseError](err); ok {
			return closed.Code
		}
		if err != nil {
			return 0
		}
		var m map[string]any
		if json.Unmarshal(data, &m) == nil {
			l.received <- m
		}
	}
}

// nextMessage returns the client's next message, or nil if the client has disconnected.
func (l *serviceConn) nextMessage() map[string]any {
	select {
	case m := <-l.received:
		return m
	case <-l.gone:
		return nil
	}
}

func (l *serviceConn) send(format string, args ...any) {
	l.write.Lock()
	defer l.write.Unlock()
	_ = l.conn.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, format, args...))
}

// closeWith closes the connection with a close code.
func (l *serviceConn) closeWith(code int) {
	_ = l.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(time.Second))
	<-l.gone
}

// stream calls say repeatedly until the client disconnects or the test closes the connection.
func (s *service) stream(l *serviceConn, say func(n int)) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-tick.C:
			say(n)
		case code := <-s.cuts:
			l.closeWith(code)
			return
		case <-l.gone:
			return
		}
	}
}

// acceptAll refuses no request.
func acceptAll(*http.Request) int { return 0 }

// requireNoOverlap fails the test if two clients were connected at the same time.
func (s *service) requireNoOverlap() {
	s.t.Helper()
	if n := s.overlaps.Load(); n > 0 {
		s.t.Errorf("%d times two clients were connected at once", n)
	}
}
