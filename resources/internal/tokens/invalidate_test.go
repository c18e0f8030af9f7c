package tokens

import (
	"context"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/testing/statetest"
)

// The issuer accepts each refresh token once, so each new access token shows that the chain has survived.
func TestRetryDropsOnlyAccessTokens(t *testing.T) {
	a := newAccount(t)
	a.wantToken(a.startRun(), "one", "access-1")
	epoch := statetest.Put(t, a.store, cluster.ClaimPath(a.key), "{}")
	a.wantToken(NewCache(t.Context(), a.batcher, cluster.Claim{Key: a.key, Epoch: epoch, Held: t.Context(), Hooks: &stall.Hooks{Retried: true}}), "one", "access-2")
	moved := a.startRun()
	a.wantToken(moved, "one", "access-2")

	moved.InvalidateAll()
	failing := Login{Secret: "one", Request: func(context.Context, string) (Grant, error) { return Grant{}, ErrRefused }}
	if token, err := moved.Obtain(t.Context(), failing); err == nil || strings.Contains(a.readRecord(), `"access"`) {
		t.Errorf("got %q, and the record %s; want no access token in either", token, a.readRecord())
	}
	moved.InvalidateAll() // ends the backoff
	a.wantToken(moved, "one", "access-3")
}
