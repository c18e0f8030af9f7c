package websocket

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/test/logintest"
)

func TestRefusedUpgradeIsRepeatedWithANewToken(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusFound, http.StatusOK} {
		got := make(chan string, 1)
		upgrade := upgradeHandler(t, func(conn *websocket.Conn, r *http.Request) {
			_, message, _ := conn.ReadMessage()
			got <- fmt.Sprint(r.FormValue("t"), r.Header["Proof"], r.Header["Authorization"], string(message))
			_ = readUntilClosed(conn)
		})
		url := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.FormValue("t") != "session-1" {
				upgrade(w, r)
				return
			}
			w.Header().Set("Location", "/welcome")
			w.WriteHeader(status)
		})
		start(t, url+"&t=${token}", `, "headers": {"Proof": "${upper(token)}"}, "subscribe": [{"t": "${token}"}]`+logintest.Start(t))
		if got, want := receive(t, got, "no connection"), `session-2[SESSION-2] []{"t":"session-2"}`; got != want {
			t.Errorf("after %d: got %s, want %s", status, got, want)
		}
	}
}

func TestHTTPCallsRenewTheirSession(t *testing.T) {
	url, kept := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) }), make(chan string, 1000)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch body, _ := io.ReadAll(r.Body); r.URL.Path + " " + string(body) {
		case "/open session-1":
			http.Redirect(w, r, "/login", http.StatusFound)
		case "/open session-2":
			fmt.Fprint(w, url)
		case "/keep/session-2 ":
			w.WriteHeader(http.StatusUnauthorized)
		default:
			kept <- r.URL.Path
		}
	}))
	t.Cleanup(api.Close)
	start(t, "", `{"url_from": {"url": "`+api.URL+`/open", "body": "${token}", "extract": "data"`+logintest.Start(t)+`},
		"keepalive_http": {"url": "`+api.URL+`/keep/${token}", "interval": "100ms"}}`)
	if got, want := receive(t, kept, "no keepalive request"), "/keep/session-3"; got != want {
		t.Errorf("got a request for %s, want %s", got, want)
	}
}

func TestTokenNeedsALogin(t *testing.T) {
	const url = `"url": "wss://a.example/", `
	for field, fields := range map[string]string{
		"url":           `"url": "wss://a.example/${token}"`,
		"headers.A":     url + `"headers": {"A": "${token}"}`,
		"subscribe[0]":  url + `"subscribe": ["${token}"], "auth": {"type": "bearer", "token": "a"}`,
		"auth.body":     url + `"auth": {"type": "login", "url": "https://a.example/", "token": "data", "body": "${token}"}`,
		"url_from.body": `"url_from": {"url": "https://a.example/", "extract": "data", "body": "${token}"}`,
	} {
		if _, err := readSpec([]byte("{" + fields + "}")); err == nil || !strings.Contains(err.Error(), field+" uses token") {
			t.Errorf("got %v; want that %s uses token", err, field)
		}
	}
}
