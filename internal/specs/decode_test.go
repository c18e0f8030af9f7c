package specs

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

type sample struct {
	cluster.Shared
	URL     string            `json:"url"`
	Timeout cluster.Duration  `json:"timeout" min:"1s" max:"1h"`
	Size    Size              `json:"size" min:"1B" max:"1GiB"`
	Mode    string            `json:"mode" oneof:"fast slow"`
	Count   int               `json:"count" min:"1" max:"9"`
	On      bool              `json:"on"`
	Share   float64           `json:"share"`
	Labels  map[string]string `json:"labels"`
	Keys    map[string]Secret `json:"keys"`
	Codes   []int             `json:"codes"`
	Key     Secret            `json:"key"`
	Inner   struct {
		Limit Size `json:"limit"`
	} `json:"inner"`
	Rare *struct {
		Limit Size `json:"limit" max:"1KiB"`
	} `json:"rare"`
}

// Each error gives its position, its field and what to write instead.
func TestDecodeErrorMessages(t *testing.T) {
	for spec, want := range map[string]string{
		"":                                  "line 1, column 1: the spec is empty; expected a JSON object",
		" \n\t ":                            "line 1, column 1: the spec is empty",
		"null":                              "line 1, column 1: the spec is null",
		"7":                                 "the spec is the number 7; expected an object",
		"[1]":                               "the spec is a list; expected an object",
		"{url: 1}":                          "line 1, column 2: the spec is not JSON",
		"{\"url\": \"a\"":                   "is not JSON: unexpected end",
		"{\"url\": \"a\"}\n{}":              "line 2, column 1: the spec is not JSON",
		"{\"url\": \"a\xff\"}":              "line 1, column 11: the spec is not valid UTF-8",
		"{\n  \"ur\": 1}":                   `line 2, column 3: ur is not a known field; did you mean "url"?`,
		"{\"ulr\": 1}":                      `line 1, column 2: ulr is not a known field; did you mean "url"?`,
		"{\"URL\": 1}":                      `did you mean "url"?`,
		"{\"zzzzzz\": 1}":                   "the known fields are codes, count, inner",
		"{\"quire\": 1}":                    `did you mean "requires"?`,
		"{\"inner\": {\"limits\": 1}}":      `line 1, column 12: inner.limits is not a known field; did you mean "limit"?`,
		"{\"rare\": {\"limits\": 1}}":       `line 1, column 11: rare.limits is not a known field; did you mean "limit"?`,
		"{\"rare\": {\"limit\": \"2KiB\"}}": "column 20: rare.limit is out of range",
		"{\"rare\": 1}":                     "rare is the number 1; expected an object",
		"{\"rare\": null}":                  "rare is null; remove it, or set it to an object",
		"{\"inner\": {\"$schema\": 1}}":     "inner.$schema is not a known field",
		"{\"url\": \"a\",\n\"url\": \"b\"}": "line 2, column 1: url is given twice",
		"{\"url\": [1]}":                    "line 1, column 9: url is a list; expected a string",
		"{\"ü\": 1, \"url\": true}":         "line 1, column 2: ü is not a known field",
		"{\"labels\": {\"ü\": 1}}":          "column 18: labels.ü is the number 1; expected a string",
		"{\"timeout\": 5}":                  `timeout is the number 5; expected a duration as a string, such as "10s"`,
		"{\x00}\x00":                        "the spec seems to be in UTF-16 without a byte order mark; save it as UTF-8",
		"{“url”: \"a\"}":                    "line 1, column 2: the spec is not JSON: typographic quote “; replace it with \"",
		"{\"url\": \"a\",\n}":               "line 2, column 1: the spec is not JSON: trailing comma before }; remove it",
		"{\"codes\": [1, ]}":                "trailing comma before ]",
		"{\n// a\n}":                        "line 2, column 1: the spec is not JSON: comments are not allowed; remove this one",
		"url: a\n":                          "line 1, column 1: the spec is not JSON: it does not begin with {; if it is YAML, use drm put",
		" {":                                "is not JSON: unexpected end",
		"{ü: 1}":                            `invalid character 'ü' looking for beginning of object key`,
		"{\"url\": \"a ${B} c\"}":           `url has a ${…} placeholder, which is not expanded in this field`,
		"{\"labels\": {\"a\": \"${B}\"}}":   `labels.a has a ${…}`,
		"{\"key\": \"Bearer ${TOKEN}\"}":    `key has a ${…} placeholder, which is not expanded in this field; write the value itself, or for a secret {"from_env": "NAME"}`,
		"{\"a\\u001b[1m\\nb\": 1}":          `a\u001b[1m\u000ab is not a known field`,
		"{\"kind\": \"websocket\"}":         "kind is not a field of a spec; kind and id are the key of the resource",
		"{\"share\": \"12.5%\"}":            "share is a string; expected a number: 0.125",
		"{\"url\": 200}":                    `url is the number 200; expected a string: "200"`,
		"{\"timeout\": \"2d\"}":             "read duration \"2d\": days have no unit; write 48h",
		"{\"key\": \"x ${secret:k}\"}":      `key has a ${secret:…} placeholder, which is not expanded in this field; write {"from_env": "NAME"}`,
		"{\"timeout\": \"5\"}":              "timeout is invalid: read duration \"5\": write a number with a unit",
		"{\"timeout\": \"-5s\"}":            "timeout is out of range; it must be from 1s to 1h",
		"{\"timeout\": \"9999999h\"}":       "timeout is invalid",
		"{\"timeout\": null}":               "timeout is null; remove it, or set it to a duration",
		"{\"size\": \"1MB\"}":               "write a whole number with B, KiB, MiB or GiB, such as 1MiB",
		"{\"size\": \"99999999999GiB\"}":    "size is invalid",
		"{\"size\": \"2GiB\"}":              "size is out of range; it must be from 1B to 1GiB",
		"{\"mode\": \"fats\"}":              `mode is "fats"; it must be "fast" or "slow"`,
		"{\"count\": 0}":                    "count is out of range; it must be from 1 to 9",
		"{\"count\": 1.5}":                  "count is the number 1.5; expected a whole number",
		"{\"count\": 1e400}":                "expected a whole number",
		"{\"on\": \"yes\"}":                 "on is a string; expected true or false",
		"{\"codes\": [1,\n \"2\"]}":         "line 2, column 2: codes[1] is a string; expected a whole number",
		"{\"codes\": {}}":                   "codes is an object; expected a list",
		"{\"weight\": \"heavy\"}":           "weight is a string; expected a whole number",
		"{\"key\": 5}":                      `key is neither a string nor {"from_env": …}`,
		"{\"key\": {\"from_env\": 5}}":      "line 1, column 22: key.from_env is the number 5; expected a string",
		"{\"key\": {}}":                     "key must have either from_env or from_file",
		"{\"key\":\n{\"from_evn\": \"A\"}}": `line 2, column 2: key.from_evn is not a known field; did you mean "from_env"?`,
		"{\"keys\": {\"a\": {\"from_env\": \"DRM_X\"}}}": "keys.a.from_env names one of drm's own variables",
	} {
		err := Decode([]byte(spec), &sample{Mode: "fast", Timeout: 1e9, Count: 1, Size: 1})
		var invalid *Error
		if !errors.As(err, &invalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n  error %v\n  want  %s", spec, err, want)
		}
	}
}

// Decoding and checks both stop after maxErrors, so a spec with a hundred thousand errors cannot keep a node busy.
// Nothing is reported about the part that was not decoded.
func TestDecodeStops(t *testing.T) {
	text := []byte("{")
	for i := range 100_000 {
		text = fmt.Appendf(text, `"x%d": 1, `, i)
	}
	text = append(text, `"url": "a"}`...)
	var invalid *Errors
	check := func() error { return errors.Join(slices.Repeat([]error{Invalid("url", "is missing")}, 100_000)...) }
	if err := Decode(text, &sample{}, check); !errors.As(err, &invalid) || len(invalid.All) != MaxErrors+1 {
		t.Errorf("%v", err)
	}
	if err := Decode([]byte("{}"), &sample{}, check); !errors.As(err, &invalid) || len(invalid.All) != MaxErrors {
		t.Errorf("%v", err)
	}
}

// The error of a check gets the position of its field, or of the nearest ancestor of a missing field.
func TestLocate(t *testing.T) {
	spec := []byte(` {
  "url": "a", "labels": {"a.b": "c", "d": "d"},
  "rare": {"limit": "1KiB"},
  "codes": [1,
    22, 3]}`)
	for field, want := range map[string]string{
		"url":           "line 2, column 10: url is",
		"labels.a.b":    "line 2, column 33: labels.a.b is",
		"labels.d":      "line 2, column 43: labels.d is",
		"rare.limit":    "line 3, column 21: rare.limit is",
		"rare.other":    "line 3, column 11: rare.other is",
		"codes[1]":      "line 5, column 5: codes[1] is",
		"codes[1].x[2]": "line 5, column 5: codes[1].x[2] is",
		"ur":            "line 1, column 2: ur is",
		"":              "line 1, column 2: the spec is",
	} {
		err := Decode(spec, &sample{}, func() error { return Invalid(field, "is wrong") })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// Omitted fields keep their defaults, and all others are decoded.
func TestDecodeReads(t *testing.T) {
	s := sample{Mode: "fast", Codes: []int{1, 2, 3}}
	err := Decode([]byte(`
	{"$schema": "https://x.example/s.json", "paused": true, "weight": 7, "requires": {"zone": "a"},
	 "url": "a\n", "timeout": "1m30s", "size": "2KiB", "count": 9, "on": true, "labels": {"a": "b"},
	 "keys": {"k": "v"}, "codes": [], "key": {"from_env": "HOME"}, "inner": {"limit": "0B"}} `), &s)
	if err != nil {
		t.Fatal(err)
	}
	if !s.Paused || s.Weight != 7 || s.Requires["zone"] != "a" || s.URL != "a\n" || s.Timeout != cluster.Duration(90e9) ||
		s.Size != 2048 || s.Count != 9 || !s.On || s.Labels["a"] != "b" || len(s.Codes) != 0 || s.Mode != "fast" {
		t.Errorf("read %+v", s)
	}
}

// A size survives a round trip through text.
func TestSize(t *testing.T) {
	for _, text := range []string{"0B", "1B", "1023B", "1KiB", "1025B", "64KiB", "1MiB", "3GiB"} {
		var s Size
		if err := s.UnmarshalText([]byte(text)); err != nil {
			t.Fatal(err)
		}
		if got, err := s.MarshalText(); err != nil || string(got) != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}

// A spec with only tolerated errors is decoded completely, so that it can keep running.
func TestToleratedSpecsAreRead(t *testing.T) {
	var s sample
	spec := `{"url": "x ${A}", "key": "Bearer ${B}", "labels": {"c": "${C}"}}`
	err := Decode([]byte(spec), &s, func() error { return Tolerated("url", "is odd") })
	if key, _ := s.Key.Written(); !cluster.IsTolerated(err) || s.URL != "x ${A}" || key != "Bearer ${B}" || s.Labels["c"] != "${C}" {
		t.Errorf("read as %+v, %v", s, err)
	}
	if encoded, _ := json.Marshal(err); strings.Count(string(encoded), "passed_before") != 3 {
		t.Errorf("reported as %s", encoded)
	}
	if err := Decode([]byte(spec), &s, func() error { return Invalid("url", "is wrong") }); cluster.IsTolerated(err) {
		t.Errorf("one that is wrong besides is overlooked: %v", err)
	}
}

// Valid rates are parsed, and invalid ones are rejected.
func TestRate(t *testing.T) {
	for text, want := range map[string]Rate{"": {}, "5/s": {5, time.Second}, "300/5m": {300, 5 * time.Minute}, "1000/24h": {1000, 24 * time.Hour}} {
		var got Rate
		if err := got.UnmarshalText([]byte(text)); err != nil || got != want {
			t.Errorf("%q gave %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"5", "/s", "5/", "0/s", "-1/s", "5/0s", "5/-1s", "5/d", "x/s", "5/s/s", "99999999/s"} {
		if err := new(Rate).UnmarshalText([]byte(text)); err == nil {
			t.Errorf("%q was taken", text)
		}
	}
	if got := (Rate{300, 5 * time.Minute}).PerSecond(); got != 1 {
		t.Errorf("300/5m is %v a second", got)
	}
}
