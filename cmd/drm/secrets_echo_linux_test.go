package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The secrets of TestNoOutputShowsAnEchoedSecret consist of words, so no heuristic masks them.
const (
	canaryWord     = "Canary"
	canaryVariable = "SHOP_SECRET"
	sentSecret     = "sent/" + canaryWord + "+&<word>"
	issuedSecret   = "issued." + canaryWord + ".token"
	// echoMark begins what a server repeats.
	echoMark = "echo:"
)

// A secret that a server repeats appears in no log, etcd key, response, command output, notice, gap or dead letter.
func TestNoOutputShowsAnEchoedSecret(t *testing.T) {
	t.Parallel()
	web := httptest.NewServer(http.HandlerFunc(echoHTTP))
	t.Cleanup(web.Close)
	s := newTestCluster(t)
	specs := specsForEchoes(t, strings.NewReplacer("WEB", web.Listener.Addr().String(), "REDIS", serveTCP(t, echoRedis), "NATS", serveTCP(t, echoNATS)))
	for key, spec := range specs {
		if err := s.Put(s.ctx, "resources/"+key, spec); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Put(s.ctx, "topics/orders/o-1", `{"n": 1}`); err != nil {
		t.Fatal(err)
	}
	s.start("a --log-level=debug") // without the rate limit
	output := map[string]string{}
	awaitEcho := func(where string, read func() string) {
		for output[where] = read(); !strings.Contains(output[where], echoMark); output[where] = read() {
			if s.ctx.Err() != nil {
				t.Fatalf("%s has no echo: %.2000s", where, output[where])
			}
		}
	}
	get := func(path string) string { return bodyOf(t, "http://"+s.Nodes()[0].Address+path) }
	for _, key := range slices.Sorted(maps.Keys(specs)) {
		awaitEcho(key, func() string { return get("/v1/resources/"+key) + get("/v1/resources/"+key+"/deliveries") })
		if _, rest, _ := strings.Cut(output[key], echoMark); !strings.Contains(strings.Split(rest, "\n")[0], "xxxxx") {
			t.Errorf("%s has no mask in the echo %.200q", key, rest)
		}
	}
	for _, topic := range []string{"notices", "dead", "gaps"} {
		awaitEcho("the topic "+topic, func() string { return get("/v1/events/" + topic) })
	}
	awaitEcho("the history", func() string { return get("/v1/history") })
	awaitEcho("the board", func() string { return get("/v1/board") })
	awaitEcho("the log", s.Nodes()[0].Log)
	awaitEcho("etcd", func() string {
		all, err := s.etcd.Get(s.ctx, "/drm/", clientv3.WithPrefix())
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(all.Kvs)
	})
	for _, command := range []string{"get", "get -o json", "history", "describe http_poll/bearer", "deliveries webhook/bearer -o json"} {
		awaitEcho("drm "+command, func() string { _, out, errs := callDRM(s.env, strings.Fields(command)...); return out + errs })
	}
	_, tested := s.callAPI("POST", "/v1/resources/webhook/basic/test", "{}")
	if output["the test of a webhook"] = tested; !strings.Contains(tested, echoMark) {
		t.Errorf("the test event got %s, want an echo", tested)
	}
	for _, where := range slices.Sorted(maps.Keys(output)) {
		if at := findCanary(output[where]); at >= 0 {
			t.Errorf("%s shows a secret: …%s…", where, output[where][max(at-150, 0):min(at+40, len(output[where]))])
		}
	}
	t.Logf("%d specs, %d places looked at", len(specs), len(output))
}

// findCanary returns the position of canaryWord in text, as it is or in base64 at any offset; or -1.
func findCanary(text string) int {
	at := strings.Index(strings.ToLower(text), strings.ToLower(canaryWord))
	for offset := range 3 {
		encoded := base64.StdEncoding.EncodeToString([]byte(strings.Repeat(" ", offset) + canaryWord))
		at = max(at, strings.Index(text, encoded[2*offset:8]))
	}
	return at
}

// specsForEchoes returns a spec for each auth type in each place that has one, and for each other way in which a
// server's text reaches drm. servers fills in the addresses.
func specsForEchoes(t *testing.T, servers *strings.Replacer) map[string]string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(sentSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const (
		inURL  = `/refuse?k=${secret:k}", "secrets": {"k": ENV}`
		client = `/refuse", "auth": {"type": "oauth2_client_credentials", "client_id": "shop", "client_secret": FILE, "token_url": "http://WEB`
		login  = `/refuse", "auth": {"type": "login", "body": "refresh_token=${secret:r}", "secrets": {"r": FILE}, "url": "http://WEB`
		poll   = `{"url": "http://WEB/items", "emit": "always", "interval": "1s", "sink": `
	)
	specs := map[string]string{
		"websocket/close":     `{"url": "ws://WEB/close", "subscribe": ["${secret:k}"], "secrets": {"k": ENV}, "sink": {"type": "event", "topic": "gaps"}}`,
		"websocket/signature": `{"url": "ws://WEB/close", "subscribe": [{"sig": "${upper(secret.k[5:11]) + 'signed'}"}], "secrets": {"k": ENV}}`,
		"websocket/fatal": `{"url": "ws://WEB/message", "subscribe": ["${secret:k}"], "secrets": {"k": FILE}, "notify": {"topic": "notices"},
			"control": [{"when": "data.error != nil", "do": "fatal"}], "filter": "false"}`,
		"websocket/ticket":    `{"url_from": {"url": "http://WEB/ticket", "extract": "data.url"}}`,
		"websocket/malformed": `{"url": "ws://WEB/malformed?k=${secret:k}", "secrets": {"k": ENV}}`,
		"http_poll/malformed": `{"url": "http://WEB/malformed?k=${secret:k}", "secrets": {"k": ENV}}`,
		"http_poll/error":     `{"url": "http://WEB/accept?k=${secret:k}", "secrets": {"k": ENV}, "error": "data.error"}`,
		"http_poll/body":      `{"url": "http://WEB/refuse", "method": "POST", "body": {"a": "${secret:k}"}, "secrets": {"k": ENV}}`,
		"webhook/malformed":   `{"url": "http://WEB/malformed?k=${secret:k}", "secrets": {"k": ENV}, "topics": ["orders"], "start": "oldest"}`,
		"webhook/nats":        `{"url": "http://WEB/refuse", "source": {"type": "jetstream", "url": "nats://NATS", "stream": "A", "auth": {"type": "token", "token": ENV}}}`,
		"redis/shared":        `{"url": "redis://REDIS/1", "password": ENV, "channels": ["a"]}`,
		"redis/stream":        `{"url": "redis://REDIS", "password": FILE, "mode": "stream", "stream": {"key": "a"}}`,
		"redis/list":          `{"url": "redis://REDIS", "password": ENV, "mode": "list", "list": {"key": "a"}}`,
		"http_poll/redis":     poll + `{"type": "redis", "url": "redis://REDIS/1", "password": ENV, "stream": "a"}}`,
		"http_poll/nats":      poll + `{"type": "nats", "url": "nats://NATS", "subject": "a", "timeout": "1s", "auth": {"type": "password", "username": "u", "password": FILE}}}`,
		"http_poll/dead":      poll + `{"type": "http", "on_error": "dead_letter", "dead_letter": {"topic": "dead"}, "url": "http://WEB` + inURL + `}}`,
		"http_poll/drop":      poll + `{"type": "http", "on_error": "drop", "url": "http://WEB` + inURL + `}}`,
	}
	for name, rest := range map[string]string{
		"url":           inURL,
		"header":        `/refuse", "headers": {"X-Shop": ENV}`,
		"basic":         `/refuse", "auth": {"type": "basic", "username": "bob", "password": ENV}`,
		"digest":        inURL + `, "auth": {"type": "digest", "username": "bob", "password": FILE}`,
		"bearer":        `/refuse", "auth": {"type": "bearer", "token": FILE}`,
		"api_key":       `/refuse", "auth": {"type": "api_key", "value": ENV}`,
		"oauth2":        client + `/token"}`,
		"oauth2_basic":  client + `/refuse"}`,
		"oauth2_body":   client + `/refuse", "style": "body"}`,
		"login":         login + `/token", "token": "data.access_token"}`,
		"login_cookie":  login + `/token", "token": "cookies", "header": "Cookie", "prefix": ""}`,
		"login_refused": login + `/refuse", "token": "data.access_token"}`,
	} {
		if name != "digest" { // a handshake can't use it
			specs["websocket/"+name] = `{"url": "ws://WEB` + rest + `}`
		}
		specs["websocket/url_from."+name] = `{"url_from": {"extract": "data.url", "url": "http://WEB` + rest + `}}`
		specs["http_poll/"+name] = `{"url": "http://WEB` + rest + `}`
		specs["http_poll/sink."+name] = poll + `{"type": "http", "url": "http://WEB` + rest + `}}`
		specs["source/"+name] = `{"kind": "websocket", "url": "http://WEB` + rest + `}`
		specs["webhook/"+name] = `{"topics": ["orders"], "start": "oldest", "url": "http://WEB` + rest + `}`
	}
	references := strings.NewReplacer("ENV", `{"from_env": "`+canaryVariable+`"}`, "FILE", fmt.Sprintf(`{"from_file": %q}`, file))
	for key, spec := range specs {
		specs[key] = references.Replace(servers.Replace(spec))
	}
	return specs
}

// echoHTTP repeats the whole request, in the way that its path selects. The parts with secrets come first, because drm
// shows only the beginning.
func echoHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	echo := echoMark + r.RequestURI
	for _, name := range []string{"Authorization", "Cookie", "X-Api-Key", "X-Shop"} {
		echo += " " + r.Header.Get(name)
	}
	respond := func(status int, members map[string]string) {
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(members)
	}
	switch echo += fmt.Sprintf(" %s %v", body, r.Header); r.URL.Path {
	case "/items":
		respond(http.StatusOK, map[string]string{"item": "1"})
	case "/token":
		w.Header().Set("Set-Cookie", "session="+issuedSecret)
		respond(http.StatusOK, map[string]string{"access_token": issuedSecret})
	case "/ticket":
		respond(http.StatusOK, map[string]string{"url": "ws://" + r.Host + "/refuse?ticket=" + issuedSecret})
	case "/accept":
		respond(http.StatusOK, map[string]string{"error": echo})
	case "/malformed":
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(conn, echoMark+r.RequestURI+"\r\n\r\n")
			_ = conn.Close()
		}
	case "/close", "/message":
		echoWebSocket(w, r)
	default:
		respond(http.StatusBadRequest, map[string]string{"error": echo})
	}
}

// echoWebSocket repeats the first message, in a message or as the reason of a close frame.
func echoWebSocket(w http.ResponseWriter, r *http.Request) {
	conn, err := (&websocket.Upgrader{}).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	defer conn.Close()
	_, first, _ := conn.ReadMessage()
	if r.URL.Path == "/message" {
		_ = conn.WriteJSON(map[string]string{"error": echoMark + string(first)})
	} else {
		_ = conn.WriteJSON("data") // ends the gap since the last connection
		_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(4000, echoMark+string(first)))
	}
	_, _, _ = conn.ReadMessage()
}

// echoRedis accepts any password, and repeats it in the error with which it answers every other command.
func echoRedis(conn net.Conn) {
	password := ""
	for in := bufio.NewReader(conn); ; {
		var n, size int
		if _, err := fmt.Fscanf(in, "*%d\r\n", &n); err != nil {
			return
		}
		words := make([]string, n)
		for i := range words {
			_, _ = fmt.Fscanf(in, "$%d\r\n", &size)
			word := make([]byte, size+2)
			_, _ = io.ReadFull(in, word)
			words[i] = string(word[:size])
		}
		if words[0] == "AUTH" {
			password = words[n-1]
			_, _ = io.WriteString(conn, "+OK\r\n")
		} else {
			_, _ = fmt.Fprintf(conn, "-ERR %s %s %q\r\n", echoMark, password, words)
		}
	}
}

// echoNATS repeats the CONNECT of a client in an error.
func echoNATS(conn net.Conn) {
	_, _ = io.WriteString(conn, `INFO {"auth_required": true, "max_payload": 1024}`+"\r\n")
	line, _ := bufio.NewReader(conn).ReadString('\n')
	_, _ = fmt.Fprintf(conn, "-ERR '%s %s'\r\n", echoMark, strings.TrimSpace(line))
	_, _ = io.Copy(io.Discard, conn)
}

// serveTCP calls serve for each connection to the address that it returns, until the test ends.
func serveTCP(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() {
				defer conn.Close()
				defer context.AfterFunc(t.Context(), func() { _ = conn.Close() })()
				serve(conn)
			})
		}
	})
	return listener.Addr().String()
}
