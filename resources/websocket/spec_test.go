package websocket

import (
	"fmt"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

// Every spec error explains how to fix it.
func TestCheck(t *testing.T) {
	const url = `"url": "wss://x.example/ws"`
	runner := New(kindenv.New(newConfig()))
	for spec, want := range map[string]string{
		``:                                       "is empty",
		`[]`:                                     "is a list; expected an object",
		`{`:                                      "is not JSON",
		`{}`:                                     "url is missing",
		`{"url": "x.example"}`:                   `it must be "ws" or "wss"`,
		`{"url": "https://x.example"}`:           `has the scheme "https"`,
		`{"url": "ws://"}`:                       "url has no host",
		`{"url": "ws://u:secret@x.example"}`:     "put them in headers",
		`{"url": "ws://x.example:99999"}`:        "from 1 to 65535",
		`{"url": "ws://x.example/#a"}`:           "fragment",
		`{"url": "ws://x.example/%zz?k=secret"}`: "malformed",
		`{"url": 7}`:                             "line 1, column 9: url is the number 7; expected a string",
		`{` + url + `, "handshake_timout": "1s"}`:                                                 `did you mean "handshake_timeout"?`,
		`{` + url + `, "write_timeout": "-1s"}`:                                                   "write_timeout is out of range; it must be from 100ms to 5m",
		`{` + url + `, "write_timeout": "999999h"}`:                                               "out of range",
		`{` + url + `, "write_timeout": 10}`:                                                      `expected a duration as a string, such as "10s"`,
		`{` + url + `, "max_message_size": "1M"}`:                                                 "write a whole number with B, KiB, MiB or GiB",
		`{` + url + `, "ping": {"type": "pong"}}`:                                                 `ping.type is "pong"; it must be "control", "message" or "none"`,
		`{` + url + `, "ping": {"type": "none"}}`:                                                 "never be noticed",
		`{` + url + `, "ping": {"type": "message"}}`:                                              "ping.message is missing",
		`{` + url + `, "ping": {"message": "x"}}`:                                                 "does not use",
		`{` + url + `, "headers": {"Drm-Fence": "1"}}`:                                            "cannot set",
		`{` + url + `, "headers": {"a b": "1"}}`:                                                  "letters, digits and dashes",
		`{` + url + `, "headers": {"A": {"from_env": "ETCDCTL_PASSWORD"}}}`:                       "headers.A.from_env names one of drm's own variables",
		`{` + url + `, "subprotocols": ["a b"]}`:                                                  "subprotocols[0] has",
		`{` + url + `, "close_codes": {"fatal": [99]}}`:                                           "has 99, which is not a valid close code",
		`{` + url + `, "close_codes": {"slow": [1006]}}`:                                          "has 1006, which is not a valid close code",
		`{` + url + `, "max_lifetime": "24ms"}`:                                                   "max_lifetime is below reconnect.initial",
		`{` + url + `, "send_rate": "3/m", "ping": {"type": "message", "message": "x"}}`:          "leaves no room for other messages within send_rate",
		`{` + url + `, "close_on_handover": 1006}`:                                                "must be 1000, 1001 or from 3000 to 4999",
		`{` + url + `, "reconnect": {"initial": "5m"}}`:                                           "above reconnect.max",
		`{` + url + `, "buffer": {"max_bytes": "512KiB"}}`:                                        "raise it, or lower max_message_size",
		`{` + url + `, "tls": {"cert_file": "/x"}}`:                                               "both cert_file and key_file",
		`{` + url + `, "sink": {"type": "kafka"}}`:                                                `sink.type is "kafka"; known types are event, file, http, nats, receive, redis, stdout`,
		`{` + url + `, "sink": {"type": "http"}}`:                                                 "sink.url is missing",
		`{` + url + `, "resume": {"capture": {"d": "", "c": "", "b": "", "a": ""}, "send": "x"}}`: "resume.capture.d is empty",
		`{` + url + `, "binary": "hex"}`:                                                          `must be "base64"`,
	} {
		err := runner.Check([]byte(spec))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n  error %v\n  want  %s", spec, err, want)
		}
		if err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: the error reveals the secret: %v", spec, err)
		}
	}
	for _, spec := range []string{
		`{` + url + `}`,
		`{"$schema": "x", ` + url + `, "paused": true, "weight": 3, "requires": {"zone": "a"}}`,
		`{` + url + `, "ping": {"type": "none"}, "idle_timeout": "30s"}`,
		`{` + url + `, "send_rate": "4/m", "ping": {"type": "message", "message": "x"}}`,
		`{` + url + `, "close_codes": {"fatal": [1000, 1003, 1005, 1007, 1013, 3000, 4999]}}`,
	} {
		if err := runner.Check([]byte(spec)); err != nil {
			t.Errorf("%s: %v", spec, err)
		}
	}
}

// Specs that differ only in their url share memory; other specs do not.
func TestSpecsAreShared(t *testing.T) {
	runner := New(kindenv.New(newConfig()))
	read := func(fields string) *spec {
		t.Helper()
		_, s, err := runner.specs.parse([]byte(`{"url": "ws://x.example/` + fields))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	a, b := read(`1"}`), read(`2", "subscribe": ["x"]}`)
	for range 10 {
		if read(`3"}`) != a || read(`4", "subscribe": ["x"]}`) != b || a == b {
			t.Fatal("specs that are alike are not shared, or others are")
		}
	}
	for _, other := range []string{"1s", "2s", "3s", "4s", "5s"} {
		read(`5", "write_timeout": "` + other + `"}`)
	}
	if read(`6"}`) == a {
		t.Error("specs are never evicted")
	}
}

// The cache does not change how a spec is parsed, whatever its url is.
func TestSimilarSpecsAreValidatedSeparately(t *testing.T) {
	const good = `"ws://x.example/a"`
	for _, form := range []string{`{"url": URL}`, `{"network": {"ports": [80]}, "url":URL}`, `{"subscribe": [URL], "url": ` + good + `}`} {
		for _, url := range []string{
			`"ws://y.example/?a=1\u0026b=2"`, `"ws://x.example:81/"`, `"http://x.example/"`, `"ws://x.example/${secret:none}"`,
			`"ws://x.example/a "`, "\"ws://x.example/\xff\"", `""`, `null`, `7`, ``, `"ws://x.example/a", "nonsense": "b"`,
			`"ws://x.example/b/c@d?e=1&f=2,3"`, `"ws://x.example/"`, `"ws://x.example/a#b"`, `"ws://x.example/%zz"`, `"ws://x.example/a`,
			`"ws://x.example/a\u0026b"`, `"ws://x.example@y.example/"`,
		} {
			var specs specCache
			if _, _, err := specs.parse([]byte(strings.Replace(form, "URL", good, 1))); err != nil {
				t.Fatal(err)
			}
			raw := []byte(strings.Replace(form, "URL", url, 1))
			want, errs := readSpec(raw)
			if got, _, err := specs.parse(raw); got != want.URL || fmt.Sprint(err) != fmt.Sprint(errs) {
				t.Errorf("%s: %q, %v; alone it is %q, %v", raw, got, err, want.URL, errs)
			}
		}
	}
}

// The defaults with which the reference is compared are the real ones.
func TestDocsShowTheDefaults(t *testing.T) {
	page := spectest.Read(t, Kind)
	spectest.CheckDefaults(t, page, readSpec,
		`{"url": "wss://stream.example.com/ws", "sink": {"type": "stdout"}, "tls": {"min_version": "1.2"}, "weight": 1}`)
	for i, example := range page.Examples {
		if _, err := readSpec([]byte(example)); err != nil && strings.Contains(example, `"url"`) {
			t.Errorf("example %d: %v", i+1, err)
		}
	}
}
