package tokens

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
)

// answer is what a scriptedLogin gets in place of a token.
type answer struct {
	Grant
	err         error
	isConnected bool
}

var (
	refusal     = answer{Grant{Status: http.StatusBadRequest}, ErrRefused, true}
	lostAnswer  = answer{err: errors.New("connection reset"), isConnected: true}
	unreachable = answer{err: errors.New("connection refused")}
)

// scriptedLogin is a run with one refresh token. Its requests get the queued answers, and otherwise tokens for an hour.
type scriptedLogin struct {
	*Cache
	login Login

	mu        sync.Mutex
	answers   []answer
	requestAt []time.Time
	refusals  []bool // the changes of the refusal that OnCheck has reported
}

func startScriptedLogin(t *testing.T, hooks *stall.Hooks) *scriptedLogin {
	s := &scriptedLogin{Cache: NewCache(t.Context(), statetest.Run(t, state.EmptyStore{}), cluster.Claim{Held: t.Context(), Hooks: hooks})}
	t.Cleanup(s.Close)
	s.login = Login{Secret: "s", RefreshToken: "R0", Request: s.request}
	s.OnCheck = func(_, refusal error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if was := len(s.refusals)%2 == 1; was != (refusal != nil) {
			s.refusals = append(s.refusals, !was)
		}
	}
	s.KeepFresh(s, func() (Login, error) { return s.login, nil })
	if _, err := s.Obtain(t.Context(), s.login); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *scriptedLogin) request(ctx context.Context, _ string) (Grant, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requestAt = append(s.requestAt, time.Now())
	if len(s.answers) == 0 {
		return Grant{AccessToken: fmt.Sprint("access-", len(s.requestAt)), Lifetime: time.Hour}, nil
	}
	a := s.answers[0]
	if s.answers = s.answers[1:]; a.isConnected {
		httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
	}
	return a.Grant, a.err
}

// queueAnswers replaces the queued answers, and forgets the earlier requests.
func (s *scriptedLogin) queueAnswers(answers ...answer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answers, s.requestAt = answers, nil
}

// refreshNow makes a refresh as a connection or a request would, and returns its error.
func (s *scriptedLogin) refreshNow() error {
	s.Invalidate(s.run, s.Lookup("s"))
	_, err := s.Obtain(s.run, s.login)
	return err
}

// observeFor lets d pass, and returns the times of the requests and the changes of the refusal so far.
func (s *scriptedLogin) observeFor(d time.Duration) (requestAt []time.Time, refusals []bool) {
	time.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.requestAt), slices.Clone(s.refusals)
}

func TestRefreshesGoOnAfterARefusal(t *testing.T) {
	for refused, want := range map[int][]bool{1: nil, 2: {true, false}, 6: {true, false}, 1000: {true}} {
		synctest.Test(t, func(t *testing.T) {
			s := startScriptedLogin(t, nil)
			s.queueAnswers(slices.Repeat([]answer{refusal}, refused)...)
			requests, got := s.observeFor(90 * time.Minute)
			if !slices.Equal(got, want) || len(requests) < min(refused+1, 10) || len(requests) > 25 {
				t.Errorf("%d refusals: reported %v after %d requests; want %v after at most 25", refused, got, len(requests), want)
			}
			if hasToken := s.Lookup("s") != ""; hasToken != (refused < 1000) {
				t.Errorf("%d refusals: has a token: %v, want %v", refused, hasToken, !hasToken)
			}
		})
	}
}

func TestOneRefusalIsUnconfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startScriptedLogin(t, nil)
		s.queueAnswers(refusal, refusal)
		if err := s.refreshNow(); !errors.Is(err, ErrRefused) || !errors.Is(err, ErrUnconfirmed) {
			t.Errorf("got %v, want an unconfirmed refusal", err)
		}
		if _, got := s.observeFor(minRefusalDelay); !slices.Equal(got, []bool{true}) {
			t.Errorf("got the reports %v, want a confirmation without a further call", got)
		}
	})
}

func TestSinksRefusalIsNotTheAccounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startScriptedLogin(t, nil)
		s.AssignLoginsToSink()
		s.queueAnswers(slices.Repeat([]answer{refusal}, 1000)...)
		if _, got := s.observeFor(2 * time.Hour); got != nil {
			t.Errorf("got the reports %v for the sink's login, want none", got)
		}
		s.KeepFresh(t, func() (Login, error) { return s.login, nil })
		if _, got := s.observeFor(2 * time.Minute); !slices.Equal(got, []bool{true}) {
			t.Errorf("got the reports %v for a login that the source shares, want a refusal", got)
		}
	})
}

func TestSuspectedTokenIsRefreshedWithoutACaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startScriptedLogin(t, nil)
		s.observeFor(2 * time.Minute)
		s.queueAnswers(refusal, refusal, refusal, refusal)
		Access{Value: s.Lookup("s"), Client: &Client{Cache: s.Cache}}.ReportStatus(t.Context(), http.StatusForbidden)
		if _, got := s.observeFor(6 * time.Second); !slices.Equal(got, []bool{true}) {
			t.Errorf("got the reports %v within seconds of a 403, want a refusal", got)
		}
	})
}

func TestLostAnswerIsRepeatedWithinSeconds(t *testing.T) {
	gateway := answer{Grant{Status: http.StatusBadGateway}, errors.New("502"), true}
	throttled := answer{Grant{Status: http.StatusTooManyRequests}, errors.New("429"), true}
	asked := answer{Grant{Status: http.StatusServiceUnavailable, RetryAfter: time.Minute}, errors.New("503"), true}
	afterOutage := append(slices.Repeat([]answer{unreachable}, 10), lostAnswer)
	for name, tc := range map[string]struct {
		answers              []answer
		isBackground, drains bool
		least, most          time.Duration // between the last failure and the next request
	}{
		"for a caller":           {answers: []answer{lostAnswer}, most: 2 * time.Second},
		"behind a gateway":       {answers: []answer{gateway}, most: 2 * time.Second},
		"during a drain":         {answers: []answer{lostAnswer}, drains: true, most: 2 * time.Second},
		"in the background":      {answers: []answer{lostAnswer}, isBackground: true, most: 2 * time.Second},
		"after an outage":        {answers: afterOutage, isBackground: true, most: 2 * time.Second},
		"before an outage":       {answers: []answer{lostAnswer, unreachable}, most: 4 * time.Second},
		"again and again":        {answers: slices.Repeat([]answer{gateway}, 10), least: 2 * time.Minute, most: maxRefusalDelay},
		"with Retry-After":       {answers: []answer{asked}, least: time.Minute, most: time.Minute},
		"not sent, for a caller": {answers: []answer{unreachable}, least: maxRefusalDelay, most: 2 * maxRefusalDelay},
		"declined, for a caller": {answers: []answer{throttled}, least: maxRefusalDelay, most: 2 * maxRefusalDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			node, leave := context.WithCancel(t.Context())
			defer leave()
			s := startScriptedLogin(t, &stall.Hooks{Leaving: node.Done()})
			s.observeFor(2 * time.Minute)
			if s.queueAnswers(tc.answers...); tc.drains {
				leave()
			}
			if !tc.isBackground && s.refreshNow() == nil {
				t.Fatalf("%s: got a token, want the failure", name)
			}
			at, _ := s.observeFor(2 * time.Hour)
			if n := len(tc.answers); len(at) <= n {
				t.Errorf("%s: got %d requests, want more than %d", name, len(at), n)
			} else if got := at[n].Sub(at[n-1]); got < tc.least || got > tc.most {
				t.Errorf("%s: repeated after %s, want %s to %s", name, got, tc.least, tc.most)
			}
		})
	}
}

func TestNextHolderLacksTheTokenOfARefusedAccount(t *testing.T) {
	a := newAccount(t)
	c, l := a.startRun(), a.makeLogin("one")
	a.wantToken(c, "one", "access-1")
	l.Request = func(context.Context, string) (Grant, error) { return Grant{}, ErrRefused }
	for _, want := range []string{"access-1", ""} {
		c.refreshEarly(l)
		if got := c.Lookup("one"); got != want {
			t.Errorf("got the token %q, want %q", got, want)
		}
	}
	if got, err := a.startRun().Obtain(t.Context(), l); !errors.Is(err, ErrRefused) {
		t.Errorf("the next holder got %q, %v; want the refusal", got, err)
	}
}

// The stored access token has expired long before its background refresh is due.
func TestStoredScheduleDoesNotDelayARepetition(t *testing.T) {
	a := newAccount(t)
	l, requests := a.makeLogin("one"), 0
	l.Request = func(ctx context.Context, _ string) (Grant, error) {
		httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{})
		if requests++; requests > 1 {
			return Grant{}, lostAnswer.err
		}
		return Grant{AccessToken: "access-1", Lifetime: time.Nanosecond, RefreshLifetime: time.Hour}, nil
	}
	_, _ = a.startRun().Obtain(t.Context(), l)
	c := a.startRun()
	_, _ = c.Obtain(t.Context(), l)
	if c.refreshEarly(l); requests != 3 {
		t.Errorf("got %d requests, want a grant, a lost answer and its repetition", requests)
	}
}

// refreshEarly makes the background refresh of l now.
func (c *Cache) refreshEarly(l Login) {
	last := c.findResult(l.Secret)
	last.refreshAt = time.Now()
	c.setResult(l.Secret, last)
	c.busy <- struct{}{}
	defer c.unlock()
	c.refreshIfDue(func() (Login, error) { return l, nil })
}
