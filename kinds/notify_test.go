//go:build e2e

package kinds_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/kinds"
)

// serveAccounts serves polls and websockets to the token "good", and passes on the events that are posted to it.
func serveAccounts(t *testing.T, posted chan<- string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		good := r.Header.Get("Token") == "good"
		switch {
		case r.Method == http.MethodPost:
			var e struct {
				Type, Resource string
				Data           struct{ Resource string }
			}
			_ = json.NewDecoder(r.Body).Decode(&e)
			posted <- e.Type + " " + e.Resource + e.Data.Resource
		case !good && r.URL.Path != "/fatal":
			w.WriteHeader(http.StatusUnauthorized)
		case websocket.IsWebSocketUpgrade(r):
			conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
			if err != nil {
				return
			}
			defer conn.Close()
			if !good {
				_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(4004, ""))
			}
			_, _, _ = conn.ReadMessage()
		default:
			fmt.Fprint(w, `{"data": []}`)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// Every kind publishes that its credentials are refused, and that it has recovered with new ones.
func TestEveryKindNotifies(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	posted := make(chan string, 100)
	addr, redis := serveAccounts(t, posted), redistest.Start(t)
	redis.Do("ACL", "SETUSER", "u", "on", ">good", "+@all", "&*")
	node := runNode(t, drm.Options{Prefix: "/notify/"}, kinds.Options{})
	put := func(kind, id, spec string) {
		if err := node.Put(t.Context(), kind, id, json.RawMessage(spec)); err != nil {
			t.Fatal(err)
		}
	}
	web := `{"url": "http://` + addr + `", "network": {"allow_http": true}, `
	put("webhook", "ops", web+`"topics": ["ops"], "start": "oldest"}`)
	expect := func(token string, want ...string) {
		notify := `"notify": {"topic": "ops"}}`
		common := `"headers": {"Token": "` + token + `"}, ` + notify
		put("websocket", "a", `{"url": "ws://`+addr+`", `+common)
		put("websocket", "b", `{"url": "ws://`+addr+`/fatal", "close_codes": {"fatal": [4004]}, `+common)
		put("http_poll", "a", web+`"interval": "1s", "sink": {"type": "event", "topic": "ops"}, `+common)
		put("source", "a", web+`"interval": "1s", "kind": "redis", `+common)
		put("redis", "a", `{"url": "redis://u@`+redis.Addr+`", "channels": ["c"], "password": "`+token+`", `+notify)
		for len(want) > 0 {
			select {
			case got := <-posted:
				i := slices.Index(want, got)
				if i < 0 {
					t.Fatalf("got %q, want one of %q", got, want)
				}
				want = slices.Delete(want, i, i+1)
			case <-time.After(long.Timeout()):
				t.Fatalf("missing: %q", want)
			}
		}
	}
	failed := []string{"drm.websocket.failing websocket/b"}
	recovered := []string{"drm.websocket.recovered websocket/b", "drm.http_poll.body http_poll/a"}
	for _, kind := range []string{"websocket", "http_poll", "source", "redis"} {
		failed = append(failed, "drm."+kind+".auth_failed "+kind+"/a")
		recovered = append(recovered, "drm."+kind+".recovered "+kind+"/a")
	}
	expect("bad", failed...)
	expect("good", recovered...)
}
