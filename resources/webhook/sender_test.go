package webhook

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/events"
)

// The User-Agent of the spec replaces drm's in a delivery, a probe and the validation, which has no event.
func TestUserAgent(t *testing.T) {
	for headers, want := range map[string]string{
		`{}`:                        "drm/test drm/test drm/test",
		`{"user-agent": "shop"}`:    "shop shop shop",
		`{"User-Agent": "a/${id}"}`: "a/evt_1 a/evt_1 drm/test",
	} {
		agents := make(chan string, 3)
		rec := newReceiver(t, func(_ http.ResponseWriter, r *http.Request) { agents <- r.UserAgent() })
		s := senderTo(t, rec.URL, `, "in_doubt": "probe", "probe": {"url": "`+rec.URL+`/{id}"}, "headers": `+headers)
		s.try(t.Context()).expect(t, delivered, "")
		_, _ = s.probe(t.Context(), orderEvent(), 1)
		_, _ = s.validate(t.Context(), 1)
		if len(agents) != 3 {
			t.Fatalf("%s: %d requests, want 3", headers, len(agents))
		}
		if got := <-agents + " " + <-agents + " " + <-agents; got != want {
			t.Errorf("%s: the User-Agents are %q, want %q", headers, got, want)
		}
	}
}

// A request has the standard headers, and the event as its body.
func TestRequest(t *testing.T) {
	rec := newReceiver(t, respondStatus(http.StatusNoContent))
	s := senderTo(t, rec.URL+"/in?x=1", `, "headers": {"X-Env": "prod"}`)
	e := orderEvent()
	e.Extensions = map[string]string{"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"}
	o := s.attempt(t.Context(), e, 3, 42, nil)
	o.expect(t, delivered, "")
	if o.status != http.StatusNoContent || o.duration <= 0 {
		t.Errorf("%+v", o)
	}
	r, body := rec.last(t)
	for name, want := range map[string]string{
		"Content-Type": "application/json", "Webhook-Id": "evt_1", "Webhook-Timestamp": `\d{10}`, "Webhook-Signature": "", "Drm-Fence": "42",
		"Drm-Attempt": "3", "User-Agent": "drm/test", "X-Env": "prod", "Idempotency-Key": "", "Accept-Encoding": "",
		"Traceparent": "00-0af7651916cd43dd8448eb211c80319c-[0-9a-f]{16}-00", "Content-Length": "102",
	} {
		if got := r.Header.Get(name); !regexp.MustCompile("^" + want + "$").MatchString(got) {
			t.Errorf("%s is %q, want %s", name, got, want)
		}
	}
	if strings.Contains(r.Header.Get("Traceparent"), "b7ad6b7169203331") {
		t.Error("the span is that of the event")
	}
	want := `{"type":"order.paid","timestamp":"2026-01-02T03:04:05.0000006Z","data":{"amount":12,"customer":"ada"}}`
	if body != want || r.Method != http.MethodPost || r.URL.RequestURI() != "/in?x=1" {
		t.Errorf("%s %s %s", r.Method, r.URL, body)
	}
}

// Only 2xx is a delivery. The outcome also carries Retry-After and directives.
func TestVerdicts(t *testing.T) {
	for _, test := range []struct {
		name   string
		answer func(w http.ResponseWriter, r *http.Request)
		fields string
		want   outcome
	}{
		{"200", respondStatus(200), "", outcome{effect: delivered, status: 200}},
		{"299", respondStatus(299), "", outcome{effect: delivered, status: 299}},
		{"504", respondStatus(504), "", outcome{effect: inDoubt, status: 504}},
		{"524", respondStatus(524), "", outcome{effect: inDoubt, status: 524}},
		{"502", respondStatus(502), "", outcome{effect: refused, status: 502}},
		{"502 in in_doubt_status", respondStatus(502), `, "in_doubt_status": ["502"]`, outcome{effect: inDoubt, status: 502}},
		{"504 not in in_doubt_status", respondStatus(504), `, "in_doubt_status": []`, outcome{effect: refused, status: 504}},
		{"304", respondStatus(304), "", outcome{effect: refused, status: 304}},
		{"404", respondStatus(404), "", outcome{effect: refused, status: 404}},
		{"410", respondStatus(410), "", outcome{effect: refused, status: 410, directive: directiveDisable}},
		{"410, which the spec does not take so", respondStatus(410), `, "disable": {"on_410": false}`, outcome{effect: refused, status: 410}},
		{"429 without a header", respondStatus(429), "", outcome{effect: refused, status: 429}},
		{"503 and an hour", respondRetryAfter(503, "3600"), "", outcome{effect: refused, status: 503, retryAfter: time.Hour}},
		{"503 and too long", respondRetryAfter(503, "9999999999"), "", outcome{effect: refused, status: 503, retryAfter: 24 * time.Hour}},
		{"503 and too long for the spec", respondRetryAfter(503, "9999999999"), `, "retry": {"retry_after_max": "1m"}`, outcome{effect: refused, status: 503, retryAfter: time.Minute}},
		{"200 and an hour", respondRetryAfter(200, "3600"), "", outcome{effect: delivered, status: 200}},
		{"the word disable", respondDirective(202, " Disable"), "", outcome{effect: delivered, status: 202, directive: directiveDisable}},
		{"the word abort-message", respondDirective(500, "abort-message"), "", outcome{effect: refused, status: 500, directive: directiveAbort}},
		{"another word", respondDirective(500, "hello"), "", outcome{effect: refused, status: 500}},
	} {
		o := senderTo(t, newReceiver(t, test.answer).URL, test.fields).try(t.Context())
		if (o.err == nil) != (o.effect == delivered) {
			t.Errorf("%s: %v", test.name, o.err)
		}
		o.err, o.duration = nil, 0
		if o != test.want {
			t.Errorf("%s: %+v, want %+v", test.name, o, test.want)
		}
	}
}

func respondRetryAfter(code int, after string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", after)
		w.WriteHeader(code)
	}
}

func respondDirective(code int, word string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("webhook-delivery", word)
		w.WriteHeader(code)
	}
}

// An error whose text the receiver controls is truncated.
func TestReasonsAreShort(t *testing.T) {
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "https://elsewhere.example/"+strings.Repeat("é", 4000))
		w.WriteHeader(http.StatusFound)
	})
	o := senderTo(t, rec.URL, "").try(t.Context())
	o.expect(t, refused, "302")
	if n := len(o.err.Error()); n > maxReasonBytes+len("…") || !strings.HasPrefix(o.err.Error(), "call "+rec.URL) {
		t.Errorf("the reason has %d bytes: %.100s", n, o.err)
	}
}

// A probe queries one event with the webhook's credentials, and classifies the response by the spec.
func TestProbe(t *testing.T) {
	for code, want := range map[int]probeResult{200: probeSeen, 204: probeSeen, 404: probeUnseen, 500: probeUnknown, 302: probeUnknown} {
		rec := newReceiver(t, respondStatus(code))
		s := senderTo(t, rec.URL+"/in", `, "in_doubt": "probe", "probe": {"url": "`+rec.URL+`/events/{id}?key=hush"}, "auth": {"type": "bearer", "token": "t"}`)
		got, err := s.probe(t.Context(), orderEvent(), 41)
		if got != want || (err == nil) == (want == probeUnknown) || err != nil && strings.Contains(err.Error(), "hush") {
			t.Errorf("%d means %d, %v", code, got, err)
		}
		r, body := rec.last(t)
		if r.Method != http.MethodGet || r.URL.Path != "/events/evt_1" || r.Header.Get("Authorization") != "Bearer t" || body != "" || r.Header.Get("Drm-Fence") != "41" {
			t.Errorf("%s %s %v", r.Method, r.URL, r.Header)
		}
	}
}

// The validation handshake checks the allowed origin and returns the allowed rate.
func TestValidate(t *testing.T) {
	for _, test := range []struct {
		code         int
		origin, rate string
		every        time.Duration
		wantText     string
	}{
		{200, "*", "", 0, ""},
		{204, "DRM.example", "120", 500 * time.Millisecond, ""},
		{200, "*", "*", 0, ""},
		{200, "*", "-1", 0, ""},
		{200, "other.example", "120", 0, "does not allow the origin drm.example"},
		{200, "", "", 0, "does not allow the origin"},
		{405, "*", "", 0, `needs validate to be "none"`},
	} {
		rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("WebHook-Allowed-Origin", test.origin)
			w.Header().Set("WebHook-Allowed-Rate", test.rate)
			w.WriteHeader(test.code)
		})
		s := senderTo(t, rec.URL+"/in", `, "validate": "`+validateOptions+`"`)
		every, err := s.validate(t.Context(), 41)
		if every != test.every || (err == nil) != (test.wantText == "") || err != nil && !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("%+v: %s, %v", test, every, err)
		}
		if r, _ := rec.last(t); r.Method != http.MethodOptions || r.Header.Get("WebHook-Request-Origin") != "drm.example" {
			t.Errorf("%s %v", r.Method, r.Header)
		}
	}
	rec := newReceiver(t, respondStatus(200))
	s := senderTo(t, rec.URL, "")
	s.try(t.Context())
	if r, _ := rec.last(t); r.Header.Get("WebHook-Request-Origin") != "" {
		t.Error("the origin was sent without validation")
	}
	rec.Close()
	if _, err := s.validate(t.Context(), 41); err == nil {
		t.Error("validation succeeded without the receiver's consent")
	}
}

// With validation, each delivery carries the origin header. The spec's headers may override its value.
func TestDeliveriesNameTheirOrigin(t *testing.T) {
	for headers, want := range map[string]string{``: "drm.example", `, "headers": {"webhook-request-origin": "events.example"}`: "events.example"} {
		rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("WebHook-Allowed-Origin", want) })
		s := senderTo(t, rec.URL, `, "validate": "options"`+headers)
		if _, err := s.validate(t.Context(), 41); err != nil {
			t.Error(err)
		}
		s.try(t.Context()).expect(t, delivered, "")
		if r, _ := rec.last(t); r.Method != http.MethodPost || r.Header.Get("WebHook-Request-Origin") != want {
			t.Errorf("%s %v; want %s", r.Method, r.Header, want)
		}
	}
}

// renderRequest returns the headers and the body of the request for e as text. A leading "Content-Type: " is omitted.
func renderRequest(t *testing.T, fields string, e events.Event) string {
	t.Helper()
	m, err := specWith(t, fields).buildRequest(e, nil)
	if err != nil {
		return err.Error()
	}
	var head strings.Builder
	_ = m.Header.Write(&head)
	return strings.ReplaceAll(strings.TrimPrefix(head.String(), "Content-Type: "), "\r\n", "\n") + string(m.Body)
}

// Each payload format carries the whole event, with JSON unchanged and binary data in base64.
func TestPayloads(t *testing.T) {
	full := orderEvent()
	full.Subject, full.Source, full.Schema = "50% \"ü\"", "shop", "https://x.example/s"
	full.Extensions = map[string]string{"traceparent": "00-x", "alpha": "1"}
	full.Data = []byte(`{"n": 12345678901234567890.50, "html": "<b>"}`)
	bytes := events.Event{Topic: "t", ID: "e1", Type: "t", ContentType: "image/png", Data: []byte("\x89PNG")}
	text := events.Event{Topic: "t", ID: "e1", Type: "t", Data: []byte("plain <text>")}
	none := events.Event{Topic: "t", ID: "e1", Type: "t"}
	own := events.Event{Type: "t", Source: "drm/websocket/account-7", Data: []byte("1")}
	feed := own
	feed.Extensions = map[string]string{"drmepoch": "9"}
	typed := events.Event{
		Topic: "t", ID: "evt_7", OwnID: "urn:7", Source: "/s", Type: "t",
		Extensions: map[string]string{"n": "5", "on": "true", "text": "5"}, Bare: map[string]bool{"n": true, "on": true},
	}
	data := `{"n":12345678901234567890.50,"html":"<b>"}`
	attributes := `{"specversion":"1.0","id":"evt_1","source":"shop","type":"order.paid","subject":"50% \"ü\"","dataschema":"https://x.example/s",` +
		`"time":"2026-01-02T03:04:05.0000006Z","alpha":"1","traceparent":"00-x","datacontenttype":"application/json"`
	structured := "application/cloudevents+json; charset=utf-8\n"
	bare := `{"specversion":"1.0","id":"e1","source":"drm/topics/t","type":"t",`
	for name, test := range map[string]struct {
		payload string
		event   events.Event
		want    string
	}{
		"standard":            {"standard", full, "application/json\n" + `{"type":"order.paid","timestamp":"2026-01-02T03:04:05.0000006Z","data":` + data + `}`},
		"standard, bytes":     {"standard", bytes, "application/json\n" + `{"type":"t","data_base64":"iVBORw=="}`},
		"standard, text":      {"standard", text, "application/json\n" + `{"type":"t","data":"plain <text>"}`},
		"standard, nothing":   {"standard", none, "application/json\n" + `{"type":"t"}`},
		"standard, feed":      {"standard", feed, "application/json\n" + `{"type":"t","resource":"websocket/account-7","data":1}`},
		"standard, notice":    {"standard", own, "application/json\n" + `{"type":"t","data":1}`},
		"raw":                 {"raw", full, "application/json\n" + string(full.Data)},
		"raw, bytes":          {"raw", bytes, "image/png\n\x89PNG"},
		"raw, text":           {"raw", text, "text/plain; charset=utf-8\nplain <text>"},
		"structured":          {"cloudevents", full, structured + attributes + `,"data":` + data + `}`},
		"structured, bytes":   {"cloudevents", bytes, structured + bare + `"datacontenttype":"image/png","data_base64":"iVBORw=="}`},
		"structured, text":    {"cloudevents", text, structured + bare + `"datacontenttype":"text/plain; charset=utf-8","data":"plain <text>"}`},
		"structured, nothing": {"cloudevents", none, structured + strings.TrimSuffix(bare, ",") + `}`},
		"structured, typed":   {"cloudevents", typed, structured + `{"specversion":"1.0","id":"urn:7","source":"/s","type":"t","n":5,"on":true,"text":"5"}`},
		"binary, typed":       {"cloudevents-binary", typed, "Ce-Id: urn:7\nCe-N: 5\nCe-On: true\nCe-Source: /s\nCe-Specversion: 1.0\nCe-Text: 5\nCe-Type: t\n"},
		"binary": {"cloudevents-binary", full, "Ce-Alpha: 1\nCe-Dataschema: https://x.example/s\nCe-Id: evt_1\nCe-Source: shop\nCe-Specversion: 1.0\n" +
			"Ce-Subject: 50%25%20%22%C3%BC%22\nCe-Time: 2026-01-02T03:04:05.0000006Z\nCe-Traceparent: 00-x\nCe-Type: order.paid\nContent-Type: application/json\n" + string(full.Data)},
	} {
		if got := renderRequest(t, `, "payload": "`+test.payload+`"`, test.event); got != test.want {
			t.Errorf("%s:\n%s\nwant\n%s", name, got, test.want)
		}
	}
}

// The result of transform is sent as the data, in every payload format.
func TestTransform(t *testing.T) {
	const object = `{'id': id, 'who': upper(data.customer), 'total': data.amount * 2}`
	const data = `{"id":"evt_1","total":24,"who":"ADA"}`
	const standard = "application/json\n" + `{"type":"order.paid","timestamp":"2026-01-02T03:04:05.0000006Z","data":`
	for _, test := range [][3]string{
		{object, "raw", "application/json\n" + data},
		{object, "standard", standard + data + `}`},
		{`string(data.amount)`, "raw", "text/plain; charset=utf-8\n12"},
		{`string(data.amount)`, "standard", standard + `"12"}`},
	} {
		if got := renderRequest(t, `, "transform": "`+test[0]+`", "payload": "`+test[1]+`"`, orderEvent()); got != test[2] {
			t.Errorf("%s:\n%s\nwant\n%s", test[1], got, test[2])
		}
	}
}

// An event for which no request can be built is unsendable, not refused: nothing is sent, and a retry would not help.
func TestUnsendableEvent(t *testing.T) {
	odd := func(change func(*events.Event)) events.Event {
		e := orderEvent()
		change(&e)
		return e
	}
	rec := newReceiver(t, respondStatus(http.StatusOK))
	for name, test := range map[string]struct {
		fields   string
		event    events.Event
		wantText string
	}{
		"too big":                 {`, "max_payload": "50B"`, orderEvent(), "build payload: the body has 102 bytes; max_payload allows 50"},
		"too big after transform": {`, "payload": "raw", "max_payload": "1KiB", "transform": "repeat('x', 5000)"`, orderEvent(), "max_payload allows 1024"},
		"a missing field":         {`, "transform": "data.a.b"`, orderEvent(), "evaluate transform: cannot fetch b from <nil>"},
		"no JSON":                 {`, "transform": "1 / 0 - 1 / 0"`, orderEvent(), "evaluate transform: encode JSON: json: unsupported value"},
		"too much":                {`, "transform": "map(1..1000000, #)"`, orderEvent(), "the expression takes more than 1000000 steps"},
		"an odd extension": {
			`, "payload": "cloudevents-binary"`, odd(func(e *events.Event) { e.Extensions = map[string]string{"a b": "c"} }),
			`the event's extension "a b" is not a valid header name`,
		},
		"an odd content type": {`, "payload": "raw"`, odd(func(e *events.Event) { e.ContentType = "text/plain\r\nX-Admin: yes" }), "is not a valid header value"},
	} {
		o := senderTo(t, rec.URL, test.fields).attempt(t.Context(), test.event, 1, 41, nil)
		if o.effect != unsendable || o.err == nil || !strings.Contains(o.err.Error(), test.wantText) {
			t.Errorf("%s: %d, %v", name, o.effect, o.err)
		}
	}
	if len(rec.requests) > 0 {
		t.Errorf("%d requests came", len(rec.requests))
	}
}

// A valid traceparent of an event is continued. Anything else starts a new trace.
func TestSpan(t *testing.T) {
	const trace = "0af7651916cd43dd8448eb211c80319c"
	for parent, goesOn := range map[string]bool{
		"00-" + trace + "-b7ad6b7169203331-01":                    true,
		"00-" + strings.ToUpper(trace) + "-b7ad6b7169203331-01":   false,
		"00-00000000000000000000000000000000-b7ad6b7169203331-01": false,
		"ff-" + trace + "-b7ad6b7169203331-01":                    false,
		"00-" + trace + "-b7ad6b7169203331-01-more":               false,
		"00-" + trace + "\r\n-b7ad6b7169203331-01":                false,
		"": false,
	} {
		got := newTraceparent(parent)
		if parts := strings.Split(got, "-"); len(parts) != 4 || len(got) != 55 || parts[0] != "00" || (parts[1] == trace) != goesOn || parts[2] == "b7ad6b7169203331" {
			t.Errorf("%q becomes %q", parent, got)
		}
	}
	if first, second := newTraceparent(""), newTraceparent(""); first == second {
		t.Errorf("two requests have the same span %s", first)
	}
	if got := formatTimestamp(time.Time{}); got != "" {
		t.Errorf("no time is %q", got)
	}
}

// fault is a misbehaving receiver, with the expected outcome of an attempt.
type fault struct {
	serve   func(*rawServer, net.Conn)
	data    string // of the event; a default if empty
	want    effect
	status  int
	wantErr string // a substring of the error
	posts   int64  // complete requests that arrive
}

func (f fault) test(t *testing.T, timeout string) outcome {
	t.Helper()
	r := newRawServer(t, f.serve)
	s := senderTo(t, r.url+"/in?key=hush", `, "timeout": "`+timeout+`", "payload": "raw", "max_payload": "16MiB"`)
	e := orderEvent()
	if f.data != "" {
		e.Data = []byte(f.data)
	}
	o := s.attempt(t.Context(), e, 1, 41, nil)
	o.expect(t, f.want, f.wantErr)
	if o.status != f.status || r.posts.Load() != f.posts || r.conns.Load() != 1 || o.err != nil && strings.Contains(o.err.Error(), "hush") {
		t.Errorf("status %d (want %d), %d requests (want %d) on %d connections, %v", o.status, f.status, r.posts.Load(), f.posts, r.conns.Load(), o.err)
	}
	return o
}

// If the receiver got the whole event and sends no valid response, the event is in doubt, after the timeout at the
// latest. If it can have only a part of the event, it is not.
func TestNoAnswer(t *testing.T) {
	big := strings.Repeat("x", 8<<20)
	const late = "no answer within 3s (timeout)"
	for name, f := range map[string]fault{
		"reads nothing":               {serve: hangs, data: big, want: notSent, wantErr: late},
		"reads a byte at a time":      {serve: readsSlowly, data: big, want: notSent, wantErr: late},
		"closes after reading":        {serve: readThen(func(c net.Conn) { _ = c.Close() }), want: inDoubt, wantErr: "EOF", posts: 1},
		"resets after reading":        {serve: readThen(resetConn), want: inDoubt, wantErr: "reset by peer", posts: 1},
		"never answers":               {serve: readThen(readUntilClosed), want: inDoubt, wantErr: late, posts: 1},
		"answers with something":      {serve: respondRaw("hello there, what is it?\r\n\r\n", ""), want: inDoubt, wantErr: "malformed HTTP", posts: 1},
		"answers half":                {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nX-A: ") }), want: inDoubt, wantErr: "EOF", posts: 1},
		"sends a header of 1 MB":      {serve: respondRaw("HTTP/1.1 200 OK\r\nX-A: "+strings.Repeat("a", 1<<20)+"\r\n\r\n", ""), want: inDoubt, wantErr: "response headers exceeded", posts: 1},
		"sends endless headers":       {serve: respondRaw("HTTP/1.1 200 OK\r\n", "X-A: b\r\n"), want: inDoubt, wantErr: "response headers exceeded", posts: 1},
		"sends endless 1xx responses": {serve: respondRaw("", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"), want: inDoubt, wantErr: "", posts: 1},
		"sends an endless line":       {serve: respondRaw("HTTP/1.1 200 ", strings.Repeat("O", 1000)), want: inDoubt, wantErr: "", posts: 1},
		"sends 100 and falls mute":    {serve: respondRaw("HTTP/1.1 100 Continue\r\n\r\n", ""), want: inDoubt, wantErr: late, posts: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			timeout := "5m"
			if f.wantErr == late || f.wantErr == "" {
				timeout = "3s"
			}
			f.test(t, timeout)
		})
	}
}

func hangs(r *rawServer, conn net.Conn) { <-r.closing }

// readsSlowly reads one byte every 20 ms.
func readsSlowly(r *rawServer, conn net.Conn) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-r.closing:
			return
		}
		if _, err := conn.Read(make([]byte, 1)); err != nil {
			return
		}
	}
}

// readThen returns a handler that reads one request and then calls then instead of responding.
func readThen(then func(net.Conn)) func(*rawServer, net.Conn) {
	return func(r *rawServer, conn net.Conn) {
		if r.readPost(bufio.NewReader(conn)) == nil {
			then(conn)
		}
	}
}

// A bad response body does not change the meaning of the status, and delays an attempt by a second, not by its timeout.
func TestBadResponseBodies(t *testing.T) {
	chunk := fmt.Sprintf("%x\r\n%s\r\n", 64<<10, strings.Repeat("z", 64<<10))
	for name, f := range map[string]fault{
		"chunks without end":      {serve: respondRaw("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", chunk), want: delivered, status: 200, posts: 1},
		"10 GiB":                  {serve: respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 10737418240\r\n\r\n", chunk), want: delivered, status: 200, posts: 1},
		"a body that never comes": {serve: respondRaw("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", ""), want: delivered, status: 200, posts: 1},
		"a body that trickles":    {serve: trickles, want: refused, status: 500, wantErr: "500", posts: 1},
		"a body cut short":        {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab") }), want: delivered, status: 200, posts: 1},
		"a broken chunk":          {serve: respondRaw("HTTP/1.1 202 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", ""), want: delivered, status: 202, posts: 1},
		"204 with a body":         {serve: respondRaw("HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\nhello", ""), want: delivered, status: 204, posts: 1},
		"HTTP/1.0":                {serve: readThen(func(c net.Conn) { _, _ = io.WriteString(c, "HTTP/1.0 200 OK\r\n\r\nfine") }), want: delivered, status: 200, posts: 1},
		"100, 103 and 200":        {serve: respondRaw("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", ""), want: delivered, status: 200, posts: 1},
		"another protocol":        {serve: respondRaw("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n", ""), want: refused, status: 101, wantErr: "101", posts: 1},
		"an early refusal":        {serve: respondsEarly, data: strings.Repeat("x", 8<<20), want: refused, status: 413, wantErr: "413 Request Entity Too Large"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if o := f.test(t, "5m"); len(o.body) > 2048 {
				t.Errorf("kept %d bytes", len(o.body))
			}
		})
	}
}

func trickles(r *rawServer, conn net.Conn) {
	if r.readPost(bufio.NewReader(conn)) != nil {
		return
	}
	_, err := io.WriteString(conn, "HTTP/1.1 500 Oh\r\nContent-Length: 1000\r\n\r\n")
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for err == nil {
		select {
		case <-tick.C:
			_, err = io.WriteString(conn, ".")
		case <-r.closing:
			return
		}
	}
}

// respondsEarly responds after it has read only the headers of a request.
func respondsEarly(_ *rawServer, conn net.Conn) {
	if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
		_, _ = io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
		readUntilClosed(conn)
	}
}

// A response is stored as text, not decompressed, and cut to log_response_bytes.
func TestKeptAnswer(t *testing.T) {
	t.Parallel()
	var bomb bytes.Buffer
	packer := gzip.NewWriter(&bomb)
	_, _ = packer.Write(make([]byte, 64<<20))
	_ = packer.Close()
	rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write(bomb.Bytes())
	})
	sendTest := func(url, fields string) outcome {
		return senderTo(t, url, fields).attempt(t.Context(), orderEvent(), 0, 41, nil)
	}
	o := sendTest(rec.URL, "")
	if o.expect(t, delivered, ""); len(o.body) > 3*2048 || !strings.HasPrefix(o.body, "\x1f\uFFFD") {
		t.Errorf("%d bytes: %.20q", len(o.body), o.body)
	}
	rec = newReceiver(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "no such customer") })
	if o := sendTest(rec.URL, `, "log_response_bytes": 7`); o.body != "no such" {
		t.Errorf("kept %q", o.body)
	}
	if o := sendTest(rec.URL, `, "log_response_bytes": 0`); o.body != "" {
		t.Errorf("kept %q", o.body)
	}
	s := senderTo(t, rec.URL, `, "log_response_bytes": 14`)
	s.secrets.Add("token", "customer")
	if o := s.attempt(t.Context(), orderEvent(), 0, 41, nil); o.body != "no such xxxxx" {
		t.Errorf("kept %q, want the beginning of a secret masked", o.body)
	}
}

// A redirect is a refusal. Nothing is sent to its target, in particular no credentials.
func TestRedirects(t *testing.T) {
	other := newReceiver(t, respondStatus(http.StatusOK))
	for _, code := range []int{301, 302, 303, 307, 308} {
		for _, location := range []string{other.URL + "/login?key=hush", "", "/again", "//%zz"} {
			rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header()["Location"] = []string{location}
				w.WriteHeader(code)
			})
			s := senderTo(t, rec.URL+"/again", `, "auth": {"type": "bearer", "token": "t"}`)
			o := s.try(t.Context())
			o.expect(t, refused, fmt.Sprint(code))
			if o.status != code || len(rec.requests) != 1 || len(other.requests) != 0 || strings.Contains(o.err.Error(), "hush") {
				t.Errorf("%d to %q: %d requests, %d to the other, %v", code, location, len(rec.requests), len(other.requests), o.err)
			}
		}
	}
}
