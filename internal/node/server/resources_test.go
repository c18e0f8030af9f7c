package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func ws(id string) cluster.Key { return cluster.Key{Kind: "websocket", ID: id} }

func TestCluster(t *testing.T) {
	n := newNode()
	n.info = cluster.ClusterInfo{
		Self: "a", Rev: 1<<53 + 1, Resources: 4, Held: 3,
		Nodes:    []cluster.NodeInfo{{ID: "a", State: "ready", Held: 3, Load: 3, Term: 9, Kinds: []string{"websocket"}}},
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
	n.add(cluster.ResourceInfo{Kind: "redis", ID: "q+1", State: "pending"})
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

// A removed resource is not found, even while the view still has it and its holder is stopping it.
func TestRemovedResourceIsNotFound(t *testing.T) {
	n, key := newNode(), ws("a")
	epoch := n.put(key, `{}`)
	n.memory.Delete(cluster.ResourcePath(key))
	n.add(cluster.ResourceInfo{Key: key, Holder: "a", Epoch: epoch, State: "stopping", SpecRev: 2})
	if answer, body := n.request(t, "GET", "/v1/resources/websocket/a"); answer.StatusCode != http.StatusNotFound {
		t.Errorf("got %s %s, want 404", answer.Status, body)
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

// A search for trouble doesn't read the keys of each healthy resource.
func TestSearchAmongManyResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // in real time, a busy machine may exceed queryTimeout
		n := newNode()
		for i := range 10 * maxPageSize {
			n.add(cluster.ResourceInfo{Key: ws(fmt.Sprint(i)), Holder: "b", Epoch: 1, State: "held", SpecRev: 2})
		}
		n.add(cluster.ResourceInfo{Key: ws("a"), Holder: "b", Epoch: 1, State: "held", SpecRev: 2})
		n.putStatus("b", 1)
		status, _ := n.memory.Get(cluster.StatusPath(ws("a")))
		n.records = append(n.records, status)
		answer := httptest.NewRecorder()
		n.handler().ServeHTTP(answer, newLocalRequest(t.Context(), http.MethodGet, "http://127.0.0.1/v1/resources?state=troubled", nil))
		var page struct{ Items []struct{ ID string } }
		if err := json.Unmarshal(answer.Body.Bytes(), &page); err != nil || answer.Code != http.StatusOK {
			t.Fatalf("want a page, got %d: %v\n%s", answer.Code, err, answer.Body)
		}
		if fmt.Sprint(page.Items) != "[{a}]" || n.commits.Load() > 6 {
			t.Errorf("want the one troubled resource after at most 6 reads of keys, got %v after %d", page.Items, n.commits.Load())
		}
	})
}
