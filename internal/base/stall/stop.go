package stall

import "time"

// Stop has the terms of a planned stop. The zero Stop grants nothing.
type Stop struct {
	// FlushUntil is the time until which the run may deliver its buffer.
	FlushUntil time.Time
	// IsOptional means that nobody waits for the stop, so the run may use that time even if its sink has just failed.
	IsOptional bool
	// KeepsBuffer means that the next run is on this node, and differs only in sink or buffer. The run passes its
	// messages on as a Leftover, and doesn't deliver them.
	KeepsBuffer bool
}

// MayFlush reports whether the run may still deliver its buffer.
func (s Stop) MayFlush() bool { return !s.KeepsBuffer && time.Now().Before(s.FlushUntil) }

// SetStop sets the terms of the run's stop. The node calls it before it cancels the run.
func (hooks *Hooks) SetStop(s Stop) { hooks.stop.Store(&s) }

// FindStop returns the terms of the run's stop. hooks may be nil.
func (hooks *Hooks) FindStop() Stop {
	if hooks == nil || hooks.stop.Load() == nil {
		return Stop{}
	}
	return *hooks.stop.Load()
}

// Leftover has the undelivered messages of a run, on their way to the next one.
type Leftover struct {
	Messages any    // opaque to the node
	Count    int    // of those that are not gaps
	Discard  func() // accounts for their loss if no run takes them; it must not block
}

// PutLeftover stores left, which may be nil, for TakeLeftover.
func (hooks *Hooks) PutLeftover(left *Leftover) { hooks.leftover.Store(left) }

// TakeLeftover removes and returns the stored Leftover, or nil.
func (hooks *Hooks) TakeLeftover() *Leftover { return hooks.leftover.Swap(nil) }

// AddLost counts n messages that a stop has discarded. The node passes the count to its next run of the resource, which
// shows the loss.
func (hooks *Hooks) AddLost(n int) { hooks.lost.Add(int64(n)) }

// TakeLost returns the count of AddLost, and resets it.
func (hooks *Hooks) TakeLost() int { return int(hooks.lost.Swap(0)) }
