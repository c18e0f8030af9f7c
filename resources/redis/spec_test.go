package redis

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// Spec errors name the field and how to fix it.
func TestSpec(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`{"channels": ["c"]}`:                                                          `url is missing`,
		`{"url": "redis://x"}`:                                                         `channels is missing; mode "pubsub" needs it`,
		`{"url": "redis://x", "chanels": ["c"]}`:                                       `did you mean "channels"?`,
		`{"url": "redis://x", "channels": ["c", "c"]}`:                                 `column 40: channels[1] is a duplicate`,
		`{"url": "redis://x", "channels": [""]}`:                                       `channels[0] is empty`,
		`{"url": "redis://x", "channels": ["` + strings.Repeat("c", 9<<10) + `"]}`:     `channels[0] has 9216 bytes; the maximum is 8192`,
		`{"url": "redis://x", "mode": "pattern", "patterns": ["c", "d", "c"]}`:         `patterns[2] is a duplicate`,
		`{"url": "redis://x", "channels": ["c"], "patterns": ["p"]}`:                   `patterns is set, but mode "pubsub" does not use it`,
		`{"url": "redis://x", "channels": ["c"], "stream": {"key": "k"}}`:              `stream is set, but mode "pubsub" does not use it`,
		`{"url": "redis://x", "stream": {"key": "k"}}`:                                 `stream is set, but mode "pubsub" does not use it; remove it, or set mode`,
		`{"url": "redis://x", "mode": "pattern", "channels": ["c"]}`:                   `channels is set, but mode "pattern"`,
		`{"url": "redis://x", "mode": "pattern"}`:                                      `patterns is missing`,
		`{"url": "redis://x", "mode": "sharded"}`:                                      `channels is missing`,
		`{"url": "redis://x", "mode": "stream"}`:                                       `stream is missing`,
		`{"url": "redis://x", "mode": "queue"}`:                                        `mode is "queue"; it must be "pubsub", "pattern", "sharded", "stream" or "list"`,
		`{"url": "redis://x", "mode": "stream", "stream": {"start": "0"}}`:             `stream.key is missing`,
		`{"url": "redis://x", "mode": "stream", "stream": {"key": "k", "start": ""}}`:  `stream.start is ""`,
		`{"url": "redis://x", "mode": "stream", "stream": {"key": "k", "start": ">"}}`: `stream.start is ">"; use "$"`,
		`{"url": "redis://x", "mode": "stream", "stream": {"key": "k", "count": 0}}`:   `stream.count is out of range`,
		`{"url": "redis://x", "mode": "list"}`:                                         `list is missing; mode "list" needs it`,
		`{"url": "redis://x", "mode": "list", "list": {"from": "right"}}`:              `list.key is missing`,
		`{"url": "redis://x", "mode": "list", "list": {"key": "k", "from": "top"}}`:    `list.from is "top"; it must be "left" or "right"`,
		`{"url": "redis://x", "mode": "list", "list": {"key": "k", "processing":"k"}}`: `list.processing is the same as list.key`,
		`{"url": "redis://x", "channels": ["c"], "buffer": {"on_full": "block"}}`:      `set share_connection to false`,
		`{"url": "redis://x", "channels": ["c"], "buffer": {"on_full": "disconnect"}}`: `which is for a websocket`,
		`{"url": "redis://x", "channels": ["c"], "buffer": {"max_bytes": "1KiB"}}`:     `buffer.max_bytes has no room for one message`,
		`{"url": "redis://x", "channels": ["c"], "reconnect": {"initial": "1m"}}`:      `reconnect.initial is above reconnect.max`,
		`{"url": "redis://x", "channels": ["c"], "filter": "dat > 1"}`:                 `filter is invalid: unknown name dat`,
		`{"url": "redis://x", "channels": ["c"], "filter": "1 + 1"}`:                   `filter is invalid: expected bool`,
		`{"url": "redis://x", "channels": ["c"], "sink": {"type": "kafka"}}`:           `sink.type is "kafka"`,
		`{"url": "redis://x", "channels": ["c"], "ping": {"interval": "1ms"}}`:         `ping.interval is out of range`,
	} {
		if err := (&Runner{}).Check([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n  error %v\n  want  %s", text, err, want)
		}
	}
	err := (&Runner{}).Run(t.Context(), cluster.Claim{Spec: []byte(`{}`)})
	if !cluster.IsPermanent(err) {
		t.Errorf("a run with a wrong spec ends with %v", err)
	}
}

// Entry IDs are parsed and compared as numbers.
func TestEntryID(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"0": "0-0", "5-7": "5-7", "18446744073709551615-18446744073709551615": "18446744073709551615-18446744073709551615",
		"": "", "-": "", "1-": "", "1-x": "", "-1": "", "1-2-3": "", "18446744073709551616": "", "$": "",
	} {
		id, err := parseEntryID(text)
		if (err == nil) != (want != "") || err == nil && id.String() != want {
			t.Errorf("%q is read as %s (%v), want %q", text, id, err, want)
		}
	}
	a, b, c := entryID{9, 10}, entryID{10, 9}, entryID{10, 10}
	if a.compare(b) >= 0 || b.compare(c) >= 0 || c.compare(a) <= 0 || c.compare(c) != 0 {
		t.Error("ids are not in order")
	}
	if !a.time().IsZero() {
		t.Errorf("9-10 was added at %s", a.time())
	}
}

// Retry delays are randomized according to reconnect.jitter.
func TestReconnectJitter(t *testing.T) {
	t.Parallel()
	s, err := readSpec([]byte(`{"url": "redis://x", "channels": ["c"], "reconnect": {"initial": "8s", "max": "1m", "jitter": "none"}}`))
	if err != nil {
		t.Fatal(err)
	}
	delays := s.Reconnect.Delays(1)
	if got := pipeline.ClassifyError(io.EOF).NextDelay(&delays); got != 16*time.Second {
		t.Errorf("the second pause is %s, want 16s", got)
	}
}

// The defaults with which the reference is compared are the real ones.
func TestDocsShowTheDefaults(t *testing.T) {
	spectest.CheckDefaults(t, spectest.Read(t, Kind), readSpec, `{"url": "rediss://user@redis.example.com:6379/0", "password": {"from_env": "REDIS_PASSWORD"},
		"channels": ["orders"], "sink": {"type": "stdout"}, "tls": {"min_version": "1.2"}, "weight": 1}`)
}
