package lease

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// loginRetryDelay is for how long no login is tried after one was refused: each costs etcd a password hash.
const loginRetryDelay = time.Second

// identity is a user of etcd and its password.
type identity struct{ user, password string }

// account is who this program is to etcd, to every member the same.
//
// A password is changed in etcd and in the settings, one after the other, in either order. So what was read last is
// tried first, and what etcd took before is tried until it has taken the new one.
type account struct {
	observe func(op string, took time.Duration, err error)
	log     *slog.Logger

	mu         sync.Mutex
	configured identity  // last
	accepted   identity  // by etcd, last
	refusal    error     // of everything that there is to try; nil: none
	retryAt    time.Time // nothing is tried before
}

func newAccount(cfg Config) *account {
	c := identity{cfg.User, cfg.Password}
	return &account{observe: cfg.Observe, log: cfg.Log, configured: c, accepted: c}
}

// setIdentity takes in a login that was read anew, and tells whether it is another.
func (a *account) setIdentity(c identity) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.retryAt = time.Time{}
	changed := a.configured != c
	a.configured = c
	return changed
}

// candidates returns what to log in with, in order; nothing where no login is needed. The error is that of a login which
// was refused a moment ago.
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

// logIn asks a member for a token, "" if etcd wants none.
func (a *account) logIn(ctx context.Context, auth pb.AuthClient) (token string, err error) {
	choices, err := a.candidates()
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
			return "", err
		}
	}
	if len(choices) > 0 {
		a.recordRefusal(err)
	}
	return "", err
}

func (a *account) recordSuccess(with identity) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.refusal != nil:
		a.log.Info("etcd takes the login again", "user", with.user)
	case with != a.configured:
		a.log.Warn("etcd refuses the login that was read last; the one before is used until etcd takes the new one", "user", a.configured.user)
	case with != a.accepted:
		a.log.Info("etcd takes the new login", "user", with.user)
	}
	a.accepted, a.refusal = with, nil
}

func (a *account) recordRefusal(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refusal == nil {
		a.log.Error("etcd refuses the login: nothing can be renewed or claimed; "+adviceOnPassword(a.configured.user), "err", err)
	}
	a.refusal, a.retryAt = err, time.Now().Add(loginRetryDelay)
}

// loginError returns why nobody can log in, nil if that is not so.
func (a *account) loginError() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.refusal
}

// user is whom a refusal is about.
func (a *account) user() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.configured.user
}

// tokenSource holds the token of one member. Tokens are kept because a login costs etcd a password hash and a
// consensus round, and etcd's simple tokens expire by the member.
type tokenSource struct {
	account *account
	auth    pb.AuthClient

	mu      sync.Mutex
	value   string
	valid   bool
	pending *loginAttempt // nil: nobody logs in
}

// loginAttempt is one login, for all who wait for it.
type loginAttempt struct {
	done  chan struct{}
	token string
	err   error
}

// loginTimeout bounds one login. It is long because an etcd that is behind with its hashes, as when a member was started
// again and everybody's token is void, would only get more of them from who gives up and asks anew.
const loginTimeout = time.Minute

func newTokenSource(as *account, auth pb.AuthClient) *tokenSource {
	return &tokenSource{account: as, auth: auth}
}

// token returns the token to use, "" when none is needed. It logs in when there is none; that goes on when ctx ends,
// for whoever asks next.
func (l *tokenSource) token(ctx context.Context) (string, error) {
	l.mu.Lock()
	if l.valid {
		defer l.mu.Unlock()
		return l.value, nil
	}
	a := l.pending
	if a == nil {
		a = &loginAttempt{done: make(chan struct{})}
		l.pending = a
		go l.runAttempt(a)
	}
	l.mu.Unlock()
	select {
	case <-a.done:
		return a.token, a.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (l *tokenSource) runAttempt(a *loginAttempt) {
	ctx, cancel := context.WithTimeout(context.Background(), loginTimeout)
	defer cancel()
	defer close(a.done)
	a.token, a.err = l.account.logIn(ctx, l.auth)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = nil
	if a.err == nil {
		l.value, l.valid = a.token, true
	}
}

// wait waits for a login that is under way. Its connection is closed, so that is soon.
func (l *tokenSource) wait() {
	l.mu.Lock()
	a := l.pending
	l.mu.Unlock()
	if a != nil {
		<-a.done
	}
}

// invalidate forgets a token that was refused, unless it has been replaced already.
func (l *tokenSource) invalidate(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.value == token {
		l.valid = false
	}
}

// reset has the next request log in anew.
func (l *tokenSource) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.valid = false
}
