// Package tokens caches the access and refresh tokens of one resource, and stores them for its next holder.
//
//	auth of the handshake ─┐                 ┌─▶ token endpoint, one request at a time
//	auth of url_from ──────┼─▶ Cache.Obtain ─┤
//	auth of the sink ──────┘                 └─▶ tokens/<kind>/<id>, encrypted
//
// The package guarantees:
//
//   - Logins with the same configured refresh token share one chain of rotated tokens.
//   - Logins take turns at their token endpoint, and the caller's limit.Timeout doesn't count that wait. The caller
//     has no place at its own server meanwhile.
//   - A refresh token is sent only in its turn, if the store has just shown that it would accept the successor
//     promptly, and never after the run was told to stop.
//   - A refresh that was sent outlives its caller's timeout and the stop of the run, but not the claim.
//   - Until a rotated refresh token is stored, its access token is not used and no other token is requested.
//   - A login that was passed to KeepFresh is refreshed before its refresh token expires unused (ahead.go).
//   - Such a login is repeated within seconds if its answer was lost or its account refused, and is never given up
//     (failure.go).
//   - An operator's retry drops the access tokens, and no refresh token (invalidate.go).
//   - A client of the API gets only the access token of the resource's own login, and none that contains a refresh
//     token. All clients share one login, which none of them can cancel (share.go).
package tokens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/specs/secrets"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/resources/internal/fence"
	"github.com/drm-cluster/drm/resources/internal/relink"
)

const (
	// expiryMargin is how long before its expiry a token is replaced, but at most a tenth of its lifetime.
	expiryMargin = 30 * time.Second
	// refreshTimeout limits a refresh request, and stopTimeout its remainder after the run was told to stop.
	refreshTimeout, stopTimeout = time.Minute, 10 * time.Second
	// turnTimeout is the timeout by which the window of a token endpoint judges a login.
	turnTimeout = 15 * time.Second
	// storeTimeout limits one write to the store with its retries, which an overloaded node must not take for a
	// failure. storeRetryDelay separates the attempts of Close.
	storeTimeout, storeRetryDelay = 30 * time.Second, 250 * time.Millisecond
	// closeTimeout limits the attempts of Close. By default, a stop counts as stuck after 5 s.
	closeTimeout = 3 * time.Second
)

// Login describes how to get an access token.
type Login struct {
	// Secret is a digest of the login's settings and secrets. It identifies the access token and derives its key.
	Secret string
	// RefreshToken is the configured refresh token, if any. It identifies the chain and derives its key.
	RefreshToken string
	// Local keeps the access token out of the store.
	Local bool
	// Servers has the window of Server, the token endpoint. If it is nil, the login takes no turn.
	Servers *limit.Servers
	Server  string
	// Request calls the token endpoint with the chain's current refresh token.
	Request func(ctx context.Context, refreshToken string) (Grant, error)
}

// Grant is a token endpoint's response. RefreshToken, RetryAfter and Status also count when they come with an error.
type Grant struct {
	AccessToken, RefreshToken string
	Lifetime, RetryAfter      time.Duration // Lifetime is how long the access token is used, and may be a default
	// The lifetimes of the two tokens, if the server or the spec states them; otherwise 0.
	AccessLifetime, RefreshLifetime time.Duration
	Status                          int  // of the response to a refresh; 0 if none has arrived
	HasRefreshToken                 bool // AccessToken is or contains a refresh token
}

// result is the outcome of a login, which is reused until it expires.
type result struct {
	token     string // the previous token if err is set
	err       error
	expires   time.Time
	ends      time.Time // see Access.End
	refreshAt time.Time // when a background refresh is due; zero for never
	failures  *failures // nil after a success; never changed
	sharing   *sharing  // nil after a failure, and for a token that release 0.7 has stored
}

// listFailures returns a copy of r.failures, which is zero after a success.
func (r result) listFailures() failures {
	if r.failures == nil {
		return failures{}
	}
	return *r.failures
}

// loginResult is the result for a Login.Secret.
type loginResult struct {
	secret string
	result
}

// isUsable reports whether r has a token that has not expired.
func (r result) isUsable() bool { return r.err == nil && time.Now().Before(r.expires) }

// Cache holds the tokens of one run. It may be used concurrently.
type Cache struct {
	// OnCheck, if set before KeepFresh, is called after each background check. failure is the error of a failed refresh,
	// or nil once the logins succeed again. refusal is a confirmed Rejection of a refresh of the resource's own account.
	// OnCheck is not called after Close has returned.
	OnCheck func(failure, refusal error)
	// Rules are those of the run's spec. They are set before the first login.
	Rules relink.Rules
	// Secrets are those of the run. The users of the Cache add the tokens that they send.
	Secrets *secrets.Set

	run, held context.Context
	hooks     *stall.Hooks
	registry  *Registry    // nil before Registry.Add
	shared    *sharedLogin // nil unless Registry.Add has got a login

	busy   chan struct{} // a lock for record and for token requests
	record record

	mu      sync.Mutex
	results []loginResult // usually one, for which a map would take a kilobyte
	ahead   *schedule     // nil before KeepFresh and after Close
	closed  bool

	history limit.AttemptHistory // of the logins
}

// NewCache returns the Cache of the run with the context ctx. It reads nothing yet. Call Close before the run returns.
func NewCache(ctx context.Context, batcher *state.Batcher, c cluster.Claim) *Cache {
	cache := &Cache{
		Secrets: secrets.NewSet(c.Spec), run: ctx, held: c.Held, hooks: c.Hooks, busy: make(chan struct{}, 1), record: record{batcher: batcher, key: c.Key, epoch: c.Epoch},
	}
	if c.Hooks.IsRetry() {
		cache.InvalidateAll()
	}
	return cache
}

// Close ends the background refreshes, and waits for a refresh in flight. If a rotated refresh token is not stored,
// Close retries the write for up to closeTimeout, so that the claim is not released to a holder who would send the
// spent token. It may be called twice.
func (c *Cache) Close() {
	c.stopSchedule()
	c.stopSharing()
	c.busy <- struct{}{}
	defer c.unlock()
	if !c.record.unsaved {
		return
	}
	ctx, cancel := limit.WithTimeout(c.held, closeTimeout, nil).FixDeadline()
	defer cancel()
	for {
		err := c.record.save(ctx, false)
		if err == nil || errors.Is(err, state.ErrFenced) || fence.Wait(ctx, storeRetryDelay) != nil {
			return // after an error, the Batcher keeps trying
		}
	}
}

// Lookup returns the valid access token that is in memory for a Login.Secret, or "".
func (c *Cache) Lookup(secret string) string {
	if r := c.findResult(secret); r.isUsable() {
		return r.token
	}
	return ""
}

// FindEnd returns Access.End for a token that Lookup or Obtain has just returned.
func (c *Cache) FindEnd(token string) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.results, func(r loginResult) bool { return r.token == token }); i >= 0 {
		return c.results[i].ends
	}
	return time.Now() // it has been replaced already
}

// HasToken reports whether any valid access token is in memory.
func (c *Cache) HasToken() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.results, loginResult.isUsable)
}

// Obtain returns an access token from memory, from the store or from the token endpoint.
func (c *Cache) Obtain(ctx context.Context, l Login) (string, error) {
	r := c.obtainResult(ctx, l)
	if r.err != nil {
		return "", r.err
	}
	return r.token, nil
}

// obtainResult is Obtain, with all that is known about the token.
func (c *Cache) obtainResult(ctx context.Context, l Login) result {
	defer limit.BeginDetour(ctx)()
	if err := c.lock(ctx); err != nil {
		return result{err: err}
	}
	defer c.unlock()
	last := c.findResult(l.Secret)
	if time.Now().Before(last.expires) {
		return last
	}
	if err := c.synchronizeRecord(ctx); err != nil {
		return result{err: err}
	}
	// A stored token that was invalidated is still there if its deletion has failed.
	next := c.findStoredResult(l)
	if !next.isUsable() || next.token == last.token {
		var err error
		if next, err = c.logIn(ctx, l, last); err != nil {
			return result{err: err}
		}
	}
	c.setResult(l.Secret, next)
	return next
}

// logIn calls requestResult in the login's turn. The wait ends with the run, because Close waits for c.busy.
func (c *Cache) logIn(ctx context.Context, l Login, last result) (result, error) {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.run, func() { cancel(context.Cause(c.run)) })()
	turn, err := c.awaitTurn(waiting, &l, false)
	if err != nil {
		return result{}, err
	}
	return c.requestResult(ctx, &l, last, turn, false), nil
}

// awaitTurn waits for a login's turn at its token endpoint. The caller must end or cancel the turn, which may be nil.
//
// An overloaded node holds the first login of a run back, which costs as much as a connection. The CPU is judged when
// the turn has come, because thousands may have begun to wait before the overload.
func (c *Cache) awaitTurn(ctx context.Context, l *Login, inBackground bool) (*limit.Turn, error) {
	if l.Servers == nil {
		return nil, nil //nolint:nilnil // a nil Turn is usable
	}
	cpu, step := limit.FindCPU(c.run), limit.FirstLogin
	if inBackground {
		step = limit.FirstBackgroundRefresh
	}
	for isExempt := false; ; isExempt = cpu.AwaitStart(ctx, step) || ctx.Err() != nil {
		turn, err := l.Servers.Await(ctx, l.Server, limit.Attempt{Timeout: turnTimeout, History: &c.history, Deferred: inBackground})
		if err != nil {
			return nil, fmt.Errorf("log in at %s: %w", l.Server, err)
		}
		if isExempt || c.hasResults() || !cpu.IsOverloaded() {
			return turn, nil
		}
		turn.Cancel()
	}
}

func (c *Cache) hasResults() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.results) > 0
}

// findStoredResult returns the record's access token for a login, which may be missing or have expired.
func (c *Cache) findStoredResult(l Login) result {
	token, e := c.record.get(accessToken, l.Secret)
	if token != "" && l.RefreshToken != "" {
		e.fillRefreshAt()
	}
	return result{token: token, expires: e.Expires, ends: e.Ends, refreshAt: e.RefreshAt, sharing: e.Sharing}
}

// requestResult logs in, stores the new tokens, and returns the result that follows last. It ends turn once the tokens
// are stored, so that a slow store also reduces the number of refresh tokens that are spent at a time.
func (c *Cache) requestResult(ctx context.Context, l *Login, last result, turn *limit.Turn, inBackground bool) result {
	defer turn.Cancel()
	a := &attempt{inBackground: inBackground, err: c.checkRefresh(ctx, l)}
	if a.err != nil {
		return newFailedResult(l, last, a)
	}
	turn.Begin(ctx)
	c.requestGrant(ctx, l, a)
	defer turn.End(a.err == nil || IsRejection(a.err))
	next := newResult(l, a.Grant)
	keepsAccess := a.err == nil && !l.Local
	if keepsAccess {
		c.record.put(accessToken, l.Secret, next.token, entry{Sharing: next.sharing, Expires: next.expires.UTC(), Ends: next.ends.UTC(), RefreshAt: next.refreshAt.UTC()})
	}
	if a.hasRotated || keepsAccess {
		defer limit.Pause(ctx)()
		// An access token can be requested again, so it is used even if it can't be stored.
		if saveErr := c.record.save(c.held, a.hasRotated); saveErr != nil && a.hasRotated {
			a.err = saveErr
		}
	}
	if a.err == nil {
		return next
	}
	if next = newFailedResult(l, last, a); errors.Is(next.failures.refusal, ErrRefused) {
		c.removeStored(l.Secret) // the next holder would connect with it, and report a recovery
	}
	return next
}

// newResult returns the result of a login that has succeeded now.
func newResult(l *Login, grant Grant) result {
	findEnd := func(lifetime time.Duration) time.Time {
		return time.Now().Add(lifetime - min(expiryMargin, lifetime/10))
	}
	r := result{token: grant.AccessToken, expires: findEnd(grant.Lifetime), sharing: &sharing{HasRefreshToken: grant.HasRefreshToken}}
	if grant.AccessLifetime > 0 {
		r.ends, r.sharing.Expiry = findEnd(grant.AccessLifetime), time.Now().Add(grant.AccessLifetime).UTC()
	}
	if l.RefreshToken != "" {
		r.refreshAt = chooseRefreshTime(grant.RefreshLifetime, r.expires)
	}
	return r
}

// checkRefresh returns an error if the login has a refresh token that must not be spent now.
func (c *Cache) checkRefresh(ctx context.Context, l *Login) error {
	if l.RefreshToken == "" {
		return nil
	}
	if err := c.record.probeWrite(ctx); err != nil {
		return fmt.Errorf("the refresh token is not used while its successor can't be stored: %w", err)
	}
	return cmp.Or(fence.Cause(c.run), fence.Cause(ctx))
}

// requestGrant calls the token endpoint, and notes the outcome in a. It puts a rotated refresh token into the record.
func (c *Cache) requestGrant(ctx context.Context, l *Login, a *attempt) {
	if l.RefreshToken == "" {
		a.Grant, a.err = l.Request(ctx, "")
		return
	}
	stored, _ := c.record.get(refreshToken, l.RefreshToken)
	current := cmp.Or(stored, l.RefreshToken)
	ctx, release := c.detachContext(ctx)
	defer func() { a.wasSent = release() }()
	a.Grant, a.err = l.Request(ctx, current)
	if a.hasRotated = a.RefreshToken != "" && a.RefreshToken != current; a.hasRotated {
		c.record.put(refreshToken, l.RefreshToken, a.RefreshToken, entry{})
	}
}

// detachContext returns the context for a refresh. It ends with caller or the run only while the request has no
// connection: after that, the response may hold the only valid refresh token.
func (c *Cache) detachContext(caller context.Context) (_ context.Context, release func() (hadConnection bool)) {
	ctx, cancel := context.WithCancelCause(limit.Inherit(c.held, caller))
	timeout := time.AfterFunc(refreshTimeout, func() { cancel(fmt.Errorf("no answer within %s", refreshTimeout)) })
	var first sync.Once // of the connection and the cancellation
	ignoreCaller := context.AfterFunc(caller, func() { first.Do(func() { cancel(context.Cause(caller)) }) })
	ignoreRun := context.AfterFunc(c.run, func() {
		abort := func() { cancel(context.Cause(c.run)) }
		first.Do(abort)
		time.AfterFunc(stopTimeout, abort)
	})
	var hadConnection atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { first.Do(func() { hadConnection.Store(true) }) }}
	return httptrace.WithClientTrace(ctx, trace), func() bool {
		ignoreCaller()
		ignoreRun()
		timeout.Stop()
		cancel(nil)
		return hadConnection.Load()
	}
}

func (c *Cache) findResult(secret string) result {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.results {
		if r.secret == secret {
			return r.result
		}
	}
	return result{}
}

// setResult records a result and schedules its refresh. It drops the results that have long expired, such as those of
// replaced secrets.
func (c *Cache) setResult(secret string, r result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.results = append(slices.DeleteFunc(c.results, func(old loginResult) bool {
		return old.secret == secret || time.Since(old.expires) > time.Hour && time.Since(old.refreshAt) > time.Hour
	}), loginResult{secret, r})
	c.scheduleCheck(r.refreshAt)
	if c.ahead != nil && c.ahead.warned && r.failures == nil && !r.refreshAt.IsZero() {
		c.scheduleCheck(time.Now()) // withdraws the warning
	}
}

// lock acquires c.busy, unless ctx ends first. A limit.Timeout stands still meanwhile, because the holder may be
// waiting for its turn.
func (c *Cache) lock(ctx context.Context) error {
	defer limit.Pause(ctx)()
	select {
	case c.busy <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for a token: %w", fence.Cause(ctx))
	}
}

func (c *Cache) unlock() {
	c.record.dropStored()
	<-c.busy
}
