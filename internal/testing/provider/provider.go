// Package provider stands in for a company that many accounts connect to, in the overload and isolation tests and the
// benchmark. It listens on 127.0.0.1 or in memory, and counts what it sees.
//
//	/token         exchanges the refresh token ID.N, which works once, for an access token and ID.N+1
//	/ws/ID         a websocket with numbered messages
//	/sse/ID        a stream of server-sent events
//	/poll/ID       a numbered document, padded to the parameter size
//	/hook/ID       a webhook's receiver
//	/sink/ID       an HTTP sink
//	/counts        Counts, as JSON
//	/down, /up     begin and end an outage
//
// One Service may be slow. It then serves a fixed number of requests a second, oldest first, and like a real server it
// spends that time also on requests whose client has given up.
package provider

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// Service is a part of the provider that can be slow, and whose requests are counted.
type Service string

// The services. Handshakes are the requests for websockets, event streams and polls, and the connections to Redis.
const (
	Handshakes Service = "handshakes"
	Tokens     Service = "tokens"
	Receiver   Service = "receiver"
	Sink       Service = "sink"
)

// Config configures a Server.
type Config struct {
	// CAFile, if set, turns TLS on, and is where the root certificate is written.
	CAFile string
	Chain  Chain
	Slow   Service // may be empty
	Rate   int     // of the slow service, per second
	// Latency delays each response, as a long way does.
	Latency time.Duration
	// Period is the time between two messages of a websocket or an event stream. With 0, there is one, at the start.
	Period time.Duration
	// Listener, if set, takes the place of a TCP port.
	Listener net.Listener
	// Intercept, if set, gets each request, and passes those to next that it leaves to the provider.
	Intercept func(w http.ResponseWriter, r *http.Request, next http.Handler)
}

// Counts describes what a Server has seen since it was started.
type Counts struct {
	Attempts map[Service]int // requests that have arrived outside an outage
	Served   map[Service]int // those among them whose client was still there for the response
	Refused  int             // requests during outages
	Open     int             // websockets, event streams and Redis connections
	Spent    int             // requests with a refresh token that was used before
	Resumed  int             // the attempts of Handshakes on a resumed TLS session
	Messages int             // sent on websockets
}

// Server is a running provider. It is safe for concurrent use.
type Server struct {
	Config
	Site Site

	ctx   context.Context // ends in Close
	stop  context.CancelFunc
	web   *http.Server
	group sync.WaitGroup

	mu       sync.Mutex
	counts   Counts
	tokens   map[string]int     // by account: the number of its valid refresh token
	polls    map[string]int     // by path: the number of its last document
	open     map[io.Closer]bool // the connections that an outage closes
	down     bool
	busyTill time.Time // when the slow service will have served all requests so far
}

// Start starts a Server. The caller must call Close.
func Start(cfg Config) (_ *Server, err error) {
	l := cfg.Listener
	if l == nil {
		if l, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			return nil, fmt.Errorf("start the provider: %w", err)
		}
	}
	s := &Server{
		Config: cfg, Site: Site{l.Addr().String(), cfg.CAFile}, tokens: map[string]int{}, polls: map[string]int{}, open: map[io.Closer]bool{},
		counts: Counts{Attempts: map[Service]int{}, Served: map[Service]int{}},
	}
	if cfg.CAFile != "" {
		if l, err = addTLS(l, cfg.Chain, cfg.CAFile); err != nil {
			return nil, fmt.Errorf("start the provider: %w", err)
		}
	}
	mux := http.NewServeMux()
	mux.Handle("/token", s.admit(Tokens, s.serveToken))
	mux.Handle("/ws/", s.admit(Handshakes, s.serveWebsocket))
	mux.Handle("/sse/", s.admit(Handshakes, s.serveEvents))
	mux.Handle("/poll/", s.admit(Handshakes, s.servePoll))
	mux.Handle("/hook/", s.admit(Receiver, serveDocument))
	mux.Handle("/sink/", s.admit(Sink, serveDocument))
	mux.HandleFunc("/counts", func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(s.ReadCounts()) })
	mux.HandleFunc("/down", func(http.ResponseWriter, *http.Request) { s.SetDown(true) })
	mux.HandleFunc("/up", func(http.ResponseWriter, *http.Request) { s.SetDown(false) })
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.web = &http.Server{Handler: mux, ErrorLog: log.New(io.Discard, "", 0)}
	if cfg.Intercept != nil {
		s.web.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { cfg.Intercept(w, r, mux) })
	}
	s.group.Go(func() { _ = s.web.Serve(l) }) // returns in Close
	return s, nil
}

// Close closes all connections, and waits for the server's goroutines.
func (s *Server) Close() {
	s.stop()
	_ = s.web.Close()
	s.SetDown(true)
	s.group.Wait()
}

// ReadCounts returns the current counts.
func (s *Server) ReadCounts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.counts
	c.Attempts, c.Served, c.Open = maps.Clone(c.Attempts), maps.Clone(c.Served), len(s.open)
	return c
}

// SetDown begins or ends an outage, which closes all connections, and refuses every request but those for tokens.
func (s *Server) SetDown(down bool) {
	s.mu.Lock()
	s.down = down
	var closing map[io.Closer]bool
	if down {
		closing, s.open = s.open, map[io.Closer]bool{}
	}
	s.mu.Unlock()
	for conn := range closing {
		_ = conn.Close()
	}
}

// Stall lets the slow service do nothing for d, while requests go on joining its queue.
func (s *Server) Stall(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busyTill = times.Later(s.busyTill, time.Now()).Add(d)
}

// admit returns a handler that counts the requests for a service, and calls serve when a request has its turn.
func (s *Server) admit(service Service, serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		_, _ = io.Copy(io.Discard, r.Body) // net/http notices a closed connection only after the body
		if !s.awaitTurn(service) {
			http.Error(w, "maintenance", http.StatusServiceUnavailable)
			return
		}
		if r.Context().Err() == nil {
			s.countServed(service)
		}
		if service == Handshakes && r.TLS != nil && r.TLS.DidResume {
			s.increment(&s.counts.Resumed)
		}
		serve(w, r)
	}
}

// awaitTurn counts an attempt, and waits for as long as the service needs for it. It returns false during an outage.
func (s *Server) awaitTurn(service Service) bool {
	s.mu.Lock()
	if s.down && service != Tokens {
		s.counts.Refused++
		s.mu.Unlock()
		return false
	}
	s.counts.Attempts[service]++
	servedAt := time.Now()
	if service == s.Slow {
		s.busyTill = times.Later(s.busyTill, servedAt).Add(time.Second / time.Duration(s.Rate))
		servedAt = s.busyTill
	}
	s.mu.Unlock()
	return times.Sleep(s.ctx, time.Until(servedAt)+s.Latency) == nil
}

func (s *Server) countServed(service Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Served[service]++
}

// increment adds 1 to a field of s.counts.
func (s *Server) increment(count *int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*count++
}

// hold counts conn as open until the result is called, which also closes it.
func (s *Server) hold(conn io.Closer) (release func()) {
	s.mu.Lock()
	down := s.down
	if !down {
		s.open[conn] = true
	}
	s.mu.Unlock()
	if down {
		_ = conn.Close()
	}
	return func() {
		s.mu.Lock()
		delete(s.open, conn)
		s.mu.Unlock()
		_ = conn.Close()
	}
}
