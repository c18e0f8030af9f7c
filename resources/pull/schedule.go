package pull

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

const (
	// firstPollSpread is the time over which new and overdue resources are spread for their first poll, each at a time of its own.
	firstPollSpread = 10 * time.Second
	// Long is the interval from which a Last is worth storing: after a takeover, a missed poll is made up for, and a
	// server's wish to be left alone is kept.
	Long = 10 * time.Minute
)

// Last tells of the last successful poll, whoever made it. The zero Last is that of a resource that was never polled.
type Last struct {
	At    time.Time `json:"at"`             // when it began
	Until time.Time `json:"until,omitzero"` // the server asks to be left alone until then
}

// schedule says when to poll one resource next. Not for concurrent use.
type schedule struct {
	// failures is how many polls in a row were in vain.
	failures  int
	immediate bool // the first request is not spread: it opens a stream

	spec       *Spec
	phase      time.Duration // within the interval, counted from the beginning of Unix time
	firstDelay time.Duration // when within soon the first poll is made
	past       *cluster.Condition
}

// newSchedule returns the pace of a run that begins now.
func newSchedule(s *Spec, c cluster.Claim, now time.Time) *schedule {
	sum := sha256.Sum256([]byte(c.Key.String()))
	name := binary.BigEndian.Uint64(sum[:])
	interval := time.Duration(s.Interval)
	p := &schedule{spec: s, past: c.Past, firstDelay: time.Duration(name % uint64(min(firstPollSpread, interval)))}
	switch {
	case s.Align:
	case s.Splay:
		p.phase = time.Duration(name % uint64(interval))
	default:
		p.phase = time.Duration(now.UnixNano()) % interval
	}
	if c.Past != nil {
		p.failures = c.Past.Attempts
	}
	return p
}

// firstPollAt returns when to poll for the first time in this run. A pause that the holder before had begun goes on.
func (p *schedule) firstPollAt(now time.Time, last Last) time.Time {
	at := p.firstDueAt(now, last.At)
	if last.Until.After(now.Add(time.Duration(p.spec.RetryAfterMax))) {
		return at // somebody's clock is wrong
	}
	return times.Later(at, last.Until)
}

func (p *schedule) firstDueAt(now, last time.Time) time.Time {
	interval := time.Duration(p.spec.Interval)
	longest := max(interval, time.Duration(p.spec.Backoff.Max), time.Duration(p.spec.RetryAfterMax)) * 5 / 4
	switch {
	case p.past != nil && p.past.NextTry.After(now) && p.past.NextTry.Before(now.Add(longest)):
		return p.past.NextTry
	case p.immediate || !p.spec.Align && !p.spec.Splay:
		return now
	case last.IsZero() || interval >= Long && p.nextTick(last.Add(time.Second)).Before(now): // stored times have whole seconds
		return now.Add(p.firstDelay)
	}
	return p.nextTick(now).Add(p.randomJitter())
}

// afterSuccess returns when to poll after a success. If asked isn't 0, the server wants to be left alone for that long, counted
// from when the poll began.
func (p *schedule) afterSuccess(began, now time.Time, requested time.Duration) time.Time {
	p.failures = 0
	if requested == 0 {
		return p.nextTick(now).Add(p.randomJitter())
	}
	// A server may ask for exactly the interval. The jitter of this poll must not make that cost another whole
	// interval.
	earliest := began.Add(requested)
	slack := max(p.maxJitter(), min(time.Second, time.Duration(p.spec.Interval)/2))
	at := p.nextTick(times.Later(now, earliest.Add(-slack))).Add(p.randomJitter())
	return times.Later(at, earliest)
}

// afterFailure returns when to poll after a failure.
func (p *schedule) afterFailure(now time.Time, requested time.Duration) time.Time {
	interval, maxDelay := float64(p.spec.Interval), float64(p.spec.Backoff.Max)
	delay := min(interval, maxDelay) * math.Pow(p.spec.Backoff.Multiplier, float64(p.failures))
	delay = max(min(delay, max(interval, maxDelay)), float64(p.spec.MinInterval)) // in the end about as often as usual
	p.failures++
	wait := resources.Jitter(time.Duration(delay*3/4), time.Duration(delay))
	if requested > 0 { // many may have been told the same
		wait = max(wait, resources.Jitter(requested, requested+requested/4))
	}
	return now.Add(wait)
}

// nextTick returns the first time after a time at which the resource is due, but for the jitter.
func (p *schedule) nextTick(after time.Time) time.Time {
	interval := int64(p.spec.Interval)
	since := after.UnixNano() - int64(p.phase)
	return time.Unix(0, int64(p.phase)+(since/interval+1)*interval)
}

func (p *schedule) maxJitter() time.Duration {
	return time.Duration(p.spec.Jitter * float64(p.spec.Interval))
}

func (p *schedule) randomJitter() time.Duration { return resources.Jitter(0, p.maxJitter()) }

// requestedDelay returns for how long a server asks to be left alone, at most retry_after_max. What is malformed, negative or
// past counts for nothing.
func (s *Spec) requestedDelay(h http.Header, status int, now time.Time) time.Duration {
	maxDelay := time.Duration(s.RetryAfterMax)
	d := max(resources.RetryAfter(h, now, maxDelay), parseSeconds(h.Get("X-Poll-Interval")))
	if h.Get("X-RateLimit-Remaining") == "0" || status == http.StatusTooManyRequests {
		d = max(d, parseRateLimitReset(h.Get("X-RateLimit-Reset"), now))
	}
	if s.RespectCacheControl {
		d = max(d, freshnessLeft(h, now))
	}
	return min(d, maxDelay)
}

// parseSeconds reads a number of seconds, as large as it may be. A time since 1970 may be in milliseconds.
func parseSeconds(s string) time.Duration {
	n, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
	if err != nil || !(n > 0) {
		return 0
	}
	if n > 1e11 { // in seconds that would be after the year 5000
		n /= 1000
	}
	return time.Duration(min(n, 9e9) * float64(time.Second))
}

// parseRateLimitReset reads X-RateLimit-Reset, which some give in seconds from now, others as Unix time.
func parseRateLimitReset(s string, now time.Time) time.Duration {
	const longest = 366 * 24 * time.Hour
	d := parseSeconds(s)
	if d <= longest {
		return d
	}
	return max(0, time.Unix(0, 0).Add(d).Sub(now))
}

// freshnessLeft is for how long an answer stays up to date (RFC 9111, section 4.2).
func freshnessLeft(h http.Header, now time.Time) time.Duration {
	life, known := time.Duration(0), false
	for part := range strings.SplitSeq(strings.ToLower(strings.Join(h.Values("Cache-Control"), ",")), ",") {
		name, value, _ := strings.Cut(strings.TrimSpace(part), "=")
		switch name {
		case "no-cache", "no-store":
			return 0
		case "max-age":
			life, known = parseSeconds(strings.Trim(value, `"`)), true
		}
	}
	if !known {
		expires, err := http.ParseTime(h.Get("Expires"))
		if err != nil {
			return 0
		}
		if date, err := http.ParseTime(h.Get("Date")); err == nil {
			now = date // both by the server's clock
		}
		life = expires.Sub(now)
	}
	return max(0, life-parseSeconds(h.Get("Age")))
}
