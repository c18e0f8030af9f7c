package control

import (
	"strings"
	"testing"
)

func TestHashRequestIgnoresOnlyCredentials(t *testing.T) {
	const spec = `{"url_from": {"url": "https://a.example/r/9f8e7d6c5b4a39281706?api_key=k1&key=room1", "headers": {"A": "h1"},
		"body": "{\"password\": \"p1\", \"n\": 1}"}, "query": {"token": "t1", "topic": "news1"}}`
	hash := func(spec string) string {
		return HashRequest([]byte(spec), "url", "url_from.url", "url_from.body", "query")
	}
	for old, want := range map[string]bool{"k1": true, "h1": true, "p1": true, "t1": true, "9281": false, "room1": false, ": 1": false, "news1": false} {
		if got := hash(strings.Replace(spec, old, old+"2", 1)) == hash(spec); got != want {
			t.Errorf("after a change of %s: got the same hash: %t, want %t", old, got, want)
		}
	}
}
