package manual

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/gorilla/websocket"
)

// requireHandOff checks that matching events come from one node, and from the other after a hand-off.
func (w *testCluster) requireHandOff(matches func(map[string]any) bool) {
	w.t.Helper()
	_, holder := w.awaitEvent("event", matches)
	w.drainNode(holder)
	w.awaitEvent("event of the other node", func(e map[string]any) bool { return e["drmnode"] == otherNode(holder) && matches(e) })
}

func dataContains(text string) func(map[string]any) bool {
	return func(e map[string]any) bool { return !isGap(e) && strings.Contains(fmt.Sprint(e["data"]), text) }
}

// Twitch greets with a session, takes subscriptions for it over HTTP, and may request a reconnect to another URL. The
// old connection stays open until the new one is greeted, and the subscriptions are not repeated.
func TestTwitch(t *testing.T) {
	var mu sync.Mutex
	subscribed, asked := map[string]int{}, 0
	s := startServiceWithLimit(t, 2, func(r *http.Request) int {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasSuffix(r.URL.Path, "/moved") && asked != 1 {
			return http.StatusBadRequest // the URL is valid once
		}
		return 0
	}, func(s *service, l *serviceConn) {
		mu.Lock()
		moved := asked == 1
		session := fmt.Sprint("session-", len(subscribed))
		if moved {
			session, asked = "session-0", 2
		}
		mu.Unlock()
		l.send(`{"metadata":{"message_type":"session_welcome"},"payload":{"session":{"id":%q,"reconnect_url":null}}}`, session)
		s.stream(l, func(n int) {
			mu.Lock()
			defer mu.Unlock()
			switch {
			case subscribed[session] == 0:
			case asked == 2 && !moved && session == "session-0":
				_ = l.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(4004, "reconnect grace time expired"), time.Now().Add(time.Second))
			case n > 10 && asked == 0:
				asked = 1
				l.send(`{"metadata":{"message_type":"session_reconnect"},"payload":{"session":{"id":%q,"reconnect_url":"%s/moved"}}}`, session, s.url)
			default:
				l.send(`{"metadata":{"message_type":"notification","message_id":"%s-%d"},"payload":{"event":{"stream":"live"}}}`, session, n)
			}
		})
	})
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var ask struct {
			Transport map[string]string `json:"transport"`
		}
		err := json.NewDecoder(r.Body).Decode(&ask)
		if err != nil || r.Header.Get("Client-Id") != secret || r.Header.Get("Authorization") != "Bearer "+secret {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		subscribed[ask.Transport["session_id"]]++
		w.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(api.Close)
	w := startCluster(t, "websocket/twitch.json", "wss://eventsub.wss.twitch.tv", s.url, "https://api.twitch.tv", api.URL)
	w.awaitEvent("event", dataContains("live"))
	w.awaitEvent("event of the connection that it was asked to make", func(map[string]any) bool {
		mu.Lock()
		defer mu.Unlock()
		return asked == 2
	})
	mu.Lock()
	if subscribed["session-0"] != 1 || len(subscribed) != 1 {
		t.Errorf("subscribed to %v", subscribed)
	}
	mu.Unlock()
	w.requireHandOff(dataContains("live"))
}

// OKX requires a signed login before any subscription. A login may fail for a reason that passes.
func TestOKX(t *testing.T) {
	var logins atomic.Int32
	s := startService(t, acceptAll, func(s *service, l *serviceConn) {
		args, _ := l.nextMessage()["args"].([]any)
		login, _ := args[0].(map[string]any)
		mac := hmac.New(sha256.New, []byte(secret))
		fmt.Fprintf(mac, "%vGET/users/self/verify", login["timestamp"])
		if login["apiKey"] != secret || login["passphrase"] != secret || login["sign"] != base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			l.send(`{"event":"error","code":"60007","msg":"Invalid sign"}`)
			return
		}
		if logins.Add(1) == 1 {
			l.send(`{"event":"error","code":"63999","msg":"internal error"}`)
			return
		}
		l.send(`{"event":"login","code":"0","msg":""}`)
		if m := l.nextMessage(); m["op"] != "subscribe" {
			t.Errorf("subscribed with %v", m)
		}
		l.send(`{"event":"subscribe","arg":{"channel":"orders"}}`)
		s.stream(l, func(n int) {
			l.send(`{"arg":{"channel":"orders"},"data":[{"ordId":"%d","px":"1.50"},{"ordId":"last"}]}`, n)
		})
	})
	w := startCluster(t, "websocket/okx.json", "wss://ws.okx.com", s.url)
	w.awaitEvent("order", dataContains("px:1.50"))
	w.requireHandOff(dataContains("ordId:last"))
	s.requireNoOverlap()
}

// Coinbase requires a JWT, signed by the customer, in each subscription.
func TestCoinbase(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "coinbase.pem")
	if err := os.WriteFile(file, []byte(base64.StdEncoding.EncodeToString(private)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	nonces := map[any]bool{}
	s := startService(t, acceptAll, func(s *service, l *serviceConn) {
		for range 2 {
			text, _ := l.nextMessage()["jwt"].(string)
			token, err := jwt.Parse(text, func(*jwt.Token) (any, error) { return public, nil }, jwt.WithValidMethods([]string{"EdDSA"}), jwt.WithExpirationRequired())
			if err != nil || token.Header["kid"] != secret {
				l.send(`{"type":"error","message":"authentication failure"}`)
				t.Errorf("%q: %v", text, err)
				return
			}
			mu.Lock()
			if nonces[token.Header["nonce"]] {
				t.Error("a nonce came twice")
			}
			nonces[token.Header["nonce"]] = true
			mu.Unlock()
		}
		s.stream(l, func(int) {
			l.send(`{"channel":"heartbeats","events":[]}`)
			l.send(`{"channel":"user","events":[{"type":"update","orders":[{"avg_price":"50000.10"}]}]}`)
		})
	})
	w := startCluster(t, "websocket/coinbase.json", "wss://advanced-trade-ws-user.coinbase.com", s.url, "/run/secrets/coinbase.pem", file)
	w.requireHandOff(dataContains("avg_price:50000.10"))
	s.requireNoOverlap()
}

// The server speaks the graphql-transport-ws protocol, in which a later attempt may succeed after the close code 4403.
func TestGraphQL(t *testing.T) {
	var logins atomic.Int32
	s := startService(t, acceptAll, func(s *service, l *serviceConn) {
		if m := l.nextMessage(); l.conn.Subprotocol() != "graphql-transport-ws" || m["type"] != "connection_init" || !strings.Contains(fmt.Sprint(m), "Bearer "+secret) {
			t.Errorf("%s began with %v", l.conn.Subprotocol(), m)
			l.closeWith(4403)
			return
		}
		if logins.Add(1) == 1 {
			l.closeWith(4403)
			return
		}
		l.send(`{"type":"connection_ack"}`)
		l.send(`{"type":"ping"}`)
		ask, pong := l.nextMessage(), l.nextMessage()
		if pong["type"] == "subscribe" {
			ask, pong = pong, ask
		}
		if ask["type"] != "subscribe" || pong["type"] != "pong" {
			t.Errorf("received %v and %v", ask, pong)
		}
		s.stream(l, func(n int) {
			l.send(`{"id":%q,"type":"next","payload":{"data":{"orderCreated":{"id":%d}}}}`, ask["id"], n)
		})
	})
	w := startCluster(t, "websocket/graphql.json", "wss://api.example.com", s.url)
	w.requireHandOff(dataContains("map[id:"))
	s.requireNoOverlap()
}

// In a Phoenix channel, messages are arrays, and the key is only in the URL.
func TestPhoenix(t *testing.T) {
	s := startService(t, func(r *http.Request) int {
		if r.URL.Query().Get("token") != secret {
			return http.StatusForbidden
		}
		return 0
	}, func(s *service, l *serviceConn) {
		l.send(`["1","1","room:lobby","phx_reply",{"status":"ok","response":{}}]`)
		s.stream(l, func(n int) { l.send(`["1",null,"room:lobby","new_msg",{"body":"hi %d"}]`, n) })
	})
	w := startCluster(t, "websocket/phoenix.json", "wss://app.example.com", s.url)
	w.requireHandOff(dataContains("payload:map[body:hi"))
	s.requireNoOverlap()
}

// Each item of a feed is delivered, also across a hand-off.
func TestRSS(t *testing.T) {
	var mu sync.Mutex
	items, polled := 1, make(chan struct{})
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		select {
		case polled <- struct{}{}:
		default: // the test doesn't wait for it
		}
		mu.Lock()
		defer mu.Unlock()
		w.Header().Set("Content-Type", "application/rss+xml") // net/http would name UTF-8
		_, _ = io.WriteString(w, `<?xml version="1.0" encoding="ISO-8859-1"?><rss version="2.0"><channel><title>Blog</title>`)
		for n := range items {
			fmt.Fprintf(w, `<item><title>Caf%s %d</title><link>https://blog.example.com/%d</link><guid isPermaLink="false">post-%d</guid></item>`, "\xe9", n, n, n)
		}
		_, _ = io.WriteString(w, `</channel></rss>`)
	}))
	t.Cleanup(site.Close)
	w := startCluster(t, "http_poll/rss.json", "https://blog.example.com/feed.xml", site.URL, `"15m"`, `"1s"`)
	event, holder := w.nextEvent()
	if event["id"] != "post-0" || !strings.Contains(fmt.Sprint(event["data"]), "title:Café 0") {
		t.Errorf("received %v", event)
	}
	receive(t, polled, "no second poll") // until the first is over, its item may come again after a move
	w.drainNode(holder)
	mu.Lock()
	items = 2
	mu.Unlock()
	if event, node := w.nextEvent(); event["id"] != "post-1" || node != otherNode(holder) {
		t.Errorf("then %s received %v", node, event)
	}
}
