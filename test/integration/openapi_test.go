//go:build linux && e2e

package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/drm-cluster/drm/internal/testing/etcdtest"
)

// apiCall is a request to an operation, and the status that it must eventually return.
type apiCall struct {
	operation, path, body string
	status                int
}

// apiCalls has a successful call of every operation that has path parameters. The others are called automatically.
func apiCalls(socketSpec, receiverURL string) []apiCall {
	const socket, hook = "/v1/resources/websocket/r0", "/v1/resources/webhook/shop"
	return []apiCall{
		{"putResource", socket, socketSpec, 201},
		{"putResource", socket, socketSpec, 200},
		{"putResource", socket, `{"url": 1}`, 422},
		{"putResource", "/v1/resources/job/pending", `{}`, 201},
		{"putResource", hook, fmt.Sprintf(`{"url": %q, "topics": ["orders"]}`, receiverURL), 201},
		{"sendMessage", socket + "/send", "hello", 200},
		{"getResource", socket, "", 200},
		{"getResource", socket + "-missing", "", 404},
		{"explainResource", socket + "/explain", "", 200},
		{"retryResource", socket + "/retry", "", 200},
		{"tailResource", socket + "/tail", "", 200},
		{"restartResource", socket + "/restart", "", 200},
		{"restartResource", "/v1/resources/job/pending/restart", "", 409},
		{"putResource", "/v1/resources/http_poll/p", fmt.Sprintf(`{"url": %q}`, receiverURL), 201},
		{"triggerResource", "/v1/resources/http_poll/p/trigger", "", 200},
		{"triggerResource", socket + "/trigger", "", 409},
		{"putResource", "/v1/resources/http_poll/account", fmt.Sprintf(`{"url": %q, "auth": {"type": "login", "url": "%[1]s/token", "token": "data.token"}}`, receiverURL), 201},
		{"getToken", "/v1/resources/http_poll/account/token", "", 200},
		{"getToken", socket + "/token", "", 422},
		{"pauseResource", "/v1/resources/job/pending/pause", "", 200},
		{"resumeResource", "/v1/resources/job/pending/resume", "", 200},
		{"testWebhook", hook + "/test", `{"type": "order.paid", "data": {}}`, 200},
		{"publishEvents", "/v1/events/orders", `{"n": 1}`, 201},
		{"publishEvents", "/v1/events/orders", `{"n": 1}`, 200},
		{"publishEvents", "/v1/events/orders", `{"n": 2}`, 409},
		{"listEvents", "/v1/events/orders", "", 200},
		{"getDelivery", hook + "/deliveries/orders%2Fo-1", "", 200},
		{"listDeliveries", hook + "/deliveries", "", 200},
		{"replayEvents", hook + "/replay", `{"since": "1h", "dry_run": true}`, 200},
		{"dropEvents", hook + "/drop", `{"all": "dead"}`, 200},
		{"getSchedule", "/v1/schedules/busy", "", 200},
		{"getSchedule", "/v1/schedules/missing", "", 404},
		{"pauseSchedule", "/v1/schedules/busy/pause", "", 200},
		{"resumeSchedule", "/v1/schedules/busy/resume", "", 200},
		{"triggerSchedule", "/v1/schedules/busy/trigger", "", 200},
		{"triggerSchedule", "/v1/schedules/unused/trigger", "", 409},
		{"removeSchedule", "/v1/schedules/busy", "", 409},
		{"removeSchedule", "/v1/schedules/unused", "", 204},
		{"getHistoryEntry", "/v1/history/ENTRY", "", 200},
		{"drainNode", "/v1/nodes/n1/drain", `{"dry_run": true, "force": true}`, 200},
		{"drainNode", "/v1/nodes/n1/drain", "", 409},
		{"cordonNode", "/v1/nodes/n1/cordon", `{"reason": "test"}`, 200},
		{"uncordonNode", "/v1/nodes/n1/uncordon", "", 200},
		{"killWorker", "/v1/nodes/n1/kill", "", 200}, // outside drm dev this only logs
		{"deleteResource", hook, "", 204},
	}
}

type apiOperation struct {
	method, path string
	OperationID  string
	Description  string
	Permission   string `json:"x-permission"`
	Parameters   []struct{ Name, In string }
	RequestBody  apiBody
	Responses    map[string]apiBody
}

type apiBody struct {
	Headers map[string]any
	Content map[string]struct{ Schema *jsonschema.Schema }
}

var apiPermissions = []string{"read", "publish", "operate", "put", "token"}

// apiNode is a node with all routes, and one token for each permission.
type apiNode struct {
	*world
	url string
}

// The OpenAPI document matches the routes, permissions, query parameters and responses of a real node.
func TestOpenAPI(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	access, lines := filepath.Join(t.TempDir(), "access"), "anonymous read\n"
	for _, p := range apiPermissions {
		lines += fmt.Sprintf("%s %[1]s token-that-allows-%[1]s\n", p)
	}
	w.must(os.WriteFile(access, []byte(lines), 0o600))
	n := apiNode{w, "http://" + w.start("n1", "--dev", "--access-file", access).Address}
	mux := http.NewServeMux()
	mux.HandleFunc("/token", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"token": "access", "expires_in": 3600}`) })
	receiver := httptest.NewServer(mux)
	defer receiver.Close()

	for _, name := range []string{"busy", "unused"} {
		w.must(w.Put(w.ctx, "schedules/"+name, `{"expression":"@daily","due":"2020-01-01T00:00:00Z","node":"a","epoch":"7","result":"failed"}`))
	}
	w.must(w.Put(w.ctx, "schedules-processes/busy/1", `{"node":"a","expression":"@daily"}`))
	operations := n.operations()
	var history struct{ Entries []struct{ ID string } }
	w.eventually("the history has begun", func() (bool, string) {
		err := w.node(0).Get(w.ctx, "/v1/history", &history)
		return len(history.Entries) > 0, fmt.Sprint(err)
	})
	calls := apiCalls(w.spec("r0", ""), receiver.URL)
	for id, op := range operations {
		if !strings.Contains(op.path, "{") {
			calls = append(calls, apiCall{id, op.path, "", 200})
		} else if !slices.ContainsFunc(calls, func(c apiCall) bool { return c.operation == id }) {
			t.Fatalf("apiCalls has no call of %s", id)
		}
	}
	for _, call := range calls {
		call.path = strings.Replace(call.path, "ENTRY", history.Entries[0].ID, 1)
		n.checkRefusals(operations[call.operation], call.path)
		n.checkCall(operations[call.operation], call)
	}
	if _, body := n.send("PUT", "/v1/resources/websocket/r0", `{"url": 1}`, "put"); !strings.Contains(string(body), `"field": "url"`) {
		t.Errorf("the answer to an invalid spec doesn't name the field: %s", body)
	}
}

// send returns the response to a request, and its body if that is JSON.
func (n apiNode) send(method, path, body, permission string) (*http.Response, []byte) {
	request, err := http.NewRequestWithContext(n.ctx, method, n.url+path, strings.NewReader(body))
	n.must(err)
	request.Header = http.Header{
		"Authorization": {"Bearer token-that-allows-" + permission}, "Accept": {"application/json"},
		"Content-Type": {"application/json"}, "Idempotency-Key": {"o-1"},
	}
	answer, err := http.DefaultClient.Do(request)
	n.must(err)
	defer answer.Body.Close()
	if answer.Header.Get("Content-Type") != "application/json" {
		return answer, nil
	}
	text, err := io.ReadAll(answer.Body)
	n.must(err)
	return answer, text
}

// operations returns the served document's operations by id, after comparing them with the node's routes.
func (n apiNode) operations() map[string]apiOperation {
	var tree any
	n.must(n.node(0).Get(n.ctx, "/v1/openapi.json", &tree))
	served, err := json.Marshal(inlineStrictly(tree, tree))
	n.must(err)
	source, err := os.ReadFile("../../internal/node/server/openapi.json")
	n.must(err)
	var document, unfiltered struct {
		Servers []struct{ URL string }
		Paths   map[string]map[string]apiOperation
	}
	var index struct {
		Endpoints []struct{ Method, Path string }
	}
	_, routes := n.send("GET", "/", "", "read")
	n.must(cmp.Or(json.Unmarshal(served, &document), json.Unmarshal(source, &unfiltered), json.Unmarshal(routes, &index)))
	if base, err := (&url.URL{Path: "/drm/v1/openapi.json"}).Parse(document.Servers[0].URL); err != nil || base.String() != "/drm/" {
		n.t.Errorf("under a sub-path the server is %s: %v", base, err)
	}
	operations := map[string]apiOperation{}
	for _, route := range index.Endpoints {
		path, method := strings.Replace(route.Path, "...", "", 1), strings.ToLower(route.Method)
		op, found := document.Paths[path][method]
		if !found {
			n.t.Fatalf("openapi.json lacks %v", route)
		}
		op.method, op.path = route.Method, path
		operations[op.OperationID] = op
		delete(unfiltered.Paths[path], method)
	}
	for path, methods := range unfiltered.Paths {
		for method := range methods {
			n.t.Errorf("openapi.json has %s %s, which is not served", method, path)
		}
	}
	return operations
}

// inlineStrictly replaces references by their targets, and makes object schemas refuse undocumented fields.
func inlineStrictly(root, value any) any {
	switch v := value.(type) {
	case []any:
		for i := range v {
			v[i] = inlineStrictly(root, v[i])
		}
	case map[string]any:
		if ref, ok := v["$ref"].(string); ok {
			target := root
			for _, name := range strings.Split(ref, "/")[1:] {
				target = target.(map[string]any)[name].(map[string]any)
			}
			return inlineStrictly(root, target)
		}
		for name := range v {
			v[name] = inlineStrictly(root, v[name])
		}
		if v["properties"] != nil && v["additionalProperties"] == nil {
			v["additionalProperties"] = false
		}
	}
	return value
}

// checkRefusals checks that no other permission is admitted, and that the node knows the documented query parameters.
func (n apiNode) checkRefusals(op apiOperation, path string) {
	for _, p := range apiPermissions {
		if op.Permission != "" && p != op.Permission && !strings.Contains(op.Description, "The permission "+p+" is enough too.") {
			if answer, _ := n.send(op.method, path, "", p); answer.StatusCode != http.StatusForbidden {
				n.t.Errorf("%s with the permission %s: %s", op.OperationID, p, answer.Status)
			}
		}
	}
	if !strings.HasPrefix(path, "/v1/") {
		return
	}
	var names []string
	want := "this route takes none"
	for _, p := range op.Parameters {
		if p.In == "query" {
			names = append(names, p.Name)
			want = "valid parameters: " + strings.Join(names, ", ") + `"`
		}
	}
	if _, body := n.send(op.method, path+"?unknown=1", "", op.Permission); !strings.Contains(string(body), want) {
		n.t.Errorf("%s has the query parameters %v, but the node answers %s", op.OperationID, names, body)
	}
}

// checkCall makes a call, and validates the request body and the response against the document.
func (n apiNode) checkCall(op apiOperation, call apiCall) {
	var answer *http.Response
	var body []byte
	n.eventually(call.operation+" is answered", func() (bool, string) {
		answer, body = n.send(op.method, call.path, call.body, op.Permission)
		return answer.StatusCode != http.StatusServiceUnavailable && (answer.StatusCode != http.StatusNotFound || call.status != 200), string(body)
	})
	response, documented := op.Responses[fmt.Sprint(answer.StatusCode)]
	media, _, _ := strings.Cut(answer.Header.Get("Content-Type"), ";")
	content, known := response.Content[media]
	if answer.StatusCode != call.status || !documented || known != (media != "") {
		n.t.Fatalf("%v: unexpected or undocumented answer %s, %s: %s", call, answer.Status, media, body)
	}
	for name := range response.Headers {
		if answer.Header.Get(name) == "" {
			n.t.Errorf("%v: no header %s", call, name)
		}
	}
	n.validate(call, op.RequestBody.Content["application/json"].Schema, []byte(call.body))
	n.validate(call, content.Schema, body)
}

func (n apiNode) validate(call apiCall, schema *jsonschema.Schema, text []byte) {
	if schema == nil || len(text) == 0 {
		return
	}
	var value any
	resolved, err := schema.Resolve(nil)
	n.must(cmp.Or(err, json.Unmarshal(text, &value)))
	if err := resolved.Validate(value); err != nil {
		n.t.Errorf("%v: %v\n%s", call, err, text)
	}
}
