package webhook

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/resources/internal/natslog"
)

const topics = `"topics": ["orders"]`

const address = `"url": "https://x.example/in", ` + topics

// Each mistake is refused with an error that explains how to fix it.
func TestSpec(t *testing.T) {
	const url = address
	expectSpecErrors(t, map[string]string{
		``:                               "is empty",
		`{}`:                             "url is missing",
		`{"url": "https://x.example"}`:   "topics is missing",
		`{"url": "/in", ` + topics + `}`: `has the scheme ""`,
		`{"url": "ftp://x.example", ` + topics + `}`:                                   `has the scheme "ftp"; it must be "https" or "http"`,
		`{"url": "https://u:hush@x.example", ` + topics + `}`:                          "put them in headers",
		`{"url": "https://x.example:0", ` + topics + `}`:                               "from 1 to 65535",
		`{"url": "https://x.example:65536", ` + topics + `}`:                           "from 1 to 65535",
		`{"url": "http://x.example:81", ` + topics + `, "network": {"ports": [80]}}`:   "url has port 81, which is not among network.ports [80]; add it there",
		`{` + url + `, "topcis": []}`:                                                  `did you mean "topics"?`,
		`{"url": "https://x.example", "topics": [""]}`:                                 "topics[0] is not the name of a topic",
		`{` + url + `, "timeout": "15"}`:                                               `line 1, column 66: timeout is invalid: read duration "15"`,
		`{` + url + `, "timeout": "-1s"}`:                                              "timeout is out of range; it must be from 100ms to 10m",
		`{` + url + `, "timeout": "1e9h"}`:                                             "timeout is invalid",
		`{` + url + `, "timeout": 15}`:                                                 `expected a duration as a string`,
		`{` + url + `, "filter": 1}`:                                                   `filter is the number 1; expected a string`,
		`{` + url + `, "filter": "data.amount >"}`:                                     `filter is invalid: unexpected end of the expression (line 1, column 13 of the expression)`,
		`{` + url + `, "filter": "typ == 'a'"}`:                                        `filter is invalid: unknown name typ; did you mean type? (line 1, column 1 of the expression)`,
		`{` + url + `, "filter": "id"}`:                                                `expected bool, but got string`,
		`{` + url + `, "transform": "{"}`:                                              `transform is invalid`,
		`{` + url + `, "payload": "xml"}`:                                              `payload is "xml"; it must be "standard", "raw", "form", "cloudevents" or "cloudevents-binary"`,
		`{` + url + `, "delivery": "exactly_once"}`:                                    `must be "once", "effectively_once" or "at_least_once"`,
		`{` + url + `, "in_doubt_status": ["502", "202"]}`:                             `in_doubt_status includes 202; use success`,
		`{` + url + `, "in_doubt_status": ["4xx"]}`:                                    `in_doubt_status includes 401, which always means that the event was refused`,
		`{` + url + `, "in_doubt": "probe"}`:                                           `probe.url has no {id}`,
		`{` + url + `, "probe": {"url": "https://x.example/{id}"}}`:                    `in_doubt is not "probe"`,
		`{` + url + `, "in_doubt": "probe", "probe": {"url": "ftp://x.example/{id}"}}`: `probe.url has the scheme "ftp"`,
		`{` + url + `, "notify": {"topic": "orders"}}`:                                 `notify.topic is one of this webhook's own topics`,
		`{` + url + `, "dead_letter": {"topic": "a/b"}}`:                               `dead_letter.topic is not the name of a topic`,
		`{` + url + `, "dead_letter": {"url": "x"}}`:                                   `dead_letter.url has the scheme ""`,
		`{` + url + `, "ordering": "key"}`:                                             `ordering_key is missing`,
		`{` + url + `, "ordering_key": "id"}`:                                          `ordering is not "key"`,
	})
}

// Mistakes in the request and retry fields are refused in the same way.
func TestSpecOfRequest(t *testing.T) {
	const url = address
	expectSpecErrors(t, map[string]string{
		`{` + url + `, "concurrency": 0}`:                                                                "concurrency is out of range; it must be from 1 to 100",
		`{` + url + `, "retry": {"schedule": [` + strings.Repeat(`"1s",`, 999) + `"1s"]}}`:               "retry.schedule has 1000 delays; the maximum is 100",
		`{` + url + `, "retry": {"schedule": ["1s", "-1s"]}}`:                                            "retry.schedule[1] is out of range",
		`{` + url + `, "retry": {"jitter": 2}}`:                                                          "retry.jitter is out of range; it must be from 0 to 1",
		`{` + url + `, "retry": {"jitter": "x"}}`:                                                        "retry.jitter is a string; expected a number",
		`{` + url + `, "retry": {"on_status": ["6xx"]}}`:                                                 `read status "6xx"`,
		`{` + url + `, "retry": {"on_status": [429]}}`:                                                   `retry.on_status[0] is the number 429; expected a string`,
		`{` + url + `, "headers": {"Host": "x"}}`:                                                        "headers has Host, which a spec cannot set",
		`{` + url + `, "headers": {"content-length": "x"}}`:                                              "cannot set",
		`{` + url + `, "headers": {"webhook-id": "x"}}`:                                                  "cannot set",
		`{` + url + `, "headers": {"CE-Id": "x"}}`:                                                       "cannot set",
		`{` + url + `, "headers": {"Drm-Attempt": "x"}}`:                                                 "cannot set",
		`{` + url + `, "headers": {"a\r\nb": "x"}}`:                                                      "letters, digits and dashes",
		`{` + url + `, "headers": {"Authorization": "x"}, "auth": {"type": "bearer", "token": "hush"}}`:  "headers has Authorization, which a spec cannot set",
		`{` + url + `, "headers": {"x-sign": "x"}, "signing": {"scheme": "custom", "header": "X-Sign"}}`: "headers has x-sign, which a spec cannot set",
		`{` + url + `, "signing": {"keys": [{"secret": "whsec_aHVzaA=="}]}}`:                             "signing.keys[0].secret has 4 bytes; Standard Webhooks requires 24 to 64",
		`{` + url + `, "auth": {"type": "kerberos"}}`:                                                    `auth.type is "kerberos"; known types are none, basic`,
		`{` + url + `, "network": {"ports": [443, 0]}}`:                                                  "network.ports[1] is out of range",
		`{` + url + `, "network": {"allow_cidrs": ["10.0.0.0"]}}`:                                        "network.allow_cidrs[0] is invalid",
		`{` + url + `, "network": {"proxy": "socks5://x"}}`:                                              `network.proxy has the scheme "socks5"`,
		`{` + url + `, "network": {"proxy": "http://x", "deny_cidrs": ["10.0.0.0/8"]}}`:                  "remove one of them",
		`{` + url + `, "tls": {"key_file": "x"}}`:                                                        "tls needs both",
		`{` + url + `, "max_payload": "17MiB"}`:                                                          "max_payload is out of range",
		`{` + url + `, "start": "yesterday"}`:                                                            `start is "yesterday"; it must be "now" or "oldest"`,
		`{` + url + `, "validate": "yes"}`:                                                               `it must be "none" or "options"`,
	})
}

func expectSpecErrors(t *testing.T, wrong map[string]string) {
	t.Helper()
	for spec, want := range wrong {
		_, err := parseSpec([]byte(spec))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s\n  error %v\n  want  %s", spec, err, want)
		}
	}
}

// Unusual but valid specs are accepted.
func TestUnusualValidSpecs(t *testing.T) {
	const url = address
	for _, spec := range []string{
		`{` + url + `}`,
		`{"url": "https://bücher.example/in", ` + topics + `}`,
		`{"url": "http://x.example", ` + topics + `, "network": {"allow_http": true}}`,
		`{"url": "http://orders.internal:8080/hook", ` + topics + `}`,
		`{` + url + `, "retry": {"schedule": []}, "headers": {"Idempotency-Key": "x"}, "weight": 2}`,
		`{` + url + `, "ordering": "strict", "start": "oldest", "delivery": "once", "in_doubt": "drop"}`,
		`{` + url + `, "delivery": "at_least_once", "in_doubt": "retry", "event_types": ["order.*"]}`,
	} {
		if _, err := parseSpec([]byte(spec)); err != nil {
			t.Errorf("%s: %v", spec, err)
		}
	}
}

// Omitted fields have the documented defaults.
func TestSpecDefaults(t *testing.T) {
	s, err := parseSpec([]byte(`{"url": "https://x.example/in", ` + topics + `}`))
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(s.Delivery == modeEffectively, s.InDoubt == doubtHold, s.Ordering == orderNone, s.Start == startNow,
		s.Retry.Schedule[8] == cluster.Duration(24*3600e9), s.Weight)
	if got != "true true true true true 0" {
		t.Error(got)
	}
	for _, status := range []int{101, 302, 400, 404, 405, 421, 425, 429, 503, 599, 999} {
		if !s.Retry.isRetryable(status) {
			t.Errorf("by default %d is not retried", status)
		}
	}
	for value, known := range map[string]bool{modeOnce: true, modeAtLeast: true, doubtRetry: false} {
		_, err := parseSpec([]byte(`{"url": "https://x.example/in", ` + topics + `, "delivery": "` + value + `"}`))
		if (err == nil) != known {
			t.Errorf("delivery %s: %v", value, err)
		}
	}
	for _, field := range []string{`"in_doubt": "` + doubtDrop + `"`, `"ordering": "` + orderStrict + `"`, `"start": "` + startOldest + `"`} {
		if _, err := parseSpec([]byte(`{"url": "https://x.example/in", ` + topics + `, ` + field + `}`)); err != nil {
			t.Error(err)
		}
	}
}

// The receiver gets the method, the content type and the values of the event, each escaped for its place.
func TestRequestFromTheEvent(t *testing.T) {
	rec := newReceiver(t, respondStatus(http.StatusOK))
	s := senderTo(t, rec.URL+"/c/${data.name}/${data.n}?q=${data.name}&at=${time}&key=${secret:k}", `, "method": "PUT",
		"secrets": {"k": "a&b"}, "payload": "form",
		"headers": {"X-Name": "for ${data.name}", "X-Arg": "{\"id\": \"${data.quote}\"}", "content-type": "application/x-own"}`)
	e := orderEvent()
	e.Data = []byte(`{"name": "a/b?c#d &ü\r\nX: 1", "n": 9007199254740993, "quote": "\"", "tags": ["x", 1], "none": null, "o": {"a":1}}`)
	s.attempt(t.Context(), e, 1, 41, nil).expect(t, delivered, "")
	r, body := rec.last(t)
	form, _ := url.ParseQuery(body)
	for _, c := range [][2]string{
		{r.Method + " " + r.URL.EscapedPath(), "PUT /c/a%2Fb%3Fc%23d%20&%C3%BC%0D%0AX:%201/9007199254740993"},
		{r.URL.Query().Get("q"), "a/b?c#d &ü\r\nX: 1"},
		{r.URL.Query().Get("at") + " " + r.URL.Query().Get("key"), "2026-01-02T03:04:05.0000006Z a&b"},
		{r.Header.Get("X-Name"), "for a/b?c#d &%C3%BC%0D%0AX: 1"},
		{r.Header.Get("X-Arg"), `{"id":"\""}`},
		{r.Header.Get("Content-Type"), "application/x-own"},
		{form.Get("n") + " " + strings.Join(form["tags"], ",") + " " + form.Get("o"), `9007199254740993 x,1 {"a":1}`},
	} {
		if c[0] != c[1] || form.Has("none") {
			t.Errorf("got %q, want %q; the body is %s", c[0], c[1], body)
		}
	}
	senderTo(t, rec.URL+"/${id}", `, "method": "GET"`).try(t.Context()).expect(t, delivered, "")
	if r, body := rec.last(t); r.Method != http.MethodGet || r.URL.Path != "/evt_1" || body != "" {
		t.Errorf("%s %s with the body %q", r.Method, r.URL, body)
	}
}

// An event that would name another resource, or lacks a value, is not sent.
func TestEventThatDoesNotFitTheRequest(t *testing.T) {
	s := senderTo(t, "http://127.0.0.1:1/orders/${data.id}", `, "payload": "form"`)
	for data, wantText := range map[string]string{
		`{"id": ".."}`: "cannot be empty", `{"id": ""}`: "cannot be empty", `{}`: "the value is nil", `[1]`: "needs a JSON object",
	} {
		e := orderEvent()
		e.Data = []byte(data)
		s.attempt(t.Context(), e, 1, 41, nil).expect(t, unsendable, wantText)
	}
}

// If no event could be sent, the events wait for a corrected spec.
func TestRequestThatIsTooLarge(t *testing.T) {
	many := strings.Repeat("${repeat('wxyz', 250000)}", 400)
	senderTo(t, "http://127.0.0.1:1/?a=${id}"+many, "").try(t.Context()).expect(t, unsendable, "larger than 2 MiB")
	senderTo(t, "http://127.0.0.1:1/?a="+many, "").try(t.Context()).expect(t, notSent, "larger than 2 MiB")
}

// A spec can't let an event choose the host. A header that released versions sent literally keeps running.
func TestTemplatesAreChecked(t *testing.T) {
	for fields, wantText := range map[string]string{
		`"url": "https://${data.host}/in"`:                               "an expression can't choose the host",
		`"url": "https://x.example${data.path}"`:                         "an expression can't choose the host",
		`"url": "https://x.example:${data.port}/"`:                       "an expression can't choose the host",
		`"url": "https://x.example/${token}"`:                            "url uses token",
		`"url": "https://x.example/${nothing}"`:                          "unknown name nothing",
		`"url": "https://x.example/${id}", "validate": "options"`:        "validate needs a url without",
		`"url": "https://x.example/", "headers": {"Host": "${id}"}`:      "which a spec cannot set",
		`"url": "https://x.example/", "headers": {"X-Key": "${TOKEN}"}`:  `{"from_env": "NAME"}`,
		`"url": "https://x.example/", "method": "GET", "payload": "raw"`: "sends no body",
	} {
		_, err := parseSpec([]byte(`{"topics": ["t"], ` + fields + `}`))
		if err == nil || !strings.Contains(err.Error(), wantText) || cluster.IsTolerated(err) != strings.Contains(fields, "TOKEN") {
			t.Errorf("%s: %v; want %s", fields, err, wantText)
		}
	}
}

// Whatever an event contains, it fills exactly one segment of the path, one parameter and one header.
func FuzzEventStaysInItsPlace(f *testing.F) {
	s, err := parseSpec([]byte(`{"url": "https://x.example/a/${subject}/b?q=${subject}", "topics": ["t"], "headers": {"X": "${subject}"}}`))
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{"..", "@evil.example/", "a\r\nb: c", "${secret:k}", "%2e%2e", "?#&="} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, subject string) {
		e := orderEvent()
		e.Subject = strings.ToValidUTF8(subject, "?")
		m, err := s.buildRequest(e, nil)
		if err != nil {
			return
		}
		to, err := m.Fill(m.Header, "")
		if err != nil {
			return
		}
		u, err := url.Parse(to)
		if err != nil || u.Host != "x.example" || strings.Count(u.EscapedPath(), "/") != 3 || u.Path != "/a/"+e.Subject+"/b" ||
			len(u.Query()) != 1 || u.Query().Get("q") != e.Subject || strings.Contains(to, "${") || strings.ContainsAny(m.Header.Get("X"), "\r\n\x00") {
			t.Errorf("%q gives %s and %q, %v", subject, to, m.Header, err)
		}
	})
}

func specWith(t *testing.T, fields string) *spec {
	t.Helper()
	s, err := parseSpec([]byte(`{"url": "https://x.example/in", ` + topics + fields + `}`))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// event_types and filter select events. If the filter can't be evaluated on an event, the result is an error.
func TestEventSelection(t *testing.T) {
	for fields, want := range map[string]string{
		``:                                      "yes",
		`, "event_types": ["order.*"]`:          "yes",
		`, "event_types": ["*.paid"]`:           "yes",
		`, "event_types": ["a", "order.paid"]`:  "yes",
		`, "event_types": ["order"]`:            "no",
		`, "event_types": ["order.*.x"]`:        "no",
		`, "filter": "data.amount > 10"`:        "yes",
		`, "filter": "data.amount > 12"`:        "no",
		`, "filter": "data?.customer == 'ada'"`: "yes",
		`, "filter": "type == 'order.paid' && topic == 'orders' && id == 'evt_1' && time.Year() == 2026"`: "yes",
		`, "filter": "data.missing > 10"`:                               "evaluate filter: invalid operation: <nil> > int",
		`, "filter": "data.customer"`:                                   "evaluate filter: invalid operation: bool(string)",
		`, "event_types": ["invoice.*"], "filter": "data.missing > 10"`: "no",
	} {
		e := orderEvent()
		ok, err := specWith(t, fields).selects(&e)
		got := map[bool]string{true: "yes", false: "no"}[ok]
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", fields, got, want)
		}
	}
}

// The ordering key is the result of the expression, of any type, as a string.
func TestOrderOf(t *testing.T) {
	for expression, want := range map[string]string{
		"data.customer": "ada", "data.amount": "12", "data.missing": "<nil>", "data.a.b": "evaluate ordering_key: cannot fetch b",
	} {
		e := orderEvent()
		got, err := specWith(t, `, "ordering": "key", "ordering_key": "`+expression+`"`).orderingKeyOf(&e)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: %s, want %s", expression, got, want)
		}
	}
}

// Expressions see the data as parsed JSON with exact numbers, or as a string if it is not JSON.
func TestDataInExpressions(t *testing.T) {
	for data, want := range map[string]any{
		`{"n": 9007199254740993}`:     9007199254740993,
		`{"n": 1.5}`:                  json.Number("1.5"),
		`{"n": 1e400}`:                json.Number("1e400"),
		`{"n": -0}`:                   0,
		`{"n": 1e2}`:                  json.Number("1e2"),
		`{"n": 18446744073709551615}`: json.Number("18446744073709551615"),
		`{"n": [1]}`:                  nil,
	} {
		e := orderEvent()
		e.Data = []byte(data)
		got := newExprEnv(&e).Data.(map[string]any)["n"]
		if list, ok := got.([]any); ok && list[0] == 1 {
			continue
		}
		if got != want {
			t.Errorf("%s is %v (%T), want %v", data, got, got, want)
		}
	}
	for _, data := range []string{"", "{", `{} {}`, "plain", `{"a":1}x`} {
		e := orderEvent()
		e.Data = []byte(data)
		if got := newExprEnv(&e).Data; got != data {
			t.Errorf("%q is %v (%T)", data, got, got)
		}
	}
}

// The defaults with which the reference is compared are the real ones. The manual names every header.
func TestDocsShowTheDefaults(t *testing.T) {
	page := spectest.Read(t, Kind)
	spectest.CheckDefaults(t, page, parseSpec,
		`{"url": "https://hooks.example.com/in", "topics": ["orders", "billing.*"], "tls": {"min_version": "1.2"}, "weight": 1}`)
	if s, err := parseSpec([]byte(page.Examples[1])); err != nil || s.Source.jetstream == nil {
		t.Errorf("the example of a stream: %v", err)
	}
	page.CheckFields(t, reflect.TypeFor[natslog.Spec]())
	reference, err := os.ReadFile("../../docs/reference/delivery.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{headerAttempt, headerTrace, headerDirective, headerOrigin} {
		if !strings.Contains(string(reference), "`"+strings.ToLower(name)) {
			t.Errorf("the reference of deliveries has no %s", name)
		}
	}
}

// The publisher and the stream have accepted the event. A format may enlarge it, and NATS allows up to 64 MiB.
func TestNoEventIsTooLargeByDefault(t *testing.T) {
	for _, payload := range []string{payloadStandard, payloadRaw, payloadEvent} {
		s, err := parseSpec([]byte(`{"url": "https://a.example", "topics": ["a"], "payload": "` + payload + `"}`))
		if err != nil {
			t.Fatal(err)
		}
		e := events.Event{Topic: "a", ID: "e", ContentType: "application/octet-stream", Data: make([]byte, 17<<20)}
		if m, err := s.buildRequest(e, nil); err != nil || len(m.Body) < len(e.Data) {
			t.Errorf("%s: want a body of at least %d bytes, got %d and %v", payload, len(e.Data), len(m.Body), err)
		}
	}
}
