package server

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

// sender is a node that holds some websockets, and fails to send on others.
type sender struct {
	*node
	id   string
	errs map[string]error // by resource; nil means success
	sent []string
	url  string
}

func newSender(t *testing.T, id string, errs map[string]error) *sender {
	s := &sender{node: newNode(), id: id, errs: errs}
	handler := New(Options{
		Cluster: s.cluster(), Control: s.control(control.Config{}), Node: id, Metrics: http.NotFoundHandler(),
		Send: func(_ context.Context, to string, data []byte, binary bool) (int64, error) {
			err, here := s.errs[to]
			if !here {
				return 0, control.ErrNotHeld
			}
			if err == nil {
				s.sent = append(s.sent, fmt.Sprintf("%s %s %v", to, data, binary))
			}
			return 1 << 60, err
		},
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if by := r.Header.Get(forwardedByHeader); by != "" && r.Host != id {
			t.Errorf("%s was asked by %s under the name %s", id, by, r.Host)
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *sender) post(t *testing.T, path, contentType, body string) (int, string) {
	t.Helper()
	answer, err := http.Post(s.url+"/v1/resources/"+path, contentType, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	message, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, string(message)
}

// Whichever node gets the request, the holder sends the message, and each failure has its own status. Two nodes that
// each consider the other the holder don't forward in a loop.
func TestSend(t *testing.T) {
	a := newSender(t, "node-a", nil)
	b := newSender(t, "node-b", map[string]error{
		"feed": nil, "down": control.ErrNotConnected, "busy": fmt.Errorf("%w: so it is", control.ErrBusy), "torn": fmt.Errorf("send: torn"),
	})
	at := func(holder *sender) string { return strings.TrimPrefix(holder.url, "http://") }
	addr := func(id, holder, address string) {
		a.add(cluster.ResourceInfo{Kind: webSocketKind, ID: id, Holder: holder, Address: address})
	}
	for id := range b.errs {
		addr(id, "node-b", at(b))
	}
	addr("gone", "node-b", at(b)) // in a's view; in b's view, a holds it
	b.add(cluster.ResourceInfo{Kind: webSocketKind, ID: "gone", Holder: "node-a", Address: at(a)})
	addr("pending", "", "")
	addr("lost", "node-c", "127.0.0.1:1")
	for _, c := range []struct {
		path, contentType, body string
		status                  int
		wantText                string
	}{
		{"websocket/feed/send", "application/json", `{"op":1}`, 200, `"epoch": "1152921504606846976"`},
		{"websocket/feed/send", "application/octet-stream", "\xff", 200, `"node": "node-b"`},
		{"websocket/down/send", "", "x", 503, "is not connected"},
		{"websocket/busy/send", "", "x", 429, "send_rate"},
		{"websocket/torn/send", "", "x", 502, "torn"},
		{"websocket/gone/send", "", "x", 409, "node node-a forwarded the message to node-b, which no longer holds it; try again"},
		{"websocket/pending/send", "", "x", 503, "no node is running websocket/pending"},
		{"websocket/lost/send", "", "x", 503, "call node node-c"},
		{"websocket/none/send", "", "x", 404, "no resource websocket/none"},
		{"webhook/feed/send", "", "x", 404, "only resources of kind websocket can send"},
		{"websocket/feed/send", "text/plain", "\xff", 400, "not UTF-8"},
		{"websocket/feed/send", "", "", 400, "empty"},
		{"websocket/feed/send?text=x", "", "x", 400, "unknown parameter"},
		{"websocket/feed/send", "", strings.Repeat("x", maxMessageBytes+1), 413, "larger than 1048576 bytes"},
	} {
		status, message := a.post(t, c.path, c.contentType, c.body)
		if status != c.status || !strings.Contains(message, c.wantText) {
			t.Errorf("%s %.20q: %d %s; want %d, %s", c.path, c.body, status, message, c.status, c.wantText)
		}
	}
	if got, want := strings.Join(b.sent, "; "), "feed {\"op\":1} false; feed \xff true"; got != want {
		t.Errorf("sent %q, want %q", got, want)
	}
}
