package httpx

import (
	"maps"
	"net/http"
	"net/url"
	"testing"
)

func TestPort(t *testing.T) {
	for raw, want := range map[string]string{
		"http://example.com": "80", "ws://example.com": "80", "https://example.com": "443", "WSS://example.com": "443",
		"https://example.com:8443": "8443", "http://example.com:": "80", "https://[::1]": "443", "redis://example.com": "",
	} {
		u, err := url.Parse(raw)
		if err != nil {
			t.Fatal(err)
		}
		if got := Port(u); got != want {
			t.Errorf("%s: got port %q, want %q", raw, got, want)
		}
	}
}

func TestFlattenHeader(t *testing.T) {
	got := FlattenHeader(http.Header{"Retry-After": {"5"}, "Link": {"<a>", "<b>"}})
	if want := map[string]string{"retry-after": "5", "link": "<a>, <b>"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if FlattenHeader(nil) == nil {
		t.Error("no headers: got nil, want an empty map")
	}
}
