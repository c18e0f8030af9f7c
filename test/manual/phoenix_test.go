//go:build e2e

package manual

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gorilla/websocket"
)

// phoenixServer has two channels, and ends the first one once. Like Phoenix, it accepts a second join of a topic, and then
// sends phx_close for the channel that the join has replaced.
type phoenixServer struct {
	ending   string // the event with which the first channel ends
	hasEnded atomic.Bool
}

// ServeHTTP sends a message once both channels work again. It says how many channels the client's joins have replaced.
func (p *phoenixServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	send := func(ref, topic any, event, payload string) {
		_ = conn.WriteJSON([]any{ref, ref, topic, event, json.RawMessage(payload)})
	}
	joined, replaced := map[any]any{}, 0
	for m := []any{}; conn.ReadJSON(&m) == nil; {
		ref, topic := m[1], m[2]
		if send(ref, topic, "phx_reply", `{"status": "ok", "response": {}}`); m[3] != "phx_join" {
			continue
		}
		if old := joined[topic]; old != nil {
			replaced++
			send(old, topic, "phx_close", `{}`)
		}
		switch joined[topic] = ref; {
		case topic != "room:second":
		case p.hasEnded.Swap(true):
			send(nil, topic, "new_msg", fmt.Sprintf(`{"joined": %d, "replaced": %d}`, len(joined), replaced))
		default:
			send(joined["room:lobby"], "room:lobby", p.ending, `{}`)
			delete(joined, "room:lobby")
		}
	}
}

// After one of two channels has crashed or was closed, drm reports a gap, and joins both without replacing a channel.
// The phx_close of a replaced one would look like the next failure.
func TestPhoenixChannelEnds(t *testing.T) {
	t.Parallel()
	for _, ending := range []string{"phx_error", "phx_close"} {
		t.Run(ending, func(t *testing.T) {
			server := httptest.NewServer(&phoenixServer{ending: ending})
			t.Cleanup(server.Close)
			w := startCluster(t, "websocket/phoenix.json", "wss://app.example.com", strings.Replace(server.URL, "http", "ws", 1),
				`"phx_join", {}]`, `"phx_join", {}], ["2", "2", "room:second", "phx_join", {}]`)
			w.awaitEvent("gap", isGap)
			if e, _ := w.awaitEvent("message", dataContains("new_msg")); !dataContains("joined:2 replaced:0")(e) {
				t.Errorf("got %v, want two joined channels and none replaced", e["data"])
			}
		})
	}
}
