package provider

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/base/times"
)

// serveToken rotates a refresh token. The access token has the 780 bytes of a typical JWT.
func (s *Server) serveToken(w http.ResponseWriter, r *http.Request) {
	account, text, _ := strings.Cut(r.FormValue("refresh_token"), ".")
	n, _ := strconv.Atoi(text)
	s.mu.Lock()
	valid := s.tokens[account] == n
	if valid {
		s.tokens[account]++
	} else {
		s.counts.Spent++
	}
	s.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	if !valid {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":"invalid_grant"}`)
		return
	}
	fmt.Fprintf(w, `{"access_token":%q,"expires_in":3600,"refresh_token":"%s.%d"}`, strings.Repeat(rand.Text(), 30), account, n+1)
}

func serveDocument(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, `{"celsius":21.5}`)
}

// servePoll hands out each document once, as a queue does.
func (s *Server) servePoll(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	s.polls[r.URL.Path]++
	seq := s.polls[r.URL.Path]
	s.mu.Unlock()
	size, _ := strconv.Atoi(r.FormValue("size"))
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"seq":%d,"padding":"%s"}`, seq, strings.Repeat("x", size))
}

var upgrader = websocket.Upgrader{ReadBufferSize: 256, WriteBufferSize: 256, WriteBufferPool: &sync.Pool{}}

// serveWebsocket opens a websocket, whose messages continue after the parameter cursor.
func (s *Server) serveWebsocket(w http.ResponseWriter, r *http.Request) {
	conn, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has responded
	}
	// The default handler drops a pong after one second, but an overloaded machine can stall this process for longer.
	conn.SetPingHandler(func(data string) error { return conn.WriteControl(websocket.PongMessage, []byte(data), time.Time{}) })
	seq, _ := strconv.Atoi(r.FormValue("cursor"))
	var send func()
	send = func() {
		seq++
		if conn.WriteMessage(websocket.TextMessage, fmt.Appendf(nil, `{"seq":%d,"celsius":21.5}`, seq)) != nil {
			return
		}
		s.increment(&s.counts.Messages)
		if s.Period > 0 {
			time.AfterFunc(s.Period, send)
		}
	}
	time.AfterFunc(mathrand.N(s.Period+1), send)
	release := s.hold(conn.NetConn())
	go func() { // unlike the handler's, this goroutine keeps no buffers of net/http
		defer release()
		_, _, _ = conn.ReadMessage() // answers pings until the connection ends
	}()
}

type closerFunc func()

func (f *closerFunc) Close() error {
	(*f)()
	return nil
}

// serveEvents opens an event stream with numbered events. Without a Period, comments keep it alive.
func (s *Server) serveEvents(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer s.hold(new(closerFunc(cancel)))()
	last, _ := strconv.Atoi(r.Header.Get("Last-Event-ID"))
	w.Header().Set("Content-Type", "text/event-stream")
	for seq := last + 1; ; seq++ {
		if seq == last+1 || s.Period > 0 {
			fmt.Fprintf(w, "id: %d\ndata: {\"seq\":%[1]d}\n\n", seq)
		} else {
			fmt.Fprint(w, ":\n")
		}
		if http.NewResponseController(w).Flush() != nil || times.Sleep(ctx, cmp.Or(s.Period, time.Second)) != nil {
			return
		}
	}
}

// Relay listens for connections, counts each as one of Handshakes, and relays it to the server at target, such as
// Redis, once it has had its turn. It returns the listener's address.
func (s *Server) Relay(target string) (address string, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("relay to %s: %w", target, err)
	}
	context.AfterFunc(s.ctx, func() { _ = l.Close() })
	s.group.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			s.group.Go(func() { s.relayConn(client, target) })
		}
	})
	return l.Addr().String(), nil
}

func (s *Server) relayConn(client net.Conn, target string) {
	defer client.Close()
	if !s.awaitTurn(Handshakes) {
		return
	}
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	s.countServed(Handshakes) // a client that has given up is soon no longer counted as open
	release := s.hold(client)
	defer release()
	s.group.Go(func() {
		defer release()
		_, _ = io.Copy(struct{ io.Writer }{client}, struct{ io.Reader }{server}) // splice would take two more descriptors
	})
	_, _ = io.Copy(struct{ io.Writer }{server}, struct{ io.Reader }{client})
}
