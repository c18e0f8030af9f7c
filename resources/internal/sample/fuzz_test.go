package sample

import (
	"bytes"
	"encoding/json"
	"testing"
)

// Each redirect consumes a part of its sample, so that every sample ends.
func FuzzParseResponse(f *testing.F) {
	f.Add([]byte("HTTP/2 302\r\nlocation: /\r\n\r\nHTTP/1.1 100 Continue\n\nHTTP/1.1 200 OK\na: b\n\ndata: 1"))
	f.Fuzz(func(t *testing.T, content []byte) {
		for left := len(content); content != nil; left-- {
			if _, content, _ = parseResponse(content); left < 0 {
				t.Fatalf("want an end, got the rest %q", content)
			}
		}
	})
}

func FuzzRewriteJSON(f *testing.F) {
	f.Add([]byte(`{"b": [1 , {"a":null}, "\""], "a" : {}}`))
	f.Fuzz(func(t *testing.T, doc []byte) {
		if got := rewriteJSON(doc, "", func(string, []byte) []byte { return nil }); json.Valid(doc) && !bytes.Equal(got, doc) {
			t.Errorf("want %q unchanged, got %q", doc, got)
		}
	})
}
