package websocket

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/resources"
)

const quickReconnect = `, "reconnect": {"initial": "100ms", "max": "100ms"}`

func TestCursorAfterRefusals(t *testing.T) {
	t.Parallel()
	const (
		resumeURL = `, "url": "URL&c=${resume.c}"`
		inURL     = `&c=${resume.c ?? ''}`
		invalid   = `, "invalid_when": "status == 410 && data.error == 'old' && headers['x-why'] == 'age'"`
	)
	s := newShelf(t)
	for name, test := range map[string]struct {
		query, resume string
		statuses      []int // 0: the connection is cut
		want          string
	}{
		"temporary":      {"", resumeURL, []int{503, 429, 0, 502, 408}, "7"},
		"expired token":  {"", resumeURL, []int{401}, "7"},
		"refused":        {"", resumeURL, []int{400}, ""},
		"not invalid":    {"", resumeURL + invalid, []int{400}, "7"},
		"in url":         {inURL, invalid, []int{503}, "7"},
		"invalid in url": {inURL, invalid, []int{410}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var dials atomic.Int32
			cursors := make(chan string, 10)
			url := serve(t, func(w http.ResponseWriter, r *http.Request) {
				n := int(dials.Add(1)) - 2
				if n >= 0 && n < len(test.statuses) {
					if test.statuses[n] == 0 {
						panic(http.ErrAbortHandler)
					}
					w.Header().Set("X-Why", "age")
					http.Error(w, `{"error":"old"}`, test.statuses[n])
					return
				}
				upgraded(t, func(conn *websocket.Conn, _ *http.Request) {
					if say(conn, `{"c":7}`); n >= 0 {
						cursors <- r.FormValue("c")
						_ = readUntilClosed(conn)
					}
				})(w, r)
			})
			h := launch(t, setup{
				url: url + test.query, book: s.book, claim: s.claim("n1", "", time.Time{}),
				fields: quickReconnect + `, "resume": {"capture": {"c": "data.c"}` + strings.Replace(test.resume, "URL", url, 1) + `}`,
			})
			if got := receive(t, cursors, "not connected again"); got != test.want {
				t.Errorf("connected with cursor %q, want %q", got, test.want)
			}
			h.event()
			if e := h.event(); (e["type"] == "drm.websocket.gap") != (test.want == "") {
				t.Errorf("the next event is %v", e)
			}
		})
	}
}

func TestURLTemplatesAreValidated(t *testing.T) {
	for fields, want := range map[string]string{
		`"url": "wss://${resume.c}/"`:          "can't choose the host",
		`"url": "wss://x.example/${resume.d}"`: "not in resume.capture",
		`"url": "wss://x.example/${data.c}"`:   "nothing fills in",
		`"url": "wss://x.example/${TOKEN}"`:    "nothing fills in",
		`"url": "wss://x.example/", "keepalive_http": {"url": "https://x.example/${url_from.key}"}`: "keepalive_http.url",
		`"url": "wss://x.example/", "keepalive_http": {"method": "PUT"}`:                            "keepalive_http.url",
	} {
		if _, err := readSpec([]byte(`{"resume": {"capture": {"c": "data.c"}}, ` + fields + `}`)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}

func TestTokenRenewal(t *testing.T) {
	t.Parallel()
	const own = `"url": "WS", AUTH`
	for name, test := range map[string]struct {
		fields string
		code   int
		reason string
		want   int32 // token requests for three connections
	}{
		"ordinary":       {own, 1001, "restart", 1},
		"reconnect":      {own + `, "control": [{"when": "data == 'no'", "do": "reconnect"}]`, 1000, "", 1},
		"unknown code":   {own, 4001, "", 2},
		"no greeting":    {own + `, "handshake": [{"expect": "data == 'yes'"}]`, 1000, "", 2},
		"reason":         {own, 1000, "Token expired", 3},
		"no_resume":      {own + `, "close_codes": {"no_resume": [4001]}`, 4001, "", 3},
		"new_session":    {own + `, "control": [{"when": "data == 'no'", "do": "new_session"}]`, 1000, "", 3},
		"new_token":      {own + `, "control": [{"when": "data == 'no'", "do": "new_token"}]`, 1000, "", 3},
		"url_from":       {`"url_from": {"url": "API", "extract": "'WS'", AUTH}`, 4401, "", 3},
		"subscribe_http": {`"url": "WS", "subscribe_http": [{"url": "API", AUTH}]`, 3000, "", 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var issued, dials atomic.Int32
			api := desk(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/token") {
					fmt.Fprintf(w, `{"access_token":"T%d"}`, issued.Add(1))
				}
			})
			url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
				if dials.Add(1) < 3 {
					say(conn, "no")
					_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(test.code, test.reason))
				} else {
					say(conn, "yes")
				}
				_ = readUntilClosed(conn)
			})
			auth := `"auth": {"type": "oauth2_client_credentials", "token_url": "` + api + `/token", "client_id": "drm", "client_secret": "hush"}`
			h := start(t, "", `{`+strings.NewReplacer("WS", url, "API", api, "AUTH", auth).Replace(test.fields)+quickReconnect+`}`)
			h.until(resources.StateBackingOff)
			h.until(resources.StateBackingOff)
			h.until(resources.StateConnected)
			if got := issued.Load(); got != test.want {
				t.Errorf("%d token requests, want %d", got, test.want)
			}
		})
	}
}

func TestKeepaliveFailures(t *testing.T) {
	t.Parallel()
	statuses := make(chan int)
	api := desk(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.FormValue("s"); got != "a&b" {
			t.Errorf("extended session %q", got)
		}
		select {
		case status := <-statuses:
			w.Header().Set("Retry-After", "0.06")
			w.WriteHeader(status)
		case <-r.Context().Done():
		}
	})
	url := accept(t, func(conn *websocket.Conn, _ *http.Request) {
		say(conn, `{"session":"a&b"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, quickReconnect+`, "handshake": [{"expect": "true"}],
		"keepalive_http": {"url": "`+api+`?s=${data.session}", "interval": "100ms", "timeout": "5m"}`)
	const up, down = resources.StateConnected, resources.StateBackingOff
	for _, connection := range [][]struct {
		status int
		state  string
	}{{{401, up}, {500, up}, {200, up}, {404, down}}, {{503, up}, {503, up}, {503, down}}, {}} {
		h.until(up)
		for _, step := range connection {
			statuses <- step.status
			if c := receive(t, h.conditions, "no report"); c.State != step.state || (c.Err == nil) != (step.status == 200) {
				t.Fatalf("after %d: %+v", step.status, c)
			}
		}
	}
}
