package metrics

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics/rates"
)

// Meter updates the metrics of resources and sinks. Its copies update the same series, and the zero Meter exports
// nothing. All methods may be called concurrently; none blocks.
//
// Every label value comes from a fixed set, such as DropReasons, so that all series start at 0.
type Meter struct {
	// Rates counts activity per resource, so that an operator can find the resource behind an aggregate metric. It may
	// be nil.
	Rates *rates.Rates
	// Burst counts connection attempts, which on a busy machine follow the starts of resources by seconds. It may be nil.
	Burst *footprint.Burst

	exported *meterSeries
}

// NewMeter adds the metrics of resources and sinks to a node's metrics, with series for each of kinds. Call it once
// for a node.
func NewMeter(node *Metrics, kinds []string) Meter {
	node.Know(kinds, control.ConnectionStates())
	return Meter{exported: newMeterSeries(promauto.With(node.registry), kinds)}
}

// series returns the series that m updates.
func (m *Meter) series() *meterSeries {
	if m.exported == nil {
		return unregisteredSeries()
	}
	return m.exported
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
	if from == to {
		return
	}
	if from != "" {
		m.series().connections(kind, from).Dec()
	}
	if to != "" {
		m.series().connections(kind, to).Inc()
	}
}

// Connect counts one connection attempt.
func (m *Meter) Connect(kind, result string) {
	m.series().connects(kind, result).Inc()
	if m.Burst != nil {
		m.Burst.Count()
	}
}

// Throttle records time spent waiting for a connect limit.
func (m *Meter) Throttle(waited time.Duration) { m.series().throttled.Add(waited.Seconds()) }

// Receive counts one incoming message, whether or not it is delivered later.
func (m *Meter) Receive(kind string) { m.series().received(kind).Inc() }

// Drop counts n messages that will not be delivered.
func (m *Meter) Drop(kind, reason string, n int) {
	if n > 0 {
		m.series().dropped(kind, reason).Add(float64(n))
	}
}

// Miss counts one gap in which messages may have been missed. length is 0 if unknown.
func (m *Meter) Miss(kind string, length time.Duration) {
	m.series().gaps(kind).Inc()
	m.series().gapSeconds(kind).Add(length.Seconds())
}

// Send records one attempt to write messages to a sink: its duration, and whether the sink accepted them.
func (m *Meter) Send(sink string, took time.Duration, ok bool) {
	m.series().sendDuration(sink).Observe(took.Seconds())
	if !ok {
		m.series().sinkErrors(sink).Inc()
	}
}

// Block counts one connection that the egress guard refused.
func (m *Meter) Block(reason string) { m.series().blocked(reason).Inc() }

// The results of an attempt to deliver an event, and of a poll request, that has got a response.
const (
	Status2xx = "2xx"
	Status3xx = "3xx" // or a nonstandard status
	Status4xx = "4xx" // except 429
	Status429 = "429"
	Status5xx = "5xx"
)

// StatusResult returns the result for an HTTP status.
func StatusResult(status int) string {
	switch {
	case status == http.StatusTooManyRequests:
		return Status429
	case status/100 == 2:
		return Status2xx
	case status/100 == 4:
		return Status4xx
	case status/100 == 5:
		return Status5xx
	}
	return Status3xx
}

// The other results of an attempt to deliver an event.
const (
	AttemptNotSent = "not_sent" // certainly nothing was sent
	AttemptInDoubt = "in_doubt" // the request may have arrived
)

// AttemptResults returns all results of a delivery attempt.
func AttemptResults() []string {
	return []string{Status2xx, Status3xx, Status4xx, Status429, Status5xx, AttemptNotSent, AttemptInDoubt}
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
	if n > 0 {
		m.series().trimmed(reason).Add(float64(n))
	}
}

// Attempt records one attempt to deliver an event.
func (m *Meter) Attempt(result string, took time.Duration) {
	m.series().attempts(result).Inc()
	m.series().attemptDuration.Observe(took.Seconds())
}

// Delivery counts one outcome of an event, which is one of Fates.
func (m *Meter) Delivery(fate string) { m.series().outcomes(fate).Inc() }

// Lag records the time from an event's creation (by the publisher's clock) to its delivery (by the node's). A negative
// d counts as 0.
func (m *Meter) Lag(d time.Duration) { m.series().lag.Observe(max(d, 0).Seconds()) }

// InDoubt adds n to the deliveries that are in doubt.
func (m *Meter) InDoubt(n int) { m.series().inDoubt.Add(float64(n)) }

// Disable records that a webhook became disabled (off is true) or is no longer disabled.
func (m *Meter) Disable(off bool) {
	if off {
		m.series().disabled.Inc()
	} else {
		m.series().disabled.Dec()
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
	if from == to {
		return
	}
	if from != "" {
		m.series().breakers(from).Dec()
	}
	if to != "" {
		m.series().breakers(to).Inc()
	}
}

// Gap counts one occurrence of events being deleted before they were delivered.
func (m *Meter) Gap() { m.series().eventGaps.Inc() }

// The results that only a poll request has.
const (
	Poll304    = "304"
	PollFailed = "failed" // no response, or a truncated or oversized one
)

// PollResults returns all results of a poll request.
func PollResults() []string {
	return []string{Status2xx, Poll304, Status3xx, Status4xx, Status429, Status5xx, PollFailed}
}

// PollResult returns the poll result for an HTTP status.
func PollResult(status int) string {
	if status == http.StatusNotModified {
		return Poll304
	}
	return StatusResult(status)
}

// Poll records one poll request.
func (m *Meter) Poll(kind, result string, took time.Duration) {
	m.series().polls(kind, result).Inc()
	m.series().pollDuration.Observe(took.Seconds())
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
	if n > 0 && change != "" {
		m.series().sourceChanges(change).Add(float64(n))
	}
}
