package state

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/lease"
)

// slowStore is the in-memory store with a latency for each write. It has no keys outside its Commit.
type slowStore struct {
	Store
	client  *clustertest.Client
	latency time.Duration

	mu       sync.Mutex
	commits  int
	inFlight int
}

func (s *slowStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	s.mu.Lock()
	s.commits++
	s.inFlight++
	s.mu.Unlock()
	time.Sleep(s.latency)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
	return s.client.Commit(ctx, ops)
}

func (*slowStore) Read(context.Context, ...string) ([]cluster.Record, error) {
	return []cluster.Record{{Deleted: true}}, nil
}

func (*slowStore) FollowRange(ctx context.Context, _ lease.Range, _ chan<- cluster.Batch) error {
	<-ctx.Done()
	return ctx.Err()
}

// startSlowBatcher runs a Batcher on a slowStore, and returns a function that opens the RunState of a new resource.
func startSlowBatcher(t *testing.T, latency time.Duration) (*slowStore, func(id string) *RunState) {
	memory := clustertest.NewMemory(1)
	s := &slowStore{client: memory.Client("a"), latency: latency}
	b := New(s, Options{})
	go func() { _ = b.Run(t.Context()) }()
	return s, func(id string) *RunState {
		key := cluster.Key{Kind: "websocket", ID: id}
		return b.Open(cluster.Claim{Key: key, Epoch: memory.Put(cluster.ClaimPath(key), "{}")})
	}
}

// Behind a backlog of 20 s, a probe and a token record wait only for the requests in flight.
func TestTokensGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, openRunState := startSlowBatcher(t, time.Second)
		var backlog sync.WaitGroup
		for i := range 20 * maxInFlight * maxOps {
			backlog.Go(func() { _ = openRunState(fmt.Sprint(i)).Write(t.Context(), put("cursor", "1")) })
		}
		synctest.Wait()
		runState, began := openRunState("account"), time.Now()
		if err := errors.Join(runState.ProbeTokens(t.Context()), runState.SaveTokens(t.Context(), []byte("[]"), true)); err != nil || time.Since(began) > 4*time.Second {
			t.Errorf("want the token stored within 4 s, got %v after %s", err, time.Since(began))
		}
		backlog.Wait()
	})
}

// Probes share requests, and so do lazy writes that come one by one. None of them waits for long.
func TestWritesShareRequests(t *testing.T) {
	for name, write := range map[string]func(context.Context, *RunState) error{
		"probe": func(ctx context.Context, rs *RunState) error { return rs.ProbeTokens(ctx) },
		"lazy":  func(ctx context.Context, rs *RunState) error { return rs.WriteLazily(ctx, put("cursor", "1")) },
	} {
		synctest.Test(t, func(t *testing.T) {
			const writes = 200
			s, openRunState := startSlowBatcher(t, time.Millisecond)
			var all sync.WaitGroup
			for i := range writes {
				all.Go(func() {
					began := time.Now()
					if err := write(t.Context(), openRunState(fmt.Sprint(i))); err != nil || time.Since(began) > shareInterval+2*s.latency {
						t.Errorf("%s: want success within %s, got %v after %s", name, shareInterval, err, time.Since(began))
					}
				})
				if name == "lazy" {
					time.Sleep(5 * time.Millisecond)
				}
			}
			if all.Wait(); s.commits > writes/8 {
				t.Errorf("%s: want at most %d requests for %d writes, got %d", name, writes/8, writes, s.commits)
			}
		})
	}
}

// A slow store gets one request at a time, and all tokens are stored nevertheless.
func TestASlowStoreGetsOneRequestAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, openRunState := startSlowBatcher(t, time.Second)
		var logins sync.WaitGroup
		defer logins.Wait()
		for i := range 50 * maxOps {
			logins.Go(func() {
				runState := openRunState(fmt.Sprint(i))
				if err := errors.Join(runState.ProbeTokens(t.Context()), runState.SaveTokens(t.Context(), []byte("[]"), true)); err != nil {
					t.Errorf("want the token stored, got %v", err)
				}
			})
		}
		time.Sleep(10*time.Second + time.Millisecond)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.inFlight != 1 {
			t.Errorf("want one request in flight, got %d", s.inFlight)
		}
	})
}

// A cursor shares the next request with the probes, although they could fill it.
func TestProbesLeaveRoomForOtherWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, openRunState := startSlowBatcher(t, time.Second)
		var others sync.WaitGroup
		defer others.Wait()
		for i := range maxInFlight {
			others.Go(func() { _ = openRunState(fmt.Sprint("feed-", i)).Write(t.Context(), put("cursor", "1")) })
			time.Sleep(2 * batchDelay)
		}
		for i := range maxOps {
			others.Go(func() { _ = openRunState(fmt.Sprint(i)).ProbeTokens(t.Context()) })
		}
		synctest.Wait()
		began := time.Now()
		if err := openRunState("feed").Write(t.Context(), put("cursor", "1")); err != nil || time.Since(began) > 2*s.latency {
			t.Errorf("want the cursor stored within %s, got %v after %s", 2*s.latency, err, time.Since(began))
		}
	})
}
