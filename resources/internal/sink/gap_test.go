package sink

import (
	"testing"
	"time"
)

// In the format raw a gap names its type, and a request with one has a header that no data has.
func TestRawGapIsMarked(t *testing.T) {
	messages := sampleMessages(2)
	Sink{tokens: newIdleCache()}.fillGapMessage(&messages[1], Gap{To: time.Unix(1, 0).UTC(), Reason: "away"}, 2)
	const want = `{"type":"drm.websocket.gap","source":"drm/websocket/feed","to":"1970-01-01T00:00:01Z","reason":"away"}`
	rec := receive(t, ok)
	if err := deliver(t.Context(), openHTTP(t, rec.URL, `, "format": "raw"`, ignore), messages); err != nil {
		t.Fatal(err)
	}
	if data, gap := rec.requests[0].Header.Get(gapHeader), rec.requests[1].Header.Get(gapHeader); data != "" || gap != "true" || rec.bodies[1] != want {
		t.Errorf("the headers are %q and %q, and the gap is %s; want only the second, and %s", data, gap, rec.bodies[1], want)
	}
	if got := string(appendRawLines(nil, messages)); got != "m0\n"+want+"\n" {
		t.Errorf("the lines are %q, want m0 and %s", got, want)
	}
	if got := string(newEvent("t", messages[1]).Data); got != want {
		t.Errorf("the event has the data %s, want %s", got, want)
	}
	m, err := (&natsTarget{spec: &natsSpec{Format: formatRaw}}).newMsg(messages[1], "s")
	if err != nil || m.Header.Get(gapHeader) != "true" || string(m.Data) != want {
		t.Errorf("the NATS message has %v and %s (%v), want the header and %s", m.Header, m.Data, err, want)
	}
}
