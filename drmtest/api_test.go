package drmtest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// callAPI sends a request to a node's HTTP handler, without a network, and decodes the response into a value.
func callAPI(t *testing.T, n *drmtest.Node, method, path, body string, into any) (status int) {
	t.Helper()
	answer := httptest.NewRecorder()
	n.Handler().ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, strings.NewReader(body)))
	if err := json.Unmarshal(answer.Body.Bytes(), into); err != nil {
		t.Fatalf("%s %s: %v\n%s", method, path, err, answer.Body)
	}
	return answer.Code
}

func rest(ctx context.Context, _ *drm.Resource) error {
	<-ctx.Done()
	return nil
}

type drainResponse struct {
	Node   string
	Cordon *struct {
		Reason string
		Drain  bool
	}
	Held  int
	To    map[string]int
	Bound []struct{ ID, Reason string }
	Error string
}

// The HTTP routes behave as drm cordon, drain and uncordon do.
func TestOperateOverHTTP(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		handle := func(n *drm.Node) { n.HandleFunc("job", rest) }
		a, b := c.Start("a", handle), c.Start("b", handle)
		for i := range 4 {
			c.Put("job", fmt.Sprint(i), `{}`)
		}
		for i := range 4 {
			c.Await("job", fmt.Sprint(i))
		}
		time.Sleep(time.Minute) // simulated time, until the load is balanced
		var got drainResponse
		status := callAPI(t, b, "POST", "/v1/nodes/a/drain", `{"dry_run": true}`, &got)
		if status != http.StatusOK || got.Held != 2 || got.To["b"] != 2 || got.Bound == nil || len(got.Bound) != 0 || got.Cordon != nil {
			t.Errorf("the rehearsal says %d, %+v; want that 2 would go to b", status, got)
		}
		got = drainResponse{}
		if status := callAPI(t, b, "POST", "/v1/nodes/a/drain", `{"reason": "new <b>kernel</b>"}`, &got); status != http.StatusOK || got.Cordon == nil || !got.Cordon.Drain {
			t.Errorf("draining says %d, %+v", status, got)
		}
		time.Sleep(time.Minute)
		var seen struct {
			Nodes []struct {
				ID, State string
				Held      int
				Cordon    *struct{ Reason string }
			}
		}
		callAPI(t, a, "GET", "/v1/cluster", "", &seen)
		if n := seen.Nodes[0]; n.State != "draining" || n.Held != 0 || n.Cordon.Reason != "new <b>kernel</b>" {
			t.Errorf("after the drain a is %+v", n)
		}

		// No node remains that could take b's resources.
		got = drainResponse{}
		if status := callAPI(t, a, "POST", "/v1/nodes/b/drain", `{}`, &got); status != http.StatusConflict || !strings.Contains(got.Error, "4 of the resources") {
			t.Errorf("draining the last node says %d, %+v", status, got)
		}
		got = drainResponse{}
		if callAPI(t, a, "POST", "/v1/nodes/a/uncordon", ``, &got); got.Cordon != nil || got.Error != "" {
			t.Errorf("uncordoning says %+v", got)
		}
		time.Sleep(time.Minute)
		callAPI(t, a, "GET", "/v1/cluster", "", &seen)
		if n := seen.Nodes[0]; n.State != "ready" || n.Held != 2 {
			t.Errorf("after that a is %+v; want its part of 2 again", n)
		}
		got = drainResponse{}
		if callAPI(t, a, "POST", "/v1/nodes/b/cordon", `{"reason": "look"}`, &got); got.Cordon == nil || got.Cordon.Drain || got.Cordon.Reason != "look" {
			t.Errorf("cordoning says %+v", got)
		}
		got = drainResponse{}
		if status := callAPI(t, a, "POST", "/v1/nodes/c/cordon", `{}`, &got); status != http.StatusNotFound {
			t.Errorf("cordoning an unknown node returned %d, %+v", status, got)
		}
	})
}

func TestExplainOverHTTP(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a := c.Start("a", func(n *drm.Node) { n.HandleFunc("job", rest) })
		c.Put("job", "here", `{}`)
		c.Put("job", "nowhere", `{"requires": {"disk": "ssd"}}`)
		c.Await("job", "here")
		time.Sleep(time.Minute)
		var got struct {
			Holder, State, Why string
			Epoch              string
			Nodes              []struct {
				Node        string
				Holds, Fits bool
				Against     []string
			}
		}
		callAPI(t, a, "GET", "/v1/resources/job/here/explain", "", &got)
		if got.Holder != "a" || got.Epoch == "" || len(got.Nodes) != 1 || !got.Nodes[0].Holds || !strings.HasPrefix(got.Why, "a holds it") {
			t.Errorf("held resource: got %+v", got)
		}
		callAPI(t, a, "GET", "/v1/resources/job/nowhere/explain", "", &got)
		if len(got.Nodes[0].Against) != 1 || got.Nodes[0].Against[0] != "it has no label disk, which must be ssd" || !strings.Contains(got.Why, "disk=ssd") {
			t.Errorf("unassigned resource: got %+v", got)
		}
		if status := callAPI(t, a, "GET", "/v1/resources/job/none/explain", "", &got); status != http.StatusNotFound {
			t.Errorf("missing resource: got status %d", status)
		}
	})
}

func TestGetReflectsWritesOverHTTP(t *testing.T) {
	token, file := strings.Repeat("t", 32), filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(file, []byte("backend read,put "+token), 0o600); err != nil {
		t.Fatal(err)
	}
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.StartWith(drm.Options{ID: "a", Access: drm.Access{File: file}}, func(n *drm.Node) { n.HandleFunc("job", rest) })
		c.Put("job", "x", `{}`)
		c.Await("job", "x")
		handler := n.Handler()
		for i := range 200 {
			spec, response := fmt.Sprintf(`{"v":%d}`, i), httptest.NewRecorder()
			request := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "http://localhost/v1/resources/job/x", strings.NewReader(spec))
			request.Header.Set("Authorization", "Bearer "+token)
			if handler.ServeHTTP(response, request); response.Code >= http.StatusMultipleChoices {
				t.Fatalf("PUT: %d %s", response.Code, response.Body)
			}
			if got, err := n.Get(t.Context(), "job", "x"); err != nil || string(got.Spec) != spec {
				t.Fatalf("Get returned %s, %v; want %s", got.Spec, err, spec)
			}
		}
	})
}
