package websocket

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/mask"
)

// serveOffers starts a server that selects the subprotocol v2, sends the messages, and reports what each client offers.
func serveOffers(t *testing.T, messages ...string) (url string, expect func(want string)) {
	offers := make(chan string, 100)
	url = serveWebsocket(t, func(conn *websocket.Conn, r *http.Request) {
		offers <- r.Header.Get(protocolHeader)
		writeTexts(conn, messages...)
		_ = readUntilClosed(conn)
	})
	return url, func(want string) {
		t.Helper()
		if got := receive(t, offers, "got no connection, want one that offers "+want); got != want {
			t.Errorf("got the subprotocols %q, want %q", got, want)
		}
	}
}

func TestSubprotocolPlaceholders(t *testing.T) {
	t.Setenv("FEED_KEY", "of-env")
	url, expect := serveOffers(t)
	api := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"ticket":"of-response"}`) })
	start(t, "", `{"url_from": {"url": "`+api+`", "extract": "'`+url+`'"}, "network": {"allow_http": true}, "secrets": {"key": "of-spec", "odd": "a>>>???"},
		"subprotocols": ["v2", {"from_env": "FEED_KEY"}, "key.${secret:key}", "${url_from.ticket}", "${url_from.absent}",
			"${replace(replace(trim(toBase64(secret.odd), '='), '+', '-'), '/', '_')}"]}`)
	expect("v2, of-env, key.of-spec, of-response, YT4-Pj8_Pw")
}

// Each connection offers the present file, token and captured value.
func TestSubprotocolsOfEachConnection(t *testing.T) {
	file := filepath.Join(t.TempDir(), "key")
	var logins atomic.Int32
	api := serveHTTP(t, func(w http.ResponseWriter, _ *http.Request) {
		n := logins.Add(1)
		if err := os.WriteFile(file, fmt.Appendf(nil, "file-%d\n", n), 0o600); err != nil {
			t.Error(err)
		}
		fmt.Fprintf(w, `{"session":"token-%d"}`, n)
	})
	url, expect := serveOffers(t, `{"seq":7}`)
	s := newStateFixture(t)
	h := launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}), fields: `, "network": {"allow_http": true},
		"auth": {"type": "login", "url": "` + api + `", "token": "data.session", "header": ""},
		"subprotocols": ["v2", {"from_file": "` + file + `"}, "${token}", "${resume.seq}"], "resume": {"capture": {"seq": "data.seq"}},
		"control": [{"when": "resume.seq == nil", "do": "new_token"}], "reconnect": {"initial": "100ms"}`})
	expect("v2, file-1, token-1")
	expect("v2, file-2, token-2, 7")
	for range 2 {
		if e := h.nextEvent(); fmt.Sprint(e["data"]) != "map[seq:7]" {
			t.Errorf("got %v, want the message and no gap, because the session was resumed", e)
		}
	}
}

// A resume.url of another origin is offered no credentials.
func TestSubprotocolsOfAnotherOrigin(t *testing.T) {
	t.Setenv("FEED_KEY", "of-env")
	other, expectOther := serveOffers(t)
	url, expect := serveOffers(t, `{"next":"`+other+`"}`)
	s := newStateFixture(t)
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}), fields: `, "secrets": {"key": "of-spec"},
		"subprotocols": ["v2", {"from_env": "FEED_KEY"}, "${secret:key}"],
		"resume": {"capture": {"url": "data.next"}, "url": "${resume.url}"}, "control": [{"when": "data.next != nil", "do": "reconnect"}]`})
	expect("v2, of-env, of-spec")
	expectOther("v2")
}

// Errors name the entry, and never show its value, even if the server echoes it.
func TestSubprotocolErrors(t *testing.T) {
	t.Setenv("FEED_KEY", "opensesame")
	t.Setenv("FEED_TWO_KEYS", "opensesame, v2")
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if conn, err := new(websocket.Upgrader).Upgrade(w, r, http.Header{protocolHeader: r.Header[protocolHeader]}); err == nil {
			_ = conn.Close()
		}
	})
	for entry, want := range map[string]string{
		`{"from_env": "FEED_KEY"}`:       `it selected "v2, xxxxx"`,
		`"${secret:key}"`:                `it selected "v2, xxxxx"`,
		`"${sha256(secret.key, 'hex')}"`: `it selected "v2, xxxxx"`,
		`{"from_env": "FEED_TWO_KEYS"}`:  "subprotocols[1]: its value has a character",
		`{"from_env": "FEED_NOT_SET"}`:   "subprotocols[1]: read secret: variable FEED_NOT_SET is not set",
	} {
		h := start(t, url, `, "secrets": {"key": "opensesame"}, "subprotocols": ["v2", `+entry+`]`)
		if got := h.awaitProblem().Err.Error(); !strings.Contains(got, want) || strings.Contains(got, "opensesame") {
			t.Errorf("%s: got %q, want %q and no secret", entry, got, want)
		}
	}
}

func TestSubprotocolsAreLimitedTogether(t *testing.T) {
	url, _ := serveOffers(t)
	h := start(t, url, `, "subprotocols": [`+strings.Repeat(`"${repeat('a', 900000)}", `, 3)+`"v2"]`)
	if got, want := h.awaitProblem().Err.Error(), "larger than 2 MiB"; !strings.Contains(got, want) {
		t.Errorf("got %.200q, want %q", got, want)
	}
}

func TestSubprotocolSpecErrors(t *testing.T) {
	for fields, want := range map[string]string{
		`"subprotocols": [""]`:                                   "subprotocols[0] is empty",
		`"subprotocols": ["bearer, opensesame"]`:                 "subprotocols[0] has a character",
		`"subprotocols": ["Bearer ${secret:key}"]`:               "subprotocols[0] has a character",
		`"subprotocols": ["${secret:other}"]`:                    "subprotocols[0] uses ${secret:other}",
		`"subprotocols": ["${token}"]`:                           "subprotocols[0] uses token",
		`"subprotocols": ["${resume.seq}"]`:                      "subprotocols[0] uses resume.seq",
		`"subprotocols": ["${request.path}"]`:                    "subprotocols[0] uses a part of request",
		`"subprotocols": ["${unknown}"]`:                         "nothing fills in",
		`"headers": {"sec-websocket-protocol": "${secret:key}"}`: "list its values in subprotocols",
	} {
		_, err := readSpec([]byte(`{"url": "wss://x.example/", "secrets": {"key": "k"}, ` + fields + `}`))
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "opensesame") || cluster.IsTolerated(err) {
			t.Errorf("%s: got %q, want a refusal with %q and no secret", fields, got, want)
		}
	}
}

// A client sees references and placeholders, but no key.
func TestSubprotocolsInMaskedSpec(t *testing.T) {
	const spec = `{"subprotocols":["bearer",{"from_env":"KEY"},"bearer.${secret:key}","access_token.${token}","k3J9x7Qw2Lm8Zp4Rt6Vb"]}`
	shown, _, err := mask.Spec([]byte(spec))
	if want := strings.Replace(spec, "k3J9x7Qw2Lm8Zp4Rt6Vb", mask.Placeholder, 1); err != nil || string(shown) != want {
		t.Errorf("got %s and the error %v, want %s", shown, err, want)
	}
}
