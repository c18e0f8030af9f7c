package server

import (
	"context"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// streamRecorder ends a change stream once it has had a resource.
type streamRecorder struct {
	*httptest.ResponseRecorder
	end func()
}

func (r streamRecorder) SetWriteDeadline(time.Time) error { return nil }

func (r streamRecorder) Flush() {
	if strings.Contains(r.Body.String(), "event: resource") {
		r.end()
	}
}

// Specs and the last lines of commands go to clients with put, and to local ones without access control.
func TestWhoSeesSpecsAndLastLines(t *testing.T) {
	path := replaceFile(t, filepath.Join(t.TempDir(), "access"), "oncall read,operate "+operateToken+"\nbackend read,operate,put "+putToken)
	for source, c := range map[string]struct {
		status string
		own    cluster.ResourceInfo
	}{
		"etcd":          {status: `{"node":"b","state":"failed","last_error":"exit code 1","last_line":"bad login Bluebell2026"}`},
		"a node of 0.7": {status: `{"node":"b","state":"failed","last_error":"exit code 1: bad login Bluebell2026"}`},
		"its own view":  {own: cluster.ResourceInfo{Error: "exit code 1", LastLine: "bad login Bluebell2026"}},
	} {
		for _, client := range []struct {
			name, file, token, spec string
			seesLine                bool
		}{
			{"without put", path, operateToken, "specs are shown only to clients with the permission put", false},
			{"with put", path, putToken, `"password": "Snowdrop2027"`, true},
			{"local", "", "", `"password": "xxxxx"`, true},
		} {
			n, info := newNode(), c.own
			n.startHistory(t)
			after := strconv.FormatInt(n.memory.Rev(), 10)
			info.Key, info.Holder, info.State, info.SpecRev = ws("a"), "b", "held", 1
			n.add(info)
			n.memory.Put("resources/websocket/a", `{"user":"acme","password":"Snowdrop2027"}`)
			routes := []string{"GET /", "GET /v1/resources", "GET /v1/resources/websocket/a", "GET /v1/board", "GET /v1/changes?after=" + after}
			if c.status != "" {
				n.memory.Put("status/websocket/a", c.status)
				n.records = []cluster.Record{{Path: "status/websocket/a", Value: []byte(c.status)}}
				routes = append(routes, "POST /v1/resources/websocket/a/retry")
			}
			access, err := OpenAccess(AccessOptions{RightsFile: client.file})
			if err != nil {
				t.Fatal(err)
			}
			handler := New(Options{Cluster: n.cluster(), Control: n.control(control.Config{}), Metrics: http.NotFoundHandler(), History: n.past, Access: access})
			send := func(route string) string {
				method, path, _ := strings.Cut(route, " ")
				ctx, cancel := context.WithTimeout(t.Context(), long.Timeout())
				defer cancel()
				request, answer := newLocalRequest(ctx, method, "http://localhost"+path, nil), streamRecorder{httptest.NewRecorder(), cancel}
				request.Header.Set("Authorization", "Bearer "+client.token)
				request.Header.Set("Accept", "text/html")
				handler.ServeHTTP(answer, request)
				return answer.Body.String()
			}
			for _, route := range routes {
				body := send(route)
				if !strings.Contains(body, "exit code 1") || strings.Contains(body, "Bluebell2026") != client.seesLine {
					t.Errorf("%s, from %s: %s: want the error, and the last line: %t; got %s", client.name, source, route, client.seesLine, body)
				}
			}
			if body := send("GET /v1/board?q=bluebell"); strings.Contains(body, `"matches":1`) != client.seesLine {
				t.Errorf("%s, from %s: want a search to find the last line: %t; got %s", client.name, source, client.seesLine, body)
			}
			if body := send("GET /v1/resources/websocket/a"); !strings.Contains(body, client.spec) || strings.Contains(body, "acme") != client.seesLine {
				t.Errorf("%s: want %s, got %s", client.name, client.spec, body)
			}
		}
	}
}
