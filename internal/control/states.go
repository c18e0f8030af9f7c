package control

// The connection states, shared by all kinds that keep a connection open.
const (
	StateWaiting     = "waiting"      // for its turn, as under connect_limit
	StateConnecting  = "connecting"   // dialing, or in the handshake
	StateConnected   = "connected"    // open, and the peer is responsive
	StateSinkBlocked = "sink_blocked" // open, but the sink is applying backpressure
	StateBackingOff  = "backing_off"  // waiting before the next attempt
	StateSilent      = "silent"       // backing off because the peer stopped responding
	StateAuthFailed  = "auth_failed"  // backing off because the peer rejected the resource's credentials
)

// ConnectionStates returns all connection states.
func ConnectionStates() []string {
	return []string{StateWaiting, StateConnecting, StateConnected, StateSinkBlocked, StateBackingOff, StateSilent, StateAuthFailed}
}

// IsOpen reports whether a connection in the given state is open.
func IsOpen(state string) bool { return state == StateConnected || state == StateSinkBlocked }

// The states of a polling resource, in addition to backing_off, auth_failed and sink_blocked.
const (
	StateReady     = "ready"     // the last poll succeeded, or none was due yet
	StatePartial   = "partial"   // the last poll was only partly successful
	StateThrottled = "throttled" // the server requested a delay
	StateBehind    = "behind"    // polls succeed but take longer than the interval
)
