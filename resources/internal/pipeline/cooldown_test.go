package pipeline

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// quotaServer counts the requests of a node, and refuses them for an hour while it is full.
type quotaServer struct {
	Reporter
	env             *kindenv.Env
	isRetry         bool
	isFull          atomic.Bool
	requests, waits atomic.Int64 // waits that have shown a reason
}

func newQuotaServer() *quotaServer {
	s := &quotaServer{env: kindenv.New(kindenv.Offline())}
	s.isFull.Store(true)
	return s
}

func (s *quotaServer) ShowTrying(_ string, reason error) {
	if reason != nil {
		s.waits.Add(1)
	}
}

// start lets a new resource of each account make one attempt, and returns how many requests have followed at once.
func (s *quotaServer) start(ctx context.Context, accounts ...int) int64 {
	before := s.requests.Load()
	for _, account := range accounts {
		c := &Connector{Env: s.env, Servers: &s.env.PollServers, Reporter: s, IsRetry: s.isRetry, Secrets: secrets.NewSet(fmt.Appendf(nil, `{"auth": {"token": "%d"}}`, account))}
		go func() {
			_, f := c.Admit(ctx, Attempt{Server: "host"})
			if f != nil {
				return
			}
			if s.requests.Add(1); s.isFull.Load() {
				f = &Failure{Status: http.StatusTooManyRequests, MinDelay: time.Hour}
			}
			c.RecordResponse("host", f)
			c.EndTurn(f)
		}()
		synctest.Wait()
	}
	return s.requests.Load() - before
}

func expectRequests(t *testing.T, occasion string, want, got int64) {
	t.Helper()
	if got != want {
		t.Errorf("%s: want %d requests, got %d", occasion, want, got)
	}
}

func TestRefusalPausesItsAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newQuotaServer(), t.Context()
		for account := 1; account <= 5; account++ {
			s.isFull.Store(true)
			expectRequests(t, "three resources of a refused account", 1, s.start(ctx, account, account, account))
			s.isFull.Store(false)
			expectRequests(t, "another account", 1, s.start(ctx, 0))
		}
		expectRequests(t, "drm retry, and then the same account", 2, s.startRetried(ctx, 1)+s.start(ctx, 1, 2))
		time.Sleep(time.Hour)
		s.isFull.Store(true)
		expectRequests(t, "accounts that are refused again, and then another", 5, s.start(ctx, 2, 3, 4, 5, 0))
	})
}

// A limit on the node's address gets few requests, and its pause ends with the first that is served, or with drm retry.
func TestRefusalsInARowPauseTheHost(t *testing.T) {
	for _, isRetried := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const accounts = 1000
			s := newQuotaServer()
			for account := range accounts {
				s.start(t.Context(), account)
			}
			expectRequests(t, "at first", 3, s.requests.Load())
			time.Sleep(10 * time.Minute)
			if requests, waits := s.requests.Load(), s.waits.Load(); requests > 35 || waits < accounts-requests {
				t.Errorf("want at most 35 requests in ten minutes and a reason for each wait, got %d and %d", requests, waits)
			}
			if s.isFull.Store(false); isRetried {
				s.requests.Add(-1)
				s.startRetried(t.Context(), 0)
			} else {
				time.Sleep(30 * time.Second)
			}
			expectRequests(t, "after the pause", accounts, s.requests.Load())
		})
	}
}

// startRetried is start for a run that an operator's retry has caused.
func (s *quotaServer) startRetried(ctx context.Context, account int) int64 {
	s.isRetry = true
	defer func() { s.isRetry = false }()
	return s.start(ctx, account)
}
