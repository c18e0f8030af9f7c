package websocket

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
)

// The error for a message with several lines of JSON has the field that delivers them.
func TestAdviceForJoinedMessagesWorks(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteMessage(websocket.TextMessage, []byte("{\"n\":1}\r\n\r\n{\"n\":2}\n"))
		_ = conn.WriteMessage(websocket.TextMessage, []byte(`{"n":3}`))
		_ = readUntilClosed(conn)
	})
	for _, failing := range []string{`, "transform": "data.n"`, `, "items": "data.n"`} {
		gap, _ := start(t, url, failing).nextEvent()["data"].(map[string]any)
		_, advice, found := strings.Cut(fmt.Sprint(gap["reason"]), "split it with ")
		if !found {
			t.Fatalf("got the gap %v; want advice to split the message", gap)
		}
		h := start(t, url, `, "transform": "data.n", `+advice)
		if got := fmt.Sprint(h.nextEvent()["data"], h.nextEvent()["data"], h.nextEvent()["data"]); got != "1 2 3" {
			t.Errorf("with %s: got %s, want 1 2 3", advice, got)
		}
	}
}
