package httpclient

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// maxSilence is how long a request may wait, with nothing at all arriving on its HTTP/2 connection, before the next
// request retires that connection. A needless retirement costs one handshake, which HTTP/1.1 would have needed too.
const maxSilence = time.Second

// transport is an http.Transport that can retire the HTTP/2 connections to a server: they get no more requests, finish
// those that they have, and are closed when idle.
//
// HTTP/1.1 puts no request on a connection that is waiting for a response, or whose request has timed out. HTTP/2 does,
// so a connection that a NAT has forgotten would swallow every request. net/http can't retire a single connection, so
// the server gets a new http.Transport.
type transport struct {
	*http.Transport // for the servers that are not in successors

	create     func() *http.Transport
	successors sync.Map // *http.Transport by host:port
	silences   sync.Map // by host:port, a func() that retires a connection if it is still silent
}

// newTransport returns a transport for HTTP/1.1 and HTTP/2 that connects through d. configure changes the defaults.
func newTransport(d *dialer, configure func(*http.Transport)) *transport {
	create := func() *http.Transport {
		t := &http.Transport{
			DialContext:            d.dialPlain,
			DialTLSContext:         d.dialTLS,
			ForceAttemptHTTP2:      true,
			MaxIdleConnsPerHost:    maxConns,
			IdleConnTimeout:        idleTimeout,
			MaxResponseHeaderBytes: maxHeader,
			DisableCompression:     true, // callers decompress, because they bound the result
		}
		configure(t)
		return t
	}
	return &transport{Transport: create(), create: create}
}

// RoundTrip implements http.RoundTripper for the request of an exchange. It returns when the response headers have
// arrived. It first retires a connection on which an earlier request has heard nothing for maxSilence.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" {
		return t.Transport.RoundTrip(req)
	}
	server := net.JoinHostPort(req.URL.Hostname(), httpx.Port(req.URL))
	if retireIfSilent, ok := t.silences.Load(server); ok {
		retireIfSilent.(func())()
		t.silences.Delete(server)
	}
	x, current := exchangeOf(req.Context()), t.Transport
	if successor, ok := t.successors.Load(server); ok {
		current = successor.(*http.Transport)
	}
	x.watch.begin(func() { t.replace(server, current) }, func(check func()) { t.silences.Store(server, check) })
	defer x.watch.stopTimer()
	return current.RoundTrip(req)
}

// replace gives a server a new http.Transport, unless old has already been replaced.
func (t *transport) replace(server string, old *http.Transport) {
	if old == t.Transport {
		t.successors.LoadOrStore(server, t.create())
	} else {
		t.successors.CompareAndSwap(server, old, t.create())
	}
}

// CloseIdleConnections closes the idle connections, except retired ones, which close after their idle timeout.
func (t *transport) CloseIdleConnections() {
	t.Transport.CloseIdleConnections()
	for _, successor := range t.successors.Range {
		successor.(*http.Transport).CloseIdleConnections()
	}
}

// connWatch retires the HTTP/2 connection of one request. It is safe for concurrent use.
type connWatch struct {
	mu      sync.Mutex
	replace func()       // replaces the request's http.Transport
	suspect func(func()) // leaves a call to the server's next request
	timer   *time.Timer  // nil until the request has an HTTP/2 connection
}

// begin records the functions for the http.Transport that is about to get the request.
func (w *connWatch) begin(replace func(), suspect func(func())) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.replace, w.suspect = replace, suspect
}

// replacer returns the function that retires the server's connections in the request's http.Transport.
func (w *connWatch) replacer() func() {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.replace
}

// startTimer has conn, an HTTP/2 connection, retired by a request that comes after maxSilence, if nothing has arrived on
// it by then. So a poll whose server takes 2 s keeps its connection, unless it shares it.
func (w *connWatch) startTimer(conn *tls.Conn) {
	w.stopTimer() // net/http may move a request to another connection
	s := conn.NetConn().(*socket)
	reads := s.reads.Load()
	w.mu.Lock()
	defer w.mu.Unlock()
	replace, suspect := w.replace, w.suspect
	w.timer = time.AfterFunc(maxSilence, func() {
		if s.reads.Load() != reads {
			return
		}
		suspect(func() {
			if s.reads.Load() == reads {
				replace()
			}
		})
	})
}

func (w *connWatch) stopTimer() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
	}
}

// retireConn retires the request's connection, if it has one with HTTP/2.
func (w *connWatch) retireConn() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.replace()
	}
}
