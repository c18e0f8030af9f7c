package tokens

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
)

// account is a resource and its issuer, which accepts each refresh token once.
type account struct {
	*testing.T
	etcd    *etcdtest.Server
	store   *lease.Store
	batcher *state.Batcher
	key     cluster.Key
	issued  int
	onIssue func()
}

func newAccount(t *testing.T) *account {
	t.Helper()
	t.Parallel()
	etcd := etcdtest.Start(t)
	store, batcher := statetest.Open(t, lease.Config{Endpoints: etcd.Endpoints()})
	return &account{T: t, etcd: etcd, store: store, batcher: batcher, key: cluster.Key{Kind: "websocket", ID: "a"}}
}

// startRun claims the resource under a new epoch.
func (a *account) startRun() *Cache {
	return NewCache(a.Context(), a.batcher, cluster.Claim{Key: a.key, Held: a.Context(), Epoch: statetest.Put(a, a.store, cluster.ClaimPath(a.key), "{}")})
}

func (a *account) makeLogin(secret string) Login {
	return Login{Secret: secret, RefreshToken: "refresh-0", Request: func(_ context.Context, sent string) (Grant, error) {
		if sent != fmt.Sprint("refresh-", a.issued) {
			return Grant{}, fmt.Errorf("%s is spent", sent)
		}
		a.issued++
		if hook := a.onIssue; hook != nil {
			a.onIssue = nil
			hook()
		}
		return Grant{AccessToken: fmt.Sprint("access-", a.issued), RefreshToken: fmt.Sprint("refresh-", a.issued), Lifetime: time.Hour}, nil
	}}
}

func (a *account) wantToken(c *Cache, secret, want string) {
	a.Helper()
	if got, err := c.Obtain(a.Context(), a.makeLogin(secret)); got != want || (err == nil) != (want != "") {
		a.Errorf("got token %q, %v; want %q", got, err, want)
	}
}

func (a *account) readRecord() string {
	found, err := a.store.Read(a.Context(), state.TokensRoot+a.key.String())
	if err != nil {
		a.Fatal(err)
	}
	return string(found[0].Value)
}

func (a *account) awaitKey(path string) {
	wait.Until(a, path+" exists", func() bool {
		found, err := a.store.Read(a.Context(), path)
		if err != nil {
			a.Fatal(err)
		}
		return !found[0].Deleted
	})
}

// flushOutbox returns when the batcher has sent all its background writes, which it sends in order.
func (a *account) flushOutbox() {
	a.batcher.Open(cluster.Claim{Key: a.key, Epoch: int64(a.issued)}).AskNextHolder([]byte("{}"))
	a.awaitKey(cluster.AskPath(a.key, fmt.Sprint("epoch-", a.issued)))
}

func TestTokensSurviveRuns(t *testing.T) {
	a := newAccount(t)
	c := a.startRun()
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() { a.wantToken(c, "one", "access-1") })
	}
	callers.Wait()
	c = a.startRun()
	a.wantToken(c, "one", "access-1")
	c.Invalidate(t.Context(), "access-1")
	a.wantToken(a.startRun(), "one", "access-2")
	c = a.startRun()
	a.wantToken(c, "edited", "access-3")

	stored := a.readRecord()
	for _, plain := range []string{"access-3", "refresh-3", base64.StdEncoding.EncodeToString([]byte("refresh-3"))} {
		if strings.Contains(stored, plain) {
			t.Errorf("the record shows %s: %s", plain, stored)
		}
	}
	a.key.ID = "other"
	statetest.Put(t, a.store, state.TokensRoot+a.key.String(), stored)
	a.wantToken(a.startRun(), "edited", "")
}

func TestRotationSurvivesLostClaim(t *testing.T) {
	a := newAccount(t)
	var next *Cache
	a.onIssue = func() { next = a.startRun() }
	old := a.startRun()
	a.wantToken(old, "one", "")
	a.wantToken(old, "one", "") // neither used nor rotated again
	a.flushOutbox()
	a.wantToken(next, "two", "access-2")

	var successors string
	a.onIssue = func() {
		_, _ = a.startRun().Obtain(t.Context(), Login{Secret: "other", Request: func(context.Context, string) (Grant, error) {
			return Grant{AccessToken: "other", Lifetime: time.Hour}, nil
		}})
		successors = a.readRecord()
	}
	a.wantToken(next, "three", "")
	if a.flushOutbox(); a.readRecord() != successors {
		t.Error("a former holder overwrote its successor's record")
	}
}

func TestRotationSurvivesFailedWrite(t *testing.T) {
	a := newAccount(t)
	c := a.startRun()
	a.onIssue = func() {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		c.held = ended
	}
	a.wantToken(c, "one", "")
	c.held = t.Context()
	a.flushOutbox()
	a.wantToken(c, "one", "access-1")
	a.wantToken(a.startRun(), "two", "access-2")
}

func TestRequestsPerHour(t *testing.T) {
	for name, tc := range map[string]struct {
		grant       Grant
		err         error
		least, most int
	}{
		"expiry":       {Grant{AccessToken: "a", Lifetime: 10 * time.Minute}, nil, 7, 7},
		"short life":   {Grant{AccessToken: "a", Lifetime: 10 * time.Second}, nil, 400, 400},
		"revoked":      {Grant{}, ErrRefused, 12, 32},
		"wrong client": {Grant{}, ErrMisconfigured, 12, 32},
		"retry-after":  {Grant{RetryAfter: time.Minute}, errors.New("429"), 60, 60},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, requests := NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()}), 0
			l := Login{Request: func(context.Context, string) (Grant, error) { requests++; return tc.grant, tc.err }}
			for range 3600 {
				if _, err := c.Obtain(t.Context(), l); !errors.Is(err, tc.err) {
					t.Fatalf("%s: %v", name, err)
				}
				time.Sleep(time.Second)
			}
			if requests < tc.least || requests > tc.most {
				t.Errorf("%s: %d requests, want %d to %d", name, requests, tc.least, tc.most)
			}
		})
	}
}

func TestAccessTokensDoNotDisplaceRefreshTokens(t *testing.T) {
	var r record
	r.put(refreshToken, "configured", "rotated", entry{})
	for i := range 2 * maxEntries {
		r.put(accessToken, fmt.Sprint(i), "a", entry{Expires: time.Now().Add(time.Hour)})
	}
	if got, _ := r.get(refreshToken, "configured"); got != "rotated" || len(r.entries) != maxEntries+1 {
		t.Errorf("got %q among %d entries", got, len(r.entries))
	}
}

// Once a refresh has a connection, its response may hold the only valid refresh token, so a stop doesn't cancel it.
func TestStopDoesNotCancelAConnectedRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run, stop := context.WithCancel(t.Context())
		defer stop()
		request := func(ctx context.Context, _ string) (Grant, error) {
			httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
			stop()
			synctest.Wait()
			return Grant{AccessToken: "a", RefreshToken: "R1"}, ctx.Err()
		}
		cache := NewCache(run, statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context()})
		if token, err := cache.Obtain(run, Login{Secret: "s", RefreshToken: "R0", Request: request}); token != "a" || err != nil {
			t.Errorf("the refresh was cut off: token %q, %v", token, err)
		}
	})
}
