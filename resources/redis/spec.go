package redis

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/notice"
	"github.com/drm-cluster/drm/resources/internal/pacing"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Values of mode, which selects the source of messages.
const (
	modePubsub  = "pubsub"  // channels by name
	modePattern = "pattern" // channels that match patterns
	modeSharded = "sharded" // shard channels of a cluster (Redis 7)
	modeStream  = "stream"  // every entry of one stream
	modeList    = "list"    // the elements of one list, consumed as a queue
)

// startNew is the value of stream.start that skips the existing entries.
const startNew = "$"

// spec is the spec of a redis resource. Omitted fields have the values from defaults.
type spec struct {
	cluster.Shared
	redisconn.Target

	Mode     string     `json:"mode" oneof:"pubsub pattern sharded stream list"`
	Channels []string   `json:"channels"` // for modes pubsub and sharded
	Patterns []string   `json:"patterns"` // for mode pattern
	Stream   streamSpec `json:"stream"`   // for mode stream
	List     listSpec   `json:"list"`     // for mode list

	pipeline.Rules[exprEnv]
	EmitGaps bool      `json:"emit_gaps"`
	Sink     sink.Spec `json:"sink"`

	ShareConnection bool                `json:"share_connection"`
	Ping            pingSpec            `json:"ping"`
	Reconnect       pacing.Reconnect    `json:"reconnect"`
	ConnectLimit    pacing.ConnectLimit `json:"connect_limit"`
	// per message, or for all fields of an entry
	MaxPayload specs.Size      `json:"max_payload" min:"1B" max:"512MiB"`
	Buffer     sink.BufferSpec `json:"buffer"`

	Notify notice.Spec `json:"notify"`

	members []string // result of ListMembers
}

type streamSpec struct {
	Key   string           `json:"key"`
	Start string           `json:"start"`                     // position of the first run: $ (new entries only), 0 or an ID
	Count int              `json:"count" min:"1" max:"10000"` // entries per read
	Block cluster.Duration `json:"block" min:"100ms" max:"5m"`
}

type listSpec struct {
	Key  string `json:"key"`
	From string `json:"from" oneof:"left right"` // which end to take elements from
	// the list that holds elements until they are delivered; see processingKey for the default
	Processing string           `json:"processing"`
	Count      int              `json:"count" min:"1" max:"10000"`
	Block      cluster.Duration `json:"block" min:"100ms" max:"5m"`
}

type pingSpec struct {
	Interval cluster.Duration `json:"interval" min:"100ms" max:"24h"`
	Timeout  cluster.Duration `json:"timeout" min:"100ms" max:"24h"`
}

func defaults() spec {
	second := func(n int) cluster.Duration { return cluster.Duration(time.Duration(n) * time.Second) }
	return spec{
		Target:          redisconn.DefaultTarget(),
		Mode:            modePubsub,
		Stream:          streamSpec{Start: startNew, Count: 100, Block: second(5)},
		List:            listSpec{From: "left", Count: 100, Block: second(5)},
		EmitGaps:        true,
		ShareConnection: true,
		Ping:            pingSpec{Interval: second(10), Timeout: second(10)},
		Reconnect:       pacing.DefaultReconnect(100*time.Millisecond, 30*time.Second),
		ConnectLimit:    pacing.DefaultConnectLimit(),
		MaxPayload:      1 << 20,
		Buffer:          sink.BufferSpec{OnFull: sink.FullDropOldest},
	}
}

// readSpec decodes a spec strictly and validates it.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	err := specs.Decode(raw, &s, s.Notify.Check, s.Target.Check, s.checkMode, s.check)
	s.members = s.ListMembers()
	return &s, err
}

// checkMode checks that the spec has the source field that its mode needs and no other, and validates that field.
func (s *spec) checkMode() error {
	missing := ""
	stream := s.Stream != streamSpec{Start: startNew, Count: s.Stream.Count, Block: s.Stream.Block}
	list := s.List != listSpec{From: "left", Count: s.List.Count, Block: s.List.Block}
	for _, field := range []struct {
		name          string
		given, wanted bool
	}{
		{"channels", len(s.Channels) > 0, s.Mode == modePubsub || s.Mode == modeSharded},
		{"patterns", len(s.Patterns) > 0, s.Mode == modePattern},
		{"stream", stream, s.Mode == modeStream},
		{"list", list, s.Mode == modeList},
	} {
		switch {
		case field.wanted && !field.given:
			missing = field.name
		case field.given && !field.wanted: // report this first: most likely the mode was forgotten
			return specs.Invalid(field.name, fmt.Sprintf("is set, but mode %q does not use it; remove it, or set mode", s.Mode))
		}
	}
	if missing != "" {
		return specs.Invalid(missing, fmt.Sprintf("is missing; mode %q needs it", s.Mode))
	}
	switch s.Mode {
	case modeStream:
		return s.Stream.check()
	case modeList:
		return s.List.check()
	case modePattern:
		return checkNames("patterns", s.Patterns)
	}
	return checkNames("channels", s.Channels)
}

// checkNames rejects empty, duplicate and overlong channel names or patterns.
func checkNames(field string, names []string) error {
	var wrong []error
	seen := map[string]bool{}
	for i, name := range names {
		at := fmt.Sprintf("%s[%d]", field, i)
		wrong = append(wrong,
			specs.InvalidIf(name == "", at, "is empty"),
			specs.InvalidIf(name != "" && seen[name], at, "is a duplicate; remove it"),
			specs.InvalidIf(len(name) > maxNameLen, at, fmt.Sprintf("has %d bytes; the maximum is %d", len(name), maxNameLen)))
		seen[name] = true
	}
	return errors.Join(wrong...)
}

func (s *streamSpec) check() error {
	_, err := parseEntryID(s.Start)
	return errors.Join(
		specs.InvalidIf(s.Key == "", "stream.key", "is missing; it is the key of the stream"),
		specs.InvalidIf(s.Start != startNew && err != nil, "stream.start",
			fmt.Sprintf(`is %q; use "$" (new entries only), "0" (all entries) or the ID of an entry`, s.Start)),
	)
}

func (l *listSpec) check() error {
	return errors.Join(
		specs.InvalidIf(l.Key == "", "list.key", "is missing; it is the key of the list"),
		specs.InvalidIf(l.Key != "" && l.Processing == l.Key, "list.processing", "is the same as list.key; use another name, or remove it"),
	)
}

// check validates the sink, reconnect and buffer fields.
func (s *spec) check() error {
	return errors.Join(
		s.Sink.Check(),
		s.Reconnect.Check(),
		specs.InvalidIf(s.Buffer.MaxBytes > 0 && s.Buffer.MaxBytes < s.MaxPayload, "buffer.max_bytes",
			fmt.Sprintf("has no room for one message of %d bytes; raise it, or lower max_payload", s.MaxPayload)),
		specs.InvalidIf(s.Buffer.OnFull == sink.FullDisconnect, "buffer.on_full",
			`is "disconnect", which is for a websocket; it must be "drop_oldest", "drop_newest" or "block"`),
		specs.InvalidIf(s.Buffer.OnFull == sink.FullBlock && s.ShareConnection && !s.isPullMode(), "buffer.on_full",
			`is "block", which would block all other resources on the connection; set share_connection to false`),
	)
}

// names returns the channels or patterns to subscribe to.
func (s *spec) names() []string {
	if s.Mode == modePattern {
		return s.Patterns
	}
	return s.Channels
}

// isPullMode reports whether the resource polls over its own connection instead of subscribing.
func (s *spec) isPullMode() bool { return s.Mode == modeStream || s.Mode == modeList }

// blockTimeout returns how long a blocking read may wait at the server.
func (s *spec) blockTimeout() cluster.Duration {
	if s.Mode == modeList {
		return s.List.Block
	}
	return s.Stream.Block
}

// maxRead returns the bytes that one read may return: buffer.max_bytes, or else 4 MiB or one entry.
func (s *spec) maxRead() int { return int(cmp.Or(s.Buffer.MaxBytes, max(4<<20, s.MaxPayload))) }

// batchSize returns how many entries or elements to request: at most count, and no more than fit in maxRead,
// because the excess would be skipped. If avgSize is 0, as for the first read, max_payload is assumed.
func (s *spec) batchSize(count, avgSize int) int {
	return min(count, max(1, s.maxRead()/cmp.Or(avgSize, int(s.MaxPayload))))
}

// maxNameLen limits the length of channel names, keys and IDs, which max_payload and buffer.max_bytes do not count.
const maxNameLen = 8 << 10

// limits returns the size limits for one reply, which is a message or a batch of entries or elements.
func (s *spec) limits() redisconn.Limits {
	return redisconn.Limits{String: max(int64(s.MaxPayload), maxNameLen), Reply: int64(s.maxRead()) + maxNameLen}
}
