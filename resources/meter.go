package resources

import (
	"net/http"
	"time"

	"github.com/drm-cluster/drm/internal/rates"
)

// Meter is how resources and sinks count what they do. Each field is told one thing and may be nil: the zero
// Meter counts nothing. The functions are called from many goroutines and must not block. Every label
// comes from a bounded set, so that a counter can start at 0 for each: see States, ConnectResults,
// DropReasons, SinkNames, BlockReasons, AttemptResults, Fates,
// BreakerStates, PollResults, SourceChanges and TrimReasons.
type Meter struct {
	// Connections adds n (1 or -1) to the connections of a kind that are in a state.
	Connections func(kind, state string, n int)
	// Connects counts one attempt to connect.
	Connects func(kind, result string)
	// Throttled tells for how long somebody has waited for a turn to connect.
	Throttled func(time.Duration)
	// Received counts one message that came in, before it is known whether it can be delivered.
	Received func(kind string)
	// Dropped counts n messages that came in and will not be delivered.
	Dropped func(kind, reason string, n int)
	// Missed counts one gap: a time, 0 if it is not known, in which messages may have been missed.
	Missed func(kind string, length time.Duration)
	// Sent tells of one attempt to hand messages to a sink: how long it took and whether they were taken.
	Sent func(sink string, took time.Duration, ok bool)
	// Blocked counts one connection that the egress guard refused.
	Blocked func(reason string)
	// Attempts tells of one attempt to deliver an event: what came of it, and how long it took.
	Attempts func(result string, took time.Duration)
	// Deliveries counts what became of an event.
	Deliveries func(fate string)
	// Lags tells how long after it happened an event was delivered, by the clocks of publisher and node.
	Lags func(time.Duration)
	// Doubts adds n to the deliveries of which it is not known whether they arrived.
	Doubts func(n int)
	// Disabled adds n (1 or -1) to the webhooks that deliver nothing until somebody mends them.
	Disabled func(n int)
	// Breakers adds n (1 or -1) to the webhooks whose breaker is in a state.
	Breakers func(state string, n int)
	// Polls tells of one request of a poll: what came of it, and how long it took.
	Polls func(kind, result string, took time.Duration)
	// Sourced counts n changes that a source made, or refused to make.
	Sourced func(change string, n int)
	// Gaps counts one gap: events that were deleted before they were delivered.
	Gaps func()
	// Trimmed counts n events that were deleted from the log.
	Trimmed func(reason string, n int)
	// Rates counts what each resource does, beside all that, for people who ask which of them it is.
	Rates *rates.Rates
}

// The states of a connection, the same for every kind that keeps one.
const (
	StateWaiting     = "waiting"      // for its turn to connect, see connect_limit
	StateConnecting  = "connecting"   // dialling, or shaking hands
	StateConnected   = "connected"    // open, and heard from in time
	StateSinkBlocked = "sink_blocked" // open, but the sink takes nothing for now
	StateBackingOff  = "backing_off"  // waits before the next attempt
	StateSilent      = "silent"       // the same, since nothing more was heard from the other side
	StateAuthFailed  = "auth_failed"  // the same, since the other side refused our credentials or path
)

// States returns the states that a Meter hears of.
func States() []string {
	return []string{StateWaiting, StateConnecting, StateConnected, StateSinkBlocked, StateBackingOff, StateSilent, StateAuthFailed}
}

// IsOpen tells whether a connection is open in one of these states.
func IsOpen(state string) bool { return state == StateConnected || state == StateSinkBlocked }

// How an attempt to connect ended.
const (
	ConnectOK        = "ok"
	ConnectFailed    = "failed"    // no connection, TLS or time-out
	ConnectBlocked   = "blocked"   // by the egress guard
	ConnectRejected  = "rejected"  // answered, but not with what was asked for
	ConnectAuth      = "auth"      // answered with 401, 403 or 404
	ConnectThrottled = "throttled" // answered with 429 or 503
)

// ConnectResults returns the results that a Meter hears of.
func ConnectResults() []string {
	return []string{ConnectOK, ConnectFailed, ConnectBlocked, ConnectRejected, ConnectAuth, ConnectThrottled}
}

// Why a message was dropped.
const (
	DropTooBig      = "too_big"      // above the size that the spec allows
	DropInvalidUTF8 = "invalid_utf8" // text that isn't
	DropBufferFull  = "buffer_full"  // the spec says to drop when the sink is slow
	DropRefused     = "refused"      // the sink can't take this very message, however often it is sent
	DropExpression  = "expression"   // filter or transform fails on it
	DropStopped     = "stopped"      // still in the buffer when the resource had to be let go
)

// DropReasons returns the reasons that a Meter hears of.
func DropReasons() []string {
	return []string{DropTooBig, DropInvalidUTF8, DropBufferFull, DropRefused, DropExpression, DropStopped}
}

// The sinks.
const (
	SinkEvent   = "event"
	SinkFile    = "file"
	SinkHTTP    = "http"
	SinkNATS    = "nats"
	SinkReceive = "receive"
	SinkRedis   = "redis"
	SinkStdout  = "stdout"
)

// SinkNames returns the sinks that a Meter hears of.
func SinkNames() []string {
	return []string{SinkEvent, SinkFile, SinkHTTP, SinkNATS, SinkReceive, SinkRedis, SinkStdout}
}

// Why the egress guard refused an address.
const (
	BlockLoopback  = "loopback"
	BlockLinkLocal = "link_local" // most clouds' metadata services among them
	BlockMetadata  = "metadata"   // those that live in private ranges
	BlockPrivate   = "private"
	BlockStore     = "store"   // the store that drm itself runs on
	BlockSpecial   = "special" // reserved, multicast, documentation and the like
	BlockSpec      = "spec"    // the resource's own network.allow_cidrs or network.deny_cidrs
)

// BlockReasons returns the reasons that a Meter hears of.
func BlockReasons() []string {
	return []string{BlockLoopback, BlockLinkLocal, BlockMetadata, BlockPrivate, BlockStore, BlockSpecial, BlockSpec}
}

// Connection moves one connection of a kind from a state to another; "" is outside.
func (m *Meter) Connection(kind, from, to string) {
	if m.Connections == nil || from == to {
		return
	}
	if from != "" {
		m.Connections(kind, from, -1)
	}
	if to != "" {
		m.Connections(kind, to, 1)
	}
}

// Connect counts one attempt to connect.
func (m *Meter) Connect(kind, result string) {
	if m.Connects != nil {
		m.Connects(kind, result)
	}
}

// Throttle tells for how long somebody has waited for a turn to connect.
func (m *Meter) Throttle(waited time.Duration) {
	if m.Throttled != nil {
		m.Throttled(waited)
	}
}

// Receive counts one message that came in.
func (m *Meter) Receive(kind string) {
	if m.Received != nil {
		m.Received(kind)
	}
}

// Drop counts n messages that will not be delivered.
func (m *Meter) Drop(kind, reason string, n int) {
	if m.Dropped != nil && n > 0 {
		m.Dropped(kind, reason, n)
	}
}

// Miss counts one gap.
func (m *Meter) Miss(kind string, g Gap) {
	if m.Missed != nil {
		m.Missed(kind, g.Length())
	}
}

// Send counts one attempt to hand messages to a sink.
func (m *Meter) Send(sink string, took time.Duration, ok bool) {
	if m.Sent != nil {
		m.Sent(sink, took, ok)
	}
}

// Block counts one connection that the egress guard refused.
func (m *Meter) Block(reason string) {
	if m.Blocked != nil {
		m.Blocked(reason)
	}
}

// What an attempt to deliver an event came to.
const (
	Attempt2xx     = "2xx"
	Attempt3xx     = "3xx" // or another answer that HTTP doesn't foresee
	Attempt4xx     = "4xx" // but for 429
	Attempt429     = "429"
	Attempt5xx     = "5xx"
	AttemptNotSent = "not_sent" // certainly not a byte has left
	AttemptInDoubt = "in_doubt" // it may have arrived
)

// AttemptResults returns the results that a Meter hears of.
func AttemptResults() []string {
	return []string{Attempt2xx, Attempt3xx, Attempt4xx, Attempt429, Attempt5xx, AttemptNotSent, AttemptInDoubt}
}

// What becomes of an event.
const (
	FateDelivered = "delivered"
	FateWaiting   = "waiting"       // for another attempt
	FateInDoubt   = "in_doubt"      // it may have arrived, and is kept until that is known
	FateDead      = "dead_lettered" // given up, and kept for a person
	FateDropped   = "dropped"       // forgotten, as the spec or an operator says
)

// Fates returns the fates that a Meter hears of.
func Fates() []string {
	return []string{FateDelivered, FateWaiting, FateInDoubt, FateDead, FateDropped}
}

// Why an event was deleted from the log.
const (
	TrimPassed       = "passed"        // every webhook has passed it
	TrimMaxRetention = "max_retention" // some webhook has not, and it is too old
	TrimMaxEvents    = "max_events"    // some webhook has not, and there are too many
)

// TrimReasons returns the reasons that a Meter hears of.
func TrimReasons() []string { return []string{TrimPassed, TrimMaxRetention, TrimMaxEvents} }

// Trim counts n events that were deleted from the log.
func (m *Meter) Trim(reason string, n int) {
	if m.Trimmed != nil && n > 0 {
		m.Trimmed(reason, n)
	}
}

// Attempt tells of one attempt to deliver an event.
func (m *Meter) Attempt(result string, took time.Duration) {
	if m.Attempts != nil {
		m.Attempts(result, took)
	}
}

// Delivery counts what became of an event.
func (m *Meter) Delivery(fate string) {
	if m.Deliveries != nil {
		m.Deliveries(fate)
	}
}

// Lag tells how long after it happened an event was delivered.
func (m *Meter) Lag(d time.Duration) {
	if m.Lags != nil {
		m.Lags(max(d, 0))
	}
}

// InDoubt adds n to the deliveries that are in doubt.
func (m *Meter) InDoubt(n int) {
	if m.Doubts != nil && n != 0 {
		m.Doubts(n)
	}
}

// Disable counts a webhook that was disabled, or is no longer.
func (m *Meter) Disable(off bool) {
	switch {
	case m.Disabled == nil:
	case off:
		m.Disabled(1)
	default:
		m.Disabled(-1)
	}
}

// The states of a webhook's breaker.
const (
	BreakerClosed = "closed" // events are sent as they come
	BreakerOpen   = "open"   // after too many failures in a row nothing is sent for a while
	BreakerTrying = "trying" // one attempt at a time, to see whether it fares better
)

// BreakerStates returns the states that a Meter hears of.
func BreakerStates() []string { return []string{BreakerClosed, BreakerOpen, BreakerTrying} }

// Breaker moves the breaker of one webhook from a state to another; "" is outside.
func (m *Meter) Breaker(from, to string) {
	if m.Breakers == nil || from == to {
		return
	}
	if from != "" {
		m.Breakers(from, -1)
	}
	if to != "" {
		m.Breakers(to, 1)
	}
}

// Gap counts that events were deleted before they were delivered.
func (m *Meter) Gap() {
	if m.Gaps != nil {
		m.Gaps()
	}
}

// What a request of a poll came to.
const (
	Poll2xx    = "2xx"
	Poll304    = "304"
	Poll3xx    = "3xx" // or another answer that HTTP doesn't foresee
	Poll4xx    = "4xx" // but for 429
	Poll429    = "429"
	Poll5xx    = "5xx"
	PollFailed = "failed" // no answer, or one that was cut off or too large
)

// PollResults returns the results that a Meter hears of.
func PollResults() []string {
	return []string{Poll2xx, Poll304, Poll3xx, Poll4xx, Poll429, Poll5xx, PollFailed}
}

// PollResult returns the result that a status is.
func PollResult(status int) string {
	switch {
	case status == http.StatusNotModified:
		return Poll304
	case status == http.StatusTooManyRequests:
		return Poll429
	case status/100 == 2:
		return Poll2xx
	case status/100 == 4:
		return Poll4xx
	case status/100 == 5:
		return Poll5xx
	}
	return Poll3xx
}

// Poll tells of one request of a poll.
func (m *Meter) Poll(kind, result string, took time.Duration) {
	if m.Polls != nil {
		m.Polls(kind, result, took)
	}
}

// What a source does with what is listed.
const (
	SourceAdded   = "added"
	SourceUpdated = "updated"
	SourceRemoved = "removed"
	SourceRefused = "refused" // an entry that is no good, or somebody else's, or more to remove than max_removal
)

// SourceChanges returns the changes that a Meter hears of.
func SourceChanges() []string {
	return []string{SourceAdded, SourceUpdated, SourceRemoved, SourceRefused}
}

// Source counts n changes that a source made, or refused to make.
func (m *Meter) Source(change string, n int) {
	if m.Sourced != nil && n > 0 && change != "" {
		m.Sourced(change, n)
	}
}
