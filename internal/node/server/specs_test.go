package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/certtest"
)

const putToken = "w-token-of-the-backend"

// newWriter returns a function that sends requests about resources of the kind job, and the node's log.
func newWriter(t *testing.T) (func(method, id, body string, header ...string) *httptest.ResponseRecorder, *syncBuffer) {
	t.Helper()
	g := startSecuredNode(t, "a", AccessOptions{RightsFile: replaceFile(t, filepath.Join(t.TempDir(), "access"), "backend read,put "+putToken)})
	handler := New(Options{Cluster: g.cluster(), Control: g.control(control.Config{}), Metrics: http.NotFoundHandler(), Access: g.access, Log: g.access.Log})
	return func(method, id, body string, header ...string) *httptest.ResponseRecorder {
		request, answer := httptest.NewRequest(method, "http://localhost/v1/resources/job/"+id, strings.NewReader(body)), httptest.NewRecorder()
		for _, line := range append(header, "Authorization: Bearer "+putToken) {
			name, value, _ := strings.Cut(line, ": ")
			request.Header.Add(name, value)
		}
		handler.ServeHTTP(answer, request)
		return answer
	}, g.log
}

func TestPutAndDelete(t *testing.T) {
	send, log := newWriter(t)
	tag := ""
	for _, c := range []struct {
		method, body, header string // TAG stands for the current ETag
		status               int
		want                 string
	}{
		{"PUT", `{}`, `If-Match: *`, 412, "doesn't exist"},
		{"PUT", `{}`, `If-Match: "0"`, 412, "doesn't exist"},
		{"DELETE", ``, `If-Match: *`, 404, "no resource job/a"},
		{"PUT", `{}`, `If-None-Match: *`, 201, `"added"`},
		{"PUT", `{}`, `If-None-Match: *`, 412, "exists"},
		{"PUT", `{}`, ``, 200, `"unchanged"`},
		{"PUT", "\ufeff{}", ``, 200, "not checked"},
		{"PUT", `{"n":1}`, `If-Match: TAG`, 200, `"changed"`},
		{"PUT", `{"n":2}`, `If-Match: "a,b", , TAG`, 200, `"changed"`},
		{"PUT", `{"n":3}`, "If-Match: \"0\"\nIf-Match: TAG", 200, `"changed"`},
		{"PUT", `{"n":4}`, `If-Match: *`, 200, `"changed"`},
		{"PUT", `{"n":5}`, `If-None-Match: "0"`, 200, `"changed"`},
		{"PUT", `{}`, `If-Match: W/TAG`, 412, "If-Match failed"},
		{"PUT", `{}`, `If-Match: `, 412, "If-Match failed"},
		{"PUT", `{}`, `If-None-Match: 7`, 412, "double quotes"},
		{"PUT", `{}`, "If-Match: TAG\nIf-None-Match: W/TAG", 412, "If-None-Match failed"},
		{"PUT", `[]`, `If-Match: "0"`, 412, "If-Match failed"},
		{"PUT", `null`, ``, 422, "JSON object"},
		{"PUT", `{}{}`, ``, 422, "invalid spec"},
		{"PUT", `{"weight":0}`, ``, 422, `"field": "weight"`},
		{"PUT", `{"paused":"yes"}`, ``, 422, `"field": "paused"`},
		{"PUT", `{"url":"wss://example.com/?key=xxxxx"}`, ``, 422, `"field": "url"`},
		{"PUT", `{}` + strings.Repeat(" ", control.MaxSpec), ``, 413, "larger"},
		{"PUT", `{}`, `Content-Encoding: gzip`, 415, "gzip"},
		{"PUT", `{}`, `Sec-Fetch-Site: cross-site`, 403, "another origin"},
		{"DELETE", ``, `If-Match: "0"`, 412, "If-Match failed"},
		{"GET", ``, ``, 200, `"n": 5`},
		{"GET", ``, `If-None-Match: W/TAG`, 304, ""},
		{"GET", ``, `If-Match: "0"`, 412, ""},
		{"DELETE", ``, `If-Match: TAG`, 204, ""},
		{"GET", ``, ``, 404, ""},
		{"PUT", `{}`, `If-Match: TAG`, 412, "doesn't exist"},
	} {
		answer := send(c.method, "a", c.body, strings.Split(strings.ReplaceAll(c.header, "TAG", tag), "\n")...)
		if answer.Code != c.status || !strings.Contains(answer.Body.String(), c.want) {
			t.Fatalf("%s %.40s with %q: %d %s, want %d %s", c.method, c.body, c.header, answer.Code, answer.Body, c.status, c.want)
		}
		if c.status < 400 && c.method != "DELETE" {
			now, wrote := answer.Header().Get("ETag"), c.want == `"added"` || c.want == `"changed"`
			if now == "" || (now != tag) != wrote {
				t.Fatalf("%s %s: the ETag went from %s to %s", c.method, c.body, tag, now)
			}
			tag = now
		}
	}
	for _, want := range []string{"200 method=PUT spec_revision=" + strings.Trim(tag, `"`), "204 method=DELETE"} {
		if !strings.Contains(log.String(), "by=backend from=192.0.2.1 path=/v1/resources/job/a status="+want) {
			t.Errorf("no %s in the log:\n%s", want, log)
		}
	}
}

func TestConcurrentPuts(t *testing.T) {
	send, _ := newWriter(t)
	var all sync.WaitGroup
	statuses := make([]int, 2000)
	for i := range statuses {
		all.Go(func() { statuses[i] = send("PUT", fmt.Sprint(i%500), fmt.Sprintf(`{"n":%d}`, i)).Code })
	}
	all.Wait()
	counts := map[int]int{}
	for _, status := range statuses {
		counts[status]++
	}
	if counts[201] != 500 || counts[200] != 1500 {
		t.Errorf("statuses: %v", counts)
	}
}

func TestPreconditionIsAtomic(t *testing.T) {
	n, errExists := newNode(), errors.New("exists")
	_, err := n.control(control.Config{}).PutIf(t.Context(), ws("a"), []byte(`{}`), func(rev int64) error {
		if rev != 0 {
			return errExists
		}
		n.memory.Put("resources/websocket/a", `{"by":"another node"}`)
		return nil
	})
	if !errors.Is(err, errExists) {
		t.Errorf("PutIf overwrote a concurrent write: %v", err)
	}
}

func TestPutPermission(t *testing.T) {
	dir := t.TempDir()
	ca := certtest.New(t, dir)
	ca.Leaf("node")
	path := replaceFile(t, filepath.Join(dir, "access"), "oncall read,publish,operate "+operateToken+"\nnode put\nbackend put "+putToken)
	certs := AccessOptions{CertFile: ca.Cert("node"), KeyFile: ca.Key("node"), ClientCAFile: ca.Cert("ca")}
	both := certs
	both.RightsFile = path
	for _, c := range []struct {
		name        string
		options     AccessOptions
		token       string
		put, delete int // 422 and 404 show that the request was admitted
	}{
		{"no access file", AccessOptions{}, putToken, 403, 403},
		{"a certificate alone", certs, "", 403, 403},
		{"all other permissions", both, operateToken, 403, 403},
		{"read-only", AccessOptions{RightsFile: path, ReadOnly: true}, putToken, 403, 403},
		{"no token", AccessOptions{RightsFile: path}, "", 401, 401},
		{"a token with put", both, putToken, 422, 404},
		{"a certificate with put", both, "", 422, 404},
	} {
		g := startSecuredNode(t, "a", c.options)
		for method, want := range map[string]int{"PUT": c.put, "DELETE": c.delete} {
			if status, body := g.request(t, clientTLSConfig(t, ca, "node"), method, "/v1/resources/job/a", "Authorization", "Bearer "+c.token); status != want {
				t.Errorf("%s: %s: %d %s, want %d", c.name, method, status, body, want)
			}
		}
	}
}

// No If-Match admits a write unless it is * or contains the current ETag.
func FuzzIfMatch(f *testing.F) {
	for _, seed := range []string{`"7"`, `W/"7", "8"`, `*`, `"*"`, ``, `7`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		check := precondition(&http.Request{Method: http.MethodPut, Header: http.Header{"If-Match": {value}}})
		if check(0) == nil || check(7) == nil && value != "*" && !strings.Contains(value, `"7"`) {
			t.Errorf("%q matches", value)
		}
	})
}

// A spec that is read and put back keeps its bytes, also those of its secrets.
func TestSpecIsReadAndPutBack(t *testing.T) {
	send, _ := newWriter(t)
	const spec = `{"url":"wss://h/550e8400-e29b-41d4-a716-446655440000?page=1&key=${secret:k}","secrets":{"k":{"from_env":"KEY"}},` +
		`"auth":{"type":"bearer","token":{"from_file":"/run/token"}},"subscribe":[{"op":"sub","password":"Bluebell2026","args":{"z":1.0,"a":"<&>"}}]}`
	send("PUT", "a", spec)
	var got struct {
		Spec     json.RawMessage
		Redacted []string
	}
	if err := json.Unmarshal(send("GET", "a", "").Body.Bytes(), &got); err != nil || got.Redacted != nil {
		t.Fatalf("got the masked fields %q and error %v, want none", got.Redacted, err)
	}
	var compact bytes.Buffer
	_ = json.Compact(&compact, got.Spec)
	if answer := send("PUT", "a", compact.String()); !strings.Contains(answer.Body.String(), `"unchanged"`) {
		t.Errorf("putting back %s: got %d %s, want unchanged", &compact, answer.Code, answer.Body)
	}
}

func TestPauseAndResume(t *testing.T) {
	send, _ := newWriter(t)
	tag := send("PUT", "a", `{"z":1,"a":2}`).Header().Get("ETag")
	for _, c := range []struct {
		method, path, header string
		status               int
		want                 string
	}{
		{"POST", "missing/pause", "", 404, "no resource job/missing"},
		{"POST", "a/resume", "If-Match: " + tag, 200, `"unchanged"`},
		{"POST", "a/pause", "If-Match: " + tag, 200, `"changed"`},
		{"POST", "a/pause", "", 200, `"unchanged"`},
		{"GET", "a", "", 200, `"paused": true`},
		{"POST", "a/resume", "If-Match: " + tag, 412, "If-Match failed"},
		{"POST", "a/resume", "", 200, `"changed"`},
	} {
		if answer := send(c.method, c.path, "", c.header); answer.Code != c.status || !strings.Contains(answer.Body.String(), c.want) {
			t.Errorf("%s %s with %q: got %d %s, want %d %s", c.method, c.path, c.header, answer.Code, answer.Body, c.status, c.want)
		}
	}
	if answer := send("PUT", "a", `{"z":1,"a":2}`); !strings.Contains(answer.Body.String(), `"unchanged"`) {
		t.Errorf("putting the first spec: got %s, want unchanged", answer.Body)
	}
}
