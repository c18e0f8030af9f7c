package manual

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// awaitEvent returns the first event that matches, and the node that received it.
func (w *testCluster) awaitEvent(what string, matches func(map[string]any) bool) (event map[string]any, node string) {
	w.t.Helper()
	for range 1000 {
		if event, node = w.nextEvent(); matches(event) {
			return event, node
		}
	}
	w.t.Fatalf("no %s among a thousand events", what)
	return nil, ""
}

func isGap(event map[string]any) bool { return event["type"] == "drm.websocket.gap" }

// otherNode returns the ID of the other of the two nodes.
func otherNode(node string) string { return map[string]string{"a": "b", "b": "a"}[node] }

// Binance pings with a payload, limits connections, and closes each after a day. The feed continues after that and
// after a hand-off, and both are reported as gaps.
func TestBinance(t *testing.T) {
	long.SkipUnlessLong(t)
	var dials atomic.Int32
	pongs := make(chan string, 1000)
	s := startService(t, func(*http.Request) int {
		if dials.Add(1) == 2 {
			return http.StatusTooManyRequests // the limit of connections
		}
		return 0
	}, func(s *service, l *serviceConn) {
		l.conn.SetPongHandler(func(payload string) error { pongs <- payload; return nil })
		s.received <- l.nextMessage()
		l.send(`{"result":null,"id":1}`)
		_ = l.conn.WriteControl(9, []byte("1764000000000"), time.Now().Add(time.Second))
		s.stream(l, func(n int) {
			if n == 10 && dials.Load() == 1 {
				l.send(`{"e":"serverShutdown","E":1764000000000}`)
				return
			}
			l.send(`{"e":"trade","s":"BTCUSDT","t":%d,"p":"1.0"}`, n)
		})
	})
	w := startCluster(t, "websocket/binance.json", "wss://stream.binance.com:9443", s.url, `"280/5m"`, `"6000/5m"`)
	event, holder := w.nextEvent()
	if event["id"] != "BTCUSDT-0" {
		t.Errorf("the first event is %v", event)
	}
	if m := <-s.received; fmt.Sprint(m["method"], m["params"]) != "SUBSCRIBE[btcusdt@trade]" {
		t.Errorf("subscribed with %v", m)
	}
	if got := receive(t, pongs, "no pong"); got != "1764000000000" {
		t.Errorf("answered a ping with %q", got)
	}
	gap, _ := w.awaitEvent("gap", isGap) // after the shutdown that was announced, and a refusal for too many connections
	if !strings.Contains(fmt.Sprint(gap["data"]), "control[0]") {
		t.Errorf("told %v", gap)
	}
	s.cuts <- 1001 // the day is over
	w.awaitEvent("gap", isGap)
	w.drainNode(holder)
	_, holder = w.awaitEvent("event of the other node", func(e map[string]any) bool { return e["drmnode"] == otherNode(holder) && !isGap(e) })
	t.Logf("held by %s after %d dials", holder, dials.Load())
	s.requireNoOverlap()
}

// A user data stream sends events only while its listen key is extended by HTTP. An expired key is replaced.
func TestBinanceAccount(t *testing.T) {
	var key, extended atomic.Int32
	s := startService(t, acceptAll, func(s *service, l *serviceConn) {
		s.stream(l, func(int) { l.send(`{"e":"ACCOUNT_UPDATE","extended":%d}`, extended.Load()) })
	})
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch current := key.Load(); {
		case r.Header.Get("X-Mbx-Apikey") != secret:
			w.WriteHeader(http.StatusUnauthorized)
		case r.Method == http.MethodPost:
			fmt.Fprintf(w, `{"listenKey":"k%d"}`, current)
		case r.Method == http.MethodPut && r.FormValue("listenKey") == fmt.Sprint("k", current):
			extended.Store(current)
		default:
			http.Error(w, `{"code":-1125,"msg":"This listenKey does not exist."}`, http.StatusBadRequest)
		}
	}))
	t.Cleanup(api.Close)
	key.Store(1)
	w := startCluster(t, "websocket/binance-account.json", "https://fapi.binance.com", api.URL, "wss://fstream.binance.com", s.url,
		`"30m"`, `"100ms"`, `{"from_env": "BINANCE_KEY"}`, `"`+secret+`"`)
	w.awaitEvent("extension", dataContains("extended:1"))
	key.Store(2)
	w.awaitEvent("gap", func(e map[string]any) bool {
		return isGap(e) && strings.Contains(fmt.Sprint(e["data"]), "does not exist")
	})
	w.requireHandOff(dataContains("extended:2"))
	s.requireNoOverlap()
}

// discord is a gateway: sessions, each with its events, which can be resumed.
type discord struct {
	mu       sync.Mutex
	sessions int
	seq      int // of the only session
}

func (d *discord) talk(s *service, l *serviceConn) {
	l.send(`{"op":10,"d":{"heartbeat_interval":41250}}`)
	ask := l.nextMessage()
	if ask == nil {
		return
	}
	s.received <- ask
	data, _ := ask["d"].(map[string]any)
	from := 0
	d.mu.Lock()
	session := fmt.Sprint("session-", d.sessions)
	switch {
	case data["token"] != secret:
		d.mu.Unlock()
		l.closeWith(4004)
		return
	case ask["op"] == 6.0 && data["session_id"] == session:
		from = int(data["seq"].(float64))
	case ask["op"] == 6.0:
		d.mu.Unlock()
		l.send(`{"op":9,"d":false}`)
		<-l.gone
		return
	default:
		d.sessions++
		session, d.seq = fmt.Sprint("session-", d.sessions), 1
		l.send(`{"op":0,"t":"READY","s":1,"d":{"session_id":%q,"resume_gateway_url":%q}}`, session, s.url)
		from = 1
	}
	d.mu.Unlock()
	s.stream(l, func(int) {
		d.mu.Lock()
		defer d.mu.Unlock()
		for d.seq++; from < d.seq; from++ {
			l.send(`{"op":0,"t":"MESSAGE_CREATE","s":%d,"d":{"content":"hi"}}`, from+1)
		}
	})
}

// Discord's sessions are resumed by the same node and by the next holder, without a missed event or a gap. An invalid
// session starts again, which is reported as a gap.
func TestDiscord(t *testing.T) {
	d := &discord{}
	s := startService(t, acceptAll, func(s *service, l *serviceConn) { d.talk(s, l) })
	w := startCluster(t, "websocket/discord.json", "wss://gateway.discord.gg", s.url, `"1/5s"`, `"10/s"`, `"initial": "5s"`, `"initial": "100ms"`)
	if ask := receive(t, s.received, "nothing asked"); ask["op"] != 2.0 {
		t.Errorf("asked for %v", ask)
	}
	last := 0.0
	// follow checks that no event is missing until the given nodes have received 20 new ones. It returns the last one's
	// node. A drained node's events may still be queued.
	follow := func(nodes ...string) (node string) {
		t.Helper()
		count := 0
		_, node = w.awaitEvent(fmt.Sprint("20th event of the nodes ", nodes), func(event map[string]any) bool {
			data, _ := event["data"].(map[string]any)
			seq, _ := data["seq"].(float64)
			if isGap(event) || seq > last+1 {
				t.Fatalf("after event %v came %v", last, event)
			}
			if seq > last && slices.Contains(nodes, fmt.Sprint(event["drmnode"])) {
				count++
			}
			last = max(last, seq) // a repeated event is identical
			return count == 20
		})
		return node
	}
	holder := follow("a", "b")
	s.cuts <- 4000
	if ask := receive(t, s.received, "nothing asked"); ask["op"] != 6.0 {
		t.Errorf("after a cut asked for %v", ask)
	}
	follow(holder)
	for len(s.ends) > 0 {
		<-s.ends
	}
	w.drainNode(holder)
	if code := receive(t, s.ends, "still open"); code != 4000 {
		t.Errorf("moved with close code %d, which ends the session", code)
	}
	if ask := receive(t, s.received, "nothing asked"); ask["op"] != 6.0 {
		t.Errorf("after a move asked for %v", ask)
	}
	follow(otherNode(holder))
	d.mu.Lock()
	d.sessions++ // the server has forgotten the session
	d.mu.Unlock()
	s.cuts <- 4000
	w.awaitEvent("gap", isGap)
	w.awaitEvent("new session", func(e map[string]any) bool { return strings.Contains(fmt.Sprint(e["data"]), "READY") })
	s.requireNoOverlap()
}

// Slack issues a URL for each connection, requires an acknowledgement for each envelope, and warns before it
// disconnects.
func TestSlack(t *testing.T) {
	var tickets, acked atomic.Int32
	s := startService(t, func(r *http.Request) int {
		if r.URL.Query().Get("ticket") != fmt.Sprint(tickets.Load()) {
			return http.StatusForbidden // each is for one connection
		}
		return 0
	}, func(s *service, l *serviceConn) {
		l.send(`{"type":"hello","num_connections":1}`)
		tick := time.NewTicker(10 * time.Millisecond) // the real service also sends messages periodically
		defer tick.Stop()
		for n := 0; ; n++ {
			id := fmt.Sprintf("%d-%d", tickets.Load(), n)
			l.send(`{"envelope_id":%q,"type":"events_api","payload":{"event":{"text":"hi"}}}`, id)
			m := l.nextMessage()
			if m == nil {
				return
			}
			if m["envelope_id"] != id || len(m) != 1 {
				t.Errorf("%s was acknowledged by %v", id, m)
			}
			acked.Add(1)
			if n == 5 && tickets.Load() == 1 {
				l.send(`{"type":"disconnect","reason":"warning"}`)
			}
			<-tick.C
		}
	})
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("Authorization") != "Bearer "+secret {
			_, _ = io.WriteString(w, `{"ok":false,"error":"invalid_auth"}`)
			return
		}
		fmt.Fprintf(w, `{"ok":true,"url":"%s/link/?ticket=%d"}`, s.url, tickets.Add(1))
	}))
	t.Cleanup(api.Close)
	port := func(url string) string { return url[strings.LastIndex(url, ":")+1:] }
	w := startCluster(t, "websocket/slack.json", "https://slack.com", api.URL,
		`"handshake"`, fmt.Sprintf(`"network": {"allow_http": true, "ports": [%s, %s]}, "handshake"`, port(api.URL), port(s.url)))
	event, holder := w.nextEvent()
	if event["id"] != "1-0" || fmt.Sprint(event["data"]) != "map[event:map[text:hi]]" {
		t.Errorf("received %v", event)
	}
	// The sink may have an envelope before the service has its acknowledgement, but the next one comes only then.
	w.awaitEvent("second event on another connection", func(e map[string]any) bool { return e["id"] == "2-1" })
	w.drainNode(holder)
	w.awaitEvent("second event on the other node", func(e map[string]any) bool { return e["drmnode"] == otherNode(holder) && e["id"] == "3-1" })
	if acked.Load() < 6+1+1 {
		t.Errorf("%d envelopes were acknowledged", acked.Load())
	}
	s.requireNoOverlap()
}

// Home Assistant requires authentication before it sends events. The ids of a connection's commands must increase.
func TestHomeAssistant(t *testing.T) {
	s := startService(t, acceptAll, func(s *service, l *serviceConn) {
		l.send(`{"type":"auth_required","ha_version":"2026.11"}`)
		if m := l.nextMessage(); m["type"] != "auth" || m["access_token"] != secret {
			l.send(`{"type":"auth_invalid","message":"Invalid access token"}`)
			return
		}
		l.send(`{"type":"auth_ok"}`)
		last := 0.0
		for range 2 {
			m := l.nextMessage()
			id, _ := m["id"].(float64)
			if id <= last {
				t.Errorf("after the id %v came %v; want a higher id", last, m)
			}
			last = id
			s.received <- m
			l.send(`{"id":%.0f,"type":"result","success":true}`, id)
		}
		s.stream(l, func(n int) { l.send(`{"id":1,"type":"event","event":{"data":{"entity_id":"light.%d"}}}`, n) })
	})
	w := startCluster(t, "websocket/homeassistant.json", "ws://homeassistant:8123", s.url)
	event, holder := w.nextEvent()
	if fmt.Sprint(event["data"]) != "map[data:map[entity_id:light.0]]" {
		t.Errorf("received %v", event)
	}
	if m := receive(t, s.received, "no subscription"); m["type"] != "subscribe_events" {
		t.Errorf("subscribed with %v", m)
	}
	w.drainNode(holder)
	gap, _ := w.awaitEvent("gap", isGap)
	if reported, _ := gap["data"].(map[string]any); reported["from"] == nil || !strings.Contains(fmt.Sprint(reported["reason"]), "moved here") {
		t.Errorf("told %v", gap)
	}
	if event, node := w.nextEvent(); node != otherNode(holder) || fmt.Sprint(event["data"]) != "map[data:map[entity_id:light.0]]" {
		t.Errorf("then %s received %v", node, event)
	}
	s.requireNoOverlap()
}
