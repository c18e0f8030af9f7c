package polling

import (
	"crypto/sha256"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/pacing"
)

const (
	// firstPollSpread is the period over which the first polls of new and overdue resources are spread.
	firstPollSpread = 10 * time.Second
	// wakeInterval is the distance of the times at which polls start together. Waking an idle process costs more than a
	// request, and polls that end together share their write to etcd.
	wakeInterval = 100 * time.Millisecond
	// Long is the shortest interval or server-requested delay for which a LastPoll is worth storing. The next holder
	// then makes up for a missed poll and honors the delay.
	Long = 10 * time.Minute
)

// LastPoll describes the last successful poll by any holder. The zero value means that the resource was never polled.
type LastPoll struct {
	At    time.Time `json:"at"`             // when the poll started
	Until time.Time `json:"until,omitzero"` // the server requested no polls before this time
}

// schedule computes when one resource is polled next. It is not safe for concurrent use.
type schedule struct {
	// failures counts consecutive failed polls.
	failures  int
	immediate bool // the first request opens a stream, so it is not delayed

	spec       *Spec
	phase      time.Duration // offset of the polls within the interval, relative to the Unix epoch
	firstDelay time.Duration // this resource's offset within firstPollSpread
	past       *cluster.Condition
}

// newSchedule returns the schedule of a run that starts at now. Offsets are derived from a hash of the resource's key,
// so they are the same on every node.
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

// firstPollAt returns the time of this run's first poll. It honors the previous holder's backoff and a stored delay
// that the server requested.
func (s *schedule) firstPollAt(now time.Time, last LastPoll) time.Time {
	at := s.firstDueAt(now, last.At)
	if last.Until.After(now.Add(time.Duration(s.spec.RetryAfterMax))) {
		return at // beyond retry_after_max, so a clock is wrong
	}
	return times.Later(at, last.Until)
}

// firstDueAt is firstPollAt without the delay that the server requested. last is when the last successful poll started.
func (s *schedule) firstDueAt(now, last time.Time) time.Time {
	interval := time.Duration(s.spec.Interval)
	longest := max(interval, time.Duration(s.spec.Backoff.Max), time.Duration(s.spec.RetryAfterMax)) * 5 / 4
	switch {
	case s.past != nil && s.past.NextTry.After(now) && s.past.NextTry.Before(now.Add(longest)):
		return s.past.NextTry
	case s.immediate || !s.spec.Align && !s.spec.Splay:
		return now
	case last.IsZero() || interval >= Long && s.nextTick(last.Add(time.Second)).Before(now): // stored times have whole seconds
		return now.Add(s.firstDelay)
	}
	return s.addJitter(s.nextTick(now))
}

// afterSuccess resets the backoff and returns the time of the next poll. requested, if not 0, is the delay that the
// server requested, counted from began.
func (s *schedule) afterSuccess(began, now time.Time, requested time.Duration) time.Time {
	s.failures = 0
	if requested == 0 {
		return s.addJitter(s.nextTick(now))
	}
	// A server may request exactly the interval. This poll's jitter must not turn that into a whole extra interval.
	earliest := began.Add(requested)
	slack := max(s.maxJitter(), min(time.Second, time.Duration(s.spec.Interval)/2))
	at := s.addJitter(s.nextTick(times.Later(now, earliest.Add(-slack))))
	return times.Later(at, earliest)
}

// afterFailure records a failed poll and returns the time of the next attempt.
func (s *schedule) afterFailure(now time.Time, requested time.Duration) time.Time {
	interval, maxDelay := float64(s.spec.Interval), float64(s.spec.Backoff.Max)
	delay := min(interval, maxDelay) * math.Pow(s.spec.Backoff.Multiplier, float64(s.failures))
	// a long interval is eventually reached again
	delay = max(min(delay, max(interval, maxDelay)), float64(s.spec.MinInterval))
	s.failures++
	wait := pacing.Jitter(time.Duration(delay*3/4), time.Duration(delay))
	if requested > 0 { // many clients may have been given the same delay
		wait = max(wait, pacing.Jitter(requested, requested+requested/4))
	}
	return now.Add(wait)
}

// nextTick returns the first scheduled poll time later than after, without jitter.
func (s *schedule) nextTick(after time.Time) time.Time {
	interval := int64(s.spec.Interval)
	since := after.UnixNano() - int64(s.phase)
	return time.Unix(0, int64(s.phase)+(since/interval+1)*interval)
}

func (s *schedule) maxJitter() time.Duration {
	return time.Duration(s.spec.Jitter * float64(s.spec.Interval))
}

// addJitter returns a random time in the maxJitter that begins at tick. The time is a multiple of wakeInterval, or of a
// shorter step that leaves two to choose from: with 0.2 s of jitter, the tick 7.03 s becomes 7.1 s or 7.2 s.
func (s *schedule) addJitter(tick time.Time) time.Time {
	step := min(wakeInterval, s.maxJitter()/2)
	if step == 0 {
		return tick
	}
	first := tick.Add(step - 1).Truncate(step)
	return first.Add(time.Duration(rand.Int64N(int64(s.maxJitter()/step))) * step)
}
