// Package polling polls external HTTP servers within their rate limits, for the built-in kinds.
//
//	Loop ─▶ schedule ─▶ the kind's poll ─▶ Loop.Fetch: host limit ─▶ conditional request ─▶ unchanged, or body
//	            ▲                                                          │
//	            └──────────────── delay that the server requests ◀─────────┘
//
// The package guarantees:
//   - A resource's poll times depend only on its name and the clock. Thousands of resources with the same interval are
//     spread over it, whichever nodes hold them. Polls that are overdue after a failover are made within seconds, also
//     spread out.
//   - A Loop has one request in flight at a time. It stays within host_limit, if the spec has one. Poll times that pass
//     meanwhile are skipped, not made up for.
//   - Requests take turns at each server (limit.Window), and timeout begins with the turn.
//   - A streaming response releases its host slot, and is reconnected like any connection (pipeline.Connector).
//   - A delay that the server requests with Retry-After, X-RateLimit-Reset or X-Poll-Interval is honored, up to
//     retry_after_max. A failing server is polled with exponential backoff.
//   - A body never has more than max_body, even after decompression. Large bodies of the built-in kinds take turns
//     (footprint.Bodies), and a feed's poll waits for memory before its request (memory.go).
//   - If polls cannot keep up with the interval, the status reports that and names the setting to change.
//   - Errors contain no secret and no query of a URL.
package polling

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// maxRedirects is the maximum number of redirects that a GET follows.
const maxRedirects = 5

// Env is the environment of the placeholders in url, query, headers and body. Its time is that of the first page, so
// that all pages belong to one time window, unless the requests are signed.
type Env struct {
	placeholder.Common
	Cursor string `expr:"cursor"` // the value that cursor.param would send
	Next   any    `expr:"next"`   // the result of pagination.next for this page; nil on the first
	Page   int    `expr:"page"`

	PollTime time.Time `expr:"poll_time"` // the time of the first page, also if the requests are signed
}

// Spec holds the request and schedule fields that all polling kinds share. Start from Defaults.
type Spec struct {
	placeholder.Request[Env]
	httpclient.Endpoint

	Method  string         `json:"method" oneof:"GET POST"`
	Body    string         `json:"body"` // for a POST
	Network egress.Network `json:"network"`

	Interval    cluster.Duration `json:"interval" min:"100ms" max:"8760h"`
	MinInterval cluster.Duration `json:"min_interval" min:"100ms" max:"8760h"` // also the shortest delay after a failure
	// maximum random delay of each poll, as a fraction of the interval
	Jitter float64 `json:"jitter"`
	// derive the offset within the interval from the resource's name
	Splay bool `json:"splay"`
	// poll at whole multiples of the interval; overrides Splay
	Align   bool        `json:"align"`
	Backoff backoffSpec `json:"backoff"`

	// per request, from getting a host slot to the end of the body
	Timeout     cluster.Duration `json:"timeout" min:"100ms" max:"1h"`
	Conditional bool             `json:"conditional"` // send back ETag and Last-Modified
	// do not poll while the last response is fresh
	RespectCacheControl bool                 `json:"respect_cache_control"`
	RetryAfterMax       cluster.Duration     `json:"retry_after_max" min:"0s" max:"8760h"`
	SuccessStatus       []specs.Statuses     `json:"success_status"`
	MaxBody             specs.Size           `json:"max_body" min:"1B" max:"256MiB"` // decompressed
	HostLimit           pacing.HostLimitSpec `json:"host_limit"`
}

// backoffSpec configures the delay after consecutive failures. The delay starts at the shorter of the interval and Max,
// and grows up to the longer.
type backoffSpec struct {
	Multiplier float64          `json:"multiplier"`
	Max        cluster.Duration `json:"max" min:"100ms" max:"8760h"`
}

// Defaults returns the defaults of the fields that a spec omits.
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
		SuccessStatus: specs.StatusesOf("2xx"),
		MaxBody:       10 << 20,
	}
}

// Check compiles the URL, and validates the fields without accessing files or the network.
func (s *Spec) Check() error {
	return errors.Join(
		s.Network.Check(),
		s.Endpoint.Check(&s.Request, s.Auth.NeedsToken(), &s.Network, "Accept-Encoding", "If-Modified-Since", "If-None-Match"),
		specs.InvalidIf(s.Body != "" && s.Method != http.MethodPost, "body", `is given, but method is not "POST"`),
		specs.InvalidIf(s.Interval < s.MinInterval, "interval", fmt.Sprintf("is below min_interval, which is %s", time.Duration(s.MinInterval))),
		specs.InvalidIf(s.Jitter < 0 || s.Jitter > 1, "jitter", "is out of range; it must be from 0 to 1"),
		specs.InvalidIf(s.Backoff.Multiplier < 1 || s.Backoff.Multiplier > 100, "backoff.multiplier", "is out of range; it must be from 1 to 100"),
		specs.InvalidIf(len(s.SuccessStatus) == 0, "success_status", `is empty; list the statuses to accept, such as ["2xx"]`),
	)
}
