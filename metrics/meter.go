package metrics

import (
	"net/http"
	"time"

	"github.com/drm-cluster/drm/metrics/rates"
)

// Meter holds the callbacks through which resources and sinks report metrics. Any callback may be nil, and the zero
// Meter records nothing. Callbacks are called concurrently and must not block.
//
// Every label value comes from a fixed set, so that counters can be initialized to 0: see States, ConnectResults,
// DropReasons, SinkNames, BlockReasons, AttemptResults, Fates, BreakerStates, PollResults, SourceChanges and
// TrimReasons.
type Meter struct {
	// Connections adds n (1 or -1) to the number of connections with the given kind and state.
	Connections func(kind, state string, n int)
	// Connects counts one connection attempt.
	Connects func(kind, result string)
	// Throttled records time spent waiting for a connect limit.
	Throttled func(time.Duration)
	// Received counts one incoming message, whether or not it is delivered later.
	Received func(kind string)
	// Dropped counts n incoming messages that will not be delivered.
	Dropped func(kind, reason string, n int)
	// Missed counts one gap in which messages may have been missed. length is 0 if unknown.
	Missed func(kind string, length time.Duration)
	// Sent records one attempt to write messages to a sink: its duration, and whether the sink accepted them.
	Sent func(sink string, took time.Duration, ok bool)
	// Blocked counts one connection that the egress guard refused.
	Blocked func(reason string)
	// Attempts records the result and duration of one attempt to deliver an event.
	Attempts func(result string, took time.Duration)
	// Deliveries counts one outcome of an event, which is one of Fates.
	Deliveries func(fate string)
	// Lags records the time from an event's creation (by the publisher's clock) to its delivery (by the node's).
	Lags func(time.Duration)
	// Doubts adds n to the number of deliveries that are in doubt.
	Doubts func(n int)
	// Disabled adds n (1 or -1) to the number of webhooks that are disabled until an operator fixes them.
	Disabled func(n int)
	// Breakers adds n (1 or -1) to the number of webhooks whose circuit breaker is in the given state.
	Breakers func(state string, n int)
	// Polls records the result and duration of one poll request.
	Polls func(kind, result string, took time.Duration)
	// Sourced counts n changes that a source made or refused to make.
	Sourced func(change string, n int)
	// Gaps counts one gap: events that were deleted before they were delivered.
	Gaps func()
	// Trimmed counts n events that were deleted from the log.
	Trimmed func(reason string, n int)
	// Rates counts activity per resource, so that an operator can find the resource behind an aggregate metric.
	Rates *rates.Rates
}

// The results of a connection attempt.
const (
	ConnectOK        = "ok"
	ConnectFailed    = "failed"    // a network error, TLS error or timeout
	ConnectBlocked   = "blocked"   // refused by the egress guard
	ConnectRejected  = "rejected"  // an unexpected response
	ConnectAuth      = "auth"      // the credentials were rejected
	ConnectThrottled = "throttled" // status 429 or 503
)

// ConnectResults returns all results of a connection attempt.
func ConnectResults() []string {
	return []string{ConnectOK, ConnectFailed, ConnectBlocked, ConnectRejected, ConnectAuth, ConnectThrottled}
}

// The reasons for dropping a message.
const (
	DropTooBig      = "too_big"      // larger than the spec allows
	DropInvalidUTF8 = "invalid_utf8" // a text message that is not valid UTF-8
	DropBufferFull  = "buffer_full"  // the sink is slow and the spec chooses dropping
	DropRefused     = "refused"      // the sink rejects this message, or did not accept it in time
	DropExpression  = "expression"   // items, filter or transform failed on the message
	DropStopped     = "stopped"      // still buffered when the resource had to stop
)

// DropReasons returns all reasons for dropping a message.
func DropReasons() []string {
	return []string{DropTooBig, DropInvalidUTF8, DropBufferFull, DropRefused, DropExpression, DropStopped}
}

// The sink types.
const (
	SinkEvent   = "event"
	SinkFile    = "file"
	SinkHTTP    = "http"
	SinkNATS    = "nats"
	SinkReceive = "receive"
	SinkRedis   = "redis"
	SinkStdout  = "stdout"
)

// SinkNames returns all sink types.
func SinkNames() []string {
	return []string{SinkEvent, SinkFile, SinkHTTP, SinkNATS, SinkReceive, SinkRedis, SinkStdout}
}

// The reasons for which the egress guard refuses an address.
const (
	BlockLoopback  = "loopback"
	BlockLinkLocal = "link_local" // the range in which most clouds have their metadata service
	BlockMetadata  = "metadata"   // a well-known address of a metadata service
	BlockPrivate   = "private"
	BlockStore     = "store"   // drm's own store
	BlockNode      = "node"    // the API of a node
	BlockSpecial   = "special" // reserved, multicast, documentation and similar ranges
	BlockSpec      = "spec"    // the resource's own network.allow_cidrs or network.deny_cidrs
)

// BlockReasons returns all reasons for which the egress guard refuses an address.
func BlockReasons() []string {
	return []string{BlockLoopback, BlockLinkLocal, BlockMetadata, BlockPrivate, BlockStore, BlockNode, BlockSpecial, BlockSpec}
}

// Connection records a connection's change of state. from is "" for a new connection, and to is "" for one that ends.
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

// Connect counts one connection attempt.
func (m *Meter) Connect(kind, result string) {
	if m.Connects != nil {
		m.Connects(kind, result)
	}
}

// Throttle records time spent waiting for a connect limit.
func (m *Meter) Throttle(waited time.Duration) {
	if m.Throttled != nil {
		m.Throttled(waited)
	}
}

// Receive counts one incoming message.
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
func (m *Meter) Miss(kind string, length time.Duration) {
	if m.Missed != nil {
		m.Missed(kind, length)
	}
}

// Send records one attempt to write messages to a sink.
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

// The results of an attempt to deliver an event.
const (
	Attempt2xx     = "2xx"
	Attempt3xx     = "3xx" // or a nonstandard status
	Attempt4xx     = "4xx" // except 429
	Attempt429     = "429"
	Attempt5xx     = "5xx"
	AttemptNotSent = "not_sent" // certainly nothing was sent
	AttemptInDoubt = "in_doubt" // the request may have arrived
)

// AttemptResults returns all results of a delivery attempt.
func AttemptResults() []string {
	return []string{Attempt2xx, Attempt3xx, Attempt4xx, Attempt429, Attempt5xx, AttemptNotSent, AttemptInDoubt}
}

// The outcomes of an event for a webhook.
const (
	FateDelivered = "delivered"
	FateWaiting   = "waiting"       // scheduled for a retry
	FateInDoubt   = "in_doubt"      // may have arrived; retained until that is resolved
	FateDead      = "dead_lettered" // abandoned, and retained for an operator
	FateDropped   = "dropped"       // discarded, as the spec or an operator requested
)

// Fates returns all outcomes of an event.
func Fates() []string {
	return []string{FateDelivered, FateWaiting, FateInDoubt, FateDead, FateDropped}
}

// The reasons for deleting an event from the log.
const (
	TrimPassed       = "passed"        // every webhook's cursor is past the event
	TrimMaxRetention = "max_retention" // too old, although a webhook still needs it
	TrimMaxEvents    = "max_events"    // the log exceeds its budget, although a webhook still needs it
)

// TrimReasons returns all reasons for deleting an event from the log.
func TrimReasons() []string { return []string{TrimPassed, TrimMaxRetention, TrimMaxEvents} }

// Trim counts n events that were deleted from the log.
func (m *Meter) Trim(reason string, n int) {
	if m.Trimmed != nil && n > 0 {
		m.Trimmed(reason, n)
	}
}

// Attempt records one attempt to deliver an event.
func (m *Meter) Attempt(result string, took time.Duration) {
	if m.Attempts != nil {
		m.Attempts(result, took)
	}
}

// Delivery counts one outcome of an event.
func (m *Meter) Delivery(fate string) {
	if m.Deliveries != nil {
		m.Deliveries(fate)
	}
}

// Lag records the time from an event's creation to its delivery. A negative d counts as 0.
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

// Disable records that a webhook became disabled (off is true) or is no longer disabled.
func (m *Meter) Disable(off bool) {
	switch {
	case m.Disabled == nil:
	case off:
		m.Disabled(1)
	default:
		m.Disabled(-1)
	}
}

// The states of a webhook's circuit breaker.
const (
	BreakerClosed = "closed" // events are sent normally
	BreakerOpen   = "open"   // sending is suspended after too many consecutive failures
	BreakerTrying = "trying" // half-open: one attempt at a time probes the receiver
)

// BreakerStates returns all states of a circuit breaker.
func BreakerStates() []string { return []string{BreakerClosed, BreakerOpen, BreakerTrying} }

// Breaker records a circuit breaker's change of state. from is "" when the webhook starts, and to is "" when it stops.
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

// Gap counts one occurrence of events being deleted before they were delivered.
func (m *Meter) Gap() {
	if m.Gaps != nil {
		m.Gaps()
	}
}

// The results of a poll request.
const (
	Poll2xx    = "2xx"
	Poll304    = "304"
	Poll3xx    = "3xx" // or a nonstandard status
	Poll4xx    = "4xx" // except 429
	Poll429    = "429"
	Poll5xx    = "5xx"
	PollFailed = "failed" // no response, or a truncated or oversized one
)

// PollResults returns all results of a poll request.
func PollResults() []string {
	return []string{Poll2xx, Poll304, Poll3xx, Poll4xx, Poll429, Poll5xx, PollFailed}
}

// PollResult returns the poll result for an HTTP status.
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

// Poll records one poll request.
func (m *Meter) Poll(kind, result string, took time.Duration) {
	if m.Polls != nil {
		m.Polls(kind, result, took)
	}
}

// The changes that a source makes for the entries of its list.
const (
	SourceAdded   = "added"
	SourceUpdated = "updated"
	SourceRemoved = "removed"
	SourceRefused = "refused" // an invalid entry, another owner's resource, or more removals than max_removal
)

// SourceChanges returns all changes that a source can report.
func SourceChanges() []string {
	return []string{SourceAdded, SourceUpdated, SourceRemoved, SourceRefused}
}

// Source counts n changes that a source made or refused to make.
func (m *Meter) Source(change string, n int) {
	if m.Sourced != nil && n > 0 && change != "" {
		m.Sourced(change, n)
	}
}
