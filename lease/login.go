package lease

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// loginRetryDelay is the delay after a refused login, because each attempt costs etcd a password hash.
const loginRetryDelay = time.Second

// identity is an etcd user and its password.
type identity struct{ user, password string }

// account holds this program's etcd credentials, which are the same for all members.
//
// A password is rotated in etcd and in the settings, in either order. The configured identity is therefore tried first,
// and the last accepted one is the fallback until etcd accepts the new one.
type account struct {
	observe func(op string, took time.Duration, err error)
	log     *slog.Logger
	reread  func() (user, password string, err error) // may be nil

	mu         sync.Mutex
	configured identity  // from the latest settings
	accepted   identity  // last accepted by etcd
	refusal    error     // set while etcd refuses all candidates
	retryAt    time.Time // no login is attempted before this time
}

func newAccount(cfg Config) *account {
	c := identity{cfg.User, cfg.Password}
	return &account{observe: cfg.Observe, log: cfg.Log, reread: cfg.RereadLogin, configured: c, accepted: c}
}

// setIdentity replaces the configured identity, ends any retry delay, and reports whether the identity has changed.
func (a *account) setIdentity(c identity) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.retryAt = time.Time{}
	changed := a.configured != c
	a.configured = c
	return changed
}

// candidates returns the identities to try, in order, or none if no login is needed. During loginRetryDelay it returns
// the error of the refused login.
func (a *account) candidates() ([]identity, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case time.Now().Before(a.retryAt):
		return nil, a.refusal
	case a.configured.user == "":
		return nil, nil
	case a.accepted == a.configured, a.accepted.user == "":
		return []identity{a.configured}, nil
	}
	return []identity{a.configured, a.accepted}, nil
}

// logIn requests an auth token from a member. It returns "" if no user is configured or authentication is disabled.
// After a refusal it rereads the settings, so that a request doesn't fail for a password that has just been replaced.
func (a *account) logIn(ctx context.Context, auth pb.AuthClient) (token string, err error) {
	choices, err := a.candidates()
	if len(choices) == 0 {
		return "", err
	}
	token, err = a.tryIdentities(ctx, auth, choices)
	if !errors.Is(err, rpctypes.ErrAuthFailed) {
		return token, err
	}
	c, readErr := a.rereadIdentity()
	if c.user != "" && !slices.Contains(choices, c) {
		a.setIdentity(c)
		token, err = a.tryIdentities(ctx, auth, []identity{c})
	}
	if errors.Is(err, rpctypes.ErrAuthFailed) {
		a.recordRefusal(err, readErr)
	}
	return token, err
}

// rereadIdentity returns the identity that the settings have now, or the zero value if they have none or can't be read.
func (a *account) rereadIdentity() (identity, error) {
	if a.reread == nil {
		return identity{}, nil
	}
	user, password, err := a.reread()
	if err != nil {
		return identity{}, err
	}
	return identity{user, password}, nil
}

// tryIdentities returns the token for the first of choices that etcd accepts.
func (a *account) tryIdentities(ctx context.Context, auth pb.AuthClient, choices []identity) (token string, err error) {
	for _, c := range choices {
		began := time.Now()
		var answer *pb.AuthenticateResponse
		answer, err = auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: c.user, Password: c.password})
		err = rpctypes.Error(err)
		if errors.Is(err, rpctypes.ErrAuthNotEnabled) {
			answer, err = &pb.AuthenticateResponse{}, nil
		}
		a.observe("auth", time.Since(began), err)
		if err == nil {
			a.recordSuccess(c)
			return answer.Token, nil
		}
		if !errors.Is(err, rpctypes.ErrAuthFailed) {
			break
		}
	}
	return "", err
}

// recordSuccess records that etcd has accepted an identity, and logs any change of state.
func (a *account) recordSuccess(with identity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.refusal != nil:
		a.log.Info("etcd accepts the login again", "user", with.user)
	case with != a.configured:
		a.log.Warn("etcd refuses the new login; using the previous one until etcd accepts it", "user", a.configured.user)
	case with != a.accepted:
		a.log.Info("etcd accepts the new login", "user", with.user)
	}
	a.accepted, a.refusal = with, nil
}

// recordRefusal records that etcd has refused all candidates, and starts the retry delay. It logs only the first
// refusal in a row, with readErr, the error of rereading the settings.
func (a *account) recordRefusal(err, readErr error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refusal == nil {
		a.log.Error("etcd refuses the login: leases can't be renewed and resources can't be claimed; "+adviceOnPassword(a.configured.user), "err", errors.Join(err, readErr))
	}
	a.refusal, a.retryAt = err, time.Now().Add(loginRetryDelay)
}

// loginError returns the error with which etcd currently refuses the login, or nil.
func (a *account) loginError() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refusal
}

// user returns the configured user name.
func (a *account) user() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.configured.user
}

// tokenSource caches the auth token for one member. A login costs etcd a password hash and a consensus round, and
// etcd's simple tokens expire separately on each member.
type tokenSource struct {
	account *account
	auth    pb.AuthClient

	mu      sync.Mutex
	value   string
	valid   bool
	pending *loginAttempt // nil if no login is in progress
}

// loginAttempt is one login, shared by all callers that wait for it.
type loginAttempt struct {
	done  chan struct{}
	token string
	err   error
}

// loginTimeout limits one login. It is long because etcd may have a backlog of password hashes, such as after a restart
// has invalidated all tokens, and clients that time out and retry would only add to it.
const loginTimeout = time.Minute

func newTokenSource(as *account, auth pb.AuthClient) *tokenSource {
	return &tokenSource{account: as, auth: auth}
}

// token returns the cached token, or "" if none is needed. Without a cached token it logs in. That login continues
// after ctx ends, for the next caller.
func (s *tokenSource) token(ctx context.Context) (string, error) {
	s.mu.Lock()
	if s.valid {
		defer s.mu.Unlock()
		return s.value, nil
	}
	a := s.pending
	if a == nil {
		a = &loginAttempt{done: make(chan struct{})}
		s.pending = a
		go s.runAttempt(a)
	}
	s.mu.Unlock()
	select {
	case <-a.done:
		return a.token, a.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// runAttempt logs in, caches the token on success, and wakes the callers that wait for a.
func (s *tokenSource) runAttempt(a *loginAttempt) {
	ctx, cancel := context.WithTimeout(context.Background(), loginTimeout)
	defer cancel()
	defer close(a.done)
	a.token, a.err = s.account.logIn(ctx, s.auth)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = nil
	if a.err == nil {
		s.value, s.valid = a.token, true
	}
}

// wait waits for a login in progress. Close the connection first, so that the login ends promptly.
func (s *tokenSource) wait() {
	s.mu.Lock()
	a := s.pending
	s.mu.Unlock()
	if a != nil {
		<-a.done
	}
}

// invalidate discards a rejected token, unless it has been replaced already.
func (s *tokenSource) invalidate(token string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.value == token {
		s.valid = false
	}
}

// reset discards the cached token, so that the next request logs in again.
func (s *tokenSource) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.valid = false
}
