//go:build linux

package conservation

import "strings"

// sinkType is a place to which drm sends messages.
type sinkType struct {
	name string
	// rejectedSize is the padding that makes the sink reject a message, or 0 if it never rejects single messages.
	rejectedSize int
	// answer is part of the sink's error while it rejects everything. It is empty if drm doesn't wait for the sink then.
	answer string
	// receiver means that the sink is the receiver of webhooks, and takes no other source.
	receiver bool
	// sharesWrites means that a node writes the messages of several feeds together on one connection.
	sharesWrites bool
	// reorders means that a sink that recovers in the middle of a batch stores its end first, as the manual says.
	reorders bool
	// unbreakable says why the sink takes no part in the faults of sinks. It is empty if the sink is a breakableSink.
	unbreakable string
	// destination is where a feed's events must arrive. {id} stands for the feed, and {data.part} for the message's
	// part.
	destination string
	start       func(s *stage) sink
}

var sinkTypes = []*sinkType{
	{name: "http", rejectedSize: 1, answer: httpAnswer, destination: "{id}", start: startHTTPSink},
	{name: "http_batches", rejectedSize: 1, answer: httpAnswer, destination: "{id}", start: startBatchSink},
	{name: "http_dead_letter", rejectedSize: 1, destination: "{id}", start: startDeadLetterSink},
	{name: "redis", answer: "WRONGTYPE", sharesWrites: true, destination: "{id}", start: startRedisSink("")},
	{name: "redis_named", answer: "WRONGTYPE", sharesWrites: true, destination: "{id}.{data.part}", start: startRedisSink(".{data.part}")},
	{name: "nats", rejectedSize: natsMaxSize, answer: "exceeds", destination: "out.{id}", start: startNATSSink("")},
	{
		name: "nats_named", rejectedSize: natsMaxSize, answer: "exceeds", reorders: true, destination: "out.{id}.{data.part}",
		start: startNATSSink(".{data.part}"),
	},
	{
		name: "nats_plain", destination: "out.{id}.{data.part}", start: startPlainNATSSink,
		unbreakable: "plain NATS acknowledges nothing, so drm can't know what a failing server or subscriber loses",
	},
	{name: "file", answer: "directory", destination: "{id}", start: startFileSink},
	{name: "stdout", answer: "; check the ", start: startStdoutSink},
	{
		name: "event", rejectedSize: eventMaxSize, destination: "out.{id}", start: startEventSink,
		unbreakable: "the event sink fails when etcd does, in etcd_full and etcd_away",
	},
	{name: "receiver", rejectedSize: 1, receiver: true, destination: "{id}", start: startHTTPSink},
	{name: "receiver_http2", rejectedSize: 1, receiver: true, destination: "{id}", start: startHTTP2Sink},
}

// findDestination returns where the event e of the feed with the given id must arrive.
func (t *sinkType) findDestination(id string, e cloudEvent) string {
	part := e.Data.Part
	if e.isGap() {
		part = "_gap"
	}
	return strings.NewReplacer("{id}", id, "{data.part}", part).Replace(t.destination)
}

// isHTTP reports whether the sink is an httpSink.
func (t *sinkType) isHTTP() bool { return t.receiver || strings.HasPrefix(t.name, "http") }

// rawEvent is a CloudEvent that a sink has accepted.
type rawEvent struct {
	destination string
	text        []byte
}

// sink is the receiver that all feeds of a stage with the same sinkType share.
type sink interface {
	// makeSpec returns the sink field for the feed with the given id. The destination has the id as fixed text: with
	// the placeholder {id}, a message would arrive in the right place even through the sink of another feed.
	makeSpec(id string) object
	// readEvents returns the events that have arrived since the last call, in the order of each destination. It must
	// not be called during a fault.
	readEvents() []rawEvent
}

// breakableSink is a sink that can fail on its own. Each method starts a fault, and returns the function that ends it.
type breakableSink interface {
	rejectAll() (fix func())
	goDown() (fix func())
	hang() (fix func())
}

// natsMaxSize is the stream's max_msg_size, in bytes.
const natsMaxSize = 4096
