//go:build linux && e2e

package conservation

// sinkType is a place to which drm sends messages.
type sinkType struct {
	name string
	// rejectedSize is the padding that makes the sink reject a message, or 0 if it never rejects single messages.
	rejectedSize int
	// answer is part of the sink's error while it rejects everything. It is empty if drm doesn't wait for the sink then.
	answer string
	// receiver means that the sink is the receiver of webhooks, and takes no other source.
	receiver bool
	start    func(s *stage) sink
}

var sinkTypes = []*sinkType{
	{name: "http", rejectedSize: 1, answer: httpAnswer, start: startHTTPSink},
	{name: "http_dead_letter", rejectedSize: 1, start: startDeadLetterSink},
	{name: "redis", answer: "WRONGTYPE", start: startRedisSink},
	{name: "nats", rejectedSize: natsMaxSize, answer: "exceeds", start: startNATSSink},
	{name: "file", answer: "directory", start: startFileSink},
	{name: "stdout", answer: "the sink is slow", start: startStdoutSink},
	{name: "event", rejectedSize: eventMaxSize, start: startEventSink},
	{name: "receiver", rejectedSize: 1, receiver: true, start: startHTTPSink},
	{name: "receiver_http2", rejectedSize: 1, receiver: true, start: startHTTP2Sink},
}

// sink is the receiver that all feeds of a stage with the same sinkType share.
type sink interface {
	// makeSpec returns the sink field for the feed with the given id.
	makeSpec(id string) object
	// readEvents returns the CloudEvents that have arrived since the last call. It must not be called during a fault.
	readEvents() [][]byte
}

// breakableSink is a sink that can fail on its own. Each method starts a fault, and returns the function that ends it.
type breakableSink interface {
	rejectAll() (fix func())
	goDown() (fix func())
	hang() (fix func())
}
