package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/page"
)

// addRecord adds a key to the store's listing.
func (n *node) addRecord(path string, rev int64, value any) {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	n.records = append(n.records, cluster.Record{Path: path, Rev: rev, Value: text})
}

func TestBoard(t *testing.T) {
	n := newNode()
	at := time.Date(2026, 11, 24, 8, 0, 0, 0, time.UTC)
	n.info = cluster.ClusterInfo{Rev: 1<<53 + 1, Resources: 4}
	n.add(cluster.ResourceInfo{Key: ws("moved"), State: control.StateHeld, Holder: "b", Epoch: 7, Weight: 3})
	n.addRecord("claims/websocket/moved", 7, cluster.ClaimValue{Node: "b", Since: at, Lost: "a", Gap: cluster.Duration(37 * time.Millisecond)})
	n.add(cluster.ResourceInfo{Key: ws("ill"), State: control.StateHeld, Holder: "b", Epoch: 8, Weight: 1})
	n.addRecord("claims/websocket/ill", 9, cluster.ClaimValue{Node: "c", From: "b"}) // newer than the view
	n.addRecord("status/websocket/ill", 8, cluster.Status{Node: "b", State: "backing_off", Error: "<b>refused</b>", Since: at})
	n.add(cluster.ResourceInfo{Key: ws("back"), State: control.StateHeld, Holder: "b", Epoch: 8, Weight: 1})
	n.addRecord("status/websocket/back", 8, cluster.Status{Node: "a", State: "backing_off", Error: "of its last holder", Since: at})
	n.add(cluster.ResourceInfo{Key: ws("nowhere"), State: "pending", Weight: 1, Pending: &cluster.PendingInfo{Reason: "requires", Detail: "no node has the labels", Since: at}})

	var got boardResponse
	n.get(t, "/v1/board", &got)
	want := []boardResource{
		{Resource: "websocket/back", Holder: "b", Phase: control.Running, State: "running", Epoch: 8},
		{Resource: "websocket/ill", Holder: "b", Phase: control.Troubled, State: "backing_off", RecordedState: "backing_off", Epoch: 8, Error: "<b>refused</b>", Troubled: at},
		{Resource: "websocket/moved", Holder: "b", Phase: control.Running, State: "running", Epoch: 7, Weight: 3, Since: at, From: "a", Gap: 37},
		{Resource: "websocket/nowhere", Phase: control.Pending, State: "pending", Reason: "requires", Detail: "no node has the labels", Since: at},
	}
	if got.Rev != n.info.Rev || !reflect.DeepEqual(got.Resources, want) || got.Counts != nil {
		t.Errorf("got revision %d\n%+v\nand %v, want %d and\n%+v", got.Rev, got.Resources, got.Counts, n.info.Rev, want)
	}
}

// With more resources than a browser can handle, only those that need attention are listed.
func TestBoardOfMany(t *testing.T) {
	n := newNode()
	n.info = cluster.ClusterInfo{Rev: 9, Resources: maxBoardResources + 1}
	for i := range maxPageSize + 2 {
		n.add(cluster.ResourceInfo{Key: ws(fmt.Sprint("r", i)), State: control.StateHeld, Holder: "b", Epoch: 5, Weight: 1})
	}
	n.addRecord("status/websocket/r7", 8, cluster.Status{Node: "b", State: "backing_off", Error: "refused"})
	var got boardResponse
	n.get(t, "/v1/board", &got)
	counts := []boardCount{
		{Holder: "b", Kind: "websocket", Phase: control.Troubled, State: "backing_off", Failing: true, Count: 1},
		{Holder: "b", Kind: "websocket", Phase: control.Running, State: "running", Count: maxPageSize + 1},
	}
	if !reflect.DeepEqual(got.Counts, counts) || len(got.Resources) != 1 || got.Resources[0].Resource != "websocket/r7" {
		t.Errorf("got %+v and %+v, want %+v and websocket/r7", got.Counts, got.Resources, counts)
	}
}

const browser = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"

// visitWebPage sends a browser's request to a node with the given access file.
func visitWebPage(t *testing.T, permissions, path, password string, readOnly bool) *httptest.ResponseRecorder {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rights")
	if err := os.WriteFile(file, []byte(permissions), 0o600); err != nil {
		t.Fatal(err)
	}
	access, err := OpenAccess(AccessOptions{RightsFile: file, ReadOnly: readOnly})
	if err != nil {
		t.Fatal(err)
	}
	n := newNode()
	n.info = cluster.ClusterInfo{Resources: 1, Nodes: []cluster.NodeInfo{
		{ID: "b", State: "ready", Address: "10.0.0.2:7376"},
		{ID: "c", State: "ready", Address: "evil; script-src *"},
	}}
	n.add(cluster.ResourceInfo{Key: ws("a"), State: "held", Holder: "b", Error: "<script>alert(1)</script>"})
	handler := New(Options{Cluster: n.cluster(), Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), Node: "a", Access: access, Environment: page.Environment{Name: "production", Colour: "red"}})
	request := newLocalRequest(t.Context(), http.MethodGet, "http://localhost"+path, nil)
	request.Header.Set("Accept", browser)
	if password != "" {
		request.SetBasicAuth("me", password)
	}
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, request)
	return answer
}

func TestPage(t *testing.T) {
	const permissions = "anonymous read\noncall read,operate 0123456789abcdef\n"
	seen := visitWebPage(t, permissions, "/", "", false)
	body, policy := seen.Body.String(), seen.Header().Get("Content-Security-Policy")
	if !strings.Contains(body, `data-may="read"`) || !strings.Contains(body, "&lt;script&gt;alert(1)") || strings.Contains(body, "<script>alert") {
		t.Errorf("the page is\n%s", body)
	}
	if !strings.HasPrefix(policy, "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self' http://10.0.0.2:7376/livez; form-action") {
		t.Errorf("the policy is %s", policy)
	}
	// The sign-in link makes the browser prompt for a token, after which the page offers more actions.
	if asked := visitWebPage(t, permissions, "/?sign-in", "", false); asked.Code != http.StatusUnauthorized || !strings.Contains(strings.Join(asked.Header()["Www-Authenticate"], ","), "Basic") {
		t.Errorf("signing in is answered with %d and %v", asked.Code, asked.Header())
	}
	if back := visitWebPage(t, permissions, "/?sign-in", "0123456789abcdef", false); back.Code != http.StatusSeeOther || back.Header().Get("Location") != "./" {
		t.Errorf("having signed in is answered with %d and %v", back.Code, back.Header())
	}
	if known := visitWebPage(t, permissions, "/", "0123456789abcdef", false).Body.String(); !strings.Contains(known, `data-may="read,operate" data-known`) {
		t.Errorf("whoever may operate gets\n%.300s", known)
	}
	if only := visitWebPage(t, permissions, "/", "0123456789abcdef", true).Body.String(); !strings.Contains(only, `data-may="read"`) {
		t.Errorf("of a node that is read-only, whoever may operate gets\n%.300s", only)
	}
}

// An upgrade must not show messages to everybody who reaches a read-only node.
func TestOpenReadOnlyNodeRefusesTails(t *testing.T) {
	n, answer := newNode(), httptest.NewRecorder()
	access := &Access{ReadOnly: true}
	New(Options{Cluster: n.cluster(), Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), Node: "a", Access: access}).
		ServeHTTP(answer, newLocalRequest(t.Context(), http.MethodGet, "http://localhost/v1/resources/websocket/a/tail", nil))
	if answer.Code != http.StatusForbidden {
		t.Errorf("got %d; want 403", answer.Code)
	}
}

// curl gets the list of routes, and the page's files are small.
func TestPageIsForBrowsers(t *testing.T) {
	n, size := newNode(), 0
	if _, body := n.request(t, "GET", "/"); !strings.HasPrefix(body, "drm v1.2.3, node Node-A") {
		t.Errorf("without a browser's Accept the answer is\n%.200s", body)
	}
	for _, name := range append([]string{""}, page.Files...) {
		answer, body := n.request(t, "GET", "/"+name, "Accept", browser)
		if answer.StatusCode != http.StatusOK {
			t.Errorf("/%s: %s", name, answer.Status)
		}
		size += len(body)
	}
	if size > 200_000 {
		t.Errorf("the page takes %d bytes; the limit is 200,000", size)
	}
}
