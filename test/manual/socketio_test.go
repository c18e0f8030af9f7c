package manual

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

// playSocketIO starts a server that plays a script of Socket.IO 4.8 packets on each connection, and a cluster that runs
// the example against it. The server sends a packet that follows ">", and requires one that follows "<". Connections
// after the last script get no packet.
func playSocketIO(t *testing.T, scripts ...[]string) *testCluster {
	t.Helper()
	var dials atomic.Int32
	opening := []string{`>0{"sid":"e1","upgrades":[],"pingInterval":25000,"pingTimeout":20000,"maxPayload":1000000}`, `<40{"token":"` + secret + `"}`}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
		if err != nil {
			return
		}
		defer conn.Close()
		var steps []string
		if n := int(dials.Add(1)); n <= len(scripts) && r.RequestURI == "/socket.io/?EIO=4&transport=websocket" {
			steps = append(append(steps, opening...), scripts[n-1]...)
		}
		for _, step := range steps {
			if step[0] == '>' {
				_ = conn.WriteMessage(websocket.TextMessage, []byte(step[1:]))
			} else if _, got, err := conn.ReadMessage(); string(got) != step[1:] {
				t.Errorf("the client sent %q (%v), want %s", got, err, step[1:])
				return
			}
		}
		for err == nil { // the connection stays open after CONNECT_ERROR and DISCONNECT
			_, _, err = conn.ReadMessage()
		}
	}))
	t.Cleanup(server.Close)
	return startCluster(t, "websocket/socketio.json", "wss://app.example.com", strings.Replace(server.URL, "http", "ws", 1))
}

// drm tries again after a CONNECT_ERROR that may pass, answers pings and acknowledgements, and delivers only events.
// After a DISCONNECT it subscribes again, and reports a gap.
func TestSocketIO(t *testing.T) {
	const connected, subscribe = `>40{"sid":"s1"}`, `<42["subscribe",{"room":"orders"}]`
	w := playSocketIO(t,
		[]string{`>44{"message":"database is down"}`},
		[]string{connected, subscribe, `>2`, `<3`, `>42["paid",{"note":"ä[1]"},2]`, `>4217["shipped"]`, `<4317[]`, `>41`},
		[]string{connected, subscribe, `>42["paid",3]`},
	)
	for _, want := range []string{"map[args:[map[note:ä[1]] 2] event:paid]", "map[args:[] event:shipped]", "gap", "map[args:[3] event:paid]"} {
		event, _ := w.nextEvent()
		got := fmt.Sprint(event["data"])
		if isGap(event) {
			got = "gap"
		}
		if got != want {
			t.Fatalf("got %v, want %s", event, want)
		}
	}
}

// A wrong token stops the resource, and the server's words are the reason.
func TestSocketIORefusesTheToken(t *testing.T) {
	w := playSocketIO(t, []string{`>44{"message":"unauthorized"}`})
	wait.UntilState(t, "a quarantine for the token", func() (bool, string) {
		status, err := w.nodes["a"].Get(t.Context(), "websocket", "example")
		state := fmt.Sprint(status, err)
		return strings.Contains(state, "quarantined") && strings.Contains(state, `44{"message":"unauthorized"}`), state
	})
}
