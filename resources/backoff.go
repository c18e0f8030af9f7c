package resources

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Which part of the ceiling a Backoff waits.
const (
	JitterFull  = "full"  // a random one: many who failed at once don't come back at once
	JitterEqual = "equal" // half of it, and a random part of the other half
	JitterNone  = "none"  // all of it
)

// Backoff says how long to wait before the next attempt: a random part of a ceiling that doubles with each failure
// in a row ("full jitter", Marc Brooker, AWS Architecture Blog, 2015), so that many who failed at once don't
// come back at once. The zero value of the count is a fresh start. Not for concurrent use.
type Backoff struct {
	Initial time.Duration // ceiling after the first failure
	Max     time.Duration // the greatest ceiling
	// Multiplier is by how much the ceiling grows; 0 is 2.
	Multiplier float64
	Jitter     string // one of the Jitter constants; empty: full
	// StableAfter is how long something must have worked for its next failure to count as the first. With
	// less, a server that accepts and hangs up at once would be called again and again at full speed.
	StableAfter time.Duration
	// Failures is how many there were in a row. Whoever goes on where another left off sets it before the first call.
	Failures int
}

// Next counts a failure of something that had worked for a while (0: not at all) and returns how long to wait.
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

// Reset makes the next failure the first.
func (b *Backoff) Reset() { b.Failures = 0 }

// Ceiling is the longest that Next would wait now.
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

// Jitter returns a random time from low to high.
func Jitter(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + rand.N(high-low)
}

// Reconnect is the "reconnect" field of a spec: how long to wait before a connection that failed or was lost is made
// again. Each pause is left to chance in part, unless the spec wants it otherwise, so that many which lost their
// connections together don't come back together.
type Reconnect struct {
	Initial       cluster.Duration `json:"initial" min:"100ms" max:"1h"`
	Max           cluster.Duration `json:"max" min:"100ms" max:"24h"`
	Multiplier    float64          `json:"multiplier"`
	Jitter        string           `json:"jitter" oneof:"full equal none"`
	StableAfter   cluster.Duration `json:"stable_after" min:"1s" max:"24h"`
	OnAuthFailure cluster.Duration `json:"on_auth_failure" min:"1s" max:"24h"`
}

// DefaultReconnect returns what holds for the fields that a spec leaves out. A connection counts as stable after as
// long as the longest pause.
func DefaultReconnect(initial, longest time.Duration) Reconnect {
	return Reconnect{
		Initial: cluster.Duration(initial), Max: cluster.Duration(longest), Multiplier: 2, Jitter: JitterFull,
		StableAfter: cluster.Duration(longest), OnAuthFailure: cluster.Duration(5 * time.Minute),
	}
}

// Check says which fields are wrong.
func (r *Reconnect) Check() error {
	return errors.Join(
		WrongIf(r.Initial > r.Max, "reconnect.initial", "is above reconnect.max"),
		WrongIf(r.Multiplier < 1 || r.Multiplier > 10, "reconnect.multiplier", "is out of range; it must be from 1 to 10"),
	)
}

// Pauses are those between the attempts to make one connection. They are not for concurrent use.
type Pauses struct {
	Backoff // the usual ones

	onAuthFailure time.Duration
	authFailures  int // how often in a row credentials or rights were
}

// Pauses returns those that follow so many failures in a row.
func (r *Reconnect) Pauses(failures int) Pauses {
	return Pauses{
		Backoff: Backoff{
			Initial: time.Duration(r.Initial), Max: time.Duration(r.Max), Multiplier: r.Multiplier, Jitter: r.Jitter,
			StableAfter: time.Duration(r.StableAfter), Failures: failures,
		},
		onAuthFailure: time.Duration(r.OnAuthFailure),
	}
}

// Next does as that of the Backoff. It is called after every failure, also when another pause than the usual follows.
func (p *Pauses) Next(worked time.Duration) time.Duration {
	if worked >= p.StableAfter {
		p.authFailures = 0
	}
	return p.Backoff.Next(worked)
}

// Long is the pause when trying again will hardly help.
func (p *Pauses) Long() time.Duration { return Jitter(p.Max/2, p.Max) }

// initialAuthDelay is about how long the first pause after refused credentials is. They may be about to be replaced, at the
// server or in the file where the node finds them, and often are within a minute.
const initialAuthDelay = 10 * time.Second

// Unauthorized is the pause after credentials or rights were refused: the more often in a row, the longer.
func (p *Pauses) Unauthorized() time.Duration {
	b := Backoff{Initial: initialAuthDelay, Max: p.onAuthFailure, Jitter: JitterEqual, Failures: p.authFailures}
	p.authFailures++
	return b.Next(0)
}
