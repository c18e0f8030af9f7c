//go:build linux && e2e

package conservation

import (
	"encoding/json"
	"strings"

	"github.com/drm-cluster/drm/resources/webhook"
)

// sourceType is a way in which drm gets messages.
type sourceType struct {
	name, kind string
	replays    bool // the source can replay messages, or keeps them until they are taken
	buffered   bool // drm reads ahead of the sink, into the resource's buffer
	// position is text that the resource's state in etcd contains once drm has stored a position. Until then, the next
	// holder can neither ask for a replay nor tell that a list has moved on. It is empty if the source needs no
	// position, or drm stores one before it reads.
	position string
	// open creates the feed's source, and completes f.spec, which already has the sink.
	open func(s *stage, f *feed)
}

var sourceTypes = []*sourceType{
	{name: "ws_plain", kind: "websocket", buffered: true, open: openPlainWebsocket},
	{name: "ws_resumed", kind: "websocket", buffered: true, replays: true, position: `"seq"`, open: openResumedWebsocket},
	{name: "ws_acked", kind: "websocket", buffered: true, replays: true, open: openAckedWebsocket},
	{name: "sse_plain", kind: "http_poll", open: openPlainEventStream},
	{name: "sse_ids", kind: "http_poll", replays: true, position: `"event_id"`, open: openNumberedEventStream},
	{name: "sse_unordered", kind: "http_poll", replays: true, position: `"event_id"`, open: openUnorderedEventStream},
	{name: "poll_cursor", kind: "http_poll", replays: true, open: openCursorPoll},
	{name: "poll_dedupe", kind: "http_poll", replays: true, position: `"overlaps"`, open: openDedupePoll},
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
	N   int    `json:"n"`
	Seq int    `json:"seq,omitempty"` // the number within the session, for a resumed websocket
	Pad string `json:"pad,omitempty"`
}

func newPayload(m message) payload { return payload{N: m.number, Pad: strings.Repeat("x", m.padding)} }

// encodeJSON returns the encoding of a value that is known to have one.
func encodeJSON(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(text)
}
