package control

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/drm-cluster/drm/cluster"
)

func TestTrigger(t *testing.T) {
	for name, test := range map[string]struct{ kind, spec, claim, refusal string }{
		"held":            {"http_poll", `{}`, `{"node":"b"}`, ""},
		"between holders": {"source", `{}`, "", ""},
		"paused":          {"http_poll", `{"paused": true}`, "", "drm resume"},
		"a websocket":     {"websocket", `{}`, `{"node":"b"}`, "only the kinds"},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, key := newMemoryStore(), cluster.Key{Kind: test.kind, ID: "a"}
			store.memory.Put(cluster.ResourcePath(key), test.spec)
			if test.claim != "" {
				store.memory.Put(cluster.ClaimPath(key), test.claim)
			}
			_, err := New(Config{Store: store}).Trigger(t.Context(), key)
			isRefused := errors.Is(err, ErrNotTriggerable) && strings.Contains(err.Error(), test.refusal)
			request := store.value(cluster.AskPath(key, TriggerName))
			if isRefused != (test.refusal != "") || isRefused != (request == "") {
				t.Errorf("%s: got the error %v and the request %q, want the refusal %q", name, err, request, test.refusal)
			}
		})
	}
}
