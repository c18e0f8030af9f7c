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
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/drm-cluster/drm/cluster"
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
	hosts hostLimiter
}

// NewSet returns a Set.
func NewSet(o Options) *Set {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Set{o: o, hosts: hostLimiter{groups: map[string]*hostGroup{}}}
}

// Spec is what a spec says of what to ask and when, in the same fields for all kinds that poll. Begin with Defaults.
type Spec struct {
	post.Endpoint

	Method  string            `json:"method" oneof:"GET POST"`
	Body    string            `json:"body"` // of a POST
	Network resources.Network `json:"network"`

	Interval    cluster.Duration `json:"interval" min:"100ms" max:"8760h"`
	MinInterval cluster.Duration `json:"min_interval" min:"100ms" max:"8760h"` // also the shortest pause after a failure
	Jitter      float64          `json:"jitter"`                               // what part of an interval is left to chance each time
	Splay       bool             `json:"splay"`                                // the name of the resource says when within the interval
	Align       bool             `json:"align"`                                // at whole intervals of the clock, in spite of splay
	Backoff     backoffSpec      `json:"backoff"`

	Timeout             cluster.Duration     `json:"timeout" min:"100ms" max:"1h"` // of one request, from its turn to the end of the body
	Conditional         bool                 `json:"conditional"`                  // send back ETag and Last-Modified
	RespectCacheControl bool                 `json:"respect_cache_control"`        // don't ask before what came is out of date
	RetryAfterMax       cluster.Duration     `json:"retry_after_max" min:"0s" max:"8760h"`
	SuccessStatus       []resources.Statuses `json:"success_status"`
	MaxBody             resources.Size       `json:"max_body" min:"1B" max:"256MiB"` // decompressed
	HostLimit           hostLimitSpec        `json:"host_limit"`
}

// backoffSpec says how the pause grows with each failure in a row, between the interval and the greatest pause,
// whichever is shorter.
type backoffSpec struct {
	Multiplier float64          `json:"multiplier"`
	Max        cluster.Duration `json:"max" min:"100ms" max:"8760h"`
}

// hostLimitSpec bounds what is asked of one host.
type hostLimitSpec struct {
	Group       string         `json:"group"`                           // what counts as one host; empty: host and port of url
	Rate        resources.Rate `json:"rate"`                            // requests of the whole cluster; empty: no limit
	Concurrency int            `json:"concurrency" min:"1" max:"10000"` // requests of a node at a time
}

// Defaults returns what holds for the fields that a spec leaves out.
func Defaults() Spec {
	return Spec{
		Method:        http.MethodGet,
		Interval:      cluster.Duration(time.Minute),
		MinInterval:   cluster.Duration(time.Second),
		Jitter:        0.1,
		Splay:         true,
		Backoff:       backoffSpec{Multiplier: 2, Max: cluster.Duration(15 * time.Minute)},
		Timeout:       cluster.Duration(30 * time.Second),
		Conditional:   true,
		RetryAfterMax: cluster.Duration(24 * time.Hour),
		SuccessStatus: resources.StatusesOf("2xx"),
		MaxBody:       10 << 20,
		HostLimit:     hostLimitSpec{Concurrency: 2},
	}
}

// Check says what is wrong with the fields, without looking at files or the network.
func (s *Spec) Check() error {
	return errors.Join(
		s.Network.Check(),
		s.Endpoint.Check(&s.Network, "Accept-Encoding", "If-Modified-Since", "If-None-Match"),
		resources.WrongIf(s.Body != "" && s.Method != http.MethodPost, "body", `is given, but method is not "POST"`),
		resources.WrongIf(s.Interval < s.MinInterval, "interval", fmt.Sprintf("is below min_interval, which is %s", time.Duration(s.MinInterval))),
		resources.WrongIf(s.Jitter < 0 || s.Jitter > 1, "jitter", "is out of range; it must be from 0 to 1"),
		resources.WrongIf(s.Backoff.Multiplier < 1 || s.Backoff.Multiplier > 100, "backoff.multiplier", "is out of range; it must be from 1 to 100"),
		resources.WrongIf(len(s.SuccessStatus) == 0, "success_status", `is empty; name the answers to take, such as ["2xx"]`),
	)
}

// hostGroupName is what counts as one host.
func (s *Spec) hostGroupName() string {
	if s.HostLimit.Group != "" {
		return s.HostLimit.Group
	}
	u, err := url.Parse(s.URL)
	if err != nil {
		return s.URL // Check refuses such a one
	}
	return u.Host
}
