package pacing

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
)

// The jitter modes, which select the fraction of the ceiling that a Backoff waits.
const (
	JitterFull  = "full"  // a random fraction, so that clients that failed together do not retry together
	JitterEqual = "equal" // half of the ceiling plus a random fraction of the other half
	JitterNone  = "none"  // the whole ceiling
)

// Backoff computes retry delays. Each delay is a random fraction of a ceiling that grows exponentially with consecutive
// failures ("full jitter", Marc Brooker, AWS Architecture Blog, 2015), so that clients that failed together do not
// retry together. A Backoff is not safe for concurrent use.
type Backoff struct {
	Initial time.Duration // ceiling after the first failure
	Max     time.Duration // upper bound of the ceiling
	// Multiplier is the growth factor of the ceiling. Zero means 2.
	Multiplier float64
	Jitter     string // one of the Jitter constants; empty means JitterFull
	// StableAfter is how long an attempt must have worked for its failure to reset the backoff. Without it, a server
	// that accepts and immediately closes connections would be redialed at full speed.
	StableAfter time.Duration
	// Failures counts consecutive failures. To continue an earlier holder's backoff, set it before calling Next.
	Failures int
}

// Next records a failure and returns the delay before the next attempt. worked is how long the attempt ran successfully
// before it failed, or 0.
func (b *Backoff) Next(worked time.Duration) time.Duration {
	if b.StableAfter > 0 && worked >= b.StableAfter {
		b.Failures = 0
	}
	ceiling := b.Ceiling()
	b.Failures++
	switch b.Jitter {
	case JitterNone:
		return ceiling
	case JitterEqual:
		return Jitter(ceiling/2, ceiling)
	}
	return Jitter(0, ceiling)
}

// Reset clears the failure count.
func (b *Backoff) Reset() { b.Failures = 0 }

// Ceiling returns the longest delay that the next call of Next can return.
func (b *Backoff) Ceiling() time.Duration {
	ceiling, multiplier := float64(b.Initial), cmp.Or(b.Multiplier, 2)
	for range b.Failures {
		if ceiling *= multiplier; ceiling >= float64(b.Max) {
			return b.Max
		}
		if multiplier == 1 {
			break
		}
	}
	return min(time.Duration(ceiling), b.Max)
}

// Jitter returns a random duration in [low, high), or low if that range is empty.
func Jitter(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + rand.N(high-low)
}

// Reconnect is the "reconnect" field of a spec: the backoff after a connection fails or is lost. Delays have jitter by
// default, so that resources that were disconnected together do not reconnect together.
type Reconnect struct {
	Initial       cluster.Duration `json:"initial" min:"100ms" max:"1h"`
	Max           cluster.Duration `json:"max" min:"100ms" max:"24h"`
	Multiplier    float64          `json:"multiplier"`
	Jitter        string           `json:"jitter" oneof:"full equal none"`
	StableAfter   cluster.Duration `json:"stable_after" min:"1s" max:"24h"`
	OnAuthFailure cluster.Duration `json:"on_auth_failure" min:"1s" max:"24h"`
}

// DefaultReconnect returns the defaults for a backoff from initial to longest. A connection counts as stable once it
// has lasted for longest.
func DefaultReconnect(initial, longest time.Duration) Reconnect {
	return Reconnect{
		Initial: cluster.Duration(initial), Max: cluster.Duration(longest), Multiplier: 2, Jitter: JitterFull,
		StableAfter: cluster.Duration(longest), OnAuthFailure: cluster.Duration(5 * time.Minute),
	}
}

// Check validates the fields that struct tags cannot.
func (r *Reconnect) Check() error {
	return errors.Join(
		specs.InvalidIf(r.Initial > r.Max, "reconnect.initial", "is above reconnect.max"),
		specs.InvalidIf(r.Multiplier < 1 || r.Multiplier > 10, "reconnect.multiplier", "is out of range; it must be from 1 to 10"),
	)
}

// ReconnectDelays computes the delays between attempts to establish one connection. It is not safe for concurrent use.
type ReconnectDelays struct {
	Backoff // for ordinary failures

	onAuthFailure time.Duration
	authFailures  int // consecutive authentication or authorization failures
}

// Delays returns the backoff state after the given number of consecutive failures.
func (r *Reconnect) Delays(failures int) ReconnectDelays {
	return ReconnectDelays{
		Initial: time.Duration(r.Initial), Max: time.Duration(r.Max), Multiplier: r.Multiplier, Jitter: r.Jitter,
		StableAfter: time.Duration(r.StableAfter), Failures: failures,
		onAuthFailure: time.Duration(r.OnAuthFailure),
	}
}

// Next is like Backoff.Next. Call it after every failure, even if the delay of Long or Unauthorized is used instead.
func (d *ReconnectDelays) Next(worked time.Duration) time.Duration {
	if worked >= d.StableAfter {
		d.authFailures = 0
	}
	return d.Backoff.Next(worked)
}

// Long returns a delay near the maximum, for a failure that a retry is unlikely to fix.
func (d *ReconnectDelays) Long() time.Duration { return Jitter(d.Max/2, d.Max) }

// initialAuthDelay is the ceiling of the first delay after credentials were rejected. It is short because they may be
// in the middle of a rotation, on the server or in the node's file, which often finishes within a minute.
const initialAuthDelay = 10 * time.Second

// Unauthorized records an authentication or authorization failure and returns a delay that grows with each consecutive
// one.
func (d *ReconnectDelays) Unauthorized() time.Duration {
	b := Backoff{Initial: initialAuthDelay, Max: d.onAuthFailure, Jitter: JitterEqual, Failures: d.authFailures}
	d.authFailures++
	return b.Next(0)
}
