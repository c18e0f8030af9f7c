package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/base/build"
	"github.com/drm-cluster/drm/internal/testing/manual"
)

// sampleCase is a call of drm validate --sample. In its spec, HOST is a loopback address, which the egress guard of a
// real connection would refuse.
type sampleCase struct {
	name, kind, spec string
	samples          []string // the first is standard input
	code             int
	want             []string // in this order, with single spaces
	not              string
}

// call returns the exit code and the output.
func (c sampleCase) call(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	dir := t.TempDir()
	write := func(name, content string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	args = append(args, "--kind", c.kind, write("orders.yaml", strings.ReplaceAll(c.spec, "HOST", "localhost")), "--sample", "-")
	for i, content := range c.samples[1:] {
		args = append(args, "--sample", write(fmt.Sprint(i), content))
	}
	var out, errs bytes.Buffer
	code = run(process{stdin: strings.NewReader(c.samples[0]), stdout: &out, stderr: &errs}, append([]string{"validate"}, args...))
	return code, out.String(), errs.String()
}

func (c sampleCase) check(t *testing.T) {
	code, stdout, stderr := c.call(t)
	rest := strings.ReplaceAll(strings.Join(strings.Fields(stdout+stderr), " "), "localhost", "HOST")
	if code != c.code || c.not != "" && strings.Contains(rest, c.not) {
		t.Fatalf("want exit code %d and no %q, got %d:\n%s%s", c.code, c.not, code, stdout, stderr)
	}
	for _, want := range c.want {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("want %q at its place in:\n%s%s", want, stdout, stderr)
		}
	}
}

const (
	pollSpec   = "url: https://HOST/a\n"
	socketSpec = "url: wss://HOST/a\n"
)

var sampleCases = []sampleCase{
	{
		name: "csv", kind: "http_poll", spec: pollSpec + "format: csv\nemit: items\nid: data.sku",
		samples: []string{"Our price list\r\nsku;name;note\r\n007;Café\r\n\r\nNo warranty"},
		want: []string{
			`guess csv.delimiter: ";"`, "guess csv.skip_rows: 1",
			"csv.columns: sku, name, note", "line 3 lack", "from line 5 on", `item id 007: {"sku":"007","name":"Café","note":""}`, "1 item",
		},
	},
	{
		name: "csv in an unknown charset", kind: "http_poll", spec: pollSpec + "format: csv\nemit: items", samples: []string{"a;b\n7;\xf8\n"},
		code: exitError, want: []string{`line 2 of the body is not valid in "utf-8"; set charset`},
	},
	{
		name: "csv without guesses", kind: "http_poll", not: "guess", samples: []string{"7;\xf8\n"}, want: []string{`{"a":"7","b":"ř"}`},
		spec: pollSpec + "format: csv\nemit: items\ncharset: cp1250\ncsv: {delimiter: ;, columns: [a, b]}",
	},
	{
		name: "first page of a source", kind: "source", spec: pollSpec + "kind: websocket\npagination: {type: link, next: data.next}",
		samples: []string{`{"data": [{"id": "x", "url": "wss://localhost/x"}], "next": "/b"}`}, want: []string{"next page GET https://HOST/b", "resource websocket/x"},
	},
	{
		name: "pages", kind: "http_poll", not: "warning",
		spec: pollSpec + "emit: items\nid: data.n\npagination: {type: link}\ncursor: {param: c, extract: last(items).n}\nhost_limit: {rate: 1/h}",
		samples: []string{
			"HTTP/1.1 200 Connection established\r\n\r\nHTTP/2 301 \r\nlocation: /b\r\ncontent-length: 9\r\n\r\n" +
				"HTTP/2 200 \r\ncontent-encoding: gzip\r\nlink: <?p=2>; rel=next\r\n\r\n" + `[{"n":1}]`,
			`[{"n":1},{"n":2}]`,
		},
		want: []string{"request GET https://HOST/a", "item id 1", "next page GET https://HOST/b?p=2", "duplicate id 1", "item id 2", "next poll GET https://HOST/a?c=2"},
	},
	{
		name: "events", kind: "http_poll", spec: pollSpec + "filter: event == 'a'", samples: []string{"data: 1\n\nid: 5\nevent: a\ndata: 2"},
		want: []string{"event 1 filtered 1 event id 5: 2 item id 5: 2", "Last-Event-Id: 5"},
	},
	{
		name: "lines", kind: "http_poll", spec: pollSpec + "stream: lines\nformat: jsonl\ncursor: {param: c, extract: data.n}",
		samples: []string{"{\"n\":1}\n{\"n\":2}"}, want: []string{"?c=2", "2 events, 2 items"}, not: "warning",
	},
	{
		name: "traps", kind: "http_poll", samples: []string{`[{"n":1},{}]`},
		spec: pollSpec + "emit: items\nskip_existing: true\nid: data.n\nerror: data[0].e.text\ncursor: {param: c, extract: 'data[0].m'}",
		want: []string{"warning error:", "a node ignores", "warning id: the result is nil", "data = {}", "warning cursor.extract: the result is nil", "2 items"},
	},
	{
		name: "unusable result", kind: "http_poll", spec: pollSpec + "emit: items\nitems: data.itmes", code: exitError,
		samples: []string{`{"a":null,"b":"` + strings.Repeat("y", 2000) + `end"}`},
		want:    []string{"error items:", `expression: data.itmes data = {"a":null,`, "y…"}, not: "yend",
	},
	{name: "status", kind: "http_poll", spec: pollSpec, samples: []string{"HTTP/1.1 404 Not Found\n"}, code: exitError, want: []string{"error", "404"}},
	{
		name: "secrets", kind: "http_poll", not: "hunter", samples: []string{`"hunter2-set hunter3-written"`},
		spec: pollSpec + "query: {a: '${secret:a}', b: '${secret:b}'}\nsecrets: {a: {from_env: SAMPLE_KEY}, b: {from_env: SAMPLE_UNSET}}\n" +
			"auth: {type: oauth2_client_credentials, token_url: 'https://HOST/t', client_id: c, client_secret: hunter3-written}",
		want: []string{"login POST https://HOST/t", "?a=xxxxxxxx&b=xxxxxxxx", "Bearer xxxxxxxx", `"xxxxx xxxxx"`},
	},
	{
		name: "subprotocols", kind: "websocket", samples: []string{`{"n":1}`}, not: "opensesame",
		spec: socketSpec + "secrets: {key: opensesame}\nsubprotocols: [bearer, 'key.${secret:key}', {from_env: NOT_SET}]",
		want: []string{"Sec-Websocket-Protocol: bearer, key.xxxxx", `item {"n":1}`},
	},
	{
		name: "session", kind: "websocket", not: "warning",
		spec: socketSpec + "subprotocols: [a, b]\nsend_rate: 1/h\nhandshake: [{expect: data.hi == 1}]\nsubscribe: [a, b]\nfilter: data.n != nil\n" +
			"resume: {capture: {n: data.n}, send: 'from ${resume.n}'}\nreply: {when: data.n != nil, send: 'ack ${data.n}'}\n" +
			"control: [{when: data.bye == 1, do: reconnect}]",
		samples: []string{"{\"hi\":1}\n{\n  \"n\": 4\n}\n{\"bye\":1}\n{\"hi\":1}"},
		want: []string{
			"connect wss://HOST/a", "send a send b", `resume.capture.n: 4 item {"n":4} output stdout`, "matched reply.when", "send ack 4",
			"filtered", "control[0].when: reconnect connect", "send from 4",
		},
	},
	{
		name: "failures", kind: "websocket", spec: socketSpec + "filter: data.a.b\ncontrol: [{when: data.a.b, do: fatal}]", samples: []string{`{"z":1}`},
		code: exitError, want: []string{"error filter:", `expression: data.a.b data = {"z":1}`, "drm.websocket.gap", "warning control[0].when:"},
	},
	{
		name: "url_from", kind: "websocket", spec: "url_from: {url: 'https://HOST/a', extract: data.u}\nid: data",
		samples: []string{"1\n1", "HTTP/2 200\n\n" + `{"u":"wss://localhost/b"}`}, want: []string{"connect wss://HOST/b", "has the same id"},
	},
	{
		name: "made-up url_from", kind: "websocket", spec: "url_from: {url: 'https://HOST/a', extract: data.u}\nsubscribe: ['${url_from.a.b}']",
		samples: []string{"1"}, want: []string{"subscribe[0]: not checked", "1 item"},
	},
	{
		name: "pattern", kind: "redis", spec: "url: rediss://HOST\nmode: pattern\npatterns: [a.*]\ntransform: '[channel, data]'",
		samples: []string{`["pmessage","a.*","a.b","1"]`}, want: []string{`item ["a.b",1]`},
	},
	{
		name: "stream", kind: "redis", spec: "url: rediss://HOST\nmode: stream\nstream: {key: s}",
		samples: []string{`{"n":1,"s":"a"}`}, want: []string{`item id 1-0: {"n":"1","s":"a"}`},
	},
	{
		name: "webhook", kind: "webhook", code: exitError,
		spec:    "url: https://HOST/${data.n}\ntopics: [t]\nevent_types: [t]\npayload: raw\ntransform: '[data.n]'\nsigning: {keys: [{secret: {from_env: SAMPLE_UNSET}}]}",
		samples: []string{"{\"n\":1}\n{\"type\":\"u\",\"data\":2}\n{\"m\":3}"},
		want:    []string{"output POST https://HOST/1", "Webhook-Signature: v1,", "[1]", "filtered event_types", "error url:", `data = {"m":3}`},
	},
	{
		name: "source", kind: "source", spec: pollSpec + "kind: websocket\nprefix: p-", code: exitError, not: "hunter",
		samples: []string{`{"data":[{"id":1,"url":"wss://localhost/?password=hunter4"},{"id":2}]}`},
		want:    []string{`resource websocket/p-1 {"url":"wss://HOST/`, "error p-2:", "url"},
	},
	{
		name: "name from the message", kind: "websocket", spec: socketSpec + "sink: {type: event, topic: 't.{data.s}'}", code: exitError,
		samples: []string{"{\"s\":\"a\"}\n{\"z\":1}"}, want: []string{"output topic t.a", "error sink.topic:", `data = {"z":1}`, "output topic t._gap"},
	},
	{
		name: "type from the message", kind: "websocket", spec: socketSpec + "sink: {type: event, topic: t, event_type: '{data.s}'}", code: exitError,
		samples: []string{"{\"s\":\"a.b\"}\n{\"z\":1}"}, want: []string{"of type a.b", "error sink.event_type:", `data = {"z":1}`, "of type drm.websocket.gap"},
	},
	{
		name: "batch", kind: "http_poll", spec: pollSpec + "emit: items\nsink: {type: http, url: 'https://HOST/in', format: json_array}",
		samples: []string{"[1, 2]"}, want: []string{"output POST https://HOST/in", "[1,2]"},
	},
	{
		name: "signed", kind: "http_poll", samples: []string{"1"}, want: []string{"GET https://HOST/1?s=", "Sign: /1"}, not: "warning",
		spec: "url: https://HOST/${page}\nsecrets: {k: {from_env: SAMPLE_UNSET}}\nheaders: {Sign: '${request.path}'}\n" +
			"query: {s: '${hmac_sha256(fromBase64(secret.k), string(time))}'}",
	},
	{name: "other kind", kind: "trim", spec: "{}", samples: []string{"1"}, code: exitUsage, want: []string{"the kind trim can't be tried"}},
	{name: "invalid spec", kind: "websocket", spec: socketSpec + "pings: 1", samples: []string{"1"}, code: exitError, want: []string{"pings is not"}},
	{name: "no messages", kind: "websocket", spec: socketSpec, samples: []string{"\n"}, code: exitError, want: []string{"no messages"}},
}

func TestSampleKinds(t *testing.T) {
	t.Setenv("SAMPLE_KEY", "hunter2-set")
	for _, c := range sampleCases {
		t.Run(c.name, c.check)
	}
}

func TestSampleSinks(t *testing.T) {
	for sink, want := range map[string]string{
		"receive":                "receive 5",
		"event, topic: 't.{id}'": "topic t.orders",
		"nats, url: 'tls://HOST', subject: 's.{id}'":                            "nats subject s.orders",
		"redis, url: 'rediss://HOST', channel: 'c.{id}', format: raw":           "redis PUBLISH c.orders … 5",
		"http, url: 'https://HOST/in', success: data.ok, batch: {linger: '1m'}": "POST https://HOST/in",
	} {
		c := sampleCase{kind: "websocket", spec: socketSpec + "sink: {type: " + sink + "}", samples: []string{"5"}, want: []string{"output " + want}}
		t.Run(want, c.check)
	}
}

func TestSampleInManual(t *testing.T) {
	blocks := manual.ReadBlocks(t, "samples.md", "Try a poll", 3)
	c := sampleCase{kind: "http_poll", spec: blocks[0], samples: blocks[1:2]}
	want := strings.ReplaceAll(blocks[2], "drm/0.8.0", "drm/"+build.Current().Version)
	if code, got, stderr := c.call(t); code != exitError || got != want {
		t.Errorf("want exit code 1 and the output in docs/samples.md, got %d:\n%s%s", code, got, stderr)
	}
	var results []sampleResult
	_, got, _ := c.call(t, "-o", "json")
	if err := json.Unmarshal([]byte(got), &results); err != nil || len(results) != 1 || results[0].Valid || !strings.Contains(got, `"id": "9"`) {
		t.Errorf("want an invalid result with item 7, got %s (%v)", got, err)
	}
}

// A refresh outlives its caller's context. If that made a sample send it, the user's refresh token would be spent.
func TestSampleSendsNoRefresh(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("got %s; want no request", r.URL) }))
	defer server.Close()
	endpoint := fmt.Sprintf("url: %s, auth: {type: login, url: %[1]s/token, body: refresh_token=abcdefgh, token: data.token}", server.URL)
	for kind, fields := range map[string]string{
		"source":    endpoint + ", kind: websocket",
		"webhook":   endpoint + ", topics: [t]",
		"http_poll": endpoint,
		"websocket": "url: ws://" + server.Listener.Addr().String() + ", sink: {type: http, " + endpoint + "}",
	} {
		c := sampleCase{kind: kind, spec: "{" + fields + "}", samples: []string{`{"data": []}`}, want: []string{"login POST", "Bearer xxxxxxxx"}}
		t.Run(kind, c.check)
	}
}
