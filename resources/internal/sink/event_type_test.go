package sink

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// openTypedSink returns a sink that publishes to the topic "all" of log.
func openTypedSink(t *testing.T, log *eventLog, eventType string) Sink {
	t.Helper()
	set := NewSet(Options{Publish: eventlog.NewPublisher(log.store).Publish})
	s := set.open(readSpec(t, fmt.Sprintf(`{"type": "event", "topic": "all", "event_type": %q}`, eventType)), ignore)
	t.Cleanup(s.Close)
	return s
}

func TestEventTypeFromMessage(t *testing.T) {
	const message = "drm.websocket.message"
	tests := []struct{ eventType, messageType, value, want string }{
		{"", message, "a", message},
		{"{data.t}", message, "device.updated", "device.updated"},
		{"{data.t}", message, "Order-Paid_x20/a:b größe", "Order-Paid_x20/a:b größe"},
		{"{kind}.{id}.{data.t}", message, "a.b", "websocket.jo+ann@example%2Ecom.a.b"},
		{"{data.t}", message, "a\r\nb: *%\x1b\u202e", "a%0D%0Ab: %2A%25%1B%E2%80%AE"},
		{"{data.t}", message, "drm.websocket.gap", "_drm.websocket.gap"},
		{"{data.t}", message, " drm.websocket.gap ", "%20drm.websocket.gap%20"},
		{"d{data.t}.websocket.gap", message, "rm", "_drm.websocket.gap"},
		{"{data.missing}", "drm.websocket.gap", "", "drm.websocket.gap"},
		{"device", "drm.http_poll.gap", "", "drm.http_poll.gap"},
		{"device", "drm.http_poll.item", "", "device"},
		{"device", "drm.http_poll.added", "", "device.added"},
		{"device", "drm.http_poll.removed", "", "device.removed"},
		{"{data.t}", "drm.http_poll.changed", "drm", "_drm.changed"},
		{"", "drm.http_poll.changed", "", "drm.http_poll.changed"},
	}
	log := openEventLog(t)
	for i, test := range tests {
		data := append(scan.AppendText([]byte(`{"t":`), test.value), '}')
		m := Message{ID: fmt.Sprint(i), Source: "drm/websocket/jo+ann@example.com", Type: test.messageType, Data: data}
		if err := deliver(t.Context(), openTypedSink(t, log, test.eventType), []Message{m}); err != nil {
			t.Fatalf("%+v: %v", test, err)
		}
	}
	for i, e := range log.all("all", len(tests)) {
		if e.Type != tests[i].want {
			t.Errorf("got the type %q for %q", e.Type, tests[i])
		}
	}
}

// Any value gives a short, printable type that is not one of drm's.
func FuzzEventType(f *testing.F) {
	f.Add("drm.test")
	f.Add("a\xff\x00\u0085")
	f.Add("a" + strings.Repeat("ä", 200))
	name, _ := parseName("${data}", typeSyntax)
	f.Fuzz(func(t *testing.T, value string) {
		filled, err := name.expand(Message{Data: scan.AppendText(nil, value)})
		got := chooseType(filled, Message{})
		isPrintable := utf8.ValidString(got) && !strings.ContainsFunc(got, func(r rune) bool { return !unicode.IsPrint(r) })
		if (err != nil) != (value == "") || !isPrintable || len(got) > 1+maxValueLen || strings.HasPrefix(strings.TrimSpace(got), "drm.") {
			t.Errorf("%q becomes %q (%v), want a short, printable type of its own", value, got, err)
		}
	})
}

// A message that comes again after event_type was added, edited or removed is a duplicate.
func TestEventTypeIsEdited(t *testing.T) {
	log, messages := openEventLog(t), makeMessages(`{"t": "a"}`, `{"t": "b"}`, `{"t": "c"}`, `{"t": "d"}`)
	for i, eventType := range []string{"", "{data.t}", "new.{data.t}", ""} {
		if err := deliver(t.Context(), openTypedSink(t, log, eventType), messages[:i+1]); err != nil {
			t.Fatalf("with event_type %q: %v, want no error", eventType, err)
		}
	}
	found := log.all("all", 4)
	if found[0].Type != messages[0].Type || found[1].Type != "b" || found[2].Type != "new.c" || found[3].Type != messages[3].Type {
		t.Errorf("found %+v, want each message once, with its first type", found)
	}
}

// Other data under an ID is a repetition only if drm has made that ID for one change.
func TestRepeatedChangeWithOtherData(t *testing.T) {
	s := openTypedSink(t, openEventLog(t), "device")
	for _, test := range []struct {
		id       string
		isChange bool
		want     error
	}{
		{"70-" + strings.Repeat("0f", 16), true, nil},
		{"71-" + strings.Repeat("0f", 16), false, events.ErrConflict}, // of an event stream
	} {
		m := Message{ID: test.id, Source: "drm/http_poll/p", Type: "drm.http_poll.body", Data: []byte(`{"at": 1}`), IsChange: test.isChange}
		first := deliver(t.Context(), s, []Message{m})
		m.Data = []byte(`{"at": 2}`)
		if again := deliver(t.Context(), s, []Message{m}); first != nil || !errors.Is(again, test.want) {
			t.Errorf("%s %s: got %v and then %v, want no error and then %v", m.Type, m.ID, first, again, test.want)
		}
	}
}
