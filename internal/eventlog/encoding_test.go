package eventlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
)

// The stored value is in the CloudEvents JSON format, with JSON data exactly as published.
func TestStoredValueIsACloudEvent(t *testing.T) {
	data := `{"z":1, "a":"<é>"}`
	at := time.Date(2026, 11, 24, 2, 0, 0, 5000, time.FixedZone("", 3600))
	b, err := encodeEvent(events.Event{
		Type: "order.paid", Source: "/shop", Subject: "o\"1", Schema: "s", Time: at,
		Extensions: map[string]string{"partitionkey": "7"}, Data: []byte(data),
	})
	want := `{"specversion":"1.0","type":"order.paid","source":"/shop","subject":"o\"1","dataschema":"s","partitionkey":"7","data":` + data +
		`,"time":"2026-11-24T01:00:00.000005Z"}`
	if err != nil || string(b) != want {
		t.Errorf("encoded as\n%s, %v; want\n%s", b, err, want)
	}
	for contentType, c := range map[string]struct{ data, member, value string }{
		"":                             {"not JSON", "data_base64", `"bm90IEpTT04="`},
		"text/plain":                   {"a \"text\"", "data", `"a \"text\""`},
		"application/octet-stream":     {"\xff", "data_base64", `"/w=="`},
		"Application/x+JSON; charset=": {"[1]", "data", "[1]"},
	} {
		b, err := encodeEvent(events.Event{ContentType: contentType, Data: []byte(c.data)})
		var fields map[string]json.RawMessage
		if err != nil || json.Unmarshal(b, &fields) != nil || string(fields[c.member]) != c.value {
			t.Errorf("%q of type %q is encoded as %s, %v", c.data, contentType, b, err)
		}
	}
}

// Encoding and decoding an event preserves it.
func TestEventRoundTrip(t *testing.T) {
	at := time.Date(2026, 11, 24, 2, 0, 0, 5000, time.UTC)
	for i, e := range []events.Event{
		{Topic: "t", Type: "x", Source: "s", Subject: "é", Schema: "d", Time: at, ContentType: "application/json", Data: []byte(`{"z":1, "a":"<é>"}`)},
		{Topic: "t", Type: "x", Source: "s", Time: at, ContentType: "text/plain", Data: []byte(`a "text"`), Extensions: map[string]string{"rank": "3"}},
		{Topic: "t", Type: "x", Source: "s", Time: at, ContentType: "text/plain", Data: []byte("\xff")},
		{Topic: "t", Type: "x", Source: "s", Time: at, ContentType: "application/json", Data: []byte("no JSON")},
	} {
		b, err := encodeEvent(e)
		if err != nil {
			t.Fatal(err)
		}
		read := events.Event{Topic: e.Topic}
		decodeEvent(&read, b)
		if fmt.Sprint(read) != fmt.Sprint(e) {
			t.Errorf("event %d is read as %+v; want %+v", i, read, e)
		}
	}
}

// An oversized event is refused before it is encoded: a zero byte takes six bytes in JSON.
func TestOversizedEventIsNotEncoded(t *testing.T) {
	e := events.Event{Data: make([]byte, 8*MaxBytes)}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := encodeEvent(e)
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, events.ErrTooLarge) || took > MaxBytes {
		t.Errorf("%v, after %d bytes", err, took)
	}
}

// Any value is an event, and none of it is lost. Only envelopes are unpacked.
func TestAnyValueIsAnEvent(t *testing.T) {
	whole := "" // stands for the value itself
	for _, c := range []struct{ value, kind, content, data string }{
		{``, "orders", typeBytes, ``},
		{"\xff\x00", "orders", typeBytes, "\xff\x00"},
		{`{"a":1}`, "orders", typeJSON, whole},
		{`[1,2]`, "orders", typeJSON, whole},
		{`null`, "orders", typeJSON, whole},
		{`{"type":"x","data":{"a":1}}`, "x", typeJSON, `{"a":1}`},
		{`{"id":"7","type":"x","traceparent":"00-x","subject":null,"data":null}`, "x", typeJSON, `null`},
		{`{"data_base64":"aGk="}`, "orders", typeBytes, "hi"},
		{`{"datacontenttype":"text/plain","data":"hi"}`, "orders", "text/plain", "hi"},
		{`{"specversion":"1.0","type":"x","datacontenttype":"text/plain","data":"hello","tenant":"t1"}`, "x", "text/plain", "hello"},
		{`{"specversion":"1.0","type":"x"}`, "x", "", ""},
		// A publisher's own records that happen to have such members.
		{`{"customer":"c7","amount":12,"data":{"source":"web"}}`, "orders", typeJSON, whole},
		{`{"customer":"c7","data":{"source":"web"}}`, "orders", typeJSON, whole},
		{`{"type":5,"data":1}`, "orders", typeJSON, whole},
		{`{"id":"c7","data":{"source":"web"}}`, "orders", typeJSON, whole},
		{`{"type":"refund","data":1,"data_base64":"aGk="}`, "orders", typeJSON, whole},
		{`{"type":"refund","subject":{"id":1},"data":1}`, "orders", typeJSON, whole},
		{`{"type":"refund","source":"web"}`, "orders", typeJSON, whole},
		{`{"specversion":3,"data":1}`, "orders", typeJSON, whole},
	} {
		e := events.Event{Topic: "orders", ID: "key"}
		decodeEvent(&e, []byte(c.value))
		if c.data == whole && c.content == typeJSON {
			c.data = c.value
		}
		if e.Type != c.kind || e.ContentType != c.content || string(e.Data) != c.data || e.Aside != "" || e.ID != "key" {
			t.Errorf("%q is %+v with data %q", c.value, e, e.Data)
		}
	}
}

// Invalid parts of an envelope are ignored and described in Aside. The rest of the event is kept.
func TestIgnoredAttributesAreReported(t *testing.T) {
	for value, aside := range map[string]string{
		`{"type":"x","time":"2026-11-24T10:00:00","data":1}`:                `time is "2026-11-24T10:00:00"; write it like 2026-11-24T08:30:00Z`,
		`{"specversion":"1.0","type":"x","lines":[1],"of":{},"data":1}`:     `lines is neither a string, a number nor a boolean; of is neither a string, a number nor a boolean`,
		`{"specversion":"0.3","type":"x","data":1}`:                         `specversion is "0.3"; only 1.0 is supported`,
		`{"specversion":"1.0","type":"x","data":1,"data_base64":"aGk="}`:    `the event has both data and data_base64; keep one`,
		`{"specversion":"1.0","type":"x","n":7,"really":true,"data":1}`:     ``,
		`{"specversion":"1.0","type":"x","n":null,"subject":null,"data":1}`: ``,
	} {
		e := events.Event{Topic: "orders"}
		if decodeEvent(&e, []byte(value)); e.Aside != aside || e.Type != "x" || string(e.Data) != "1" {
			t.Errorf("%s: %+v; want ignored %q", value, e, aside)
		}
	}
}

// BenchmarkDecode measures decoding an event of 1 KiB from the value of its key.
func BenchmarkDecode(b *testing.B) {
	value, err := encodeEvent(events.Event{
		Topic: "orders", Type: "order.paid", Source: "shop", Time: time.Unix(1e9, 0), Data: []byte(`"` + strings.Repeat("x", 1<<10) + `"`),
	})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		e := events.Event{Topic: "orders"}
		decodeEvent(&e, value)
	}
}

// The mark of admission changes nothing that readers see, and data can't imitate it.
func TestAdmissionIsInvisible(t *testing.T) {
	value, err := encodeEvent(events.Event{Data: []byte(`{"a":"Z","admitted":true}`), Published: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	marked := markAdmitted(slices.Clone(value))
	var want, got events.Event
	decodeEvent(&want, value)
	if decodeEvent(&got, marked); !reflect.DeepEqual(got, want) || isMarkedAdmitted(value) || !isMarkedAdmitted(marked) {
		t.Errorf("want the same event with a mark, got %s for %s", marked, value)
	}
}
