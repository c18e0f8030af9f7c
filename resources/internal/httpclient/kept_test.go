package httpclient

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

// start starts a server on a port of its own, and returns its URL.
func (c *countingServer) start(t *testing.T, handler http.HandlerFunc) string {
	s := httptest.NewUnstartedServer(handler)
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			c.accepted.Add(1)
			c.open.Add(1)
		} else if state == http.StateClosed {
			c.open.Add(-1)
		}
	}
	s.Start()
	t.Cleanup(s.Close)
	return s.URL
}

func TestKeptConnsAreBounded(t *testing.T) {
	pools := NewPools(&egress.Guard{AllowLoopback: true}, nil)
	defer pools.Close()
	pools.kept.maxGrowth = 3
	var servers countingServer
	c := pools.Open(decodeTarget(t, "http://127.0.0.1", ""), egress.Network{AllowHTTP: true}, 0, newCache(t.Context(), t))
	for i := range 10 {
		url := servers.start(t, respondOK)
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
		c.pool.streams.IdleConnTimeout = time.Hour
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
