package webhook

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// The receiver gets the method, the content type and the values of the event, each escaped for its place.
func TestRequestFromTheEvent(t *testing.T) {
	rec := newReceiver(t, respondStatus(http.StatusOK))
	s := senderTo(t, rec.URL+"/c/${data.name}/${data.n}?q=${data.name}&at=${time}&key=${secret:k}", `, "method": "PUT",
		"secrets": {"k": "a&b"}, "payload": "form",
		"headers": {"X-Name": "for ${data.name}", "X-Arg": "{\"id\": \"${data.quote}\"}", "content-type": "application/x-own"}`)
	e := orderEvent()
	e.Data = []byte(`{"name": "a/b?c#d &ü\r\nX: 1", "n": 9007199254740993, "quote": "\"", "tags": ["x", 1], "none": null, "o": {"a":1}}`)
	s.attempt(t.Context(), e, 1, 41).expect(t, delivered, "")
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
	for data, says := range map[string]string{
		`{"id": ".."}`: "can't be empty", `{"id": ""}`: "can't be empty", `{}`: "it has no value", `[1]`: "fill in ${data.id}",
	} {
		e := orderEvent()
		e.Data = []byte(data)
		s.attempt(t.Context(), e, 1, 41).expect(t, unsendable, says)
	}
}

// A spec can't let an event choose the host. A header that released versions sent literally keeps running.
func TestTemplatesAreChecked(t *testing.T) {
	for fields, says := range map[string]string{
		`"url": "https://${data.host}/in"`:                               "an event can't choose the host",
		`"url": "https://x.example${data.path}"`:                         "an event can't choose the host",
		`"url": "https://x.example:${data.port}/"`:                       "an event can't choose the host",
		`"url": "https://x.example/${nothing}"`:                          "unknown name nothing",
		`"url": "https://x.example/${id}", "validate": "options"`:        "validate needs a url without",
		`"url": "https://x.example/", "headers": {"Host": "${id}"}`:      "which a spec cannot set",
		`"url": "https://x.example/", "headers": {"X-Key": "${TOKEN}"}`:  `{"from_env": "NAME"}`,
		`"url": "https://x.example/", "method": "GET", "payload": "raw"`: "sends no body",
	} {
		_, err := parseSpec([]byte(`{"topics": ["t"], ` + fields + `}`))
		if err == nil || !strings.Contains(err.Error(), says) || cluster.IsOverlooked(err) != strings.Contains(fields, "TOKEN") {
			t.Errorf("%s: %v; want %s", fields, err, says)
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
		m, err := s.buildRequest(e)
		if err != nil {
			return
		}
		u, err := url.Parse(m.URL)
		if err != nil || u.Host != "x.example" || strings.Count(u.EscapedPath(), "/") != 3 || u.Path != "/a/"+e.Subject+"/b" ||
			len(u.Query()) != 1 || u.Query().Get("q") != e.Subject || strings.Contains(m.URL, "${") || strings.ContainsAny(m.Header.Get("X"), "\r\n\x00") {
			t.Errorf("%q gives %s and %q, %v", subject, m.URL, m.Header, err)
		}
	})
}
