package polling

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/resources/internal/httpx"
)

// requestedDelay returns the delay that the response headers request, capped at retry_after_max. Malformed, negative
// and past values are ignored.
func (s *Spec) requestedDelay(h http.Header, status int, now time.Time) time.Duration {
	maxDelay := time.Duration(s.RetryAfterMax)
	d := max(httpx.RetryAfter(h, now, maxDelay), parseSeconds(h.Get("X-Poll-Interval")))
	if h.Get("X-RateLimit-Remaining") == "0" || status == http.StatusTooManyRequests {
		d = max(d, parseRateLimitReset(h.Get("X-RateLimit-Reset"), now))
	}
	if s.RespectCacheControl {
		d = max(d, freshnessLeft(h, now))
	}
	return min(d, maxDelay)
}

// parseSeconds parses a positive number of seconds, clamping it to avoid overflow, and returns 0 for anything else. A
// very large number is taken as Unix time in milliseconds.
func parseSeconds(s string) time.Duration {
	n, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
	if err != nil || !(n > 0) {
		return 0
	}
	if n > 1e11 { // as seconds, that would be after the year 5000
		n /= 1000
	}
	return time.Duration(min(n, 9e9) * float64(time.Second))
}

// parseRateLimitReset returns the delay in an X-RateLimit-Reset header, which may be seconds from now or Unix time.
func parseRateLimitReset(s string, now time.Time) time.Duration {
	const longest = 366 * 24 * time.Hour
	d := parseSeconds(s)
	if d <= longest {
		return d
	}
	return max(0, time.Unix(0, 0).Add(d).Sub(now))
}

// freshnessLeft returns how much longer a response stays fresh (RFC 9111, section 4.2).
func freshnessLeft(h http.Header, now time.Time) time.Duration {
	lifetime, known := time.Duration(0), false
	for part := range strings.SplitSeq(strings.ToLower(strings.Join(h.Values("Cache-Control"), ",")), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		switch name {
		case "no-cache", "no-store":
			return 0
		case "max-age":
			lifetime, known = parseSeconds(strings.Trim(value, `"`)), true
		}
	}
	if !known {
		expires, err := http.ParseTime(h.Get("Expires"))
		if err != nil {
			return 0
		}
		if date, err := http.ParseTime(h.Get("Date")); err == nil {
			now = date // compare times from the server's clock only
		}
		lifetime = expires.Sub(now)
	}
	return max(0, lifetime-parseSeconds(h.Get("Age")))
}
