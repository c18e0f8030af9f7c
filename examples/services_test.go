package examples_test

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

// service is a server of websockets that remembers what the clients said and how they left.
type service struct {
	t     *testing.T
	url   string // ws://host:port
	heard chan map[string]any
	ends  chan int // codes with which clients closed; 0: without one
	cuts  chan int // codes with which to close

	running  sync.WaitGroup
	slots    chan struct{} // taken by those who are connected
	overlaps atomic.Int32  // clients that came while another was, and stayed
}

// startService has talk speak to each client that refuse does not refuse: by returning a status.
func startService(t *testing.T, refuse func(*http.Request) int, talk func(*service, *serviceConn)) *service {
	t.Helper()
	return startServiceWithLimit(t, 1, refuse, talk)
}

// startServiceWithLimit does so for clients that may be connected so many times at once.
func startServiceWithLimit(t *testing.T, seats int, refuse func(*http.Request) int, talk func(*service, *serviceConn)) *service {
	t.Helper()
	s := &service{t: t, heard: make(chan map[string]any, 1000), ends: make(chan int, 100), cuts: make(chan int), slots: make(chan struct{}, seats)}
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
		l := &serviceConn{conn: conn, heard: make(chan map[string]any, 1000), gone: make(chan struct{})}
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

// acquireSlot gives the seat to a client. The one before may have left without our having seen it yet.
func (s *service) acquireSlot() {
	select {
	case s.slots <- struct{}{}:
	case <-time.After(waitTimeout):
		s.overlaps.Add(1)
		s.slots <- struct{}{}
	}
}

// serviceConn is one connection, as the service has it.
type serviceConn struct {
	conn  *websocket.Conn
	write sync.Mutex
	heard chan map[string]any
	gone  chan struct{}
}

// read passes on what the client says, and returns the code with which it left.
func (l *serviceConn) read() (code int) {
	defer close(l.gone)
	for {
		_, data, err := l.conn.ReadMessage()
		var closed *websocket.CloseError
		if errors.As(err, &closed) {
			return closed.Code
		}
		if err != nil {
			return 0
		}
		var m map[string]any
		if json.Unmarshal(data, &m) == nil {
			l.heard <- m
		}
	}
}

// nextMessage returns what the client says next, nil when it has gone.
func (l *serviceConn) nextMessage() map[string]any {
	select {
	case m := <-l.heard:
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

// closeWith closes the connection as a server does.
func (l *serviceConn) closeWith(code int) {
	_ = l.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(time.Second))
	<-l.gone
}

// stream says something again and again until the client has gone or is to be cut off.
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

// acceptAll refuses nobody.
func acceptAll(*http.Request) int { return 0 }

// requireNoOverlap fails if two clients were connected at once.
func (s *service) requireNoOverlap() {
	s.t.Helper()
	if n := s.overlaps.Load(); n > 0 {
		s.t.Errorf("%d times two clients were connected at once", n)
	}
}
