package tokens

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/fence"
)

// sharing is what Registry.Token must know about an access token, and only the response of its login can tell. It is
// stored with the token, and never changed.
type sharing struct {
	Expiry          time.Time `json:"expiry,omitzero"` // as the server or the spec states it, without a margin
	HasRefreshToken bool      `json:"has_refresh_token,omitzero"`
}

// Registry gives clients of the API the access tokens of a node's runs. The zero Registry is empty. It may be used
// concurrently.
type Registry struct {
	mu   sync.Mutex
	runs map[cluster.Key]*Cache
}

// sharedLogin is the login of a run's own account.
type sharedLogin struct {
	prepare func() (Login, error)
	fetch   *fetch // the one in flight, or else the last if that has failed; guarded by Cache.mu
}

// fetch is one call of Cache.Obtain, for all clients that wait meanwhile.
type fetch struct {
	cancel  func()
	done    chan struct{}
	result  result    // set before done is closed
	retryAt time.Time // when the next may begin; zero while in flight; guarded by Cache.mu
}

// Add registers the run of c until c.Close. prepare is as for KeepFresh, or nil if the resource has no login of its own.
func (r *Registry) Add(c *Cache, prepare func() (Login, error)) {
	if c.registry = r; prepare != nil {
		c.shared = &sharedLogin{prepare: prepare}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.runs == nil {
		r.runs = map[cluster.Key]*Cache{}
	}
	r.runs[c.record.key] = c
}

// Token returns the access token of a resource's own login, and logs in first if the token is due for replacement. ctx
// limits only the wait: the login belongs to the run. The error shows no secret, and is control.ErrNotHeld,
// control.ErrNoLogin, control.ErrRefreshToken, that of ctx, or why the login has failed.
func (r *Registry) Token(ctx context.Context, key cluster.Key) (control.Token, error) {
	r.mu.Lock()
	c := r.runs[key]
	r.mu.Unlock()
	switch {
	case c == nil || fence.Cause(c.held) != nil:
		return control.Token{}, control.ErrNotHeld
	case c.shared == nil:
		return control.Token{}, control.ErrNoLogin
	}
	found := c.awaitShared(ctx)
	switch {
	case found.err != nil && fence.Cause(c.run) != nil:
		return control.Token{}, control.ErrNotHeld
	case found.err != nil:
		return control.Token{}, c.Secrets.HideError(found.err)
	case found.sharing == nil || found.sharing.HasRefreshToken:
		return control.Token{}, control.ErrRefreshToken
	}
	c.Secrets.Add(c.shared, found.token)
	return control.Token{Value: found.token, Expiry: found.sharing.Expiry.Truncate(time.Second)}, nil
}

// awaitShared returns the result of the shared login. A stopping run still returns a token that it has, because the
// sink may need that for the last messages.
func (c *Cache) awaitShared(ctx context.Context) result {
	l, err := c.shared.prepare()
	if err != nil {
		return result{err: err}
	}
	if r := c.findResult(l.Secret); r.isUsable() && r.sharing != nil {
		return r
	}
	f := c.joinFetch(l)
	if f == nil {
		return result{err: control.ErrNotHeld}
	}
	select {
	case <-f.done:
		return f.result
	case <-ctx.Done():
		return result{err: ctx.Err()}
	}
}

// joinFetch returns the fetch that is in flight or has just failed, or else starts one. It returns nil after Close.
//
// Obtain leaves the pause after a temporary failure to its caller, and clients may make none. So a failed fetch answers
// all of them for minRefusalDelay.
func (c *Cache) joinFetch(l Login) *fetch {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	if f := c.shared.fetch; f != nil && (f.retryAt.IsZero() || time.Now().Before(f.retryAt)) {
		return f
	}
	ctx := limit.WithTimeout(c.run, refreshTimeout, errors.New("the token endpoint has not answered"))
	f := &fetch{cancel: ctx.Cancel, done: make(chan struct{})}
	c.shared.fetch = f
	go func() {
		defer close(f.done)
		defer ctx.Cancel()
		f.result = c.obtainShared(ctx, l)
		c.mu.Lock()
		defer c.mu.Unlock()
		f.retryAt = time.Now().Add(minRefusalDelay)
		if f.result.err == nil {
			c.shared.fetch = nil
		} else if c.closed {
			f.result.err = control.ErrNotHeld
		}
	}()
	return f
}

// stopSharing removes the run from its Registry, and waits for its fetch, which it cancels unless a refresh has been
// sent. Call it after stopSchedule.
func (c *Cache) stopSharing() {
	if r := c.registry; r != nil {
		r.mu.Lock()
		if r.runs[c.record.key] == c {
			delete(r.runs, c.record.key)
		}
		r.mu.Unlock()
	}
	if c.shared == nil {
		return
	}
	c.mu.Lock()
	f := c.shared.fetch
	c.mu.Unlock()
	if f != nil {
		f.cancel()
		<-f.done
	}
}
