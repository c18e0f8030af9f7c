package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	requestCost      = 50 * time.Millisecond // of a refresh, and of the opening of a stream
	eventInterval    = 10 * time.Second
	eventsPerAccount = 12
)

// provider is an HTTP server in memory. It serves the list of tenants, their tokens and their streams. It works off
// requests in order, also those whose client has given up, and unlinks an account whose refresh token is used twice.
type provider struct {
	client *http.Client
	began  time.Time

	mu        sync.Mutex
	list      map[string]tenant
	accounts  map[string]*account
	busyUntil time.Time
}

type account struct {
	refresh, access    string // the valid tokens; empty once the account is unlinked
	refreshes, streams int    // requests for a token, and open streams
	limitedUntil       time.Time
	onRotation         func() // called once, before the new token is sent
}

func startProvider(t *testing.T) *provider {
	listener := pipeListener{make(chan net.Conn), make(chan struct{})}
	p := &provider{
		client: &http.Client{Transport: &http.Transport{DialContext: listener.dial}},
		began:  time.Now(), list: map[string]tenant{}, accounts: map[string]*account{},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /tenants", p.serveList)
	mux.HandleFunc("POST /token/{id}", p.serveToken)
	mux.HandleFunc("GET /stream/{id}", p.serveStream)
	mux.HandleFunc("GET /hang", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	server := &http.Server{Handler: mux}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
		time.Sleep(time.Hour) // lets the queue run empty
	})
	return p
}

// linkAccount gives an account a new first refresh token, and lists its tenant.
func (p *provider) linkAccount(id string) {
	token := fmt.Sprint("first-", time.Since(p.began))
	p.listTenant(id, tenant{URL: "http://provider.test/stream/" + id, TokenURL: "http://provider.test/token/" + id, RefreshToken: token})
	p.updateAccount(id, func(a *account) { a.refresh = token })
}

func (p *provider) listTenant(id string, spec tenant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list[id] = spec
}

// updateAccount calls update under the lock, and returns a copy of the result.
func (p *provider) updateAccount(id string, update func(*account)) account {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accounts[id] == nil {
		p.accounts[id] = &account{}
	}
	update(p.accounts[id])
	return *p.accounts[id]
}

func (p *provider) readAccount(id string) account { return p.updateAccount(id, func(*account) {}) }

// awaitTurn blocks until the provider has worked off the earlier requests and the caller's.
func (p *provider) awaitTurn() {
	p.mu.Lock()
	wait := max(time.Until(p.busyUntil), 0) + requestCost
	p.busyUntil = time.Now().Add(wait)
	p.mu.Unlock()
	time.Sleep(wait)
}

func (p *provider) serveList(w http.ResponseWriter, _ *http.Request) {
	p.mu.Lock()
	list, _ := json.Marshal(p.list)
	p.mu.Unlock()
	_, _ = w.Write(list)
}

func (p *provider) serveToken(w http.ResponseWriter, r *http.Request) {
	id, token := r.PathValue("id"), r.PostFormValue("refresh_token")
	if wait := time.Until(p.updateAccount(id, func(a *account) { a.refreshes++ }).limitedUntil); wait > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(wait.Seconds())+1))
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	p.awaitTurn()
	var onRotation func()
	a := p.updateAccount(id, func(a *account) {
		if token != a.refresh {
			a.refresh, a.access = "", ""
			return
		}
		a.refresh, a.access = fmt.Sprint("refresh-", a.refreshes), fmt.Sprint("access-", a.refreshes)
		onRotation, a.onRotation = a.onRotation, nil
	})
	if a.refresh == "" {
		http.Error(w, `{"error": "invalid_grant"}`, http.StatusBadRequest)
		return
	}
	if onRotation != nil {
		onRotation()
	}
	fmt.Fprintf(w, `{"access_token": %q, "refresh_token": %q}`, a.access, a.refresh)
}

// serveStream sends the events after Last-Event-ID. Event n occurs n times eventInterval after the provider's start.
func (p *provider) serveStream(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	p.awaitTurn()
	if strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ") != p.readAccount(id).access {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	p.updateAccount(id, func(a *account) { a.streams++ })
	defer p.updateAccount(id, func(a *account) { a.streams-- })
	w.(http.Flusher).Flush()
	last, _ := strconv.Atoi(r.Header.Get("Last-Event-ID"))
	for n := last + 1; n <= eventsPerAccount; n++ {
		// In a synctest bubble, concurrent receives from timers that are already due can crash the race detector:
		// https://go.dev/issue/78156.
		if wait := time.Until(p.began.Add(time.Duration(n) * eventInterval)); wait > 0 {
			select {
			case <-time.After(wait):
			case <-r.Context().Done():
				return
			}
		}
		fmt.Fprintf(w, `{"id": "%d", "data": "hello"}`, n)
		w.(http.Flusher).Flush()
	}
	<-r.Context().Done()
}

// pipeListener is a net.Listener for connections in memory.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
