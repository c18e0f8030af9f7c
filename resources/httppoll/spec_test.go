package httppoll

import (
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/spectest"
	"github.com/drm-cluster/drm/resources/internal/expr"
)

// Errors about conflicting fields name the field and the fix.
func TestSpecErrors(t *testing.T) {
	for fields, wantText := range map[string]string{
		`"id": "data.x"`:                 `id is given, but emit is not "items"`,
		`"emit": "items", "id": "id"`:    "write data.id",
		`"items": "data"`:                `set emit to "items"`,
		`"pagination": {"type": "link"}`: `set emit to "items", "diff" or "always"`,
		`"pagination": {"param": "p"}`:   "pagination.param is given",
		`"emit": "items", "pagination": {"type": "none", "next": "data"}`: "pagination.next is given",
		`"method": "POST", "body": "{\"key\":\"${secret:key}\"}"`:         `uses ${secret:key}, which is not in "secrets"`,
		`"method": "POST", "body": "${curser}"`:                           "unknown name curser",
		`"emit": "items", "pagination": {"type": "page"}`:                 "pagination.param is missing",
		`"emit": "items", "pagination": {"type": "cursor", "param": "c"}`: "pagination.next is missing",
		`"emit": "always", "pagination": {"type": "page", "param": "p"}`:  "one of them is needed to detect the last page",
		`"cursor": {"param": "c"}`:                                        "and extract, or neither",
		`"cursor": {"initial": "c"}`:                                      "without cursor.extract",
		`"emit": "always", "skip_existing": true`:                         "skip_existing is given",
		`"emit": "diff"`: "id is missing",
		`"emit": "diff", "id": "data.id", "cursor": {"param": "c", "extract": "1"}`:             "needs the whole list",
		`"emit": "diff", "id": "data.id", "dedupe": {"ttl": "1s"}`:                              "dedupe is given",
		`"emit": "diff", "id": "data.id", "stream": "sse"`:                                      "a stream has none",
		`"emit": "diff", "id": "data.id", "max_removal": 2`:                                     "from 0 to 1",
		`"emit": "diff", "id": "data.id", "sink": {"type": "event", "topic": "t.{data.owner}"}`: "sink.topic has {data.owner}",
		`"emit": "items", "max_removal": 1`:                                                     `emit is not "diff"`,
		`"emit": "item"`:                                                                        `"changed", "always", "items" or "diff"`,
		`"items": "data."`:                                                                      "items",
		`"filter": "id"`:                                                                        "filter",
		`"filter": "dat == 1"`:                                                                  "unknown name dat",
		`"hash_ignore": ["a..b"]`:                                                               "names separated by dots",
		`"dedupe": {"max": 0}`:                                                                  "from 1 to 100000",
		`"sink": {"type": "nothing"}`:                                                           "known types are",
		`"interval": "10ms"`:                                                                    "from 100ms",
		`"etag": true`:                                                                          "not a known field",
	} {
		_, err := readSpec([]byte(`{"url": "https://api.example.com/", ` + fields + `}`))
		if err == nil || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v; want %s", fields, err, wantText)
		}
	}
	if _, err := readSpec([]byte(`{}`)); err == nil || !strings.Contains(err.Error(), "url is missing") {
		t.Errorf("%v", err)
	}
}

// The defaults with which the reference is compared are the real ones. The manual has every state.
func TestDocsShowTheDefaults(t *testing.T) {
	page := spectest.Read(t, Kind)
	spectest.CheckDefaults(t, page, readSpec, `{"url": "https://api.example.com/releases", "tls": {"min_version": "1.2"}, "weight": 1}`)
	spectest.CheckStates(t, control.StateReady, control.StatePartial, control.StateBehind, control.StateThrottled, control.StateAuthFailed, control.StateBackingOff, control.StateSinkBlocked,
		control.StateWaiting, control.StateConnecting, control.StateConnected, control.StateSilent)
}

// The manual's cursor example for newest-first lists follows the newest item, and keeps its value when nothing is new.
func TestDocsCursor(t *testing.T) {
	_, rest, _ := strings.Cut(spectest.Read(t, Kind).Text, "`page == 1 ?")
	rest, _, _ = strings.Cut(rest, "`")
	var extract expr.Expression[pageEnv, any]
	if err := extract.UnmarshalText([]byte("page == 1 ?" + rest)); err != nil {
		t.Fatal(err)
	}
	for body, want := range map[string]any{`{"list": [{"id": 7}, {"id": 6}]}`: 7, `{"list": []}`: nil} {
		data, err := expr.ParseJSON([]byte(body))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := extract.Eval(pageEnv{Data: data, Page: 1}); err != nil || got != want {
			t.Errorf("%s: %v, %v", body, got, err)
		}
	}
}
