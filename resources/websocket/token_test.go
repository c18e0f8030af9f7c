package websocket

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/logintest"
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

// serveTokens returns the member "auth" of a spec whose endpoint issues t1, t2 and so on, with the given members.
func serveTokens(t *testing.T, members string) string {
	var issued atomic.Int32
	url := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"access_token": "t%d"%s}`, issued.Add(1), members)
	})
	return `, "auth": {"type": "login", "url": "` + url + `", "token": "data.access_token"}`
}

func TestConnectionEndsBeforeItsToken(t *testing.T) {
	t.Parallel()
	sent := make(chan string, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		sent <- r.Header.Get("Authorization")
		_ = readUntilClosed(conn)
	})
	start(t, url, `, "max_lifetime": "1h"`+serveTokens(t, `, "expires_in": 1`))
	for _, want := range []string{"Bearer t1", "Bearer t2"} {
		if got := receive(t, sent, "no further connection"); got != want {
			t.Errorf("connected with %s, want %s", got, want)
		}
	}
}

func TestOnlyAStatedExpiryShortensMaxLifetime(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { _ = readUntilClosed(conn) })
	const day = 24 * time.Hour
	for members, want := range map[string]time.Duration{"": 7 * day, `, "expires_in": 3600`: time.Hour, `, "expires_in": 172800`: 2 * day} {
		h := start(t, url, serveTokens(t, members))
		h.awaitState(control.StateConnected)
		h.runner.mu.Lock()
		sock := h.runner.sockets["feed"]
		h.runner.mu.Unlock()
		limited := defaults()
		limited.MaxLifetime = cluster.Duration(7 * day)
		s := &session{socket: &socket{spec: &limited, httpClients: sock.httpClients}}
		if got := s.chooseLifetime(); got > want || got < want/10*9 {
			t.Errorf("a token with %q: got the lifetime %s, want nearly %s", members, got, want)
		}
	}
}

// A server that closes with 3000 while it restarts gets the next attempt as soon as after any other code. Without a
// key, nothing can have been rejected.
func TestCloseCodeKeepsTheBackoff(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(3000, ""), noDeadline)
		_ = readUntilClosed(conn)
	})
	public, _, _ := strings.Cut(url, "?")
	for url, want := range map[string]string{url: control.StateAuthFailed, public: control.StateBackingOff} {
		if c := start(t, url, "").awaitProblem(); c.State != want || time.Until(c.NextTry) > 2*time.Second {
			t.Errorf("%s: got %+v, want %s with an attempt within reconnect.initial", url, c, want)
		}
	}
}

func TestWhatMeansAuthFailed(t *testing.T) {
	refuse := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }
	}
	end := func(code int, messages ...string) http.HandlerFunc {
		return upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
			writeTexts(conn, messages...)
			_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, "bye"), noDeadline)
			_ = readUntilClosed(conn)
		})
	}
	rule := func(when string) string { return `, "control": [{"when": "` + when + `", "do": "auth_failed"}]` }
	const failed, other, declared = control.StateAuthFailed, control.StateBackingOff, "control marks that"
	for name, tc := range map[string]struct {
		server              http.HandlerFunc
		fields, state, text string
	}{
		"4401 for a key":          {end(4401), "", failed, "4401"},
		"4401 for a fresh token":  {end(4401), serveTokens(t, ""), other, "4401"},
		"4401 in close_codes":     {end(4401), `, "close_codes": {"no_resume": [4401]}`, other, "4401"},
		"4401 beside a rule":      {end(4401), rule("close_code == 4003"), other, "4401"},
		"401 for a fresh token":   {refuse(401, ""), serveTokens(t, ""), other, "has not refused the account"},
		"403 beside a rule":       {refuse(403, ""), rule("status == 401"), other, "control doesn't mark"},
		"a declared close code":   {end(4003), rule("close_code == 4003 && data == 'bye'"), failed, declared},
		"a declared message":      {end(1000, `{"type": "revoked"}`), rule("data.type == 'revoked'") + serveTokens(t, ""), failed, declared},
		"a declared response":     {refuse(410, `{"code": 7}`), rule("status == 410 && data.code == 7"), failed, declared},
		"a declared login answer": {end(1000), rule("login.data.code == 7") + strings.Replace(serveTokens(t, `, "code": 7`), "data.access_token", "data.none", 1), failed, declared},
	} {
		t.Run(name, func(t *testing.T) { start(t, serve(t, tc.server), tc.fields).awaitError(tc.state, tc.text) })
	}
	slack := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"error": "token_revoked"}`) })
	start(t, "", `{"url_from": {"url": "`+slack+`", "extract": "data.url"}`+rule("data.error == 'token_revoked'")+`}`).awaitError(failed, declared)
}

// A server may end a long session with the code that it has for a wrong key.
func TestLateCloseRejectsNoKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		startInMemory(t, serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			time.Sleep(loginPeriod)
			_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4401, ""), noDeadline)
		}), "", nil).awaitError(control.StateBackingOff, "4401")
	})
}

func TestOnlyAuthFailedSeesResponses(t *testing.T) {
	_, err := readSpec([]byte(`{"url": "wss://a.example/", "control": [{"when": "close_code == 4000", "do": "reconnect"}]}`))
	if want := "control[0].when may use only data and resume"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
