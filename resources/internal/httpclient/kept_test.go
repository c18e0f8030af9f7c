package httpclient

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/base/tcp"
	"github.com/drm-cluster/drm/internal/testing/dnstest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/internal/egress"
)

// A poll has one handshake, also at the default interval, and at a server that takes longer than maxSilence.
func TestSteadyPollKeepsItsConn(t *testing.T) {
	for _, path := range []string{"/", "/slow"} {
		synctest.Test(t, func(t *testing.T) {
			s, c := openBehindNAT(t, "")
			for range 5 {
				if err := (caller{call: fetchWith(true)}).callWithin(t, time.Hour, c, path); err != nil {
					t.Fatal(err)
				}
				time.Sleep(66 * time.Second)
			}
			if n := s.dials.Load(); n != 1 {
				t.Errorf("%s: %d connections; want 1", path, n)
			}
			time.Sleep(keptTimeout)
		})
	}
}

// countingServer counts the connections that it has accepted, and those that are open.
type countingServer struct{ accepted, open atomic.Int64 }

// skipVerify is the field that accepts the certificate of a countingServer.
const skipVerify = `, "tls": {"insecure_skip_verify": true}`

// startTLS starts an HTTPS server that responds with 200, and returns its URL.
func (c *countingServer) startTLS(t *testing.T) string {
	s := c.newServer(t, respondOK)
	s.StartTLS()
	return s.URL
}

// start starts a server on a port of its own, and returns its URL.
func (c *countingServer) start(t *testing.T, handler http.HandlerFunc) string {
	s := c.newServer(t, handler)
	s.Start()
	return s.URL
}

func (c *countingServer) newServer(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	s := httptest.NewUnstartedServer(handler)
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			c.accepted.Add(1)
			c.open.Add(1)
		} else if state == http.StateClosed {
			c.open.Add(-1)
		}
	}
	t.Cleanup(s.Close)
	return s
}

func TestKeptConnsAreBounded(t *testing.T) {
	pools := NewPools(&egress.Guard{AllowLoopback: true}, nil)
	defer pools.Close()
	pools.kept.maxGrowth = 3
	var servers countingServer
	c := pools.Open(decodeTarget(t, "https://127.0.0.1", skipVerify), egress.Network{}, 0, newCache(t.Context(), t))
	for i := range 10 {
		url := servers.startTLS(t)
		for range 2 {
			if err := fetchWith(true)(t.Context(), c, url); err != nil {
				t.Fatal(err)
			}
		}
		wait.Until(t, fmt.Sprint("at most 4 connections after server ", i), func() bool { return servers.open.Load() <= 4 })
	}
	if n := servers.accepted.Load(); n > 13 {
		t.Errorf("%d connections for 10 servers; want each used twice, except up to 3 that have exceeded the bound", n)
	}
	pools.CloseKept()
	wait.Until(t, "the last connections to close", func() bool { return servers.open.Load() == 0 })
}

// A device that serves one connection at a time answers nobody else while a poll keeps its connection.
func TestPlainPollFreesItsConn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		tcp.DialInMemory = func(context.Context, string) (net.Conn, error) { return client, nil }
		defer func() { tcp.DialInMemory = nil }()
		var idle time.Duration
		var served sync.WaitGroup
		served.Go(func() {
			_, _ = http.ReadRequest(bufio.NewReader(server))
			_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			began := time.Now()
			_, _ = io.Copy(io.Discard, server)
			idle = time.Since(began)
		})
		const url = "http://device.example"
		if err := fetchWith(true)(t.Context(), open(t, url, "", egress.Network{}), url); err != nil {
			t.Fatal(err)
		}
		if served.Wait(); idle > time.Second {
			t.Errorf("the connection was idle for %s; want at most 1s", idle)
		}
	})
}

// The old server of a name may go on answering, with data that no longer changes.
func TestKeptConnFollowsDNS(t *testing.T) {
	var servers countingServer
	url := strings.Replace(servers.startTLS(t), "127.0.0.1", "moved.example", 1)
	dnstest.Start(t, map[string][]string{"moved.example": {"127.0.0.1", "127.0.0.2 127.0.0.1", "127.0.0.2"}})
	c := open(t, url, skipVerify, egress.Network{DenyCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.2/32")}})
	c.pools.kept.checkInterval = time.Millisecond
	wait.Until(t, "a poll to try the new address", func() bool { return egress.IsBlocked(fetchWith(true)(t.Context(), c, url)) })
	if n := servers.accepted.Load(); n != 1 {
		t.Errorf("%d connections to the old address; want 1, which stays while the name has that address", n)
	}
}

// A server may close an idle connection while a request is on its way.
func TestPollIsRepeatedIfItsKeptConnCloses(t *testing.T) {
	for _, test := range []struct {
		finite          bool
		closes          string // for each request that the server gets
		wantErr         bool
		wantConnections int64
	}{
		{true, "-x-", false, 2},
		{true, "-xx", true, 2},
		{false, "-x", true, 1},
	} {
		var servers countingServer
		var requests atomic.Int64
		url := servers.start(t, func(_ http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); test.closes[requests.Add(1)-1] == 'x' || string(body) != "query" {
				panic(http.ErrAbortHandler)
			}
		})
		c := open(t, url, "", egress.Network{})
		c.pool.streams.IdleConnTimeout, c.pool.plainFetches.IdleConnTimeout = time.Hour, time.Hour
		var err error
		for range 2 {
			var resp *Response
			if resp, err = c.Fetch(t.Context(), Request{Method: http.MethodPost, URL: url, Body: []byte("query"), Finite: test.finite}); err == nil {
				_ = resp.Body.Close()
			}
		}
		if n := servers.accepted.Load(); (err != nil) != test.wantErr || n != test.wantConnections || int(requests.Load()) != len(test.closes) {
			t.Errorf("%+v: got %v after %d requests on %d connections", test, err, requests.Load(), n)
		}
	}
}
