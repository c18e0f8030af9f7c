//go:build linux

package conservation

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/resources/webhook"
)

// sourceType is a way in which drm gets messages.
type sourceType struct {
	name, kind string
	replays    bool // the source can replay messages, or keeps them until they are taken
	expires    bool // it replays only recent ones
	buffered   bool // drm reads ahead of the sink, into the resource's buffer
	// open creates the feed's source, and completes f.spec, which already has the sink.
	open func(s *stage, f *feed)
}

var sourceTypes = []*sourceType{
	{name: "ws_plain", kind: "websocket", buffered: true, open: openPlainWebsocket},
	{name: "ws_subscribed", kind: "websocket", buffered: true, open: openSubscribedWebsocket},
	{name: "ws_batches", kind: "websocket", buffered: true, open: openBatchingWebsocket},
	{name: "ws_sparse", kind: "websocket", buffered: true, replays: true, expires: true, open: openSparseWebsocket},
	{name: "ws_resumed", kind: "websocket", buffered: true, replays: true, open: openResumedWebsocket},
	{name: "ws_acked", kind: "websocket", buffered: true, replays: true, open: openAckedWebsocket},
	{name: "sse_plain", kind: "http_poll", open: openPlainEventStream},
	{name: "sse_ids", kind: "http_poll", replays: true, open: openNumberedEventStream},
	{name: "sse_unordered", kind: "http_poll", replays: true, open: openUnorderedEventStream},
	{name: "poll_cursor", kind: "http_poll", replays: true, open: openCursorPoll},
	{name: "poll_confirmed", kind: "http_poll", replays: true, open: openConfirmedPoll},
	{name: "poll_paged", kind: "http_poll", replays: true, open: openPagedPoll},
	{name: "poll_dedupe", kind: "http_poll", replays: true, open: openDedupePoll},
	{name: "redis_channel", kind: "redis", buffered: true, open: openRedisChannel},
	{name: "redis_stream", kind: "redis", replays: true, open: openRedisStream},
	{name: "redis_list", kind: "redis", replays: true, open: openRedisList},
	{name: "webhook", kind: webhook.Kind, replays: true, open: openWebhook},
	{name: "webhook_ordered", kind: webhook.Kind, replays: true, open: openOrderedWebhook},
}

func (t *sourceType) isWebhook() bool { return t.kind == webhook.Kind }

// quickReconnect is the reconnect field of every source.
var quickReconnect = object{"initial": "100ms", "max": "300ms"}

// payload is a message on the wire.
type payload struct {
	N    int    `json:"n"`
	Text string `json:"text"`          // differs between feeds and messages, and needs escaping
	Part string `json:"part"`          // a or b, for a name that comes from the message
	Seq  int64  `json:"seq,omitempty"` // the position, for a resumed websocket
	Pad  string `json:"pad,omitempty"`
}

func (f *feed) makePayload(m message) payload {
	return payload{
		N: m.number, Text: fmt.Sprintf("%q	ü%d", f.id, m.number), Part: string(rune('a' + m.number/3%2)), Pad: strings.Repeat("x", m.padding),
	}
}

func (f *feed) makePayloads(messages []message) []payload {
	payloads := make([]payload, len(messages))
	for i, m := range messages {
		payloads[i] = f.makePayload(m)
	}
	return payloads
}

// encodeJSON returns the encoding of a value that is known to have one.
func encodeJSON(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}
