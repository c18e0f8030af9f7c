// Package pull asks other people's HTTP servers again and again, in good manners: what kinds that poll share.
//
//	Loop ─▶ pace: when ─▶ the kind's poll ─▶ Loop.Get: turn at the host ─▶ request with validators ─▶ unchanged, or body
//	            ▲                                                                     │
//	            └──────────────────────── after how long, as the server asks ◀────────┘
//
// What is promised:
//
//   - When a resource is polled goes by its name and the clock alone, so that thousands with one interval spread over
//     it, and stay spread wherever they are held. What a takeover finds overdue is made up for within seconds, each at
//     its own time.
//   - One request at a time for each Loop, of all of a node at most host_limit.concurrency to a host, and of all of the
//     cluster no more than host_limit.rate. A time that passes meanwhile is skipped, not caught up with.
//   - A response that is a stream gives its turn at the host back, and is reconnected promptly when it ends (stream.go).
//   - A server that asks to be left alone is, by Retry-After, X-RateLimit-Reset or X-Poll-Interval, for retry_after_max
//     at the most. One that fails is asked less and less often.
//   - A body is never larger in memory than max_body, compressed or not.
//   - Polls that can't be made as often as the spec says are told of, with what to change.
//   - Errors hold no secret and no query of a URL.
package pull

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/rates"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/post"
)

// The states of what polls, beside those of package resources: backing_off, auth_failed and sink_blocked.
const (
	StateReady     = "ready"     // the last poll went well, or none was due yet
	StatePartial   = "partial"   // it went through, but not for all that there was
	StateThrottled = "throttled" // the server asked to be left alone for a while
	StateBehind    = "behind"    // polls go well, but take longer than the interval
)

// maxRedirects is how many redirects of a GET are followed.
const maxRedirects = 5

// Options say what all that polls on a node shares. Clients and Budgets are required.
type Options struct {
	Clients *post.Clients
	Budgets *resources.Budgets
	Agent   string // what the requests call themselves, such as drm/1.2.0
	Meter   resources.Meter
	Log     *slog.Logger // nil: none
}

// Set is what all that polls on a node shares. It may be used concurrently.
type Set struct {
	o     Options
	hosts hosts
}

// NewSet returns a Set.
func NewSet(o Options) *Set {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Set{o: o, hosts: hosts{groups: map[string]*host{}}}
}

// Validators are by what a server can tell that nothing has changed (RFC 9110, section 8.8). They are sent back as they
// came.
type Validators struct {
	ETag         string `json:"etag,omitempty"`
	LastModified string `json:"last_modified,omitempty"`
}

// maxValidator is the longest that is kept, in bytes. Without one, all that is lost is that the server could save
// itself an answer.
const maxValidator = 1 << 10

func validators(h http.Header) Validators {
	if modified := h.Get("Last-Modified"); modified != "" && modified == h.Get("Date") && h.Get("ETag") == "" {
		return Validators{} // it may have been changed again within that second (RFC 9110, section 8.8.2.2)
	}
	kept := func(name string) string {
		if v := h.Get(name); len(v) <= maxValidator && resources.IsHeaderValue(v) {
			return v
		}
		return ""
	}
	return Validators{ETag: kept("ETag"), LastModified: kept("Last-Modified")}
}

// Answer is what a server answered: with a status among success_status, or that nothing is new.
type Answer struct {
	URL        *url.URL // that answered, after redirects
	Status     int
	Header     http.Header
	Body       []byte
	Unchanged  bool // nothing is new since the validators: there is no body
	Streamed   bool // it was a stream of events, which Events has
	Validators Validators
	Asked      time.Duration // how long the server asks to be left alone; 0: it doesn't
}

// Headers returns the headers as expressions know them: by names in lower case, several of one name with commas between
// them.
func (a *Answer) Headers() map[string]string {
	all := make(map[string]string, len(a.Header))
	for name, values := range a.Header {
		all[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	return all
}

// Trouble tells why there is no such answer.
type Trouble struct {
	State string        // to report
	Asked time.Duration // as of an Answer
	Err   error

	Answer *Answer // the response, if its status was refused
}

// Error tells why.
func (t *Trouble) Error() string { return t.Err.Error() }

// Unwrap returns why.
func (t *Trouble) Unwrap() error { return t.Err }

func trouble(format string, args ...any) *Trouble {
	return &Trouble{State: resources.StateBackingOff, Err: fmt.Errorf(format, args...)}
}

// Get does as Ask, with the body of the spec.
func (l *Loop) Get(ctx context.Context, url string, v Validators) (*Answer, error) {
	return l.Ask(ctx, Question{URL: url, Body: []byte(l.spec.Body), Validators: v})
}

// Address returns the url of the spec with its secrets.
func (l *Loop) Address() (string, error) {
	to, err := l.spec.Address()
	if err != nil {
		return "", trouble("poll: %w", err)
	}
	return to, nil
}

// Question is what Ask asks.
type Question struct {
	URL  string // that of the spec, with its secrets filled in, or one that the server gave
	Body []byte // of a POST
	Validators
	// Events is called with the events of a response that is a stream, for as long as it lasts; the list may be empty.
	// If Events is nil, a stream is read as a body.
	Events func([]Event) error
	LastID string // of the last event that was taken
}

// Ask makes a request when the limits admit it. Its error is a *Trouble, an error of q.Events, or the cause of ctx.
func (l *Loop) Ask(ctx context.Context, q Question) (*Answer, error) {
	host := resources.HostOf(q.URL)
	if d := l.set.o.Budgets.Resting(host); d > 0 {
		why := trouble("poll %s: the server has told this node that there are too many requests, and when to come again", l.spec.Secrets.RedactURL(q.URL))
		why.State, why.Asked = StateThrottled, d
		return nil, why
	}
	disconnect, err := l.enterConnectLimit(ctx, host)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	leave, err := l.enter(ctx)
	if err != nil {
		return nil, err
	}
	x := &exchange{Loop: l, Question: q, leaveHost: sync.OnceFunc(leave)}
	err = x.run(ctx)
	if cause := resources.Cause(ctx); cause != nil {
		return nil, cause
	}
	if err != nil {
		l.set.o.Meter.Rates.Count(l.claim.Key, rates.Errors, 1)
		return nil, err
	}
	return x.answer, nil
}

// enter waits for the turn of this resource at its host, and says so if that takes long.
func (l *Loop) enter(ctx context.Context) (leave func(), err error) {
	began, told := time.Now(), make(chan struct{})
	tell := time.AfterFunc(behindAfter*time.Duration(l.spec.Interval), func() {
		defer close(told)
		if l.shows.Err == nil && !l.isStreaming() {
			l.warn(l.crowded())
		}
	})
	defer func() {
		if !tell.Stop() {
			<-told
		}
		l.waited += time.Since(began)
	}()
	const oneByOne = 1 // a poll that waited for its turn is not to bring all that waited with it
	limit := resources.ConnectLimit{Rate: l.spec.HostLimit.Rate, Burst: oneByOne}
	if _, err := l.set.o.Budgets.Enter(ctx, "poll "+l.group, limit, func(error) {}); err != nil {
		return nil, err
	}
	if l.isStreaming() {
		return func() {}, nil // some servers send no headers before the first event
	}
	queued := time.Now()
	defer func() { l.set.o.Meter.Throttle(time.Since(queued)) }()
	return l.set.hosts.enter(ctx, l.group, l.spec.HostLimit.Concurrency)
}

// refused is the trouble of an answer with another status than hoped for. Credentials that bare says were not sent may
// be good ones.
func (l *Loop) refused(a *Answer, bare bool, said []byte) *Trouble {
	text := http.StatusText(a.Status) + resources.Said(said)
	if a.Status == http.StatusNotModified {
		text += ", though it was not told what there was before"
	}
	if bare {
		text += "; a redirect has led there, to another origin, where headers and auth are not sent: if it is to have them, make it the url"
	}
	why := trouble("poll %s: it answered %d %s", l.spec.Secrets.RedactURL(a.URL.String()), a.Status, text)
	a.Body = said
	why.Asked, why.Answer = a.Asked, a
	switch {
	case a.Status == http.StatusForbidden && a.Asked == 0 && bytes.Contains(bytes.ToLower(said), []byte("rate limit")):
		why.State, why.Asked = StateThrottled, time.Minute // GitHub's, by some of its answers
	case a.Status == http.StatusTooManyRequests || a.Asked > 0:
		why.State = StateThrottled
	case a.Status == http.StatusUnauthorized || a.Status == http.StatusForbidden:
		why.State = resources.StateAuthFailed
	}
	return why
}
