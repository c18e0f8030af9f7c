package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/test/certtest"
)

func ws(id string) cluster.Key { return cluster.Key{Kind: "websocket", ID: id} }

func TestCluster(t *testing.T) {
	n := newNode()
	n.info = cluster.ClusterInfo{
		Self: "a", Rev: 1<<53 + 1, Resources: 4, Held: 3,
		Nodes:    []cluster.NodeInfo{{ID: "a", State: "ready", Held: 3, Load: 3, Node: cluster.Node{Term: 9, Kinds: []string{"websocket"}}}},
		Pending:  map[string]cluster.Unheld{"kind": {Count: 1, Oldest: time.Unix(0, 0).UTC()}},
		Examples: []cluster.PendingInfo{{Key: ws("x"), Reason: "kind", Detail: "no node runs it"}},
	}
	var got map[string]any
	n.get(t, "/v1/cluster", &got)
	node := got["nodes"].([]any)[0].(map[string]any)
	for what, pair := range map[string][2]any{
		"revision":  {got["revision"], "9007199254740993"}, // a JSON number would be read as …992
		"nodes":     {[]any{node["id"], node["state"], node["held"]}, []any{"a", "ready", 3.0}},
		"pending":   {got["pending"], map[string]any{"kind": map[string]any{"count": 1.0, "oldest": "1970-01-01T00:00:00Z"}}},
		"example":   {got["examples"].([]any)[0].(map[string]any)["id"], "x"},
		"malformed": {got["malformed"], []any{}},
	} {
		if !reflect.DeepEqual(pair[0], pair[1]) {
			t.Errorf("%s is %v, want %v", what, pair[0], pair[1])
		}
	}
}

// Following next returns each resource once, with or without a kind filter.
func TestPages(t *testing.T) {
	n := newNode()
	for i := range 10 {
		n.add(cluster.ResourceInfo{Key: ws(fmt.Sprint("r", i)), State: "held", Epoch: 5, SpecRev: 4, Holder: "b"})
	}
	n.add(cluster.ResourceInfo{Key: cluster.Key{Kind: "redis", ID: "q+1"}, State: "pending"})
	for query, sizes := range map[string][]int{
		"limit=4":                {4, 4, 3},
		"limit=11":               {11},
		"kind=websocket&limit=5": {5, 5},
		"kind=redis":             {1},
		"kind=none":              {0},
		"":                       {11},
	} {
		var got []int
		seen := map[string]bool{}
		for after := ""; len(got) <= len(sizes); {
			var page struct {
				Items []struct{ Kind, ID, Key, Epoch, Holder string }
				Next  string
			}
			n.get(t, "/v1/resources?"+query+after, &page)
			got = append(got, len(page.Items))
			for _, item := range page.Items {
				if seen[item.Key] || item.Key != "/drm/resources/"+item.Kind+"/"+item.ID {
					t.Errorf("%s: key %q again or wrong", query, item.Key)
				}
				seen[item.Key] = true
			}
			if page.Next == "" {
				break
			}
			after = "&after=" + strings.ReplaceAll(page.Next, "+", "%2B")
		}
		if !reflect.DeepEqual(got, sizes) {
			t.Errorf("%q: pages of %v, want %v", query, got, sizes)
		}
	}
}

// put writes a spec and a claim of it by b to the store, and returns the claim's epoch.
func (n *node) put(key cluster.Key, spec string) (epoch int64) {
	n.memory.Put(cluster.ResourcePath(key), spec)
	return n.memory.Put(cluster.ClaimPath(key), `{"node":"b"}`)
}

type detail struct {
	Key, Kind, ID, Holder, Epoch, State string
	SpecRev                             string `json:"spec_revision"`
	LastError                           string `json:"last_error"`
	SpecError                           string `json:"spec_error"`
	Spec                                json.RawMessage
	Redacted                            []string
	Status                              map[string]any
	Pending                             *cluster.PendingInfo
}

type detailCase struct {
	name    string
	prepare func(*node)
	want    detail
}

// run requests websocket/a from a node that is prepared for the case, and compares the response.
func (c detailCase) run(t *testing.T) {
	n := newNode()
	c.prepare(n)
	var got detail
	n.get(t, "/v1/resources/websocket/a", &got)
	c.want.Key, c.want.Kind, c.want.ID = "/drm/resources/websocket/a", "websocket", "a"
	got.Spec = nil
	if !reflect.DeepEqual(got, c.want) {
		t.Errorf("got  %+v\nwant %+v", got, c.want)
	}
}

// putStatus writes a node's error status for websocket/a.
func (n *node) putStatus(node string, epoch int64) {
	text, _ := json.Marshal(cluster.Status{Node: node, Epoch: epoch, State: "failed", Error: "refused", SpecRev: 2})
	n.memory.Put(cluster.StatusPath(ws("a")), string(text))
}

// The state of a resource is the one that its holder reports, on whichever node.
func TestResource(t *testing.T) {
	key := ws("a")
	for _, c := range []detailCase{
		{"held here", func(n *node) {
			epoch := n.put(key, `{"url":"ws://h/"}`)
			n.add(cluster.ResourceInfo{Key: key, Holder: "a", Epoch: epoch, State: "connected", SpecRev: 2})
		}, detail{Holder: "a", Epoch: "3", State: "connected", SpecRev: "2"}},
		{"held elsewhere, all well", func(n *node) {
			n.add(cluster.ResourceInfo{Key: key, Holder: "b", Epoch: n.put(key, `{}`), State: "held"})
		}, detail{Holder: "b", Epoch: "3", State: "running", SpecRev: "2"}},
		{"held elsewhere, in trouble", func(n *node) {
			epoch := n.put(key, `{}`)
			n.putStatus("b", epoch)
			n.add(cluster.ResourceInfo{Key: key, Holder: "b", Epoch: epoch, State: "held"})
		}, detail{Holder: "b", Epoch: "3", State: "failed", LastError: "refused", SpecRev: "2", Status: map[string]any{
			"node": "b", "epoch": "3", "state": "failed", "last_error": "refused", "spec_revision": "2", "since": "0001-01-01T00:00:00Z",
		}}},
		{"trouble of an earlier holder", func(n *node) {
			epoch := n.put(key, `{}`)
			n.putStatus("c", 1)
			n.add(cluster.ResourceInfo{Key: key, Holder: "b", Epoch: epoch, State: "held"})
		}, detail{Holder: "b", Epoch: "3", State: "held", SpecRev: "2", Status: map[string]any{
			"node": "c", "epoch": "1", "state": "failed", "last_error": "refused", "spec_revision": "2", "since": "0001-01-01T00:00:00Z",
		}}},
	} {
		t.Run(c.name, c.run)
	}
}

// A resource is described from the store if that is newer than the view, and from the view if the store doesn't
// respond.
func TestResourceAsOfNow(t *testing.T) {
	key := ws("a")
	for _, c := range []detailCase{
		{"claimed since the view", func(n *node) {
			n.put(key, `{}`)
			n.add(cluster.ResourceInfo{Key: key, State: "pending", Pending: &cluster.PendingInfo{Key: key, Reason: "waiting"}})
		}, detail{Holder: "b", Epoch: "3", State: "running", SpecRev: "2"}},
		{"let go since the view", func(n *node) {
			epoch := n.put(key, `{}`)
			n.memory.Delete(cluster.ClaimPath(key))
			n.add(cluster.ResourceInfo{Key: key, Holder: "b", Epoch: epoch, State: "held"})
		}, detail{State: "pending", SpecRev: "2"}},
		{"pending", func(n *node) {
			n.memory.Put(cluster.ResourcePath(key), `{}`)
			n.add(cluster.ResourceInfo{Key: key, State: "pending", Pending: &cluster.PendingInfo{Key: key, Reason: "capacity"}})
		}, detail{State: "pending", SpecRev: "2", Pending: &cluster.PendingInfo{Key: key, Reason: "capacity"}}},
		{
			"not in the view yet", func(n *node) { n.memory.Put(cluster.ResourcePath(key), `{}`) },
			detail{State: "pending", SpecRev: "2"},
		},
		{"removed", func(n *node) {
			epoch := n.put(key, `{}`)
			n.memory.Delete(cluster.ResourcePath(key))
			n.add(cluster.ResourceInfo{Key: key, Holder: "a", Epoch: epoch, State: "stopping", SpecRev: 2})
		}, detail{Holder: "a", Epoch: "3", State: "stopping", SpecRev: "2", SpecError: "it has been removed"}},
		{
			"spec not JSON", func(n *node) { n.memory.Put(cluster.ResourcePath(key), `{ttl:60}`) },
			detail{State: "pending", SpecRev: "2", SpecError: "the spec is not JSON: invalid character 't' looking for beginning of object key string"},
		},
		{"etcd away", func(n *node) {
			n.add(cluster.ResourceInfo{Key: key, Holder: "a", Epoch: 3, State: "connected", SpecRev: 2})
			n.storeErr = errors.New("no leader")
		}, detail{Holder: "a", Epoch: "3", State: "connected", SpecRev: "2", SpecError: "etcd was not read: read websocket/a: no leader"}},
	} {
		t.Run(c.name, c.run)
	}
}

// A resource that is not in the view is not reported as absent while the store doesn't respond.
func TestResourceUnknownWithoutStore(t *testing.T) {
	n := newNode()
	n.storeErr = errors.New("no leader")
	if answer, body := n.request(t, "GET", "/v1/resources/websocket/a"); answer.StatusCode != 503 || !strings.Contains(body, "no leader") {
		t.Errorf("%s %s", answer.Status, body)
	}
}

// A list includes errors from any holder, for more resources than fit into one request to the store.
func TestPagesIncludeErrors(t *testing.T) {
	n := newNode()
	troubled := []int{0, 7, 8, 500, 959, 960, 1199}
	const history, here, pending = 3, 4, 5
	for i := range 1200 {
		info := cluster.ResourceInfo{Key: ws(fmt.Sprintf("r%04d", i)), Holder: "b", Epoch: 9, State: "held"}
		status := cluster.Status{Node: "b", Epoch: 9, State: "failed", Error: info.ID}
		switch {
		case i == history:
			status.Node = "c"
		case i == here:
			info.Holder, info.State, info.Error = "a", "backing_off", "newer than the stored status"
		case i == pending:
			info.Holder, info.State, info.Epoch = "", "pending", 0
		case !slices.Contains(troubled, i):
			status.State = ""
		}
		n.add(info)
		if status.State != "" {
			text, _ := json.Marshal(status)
			n.memory.Put(cluster.StatusPath(info.Key), string(text))
		}
	}
	states := func() (states, errs []string) {
		var page struct {
			Items []struct {
				State string
				Error string `json:"last_error"`
			}
		}
		n.get(t, "/v1/resources?limit=5000", &page)
		for _, item := range page.Items {
			states, errs = append(states, item.State), append(errs, item.Error)
		}
		return states, errs
	}
	got, errs := states()
	for i, state := range got {
		want, wrong := "running", ""
		switch {
		case slices.Contains(troubled, i):
			want, wrong = "failed", fmt.Sprintf("r%04d", i)
		case i == history:
			want = "held"
		case i == here:
			want, wrong = "backing_off", "newer than the stored status"
		case i == pending:
			want = "pending"
		}
		if state != want || errs[i] != wrong {
			t.Errorf("r%04d is %s %q, want %s %q", i, state, errs[i], want, wrong)
		}
	}

	n.storeErr = errors.New("no leader")
	got, _ = states()
	if len(got) != 1200 || got[0] != "held" || got[here] != "backing_off" {
		t.Errorf("without the store %d are listed, the first as %s", len(got), got[0])
	}
}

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

// A failing resource is retried by rewriting its spec, a healthy one is left alone, and a missing one is reported.
func TestRetry(t *testing.T) {
	n := newNode()
	key := ws("a")
	epoch := n.put(key, `{"url":"ws://h/"}`)
	n.putStatus("b", epoch)
	ask := func(method, path string) int {
		answer, _ := n.request(t, method, path)
		return answer.StatusCode
	}
	spec := func() cluster.Record {
		record, _ := n.memory.Get(cluster.ResourcePath(key))
		return record
	}
	before := spec()
	if got := ask("GET", "/v1/resources/websocket/a/retry"); got != http.StatusMethodNotAllowed || spec().Rev != before.Rev {
		t.Errorf("GET is answered with %d", got)
	}
	if got := ask("POST", "/v1/resources/websocket/a/retry"); got != http.StatusOK {
		t.Errorf("POST is answered with %d", got)
	}
	if after := spec(); after.Rev == before.Rev || string(after.Value) != string(before.Value) {
		t.Errorf("the spec is %q of revision %d; want the same, put again", after.Value, after.Rev)
	}
	n.memory.Delete(cluster.StatusPath(key))
	before = spec()
	if got := ask("POST", "/v1/resources/websocket/a/retry"); got != http.StatusOK || spec().Rev != before.Rev {
		t.Errorf("a healthy resource returned %d, and its spec has revision %d after %d", got, spec().Rev, before.Rev)
	}
	if got := ask("POST", "/v1/resources/websocket/b/retry"); got != http.StatusNotFound {
		t.Errorf("a missing resource returned %d", got)
	}
}
