package tokens

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
)

// issuer rotates refresh tokens, and expires them after refreshLifetime.
type issuer struct {
	grant           Grant // has the lifetimes that the issuer states
	refreshLifetime time.Duration

	mu               sync.Mutex
	err              error // replaces the response
	requests, issued int
	issuedAt         time.Time
}

func (i *issuer) prepareLogin() (Login, error) {
	return Login{Secret: "s", RefreshToken: "refresh-0", Request: func(_ context.Context, sent string) (Grant, error) {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.requests++
		switch {
		case i.err != nil:
			return Grant{}, i.err
		case sent != fmt.Sprint("refresh-", i.issued), i.issued > 0 && time.Since(i.issuedAt) >= i.refreshLifetime:
			return Grant{}, ErrRefused
		}
		i.issued, i.issuedAt = i.issued+1, time.Now()
		grant := i.grant
		grant.AccessToken, grant.RefreshToken = fmt.Sprint("access-", i.issued), fmt.Sprint("refresh-", i.issued)
		return grant, nil
	}}, nil
}

// startRun returns a cache that keeps the issuer's login fresh, and the login.
func (i *issuer) startRun(t *testing.T) (*Cache, Login) {
	c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
	t.Cleanup(c.Close)
	c.KeepFresh(i, i.prepareLogin)
	l, _ := i.prepareLogin()
	if _, err := c.Obtain(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	return c, l
}

// answerFor makes the issuer answer with err for the duration d. It returns the number of requests in that time.
func (i *issuer) answerFor(d time.Duration, err error) int {
	i.mu.Lock()
	i.err, i.requests = err, 0
	i.mu.Unlock()
	time.Sleep(d)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.err = nil
	return i.requests
}

func TestRefreshTokenDoesNotExpireUnused(t *testing.T) {
	for name, tc := range map[string]struct {
		grant       Grant
		lifetime    time.Duration
		least, most int
	}{
		"not stated":       {Grant{Lifetime: time.Hour}, time.Hour, 24, 31},
		"stated and short": {Grant{Lifetime: time.Hour, RefreshLifetime: 30 * time.Minute}, 30 * time.Minute, 96, 120},
		"stated and long":  {Grant{Lifetime: time.Minute, RefreshLifetime: 10 * time.Hour}, 10 * time.Hour, 4, 6},
	} {
		synctest.Test(t, func(t *testing.T) {
			i := &issuer{grant: tc.grant, refreshLifetime: tc.lifetime}
			c, l := i.startRun(t)
			requests := i.answerFor(24*time.Hour, nil)
			c.Invalidate(t.Context(), c.Lookup(l.Secret))
			if _, err := c.Obtain(t.Context(), l); err != nil || requests < tc.least || requests > tc.most {
				t.Errorf("%s: %d refreshes in a day, then %v; want %d to %d, then a token", name, requests, err, tc.least, tc.most)
			}
			if c.Close(); i.answerFor(24*time.Hour, nil) > 0 {
				t.Errorf("%s: got a refresh after Close", name)
			}
		})
	}
}

func TestOnlyRefreshTokensAreKeptFresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		defer c.Close()
		c.KeepFresh(t, func() (Login, error) {
			return Login{Request: func(context.Context, string) (Grant, error) {
				t.Error("a login with a password ran in the background")
				return Grant{}, ErrRefused
			}}, nil
		})
		time.Sleep(24 * time.Hour)
	})
}

func TestFailedBackgroundRefreshKeepsTheAccessToken(t *testing.T) {
	for _, failure := range []error{errors.New("503"), ErrMisconfigured} {
		synctest.Test(t, func(t *testing.T) {
			i := &issuer{grant: Grant{Lifetime: 2 * time.Hour, RefreshLifetime: time.Hour}, refreshLifetime: time.Hour}
			c, l := i.startRun(t)
			requests := i.answerFor(50*time.Minute, failure)
			if got := c.Lookup(l.Secret); got != "access-1" || requests < 8 || requests > 20 {
				t.Errorf("%v: token %q after %d requests; want access-1 after 8 to 20", failure, got, requests)
			}
			if i.answerFor(maxRefusalDelay+time.Second, nil); c.Lookup(l.Secret) != "access-2" {
				t.Errorf("%v: the refresh was not retried", failure)
			}
		})
	}
}

func TestRefusedBackgroundRefreshIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := &issuer{grant: Grant{Lifetime: 2 * time.Hour, RefreshLifetime: time.Hour}}
		c, l := i.startRun(t)
		i.answerFor(time.Hour, nil)
		if token, err := c.Obtain(t.Context(), l); !errors.Is(err, ErrRefused) {
			t.Errorf("got %q, %v; want the refusal", token, err)
		}
	})
}

func TestCloseWaitsForABackgroundRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run, stop := context.WithCancel(t.Context())
		defer stop()
		c := NewCache(run, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		c.KeepFresh(t, func() (Login, error) {
			return Login{Secret: "s", RefreshToken: "R0", Request: func(ctx context.Context, _ string) (Grant, error) {
				httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
				stop()
				time.Sleep(stopTimeout / 2)
				return Grant{AccessToken: "a", RefreshToken: "R1", Lifetime: time.Hour}, ctx.Err()
			}}, nil
		})
		<-run.Done()
		if c.Close(); c.Lookup("s") != "a" {
			t.Error("Close returned before the refresh had ended")
		}
	})
}

// checkRun starts a run that calls no Obtain, makes its first check, and returns the time of its next refresh.
func (a *account) checkRun() time.Time {
	c := a.startRun()
	c.busy <- struct{}{}
	defer c.unlock()
	if r := c.refreshIfDue(func() (Login, error) { return a.makeLogin("one"), nil }); r.failures != nil {
		a.Fatal(r.failures.err)
	}
	return c.findResult("one").refreshAt
}

func TestNextHolderContinuesTheSchedule(t *testing.T) {
	a := newAccount(t)
	first := a.checkRun()
	if next := a.checkRun(); !next.Equal(first) || a.issued != 1 {
		t.Errorf("the next holder refreshes at %s, after %d refreshes; want %s, after 1", next, a.issued, first)
	}
	replaceSchedule := func(member string) {
		statetest.Put(t, a.store, state.TokensRoot+a.key.String(), regexp.MustCompile(`,"refresh_at":"[^"]*"`).ReplaceAllString(a.readRecord(), member))
	}
	replaceSchedule(`,"refresh_at":"2020-01-01T00:00:00Z"`)
	if a.checkRun(); a.issued != 2 {
		t.Errorf("%d refreshes after one was overdue, want 2", a.issued)
	}
	replaceSchedule("") // the form that older releases write
	if next := a.checkRun(); next.IsZero() || a.issued != 2 {
		t.Errorf("without refresh_at, the next refresh is at %s, after %d; want a time, after 2", next, a.issued)
	}
}

func TestNextHolderKnowsTheEndOfAToken(t *testing.T) {
	a := newAccount(t)
	l := Login{Secret: "one", Request: func(context.Context, string) (Grant, error) {
		return Grant{AccessToken: "access-1", Lifetime: time.Hour, AccessLifetime: 2 * time.Hour}, nil
	}}
	findEnd := func() time.Time {
		c := a.startRun()
		token, err := c.Obtain(t.Context(), l)
		if err != nil {
			t.Fatal(err)
		}
		return c.FindEnd(token)
	}
	if first, next := findEnd(), findEnd(); time.Until(first) < time.Hour || !next.Equal(first) {
		t.Errorf("got the ends %s and %s, want one in two hours", first, next)
	}
	older := regexp.MustCompile(`,"ends":"[^"]*"`).ReplaceAllString(a.readRecord(), "") // the form that older releases write
	statetest.Put(t, a.store, state.TokensRoot+a.key.String(), older)
	if got := findEnd(); !got.IsZero() {
		t.Errorf("without ends, got %s; want the stored token without an end", got)
	}
}

func TestNoBackgroundRefreshDuringADrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, leave := context.WithCancel(t.Context())
		i := &issuer{grant: Grant{Lifetime: time.Hour}}
		c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context(), Hooks: &stall.Hooks{Leaving: node.Done()}})
		defer c.Close()
		c.KeepFresh(i, i.prepareLogin)
		before := i.answerFor(2*time.Minute, nil)
		leave()
		if after := i.answerFor(2*time.Hour, nil); before != 1 || after != 0 {
			t.Errorf("%d refreshes before the drain and %d during it, want 1 and 0", before, after)
		}
	})
}

func TestFirstCheckIsNeitherEarlyNorLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const others = 1_000_000
		openSchedules.Add(others)
		defer openSchedules.Add(-others)
		for _, overdue := range []bool{false, true} {
			i := &issuer{grant: Grant{Lifetime: time.Hour}}
			c := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
			c.KeepFresh(i, i.prepareLogin)
			if overdue { // as Obtain does with the token of a former holder
				c.setResult("s", result{token: "a", expires: time.Now().Add(time.Hour), refreshAt: time.Now().Add(-time.Hour)})
			}
			early := i.answerFor(minAheadDelay-time.Millisecond, nil)
			if due := i.answerFor(time.Minute+time.Second, nil); early != 0 || due != 1 {
				t.Errorf("overdue %v: %d refreshes at the start and %d in the next minute, want 0 and 1", overdue, early, due)
			}
			c.Close()
		}
	})
}
