package tokens

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// newRegistry returns a Registry with one run.
func newRegistry(c *Cache, l Login) *Registry {
	r := &Registry{}
	r.Add(c, func() (Login, error) { return l, nil })
	return r
}

func TestClientsShareOneRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests int
		var failure error
		c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		defer c.Close()
		r := newRegistry(c, Login{RefreshToken: "refresh", Request: func(context.Context, string) (Grant, error) {
			time.Sleep(time.Second)
			requests++
			return Grant{AccessToken: fmt.Sprint("access-", requests), Lifetime: time.Hour, AccessLifetime: time.Hour}, failure
		}})
		ask := func(when, want string, wantRequests int) {
			t.Helper()
			var clients sync.WaitGroup
			for range 50 {
				clients.Go(func() {
					token, err := r.Token(t.Context(), cluster.Key{})
					if got := fmt.Sprint(token.Value, " ", time.Until(token.Expiry), " ", err); !strings.Contains(got, want) {
						t.Errorf("%s: got %q, want %q", when, got, want)
					}
				})
			}
			clients.Wait()
			if requests != wantRequests {
				t.Errorf("%s: got %d requests, want %d", when, requests, wantRequests)
			}
		}
		ask("at first", "access-1 1h0m0s", 1)
		time.Sleep(time.Hour - expiryMargin - time.Second)
		ask("before the margin", "access-1 31s", 1)
		time.Sleep(time.Second)
		ask("within the margin", "access-2 1h0m0s", 2)

		time.Sleep(time.Hour)
		failure = errors.New("503 for access-2")
		ask("in an outage", "503 for xxxxx", 3)
		time.Sleep(minRefusalDelay - time.Millisecond)
		ask("soon after", "503 for xxxxx", 3)
		failure = nil
		time.Sleep(time.Millisecond)
		ask("after the pause", "access-4", 4)
	})
}

// The client hangs up before the refresh has a connection, and the run is closed before it has an answer.
func TestRefreshOutlivesItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		r := newRegistry(c, Login{RefreshToken: "first", Request: func(ctx context.Context, _ string) (Grant, error) {
			time.Sleep(2 * time.Second)
			httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
			if err := fence.Wait(ctx, 2*time.Second); err != nil {
				return Grant{}, err
			}
			return Grant{AccessToken: "access", RefreshToken: "second", Lifetime: time.Hour}, nil
		}})
		client, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := r.Token(client, cluster.Key{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the client's timeout", err)
		}
		time.Sleep(2 * time.Second)
		c.Close()
		if got, _ := c.record.get(refreshToken, "first"); got != "second" {
			t.Errorf("the record has the refresh token %q, want the rotated one", got)
		}
		if _, err := r.Token(t.Context(), cluster.Key{}); !errors.Is(err, control.ErrNotHeld) || len(r.runs) > 0 {
			t.Errorf("after Close: got %v and %d runs, want ErrNotHeld and none", err, len(r.runs))
		}
	})
}

// A stopping run still gives out its token, but spends no refresh token. One that has lost its claim gives out nothing.
func TestTokenOfAStoppingRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		held, release := context.WithCancel(t.Context())
		run, stop := context.WithCancel(held)
		var registries [2]*Registry
		for i := range registries {
			c := NewCache(run, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: held})
			defer c.Close()
			registries[i] = newRegistry(c, Login{RefreshToken: "refresh", Request: func(context.Context, string) (Grant, error) {
				return Grant{AccessToken: "access", Lifetime: time.Hour}, nil
			}})
		}
		want := func(when string, i int, want error) {
			if _, err := registries[i].Token(t.Context(), cluster.Key{}); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", when, err, want)
			}
		}
		want("running", 0, nil)
		stop()
		want("stopping with a token", 0, nil)
		want("stopping without one", 1, control.ErrNotHeld)
		release()
		want("without the claim", 0, control.ErrNotHeld)
	})
}

// The next holder knows a stored token's expiry, and whether it contains a refresh token. It replaces one of release 0.7.
func TestNextHolderSharesTheStoredToken(t *testing.T) {
	a := newAccount(t)
	ask := func(secret string) (control.Token, error) {
		c, l := a.startRun(), a.makeLogin(secret)
		defer c.Close()
		issue := l.Request
		l.Request = func(ctx context.Context, current string) (Grant, error) {
			grant, err := issue(ctx, current)
			grant.AccessLifetime, grant.HasRefreshToken = time.Hour, secret == "same"
			return grant, err
		}
		return newRegistry(c, l).Token(t.Context(), a.key)
	}
	old := a.startRun()
	if err := old.record.synchronize(t.Context()); err != nil {
		t.Fatal(err)
	}
	old.record.put(accessToken, "one", "of 0.7", entry{Expires: time.Now().Add(time.Hour)})
	if err := old.record.save(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	first, _ := ask("one")
	if next, err := ask("one"); next != first || next.Value != "access-1" || next.Expiry.IsZero() {
		t.Errorf("got %v and then %v, %v; want access-1 with one expiry", first, next, err)
	}
	for range 2 {
		if token, err := ask("same"); !errors.Is(err, control.ErrRefreshToken) || a.issued != 2 {
			t.Errorf("got %v, %v after %d refreshes; want ErrRefreshToken after 2", token, err, a.issued)
		}
	}
}
