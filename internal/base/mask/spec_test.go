package mask

import "testing"

func TestFind(t *testing.T) {
	for spec, want := range map[string]string{
		`{"url":"wss://a.example/ws/xxxxx"}`:        "url",
		`{"url":"wss://a.example/?a=xxxxx&b"}`:      "url",
		`{"url":"wss://xxxxx@a.example/"}`:          "url",
		`{"url":"wss://a.example/#xxxxx"}`:          "url",
		`{"headers":{"A":"Bearer xxxxx.xxxxx"}}`:    "headers.A",
		`{"subscribe":[1e999,{"key":"xxxxx"}]}`:     "subscribe[1].key",
		`{"body":"{\"token\":\"xxxxx\"}"}`:          "body",
		`{"url":"wss://xxxxx.example/xxxxxx"}`:      "",
		`{"a":"sk_xxxxx","b":"xxxxx-1","xxxxx":""}`: "",
		`{"a":"\u0078xxxx"}`:                        "",
	} {
		if got := Find([]byte(spec)); got != want {
			t.Errorf("%s: found %q, want %q", spec, got, want)
		}
	}
}
