package webhook

import (
	"net/http"
	"strings"
	"testing"
	"time"
)

// The receiver is asked about one event, with the credentials of the webhook, and its answer read as the spec says.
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

// A receiver is asked for leave, and says how often it wants to be called.
func TestValidate(t *testing.T) {
	for _, test := range []struct {
		code         int
		origin, rate string
		every        time.Duration
		says         string
	}{
		{200, "*", "", 0, ""},
		{204, "DRM.example", "120", 500 * time.Millisecond, ""},
		{200, "*", "*", 0, ""},
		{200, "*", "-1", 0, ""},
		{200, "other.example", "120", 0, "does not allow it to drm.example"},
		{200, "", "", 0, "does not allow it"},
		{405, "*", "", 0, `needs validate to be "none"`},
	} {
		rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("WebHook-Allowed-Origin", test.origin)
			w.Header().Set("WebHook-Allowed-Rate", test.rate)
			w.WriteHeader(test.code)
		})
		s := senderTo(t, rec.URL+"/in", `, "validate": "`+validateOptions+`"`)
		every, err := s.validate(t.Context(), 41)
		if every != test.every || (err == nil) != (test.says == "") || err != nil && !strings.Contains(err.Error(), test.says) {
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
		t.Error("who was not asked is told for whom")
	}
	rec.Close()
	if _, err := s.validate(t.Context(), 41); err == nil {
		t.Error("nobody gave leave")
	}
}

// Each delivery says for whom it is made, once the receiver has been asked about that; by the name that the spec has
// for it, if there is one.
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
