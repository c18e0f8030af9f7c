package redis

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/notice"
	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/resources/redisconn"
	"github.com/drm-cluster/drm/sink"
)

// What is followed.
const (
	modePubsub  = "pubsub"  // channels by name
	modePattern = "pattern" // channels by patterns
	modeSharded = "sharded" // channels of a cluster that stay within a shard (Redis 7)
	modeStream  = "stream"  // the entries of one stream, each of them
	modeList    = "list"    // the elements of one list, which is a queue
)

// startNew is the stream.start of a resource that is to get what is added from now on.
const startNew = "$"

// spec is what a redis resource says. Fields left out have the values of defaults.
type spec struct {
	cluster.Shared
	redisconn.Target

	Mode     string     `json:"mode" oneof:"pubsub pattern sharded stream list"`
	Channels []string   `json:"channels"` // of mode pubsub and sharded
	Patterns []string   `json:"patterns"` // of mode pattern
	Stream   streamSpec `json:"stream"`   // of mode stream
	List     listSpec   `json:"list"`     // of mode list

	resources.Shape[exprEnv]
	EmitGaps bool      `json:"emit_gaps"`
	Sink     sink.Spec `json:"sink"`

	ShareConnection bool                   `json:"share_connection"`
	Ping            pingSpec               `json:"ping"`
	Reconnect       resources.Reconnect    `json:"reconnect"`
	ConnectLimit    resources.ConnectLimit `json:"connect_limit"`
	MaxPayload      resources.Size         `json:"max_payload" min:"1B" max:"512MiB"` // of a message, or of all fields of an entry
	Buffer          sink.BufferSpec        `json:"buffer"`

	Notify notice.Spec `json:"notify"`
}

type streamSpec struct {
	Key   string           `json:"key"`
	Start string           `json:"start"`                     // where to begin, once: $ (what is added from now on), 0 or an id
	Count int              `json:"count" min:"1" max:"10000"` // entries in one reading
	Block cluster.Duration `json:"block" min:"100ms" max:"5m"`
}

type listSpec struct {
	Key        string           `json:"key"`
	From       string           `json:"from" oneof:"left right"` // which end to take elements from
	Processing string           `json:"processing"`              // the list they are in until the sink has them; "": one named after key and resource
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
		Reconnect:       resources.DefaultReconnect(100*time.Millisecond, 30*time.Second),
		ConnectLimit:    resources.DefaultConnectLimit(),
		MaxPayload:      1 << 20,
		Buffer:          sink.BufferSpec{MaxMessages: 1024, MaxBytes: 4 << 20, OnFull: sink.FullDropOldest},
	}
}

// readSpec reads a spec strictly.
func readSpec(raw []byte) (*spec, error) {
	s := defaults()
	return &s, resources.Decode(raw, &s, s.Notify.Check, s.Target.Check, s.checkMode, s.check)
}

// checkMode says which fields don't fit the mode.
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
		case field.given && !field.wanted: // first: most likely it is the mode that was forgotten
			return resources.Wrong(field.name, fmt.Sprintf("is given, but mode %q does not use it; leave it out, or set mode", s.Mode))
		}
	}
	if missing != "" {
		return resources.Wrong(missing, fmt.Sprintf("is missing; mode %q needs it", s.Mode))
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

func checkNames(field string, names []string) error {
	var wrong []error
	seen := map[string]bool{}
	for i, name := range names {
		at := fmt.Sprintf("%s[%d]", field, i)
		wrong = append(wrong,
			resources.WrongIf(name == "", at, "is empty"),
			resources.WrongIf(name != "" && seen[name], at, "is there twice; keep one"),
			resources.WrongIf(len(name) > maxNameLen, at, fmt.Sprintf("has %d bytes; %d is the most", len(name), maxNameLen)))
		seen[name] = true
	}
	return errors.Join(wrong...)
}

func (s *streamSpec) check() error {
	_, err := parseEntryID(s.Start)
	return errors.Join(
		resources.WrongIf(s.Key == "", "stream.key", "is missing; it is the key of the stream"),
		resources.WrongIf(s.Start != startNew && err != nil, "stream.start",
			fmt.Sprintf(`is %q; give it "$" (what is added from now on), "0" (all) or the id of an entry`, s.Start)),
	)
}

func (l *listSpec) check() error {
	return errors.Join(
		resources.WrongIf(l.Key == "", "list.key", "is missing; it is the key of the list"),
		resources.WrongIf(l.Key != "" && l.Processing == l.Key, "list.processing", "is the list itself; name another, or leave it out"),
	)
}

// check says which other fields don't fit together.
func (s *spec) check() error {
	return errors.Join(
		s.Sink.Check(),
		s.Reconnect.Check(),
		resources.WrongIf(s.Buffer.MaxBytes < s.MaxPayload, "buffer.max_bytes",
			fmt.Sprintf("has no room for one message of %d bytes; raise it, or lower max_payload", s.MaxPayload)),
		resources.WrongIf(s.Buffer.OnFull == sink.FullDisconnect, "buffer.on_full",
			`is "disconnect", which is for a websocket; it must be "drop_oldest", "drop_newest" or "block"`),
		resources.WrongIf(s.Buffer.OnFull == sink.FullBlock && s.ShareConnection && !s.isPullMode(), "buffer.on_full",
			`is "block", which would hold up all others on the connection; set share_connection to false`),
	)
}

// names are the channels or patterns that are subscribed to.
func (s *spec) names() []string {
	if s.Mode == modePattern {
		return s.Patterns
	}
	return s.Channels
}

// isPullMode tells whether the resource asks for what it gets, over a connection of its own, instead of being sent it.
func (s *spec) isPullMode() bool { return s.Mode == modeStream || s.Mode == modeList }

// blockTimeout is how long one question may wait at the server.
func (s *spec) blockTimeout() cluster.Duration {
	if s.Mode == modeList {
		return s.List.Block
	}
	return s.Stream.Block
}

// batchSize is how many entries or elements to ask for, up to count: no more than there is room for at once, or they would
// be sent in vain. usual is how long one is; the first ones, 0, may be as long as any.
func (s *spec) batchSize(count, avgSize int) int {
	return min(count, max(1, int(s.Buffer.MaxBytes)/cmp.Or(avgSize, int(s.MaxPayload))))
}

// limitGroup names those that a connect_limit is shared with.
func (s *spec) limitGroup() string {
	if s.ConnectLimit.Group != "" {
		return s.ConnectLimit.Group
	}
	return s.Target.String()
}

// maxNameLen bounds names of channels, keys and ids: they come beside what max_payload and buffer.max_bytes count.
const maxNameLen = 8 << 10

// limits bound one reply: a message, or what is read of a stream at once.
func (s *spec) limits() redisconn.Limits {
	return redisconn.Limits{String: max(int64(s.MaxPayload), maxNameLen), Reply: int64(s.Buffer.MaxBytes) + maxNameLen}
}
