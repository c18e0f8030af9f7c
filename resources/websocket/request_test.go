package websocket

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
)

// All requests around a connection have the same placeholders, and one time each. keepalive_http inherits the headers
// of url_from, and gets them filled in for itself.
func TestRequestsHaveTheSamePlaceholders(t *testing.T) {
	const at, headers = `?at=${time.UnixNano()}`, `"headers": {"Proof": "${upper(secret.key)} ${request.path} ${time.UnixNano()}"}`
	call := func(path string) string {
		return `"url": "http://HOST/` + path + at + `", "body": "${secret.key} ${time.UnixNano()}"`
	}
	for fields, want := range map[string][]string{
		`"url": "ws://HOST/socket` + at + `", ` + headers: {"SPEC /socket TIME;"},

		`"url": "ws://HOST/socket` + at + `", "auth": {"type": "bearer", "token": "t"}, ` + headers: {"SPEC /socket TIME;"},

		`"url_from": {` + call("token") + `, "extract": "data.url", "secrets": {"key": "own"}, ` + headers + `},
		"headers": {"Proof": "${url_from.ticket}"}, "subscribe_http": [{` + call("subscribe") + `, ` + headers + `}],
		"keepalive_http": {` + call("extend") + `, "interval": "100ms"}`: {
			"OWN /token TIME;spec TIME", "ticket;", "SPEC /subscribe TIME;spec TIME", "OWN /extend TIME;spec TIME",
		},
	} {
		requests := make(chan string, len(want))
		server, _ := url.Parse(serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			select {
			case requests <- strings.ReplaceAll(r.Header.Get("Proof")+";"+string(body), r.URL.Query().Get("at"), "TIME"):
			default:
			}
			if r.URL.Path == "/socket" {
				upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })(w, r)
				return
			}
			fmt.Fprintf(w, `{"url": "ws://%s/socket?at=0", "ticket": "ticket"}`, r.Host)
		}))
		start(t, "", `{"secrets": {"key": "spec"}, "network": {"allow_http": true, "ports": [`+server.Port()+`]}, `+strings.ReplaceAll(fields, "HOST", server.Host)+`}`)
		for _, want := range want {
			if got := receive(t, requests, "no request"); got != want {
				t.Errorf("got the header and body %s; want %s", got, want)
			}
		}
	}
}
