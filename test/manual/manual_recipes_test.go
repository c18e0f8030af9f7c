//go:build e2e

package manual

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/gorilla/websocket"
)

// Each fragment of a spec that the manual recommends outside its json blocks works, and is still on some page.
func TestManualRecipes(t *testing.T) {
	t.Parallel()
	manual := readPage(t, "../README.md")
	if err := fs.WalkDir(os.DirFS("../../docs"), ".", func(page string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(page, ".md") {
			manual += readPage(t, page)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	unwrap := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	manual = unwrap(manual)
	for _, r := range recipes {
		fragments := regexp.MustCompile(`«([^»]*)»`).FindAllStringSubmatch(r.spec, -1)
		t.Run(fmt.Sprintf("%.40s", fragments[0][1]), func(t *testing.T) {
			for _, fragment := range fragments {
				if !strings.Contains(manual, unwrap(fragment[1])) {
					t.Errorf("the manual no longer has %s; update or remove its row", fragment[0])
				}
			}
			s := newStage(t, "")
			spec, invalid := readSpec(r.kind, []byte(strings.NewReplacer("«", "", "»", "", "//example.", "//www.example.").Replace(r.spec)))
			s.must(invalid)
			spec, err := json.MarshalIndent(json.RawMessage(spec), "", " ") // put looks for a space after each colon
			s.must(err)
			s.spec = string(spec)
			if !strings.Contains(s.spec, redisHost) { // otherwise play starts the server first
				s.put(r.kind)
			}
			r.play(s)
		})
	}
}

// yields returns a scenario that answers a poll with body, and expects the sink to get data.
func yields(body string, data ...string) func(*stage) {
	return func(s *stage) { s.expectRequest("GET /…").respond(body); s.expectData(data...) }
}

// exchanges returns a scenario that expects requests and answers them. steps alternate between a request, with its
// body after a space, and the body of its response.
func exchanges(steps ...string) func(*stage) {
	return func(s *stage) {
		for i := 0; i < len(steps); i += 2 {
			parts := strings.SplitN(steps[i], " ", 3)
			r := s.expectRequest(parts[0] + " " + parts[1]).expectBody(strings.Join(parts[2:], ""))
			if i+1 < len(steps) {
				r.respond(steps[i+1])
			}
		}
	}
}

// The beginnings of the specs in recipes.
const (
	pollSpec    = `{url: https://api.example.com/, `
	itemsSpec   = pollSpec + `emit: items, `
	listSpec    = itemsSpec + `items: data.list, `
	postSpec    = pollSpec + `method: POST, cursor: {initial: "1+2", extract: data.at}, `
	formSpec    = postSpec + `headers: {Content-Type: application/x-www-form-urlencoded}, `
	loginSpec   = `auth: {type: login, url: https://id.example.com/token, `
	sourceSpec  = pollSpec + `kind: websocket, `
	socketSpec  = `{url: wss://api.example.com/, `
	webhookSpec = `{topics: [orders], `
)

// recipes has specs in YAML, in which the manual's text stands between « and ». play acts as the spec's servers.
var recipes = []struct {
	kind, spec string
	play       func(*stage)
}{
	// Logins
	{
		"http_poll", pollSpec + `query: {u: "«${fromJSON(token).user}»"}, ` + loginSpec + `«"token": "toJSON(data)"», «"header": ""»}}`,
		exchanges("POST /token", `{"user":"ann","key":"k"}`, "GET /?u=ann"),
	},
	{
		"http_poll", pollSpec + loginSpec + `token: data.t, secrets: {refresh: r1, client: c&1},
		body: "refresh_token=${secret:refresh}«&client_secret=${secret:client}»"}}`,
		exchanges("POST /token refresh_token=r1&client_secret=c%261", `{"t":"a"}`, "GET /"),
	},
	{
		"http_poll", pollSpec + loginSpec + `token: data.t, «"headers": {"Authorization": {"from_env": "CLIENT_BASIC"}}»}}`,
		func(s *stage) { s.expectRequest("POST /token").expectHeader("Authorization", secret) },
	},

	// Formats
	{
		"http_poll", itemsSpec + `format: xml, items: «data.feed.entry», id: «data.id», transform: "«data.content['#text']»"}`,
		yields(`<feed xmlns="http://www.w3.org/2005/Atom">
			<entry><id>a</id><content type="xhtml"><div xmlns="http://www.w3.org/1999/xhtml">Do <em>not</em> go</div></content></entry>
			<entry><id>b</id><content type="xhtml">
				<div xmlns="http://www.w3.org/1999/xhtml"><p>Go</p></div>
			</content></entry></feed>`, "Do not go", "Go"),
	},
	{
		"http_poll", itemsSpec + `format: xml, items: data.rss.item, transform: "{t: «data['itunes:title']», published: «data.pubDate»}"}`,
		yields(`<rss xmlns:itunes="urn:i"><item><title>A</title><itunes:title>B</itunes:title><pubDate>today</pubDate></item></rss>`,
			`{"t":"B","published":"today"}`),
	},
	{
		"http_poll", itemsSpec + `format: csv, csv: {delimiter: «", "»}, transform: "[«data.n == '' ? nil : float(data.n)»]"}`,
		yields("sku, n\na, 1.5\nb, \n", "[1.5]", "[null]"),
	},
	{
		"http_poll", itemsSpec + `format: csv, «charset: windows-1250», «csv: {delimiter: ";", skip_rows: 3, columns: [date, amount, payee]}»}`,
		yields("Statement\n\nDatum;Suma;Komu\n1.2.;1,5;\xc8ech\n", `{"date":"1.2.","amount":"1,5","payee":"Čech"}`),
	},
	{"http_poll", itemsSpec + `format: csv, charset: «shift_jis»}`, yields("a,b\n1,\x93\xfa\n", `{"a":"1","b":"日"}`)},

	// Expressions
	{"http_poll", itemsSpec + `filter: "«(data.total ?? 0) > 10»"}`, yields(`[{"id":9},{"total":25}]`, `{"total":25}`)},
	{
		"http_poll", pollSpec + `transform: "let text = data.at; let layout = '2.1.2006 15:04'; [«date(text, layout, 'Europe/Berlin')».UTC(), «float(string(data.n))» / 1e19]"}`,
		yields(`{"at":"1.7.2026 12:00","n":20000000000000000000}`, `["2026-07-01T10:00:00Z",2]`),
	},
	{"http_poll", itemsSpec + `«transform: "data.ok ? data.result : data.error"»}`, yields(`[{"ok":true,"result":"a"},{"ok":false,"error":"b"}]`, "a", "b")},
	{
		"http_poll", itemsSpec + `«filter: "any(data.sizes, # > 1)"», «transform: "{price: data.p}"»}`,
		yields(`[{"sizes":[1],"p":1},{"sizes":[1,2],"p":2}]`, `{"price":2}`),
	},
	{"http_poll", `«{url: "https://api.example.com/items?fields=id,name"}»`, exchanges("GET /items?fields=id,name")},

	// Pages and cursors
	{
		"http_poll", `{url: "https://api.example.com/?after=«${next ?? ''}»", emit: items, items: data.list,
		pagination: {type: cursor, next: "«data.has_more ? last(items).id : nil»"}}`,
		exchanges("GET /?after=", `{"list":[{"id":1},{"id":2}],"has_more":true}`, "GET /?after=2", `{"list":[{"id":3}],"has_more":false}`, "GET /?after="),
	},
	{
		"http_poll", listSpec + `pagination: {type: page, param: p, «"next": "page < data.total_pages"»}}`,
		exchanges("GET /", `{"list":[1],"total_pages":2}`, "GET /?p=2", `{"list":[2],"total_pages":2}`, "GET /"),
	},
	{
		"http_poll", listSpec + `pagination: {type: link, next: data.next}, cursor: {param: c, extract: "«page == 1 ? first(data.list)?.id : cursor»"}}`,
		exchanges("GET /", `{"list":[{"id":3},{"id":2}],"next":"/2"}`, "GET /2", `{"list":[{"id":1}]}`, "GET /?c=3", `{"list":[]}`, "GET /?c=3"),
	},
	{
		"http_poll", pollSpec + `method: POST, body: {after: "«${int(cursor)}»"}, cursor: {initial: "0", extract: data.at}}`,
		exchanges(`POST / {"after":0}`, `{"at":7}`, `POST / {"after":7}`),
	},
	{
		"http_poll", pollSpec + `query: {from: "«${cursor == '' ? time.Unix() - 3600 : cursor}»", to: "${«time.Unix() - 60»}"}, cursor: {extract: "time.Unix() - 60"}}`,
		func(s *stage) {
			var from, to int
			r := s.expectRequest("GET /?from=…")
			_, err := fmt.Sscanf(r.URL.RawQuery, "from=%d&to=%d", &from, &to)
			s.must(err)
			s.expectText("the window", fmt.Sprint(to-from), "3540")
			r.respond("{}")
			s.expectRequest(fmt.Sprintf("GET /?from=%d&to=…", to))
		},
	},
	{"http_poll", pollSpec + `cursor: {param: index, extract: "«headers['x-consul-index']»"}}`, func(s *stage) {
		s.expectRequest("GET /").respond("a", "X-Consul-Index", "7")
		s.expectRequest("GET /?index=7").respondStatus(http.StatusNoContent)
		s.expectRequest("GET /?index=7").respond("b", "X-Consul-Index", "8")
		s.expectData("a", "b")
	}},
	{"http_poll", pollSpec + `«"emit": "always"»}`, func(s *stage) { // without a cursor, a 204 is a body
		s.expectRequest("GET /").respondStatus(http.StatusNoContent)
		s.expectRequest("GET /").respond("a")
		s.expectData("", "a")
	}},
	{"http_poll", listSpec + `error: "«data.code != 0»"}`, func(s *stage) {
		s.expectRequest("GET /").respond(`{"code":429,"list":[1]}`)
		yields(`{"code":0,"list":[2]}`, "2")(s)
	}},
	{
		"http_poll", itemsSpec + `items: "«data.code == 1002 ? [] : data.list»", pagination: {type: link, next: data.next}, cursor: {param: c, extract: last(items)}}`,
		exchanges("GET /", `{"code":0,"list":[1],"next":"/2"}`, "GET /2", `{"code":1002,"list":null}`, "GET /?c=1"),
	},
	{
		"http_poll", itemsSpec + `items: "«data.list ?? []»", pagination: {type: page, param: p}, cursor: {param: c, extract: last(items)}}`,
		exchanges("GET /…", `{"list":[1],"has_more":true}`, "GET /?p=2", `{"list":null}`, "GET /?c=1…"),
	},

	// Placeholders
	{
		"http_poll", `{url: "https://api.example.com/«?ts=${time.Unix()}&sign=${hmac_sha256(secret.signing, 'ts=' + string(time.Unix()), 'hex')}»", secrets: {signing: key}}`,
		func(s *stage) {
			r, mac := s.expectRequest("GET /?ts=…"), hmac.New(sha256.New, []byte("key"))
			mac.Write([]byte("ts=" + r.FormValue("ts")))
			s.expectText("the signature", r.FormValue("sign"), fmt.Sprintf("%x", mac.Sum(nil)))
		},
	},
	{
		"http_poll", pollSpec + `secrets: {signing: /wAB}, query: {s: "${hmac_sha256(«fromBase64(secret.signing)», '', 'hex')}"}}`,
		exchanges(fmt.Sprintf("GET /?s=%x", hmac.New(sha256.New, []byte{255, 0, 1}).Sum(nil))),
	},
	{
		"http_poll", pollSpec + `secrets: {key: hush}, «"headers": {"Authorization": "Bearer ${jwt(secret.key, {»sub: 'a'}, «{kid: '1'}»)}"}}`,
		func(s *stage) {
			text := strings.TrimPrefix(s.expectRequest("GET /").Header.Get("Authorization"), "Bearer ")
			token, err := jwt.Parse(text, func(*jwt.Token) (any, error) { return []byte(secret), nil }, jwt.WithSubject("a"))
			s.must(err)
			s.expectText("the key's id", fmt.Sprint(token.Header["kid"]), "1")
		},
	},
	{
		"http_poll", pollSpec + `query: {a: "«${time.UTC()}»", b: "«${time.UnixMilli()}»", c: "«${time.UTC().Format('2006-01-02')}»",
		d: "«${(time - duration('24h')).UTC().Format('2006-01-02')}»"}}`,
		func(s *stage) {
			r := s.expectRequest("GET /?a=…")
			at, err := time.Parse(time.RFC3339, r.FormValue("a"))
			s.must(err)
			s.expectText("the query", r.URL.RawQuery, fmt.Sprintf("a=…Z&b=%d&c=%.10s&d=%.10s", at.UnixMilli(), at, at.AddDate(0, 0, -1)))
		},
	},
	{"http_poll", formSpec + `body: "${'after=' + cursor}&«${'after=' + escapeURL(cursor)}»"}`, exchanges("POST / after=1+2&after=1%2B2")},
	{
		"http_poll", formSpec + `secrets: {p: «p%2540ss»}, body: "a=«${replace(cursor, '+', '%2B')}»&p=${secret:p}"}`,
		exchanges("POST / a=1%2B2&p=p%2540ss"),
	},
	{
		"http_poll", postSpec + `secrets: {p: "«&amp;amp;»"}, body: "<q>«${cursor == '' ? '' : '<after>'}${cursor}${cursor == '' ? '' : '</after>'}»${secret:p}</q>"}`,
		exchanges("POST / <q><after>1+2</after>&amp;amp;</q>"),
	},

	// Sources
	{
		"source", sourceSpec + `spec: "{url: data.at, secrets: {key: «{from_env: 'KEY_' + id}»}, headers: {Authorization: «'Bearer ${secret:key}'»}, «filter: 'data.s == ' + toJSON(data.symbol)»}"}`,
		func(s *stage) {
			s.expectRequest("GET /").respond(`{"data":[{"id":"a","at":"ws://` + s.host + `/a","symbol":"<'\">"}]}`)
			c := s.expectSocket("/a")
			s.expectText("the authorization", c.opening.Header.Get("Authorization"), "Bearer "+secret)
			c.send(`{"s":"other"}`)
			c.send(`{"s":"<'\">"}`)
			s.expectData(`{"s":"<'\">"}`)
		},
	},
	{
		"source", sourceSpec + `spec: «data.spec», items: "«data.code == 0 ? data.list : false»", pagination: {type: page, param: p}}`,
		func(s *stage) {
			list := `{"code":0,"list":[{"id":"a","spec":{"url":"ws://` + s.host + `/${secret:p}","secrets":{"p":"a"}}}]}`
			exchanges("GET /…", list, "GET /?p=2", `{"code":7,"list":null}`, "GET /?p=2", `{"code":0,"list":[]}`)(s)
			s.expectSocket("/a")
		},
	},

	// Websockets, Redis and webhooks
	{"websocket", socketSpec + `reply: [{when: "«data.d?.seq» == nil", send: none, after: read}]}`, func(s *stage) {
		c := s.expectSocket("/")
		c.send(`{"op":1}`)
		c.expectMessage("none")
	}},
	{
		"websocket", socketSpec + `reply: [{when: "true", send: '«42["ack",{"text":"${data.b}"}]» «42["ack",${toJSON(data.b)}]» «${int(data.n)}» «"${toJSON({text: data.b})}"»'}]}`,
		func(s *stage) {
			c := s.expectSocket("/")
			c.send(`{"b":"a\"","n":"7"}`)
			c.expectMessage(`42["ack",{"text":"a\""}] 42["ack","a\""] 7 "{…\"a\\\"\"…}"`)
		},
	},
	{"websocket", socketSpec + `«"transform": "data"»}`, func(s *stage) {
		s.must(s.expectSocket("/").conn.WriteMessage(websocket.BinaryMessage, []byte(`{"n":1}`)))
		event, _ := s.nextEvent()
		s.expectText("the data", fmt.Sprint(event["data"]), "map[n:1]") // expectData would accept text too
	}},
	{"redis", `{url: redis://redis.example.com, mode: stream, stream: {key: k, start: "0"}, transform: «fromJSON(data.payload)»}`, func(s *stage) {
		server := s.startRedis()
		server.Do("XADD", "k", "*", "payload", `{"n":1}`)
		s.put("redis", redisHost, server.Addr)
		s.expectData(`{"n":1}`)
	}},
	{"webhook", webhookSpec + `url: "https://api.example.com/«${data.region ?? 'eu'}»", payload: raw}`, func(s *stage) {
		s.publish("orders", "o-1", "paid", `{"n":1}`)
		exchanges(`POST /eu {"n":1}`)(s)
	}},
	{
		"webhook", webhookSpec + `url: https://api.example.com/in, success: "«status == 200 && data.ok == true»", ordering: strict, retry: {schedule: [10ms]}}`,
		func(s *stage) {
			s.publish("orders", "o-1", "paid", "{}")
			s.publish("orders", "o-2", "paid", "{}")
			s.expectDelivery("o-1").respond(`{"ok":false}`)
			s.expectDelivery("o-1").respond(`{"ok":true}`)
			s.expectDelivery("o-2")
		},
	},

	// Sinks
	{"http_poll", itemsSpec + `sink: {type: http, url: https://in.example.com/in, format: raw, «success: "status in [200, 409]"»}}`, func(s *stage) {
		s.expectRequest("GET /").respond("[1,2]")
		s.expectRequest("POST /in").expectBody("1").respondStatus(http.StatusConflict)
		s.expectRequest("POST /in").expectBody("2")
	}},
	{
		"websocket", socketSpec + `sink: {type: redis, url: redis://redis.example.com, stream: "«{trades}.{data.s}».«{data.order.tags[0]}».${data.s}.«{lower(data.s ?? 'other')}»"}}`,
		func(s *stage) {
			server := s.startRedis()
			s.put("websocket", redisHost, server.Addr)
			s.expectSocket("/").send(`{"s":"BTC","order":{"tags":["x"]}}`)
			server.WaitFor("the stream", func() bool { return server.Do("EXISTS", "{trades}.BTC.x.BTC.btc") == int64(1) })
		},
	},
	{"webhook", webhookSpec + `url: https://api.example.com/in, ordering: strict, «"event_types": ["drm.*.message"]»}`, func(s *stage) {
		s.publish("orders", "o-1", "drm.websocket.gap", "{}")
		s.publish("orders", "o-2", "drm.websocket.message", "{}")
		s.expectDelivery("o-2")
	}},
}
