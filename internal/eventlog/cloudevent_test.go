package eventlog

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
)

func TestTimesAreThoseOfRFC3339(t *testing.T) {
	newYear := time.Date(2017, 1, 1, 0, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"2016-12-31T23:59:50Z":           newYear.Add(-10 * time.Second),
		"2016-12-31t23:59:50z":           newYear.Add(-10 * time.Second),
		"2016-12-31T23:59:60Z":           newYear,
		"2016-12-31T23:59:60.25Z":        newYear.Add(250 * time.Millisecond),
		"2016-12-31T15:59:60-08:00":      newYear,
		"2016-12-31T12:59:60Z":           {},
		"2016-12-31T23:60:00Z":           {},
		"2016-12-31T23:59:61Z":           {},
		"2016-12-31T23:59:50":            {},
		"2016-12-31 23:59:50Z":           {},
		"now":                            {},
		"2016-12-31T23:59:60:60Z":        {},
		"2017-01-01T00:00:00.000000000Z": newYear,
	} {
		if got, err := parseTime(text); !got.Equal(want) || (err != nil) != want.IsZero() {
			t.Errorf("%s is %v, %v; want %v", text, got, err, want)
		}
	}
}

// Attributes in headers may be quoted, percent-encoded or plain, depending on the client.
func TestAttributesAreReadFromHeaders(t *testing.T) {
	for value, want := range map[string]string{
		`plain`:               `plain`,
		`Euro%20%E2%82%AC`:    `Euro €`,
		`"in quotes"`:         `in quotes`,
		`"a \"b\" \\ %25"`:    `a "b" \ %`,
		`100%`:                `100%`,
		`a "b"`:               `a "b"`,
		`"`:                   `"`,
		`""`:                  ``,
		`%22kept%22`:          `"kept"`,
		`https://x/?a=1+2&b=`: `https://x/?a=1+2&b=`,
	} {
		e, err := ReadHeaders(map[string][]string{"CE-Subject": {value}, "content-type": {"text/plain"}}, nil)
		if err != nil || e.Subject != want || e.ContentType != "text/plain" || e.Data != nil {
			t.Errorf("%s is read as %+v, %v; want %s", value, e, err, want)
		}
	}
}

// A ce- header that is not valid UTF-8, before or after decoding, is refused.
func TestHeaderMustBeUTF8(t *testing.T) {
	for _, name := range []string{"ce-id", "ce-subject", "ce-tenant"} {
		for _, value := range []string{"caf\xe9", "caf%E9", "%C0%A0"} {
			if e, err := ReadHeaders(map[string][]string{name: {value}}, nil); err == nil {
				t.Errorf("%s: %q is read as %+v", name, value, e)
			}
		}
	}
}

// Events are compared by content, regardless of their encoding.
func TestSameEvents(t *testing.T) {
	read := func(members string) *events.Event {
		e, err := ReadJSON([]byte(`{"specversion":"1.0",` + members + `}`))
		if err != nil {
			t.Fatal(err)
		}
		return &e
	}
	event := `"type":"x","n":5,"time":"2026-01-01T01:00:00+01:00","data":{"a":[1.0,"é"],"b":-20e2}`
	for members, want := range map[string]bool{
		`"n":"5","data":{"b":-2.0e+3,"a":[1,"\u00e9"]},"datacontenttype":"Application/JSON; charset=utf-8","time":"2026-01-01T00:00:00Z","type":"x"`: true,
		`"type":"x","n":5,"time":"2026-01-01T00:00:00Z","data":{"a":[1,"é"],"b":-200}`:                                                               false,
		`"type":"x","n":5,"time":"2026-01-01T00:00:00Z","data":{"a":[1,"é"],"b":-2000,"c":null}`:                                                     false,
		`"type":"x","n":5,"time":"2026-01-01T00:00:00Z","data":{"a":["é",1],"b":-2000}`:                                                              false,
		`"type":"x","n":6,"time":"2026-01-01T00:00:00Z","data":{"a":[1,"é"],"b":-2000}`:                                                              false,
		`"type":"x","n":5,"time":"2026-01-01T00:00:01Z","data":{"a":[1,"é"],"b":-2000}`:                                                              false,
		`"type":"x","n":5,"time":"2026-01-01T00:00:00Z"`:                                                                                             false,
	} {
		if got := sameEvent(read(event), read(members), false); got != want {
			t.Errorf("%s is the same: %v", members, got)
		}
	}
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"0", "-0.00e7", true},
		{"10", "1e1", true},
		{"0.001", "1e-3", true},
		{"1200", "12E+2", true},
		{"-1", "1", false},
		{"1", "10", false},
		{"9007199254740993", "9007199254740992", false},
		{"1e999999999999", "1e999999999999", true},
		{"1e999999999999", "10e999999999998", false},
	} {
		if got := sameValue(json.Number(c.a), json.Number(c.b)); got != c.same {
			t.Errorf("%s and %s are the same: %v", c.a, c.b, got)
		}
	}
}

// An event is stored with all its attributes and their JSON types.
func TestAStoredCloudEventIsWhole(t *testing.T) {
	e, err := ReadJSON([]byte(`{"specversion":"1.0","id":"urn:uuid:6e8bc430","source":"/s","type":"x","sequence":5,"sampled":true,"correlationidofthecustomer":"5","data":null}`))
	if err != nil {
		t.Fatal(err)
	}
	e.Topic, e.Published = "t", time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	stored, err := encodeEvent(e)
	if err != nil {
		t.Fatal(err)
	}
	again := events.Event{Topic: "t", ID: e.ID}
	if decodeEvent(&again, stored); fmt.Sprint(again) != fmt.Sprint(func() events.Event { e.ContentType = typeJSON; return e }()) || again.OwnID != "urn:uuid:6e8bc430" {
		t.Errorf("%s is read as\n%+v; want\n%+v", stored, again, e)
	}
}

func TestErrorListsFewProblems(t *testing.T) {
	body := []byte(`{"specversion":"1.0"`)
	for i := range 1000 {
		body = fmt.Appendf(body, `,"a%d":[]`, i)
	}
	if _, err := ReadJSON(append(body, '}')); err == nil || !strings.HasSuffix(err.Error(), "; and 980 more") {
		t.Errorf("got %.2000v; want 20 problems and the number of the others", err)
	}
}
