//go:build e2e

package manual

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/kinds"
)

// stage runs one spec of the manual on a node of its own. A local server stands in for every HTTP and websocket host
// under example.com, and holds each request until the scenario answers it.
type stage struct {
	*testCluster
	node     *node
	spec     string
	host     string // of the local server
	requests chan *request
	sockets  chan *socket
}

func newStage(t *testing.T, spec string) *stage {
	t.Helper()
	t.Parallel()
	s := &stage{testCluster: newCluster(t), spec: spec, requests: make(chan *request, 100), sockets: make(chan *socket, 100)}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.host = server.Listener.Addr().String()
	s.startNode("a")
	s.node = s.nodes["a"]
	return s
}

var (
	exampleOrigin = regexp.MustCompile(`(http|ws)s://\w+\.example\.com`)
	remoteAddress = regexp.MustCompile(`(?:url|proxy)": "\w+://(\w+@)?[a-z][\w.-]*[:/?"]|\w+\.example\.com[:/"]`)
	envSecret     = regexp.MustCompile(`"from_env": "\w+"`)
)

// put validates the spec as it is written, and stores it after edits, which are pairs of old and new text. It directs
// the spec to the local server, gives every from_env the value secret, and shortens the time between polls and
// connections.
func (s *stage) put(kind string, edits ...string) {
	s.t.Helper()
	s.must(kinds.Check(kind, json.RawMessage(s.spec)))
	text := exampleOrigin.ReplaceAllString(applyEdits(s.t, s.spec, edits), "${1}://"+s.host)
	if address := remoteAddress.FindString(text); address != "" {
		s.t.Fatalf("the spec still names a remote server: %s", address)
	}
	var spec map[string]json.RawMessage
	s.must(json.Unmarshal([]byte(envSecret.ReplaceAllString(text, `"from_env": "MANUAL_SECRET"`)), &spec))
	id := "example"
	switch kind {
	case "http_poll", "source":
		s.must(json.Unmarshal([]byte(`{"interval": "100ms", "min_interval": "100ms"}`), &spec))
	case "websocket":
		spec["reconnect"] = json.RawMessage(`{"initial": "100ms"}`)
	case "trim":
		id = "topics"
	}
	s.must(s.node.Put(s.t.Context(), kind, id, spec))
}

// writeSecret returns the path of a new file with the given content.
func (s *stage) writeSecret(content string) string {
	s.t.Helper()
	path := filepath.Join(s.t.TempDir(), "secret")
	s.must(os.WriteFile(path, []byte(content), 0o600))
	return path
}

func (s *stage) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// expectText fails the test unless got is want, in which … stands for any text. JSON is compared by value.
func (s *stage) expectText(what, got, want string) {
	s.t.Helper()
	pattern := strings.ReplaceAll(regexp.QuoteMeta(normalizeJSON(want)), "…", ".*")
	if !regexp.MustCompile("^" + pattern + "$").MatchString(normalizeJSON(got)) {
		s.t.Fatalf("%s is %s; want %s", what, got, want)
	}
}

// normalizeJSON sorts the members of JSON and removes its white space. It returns other text unchanged.
func normalizeJSON(text string) string {
	var value any
	if json.Unmarshal([]byte(text), &value) != nil {
		return text
	}
	normal, _ := json.Marshal(value) // it was decoded from JSON
	return string(normal)
}

// expectEvents checks one member of each of the sink's next events.
func (s *stage) expectEvents(member string, want ...string) {
	s.t.Helper()
	for _, one := range want {
		event, _ := s.nextEvent()
		got, isText := event[member].(string)
		if !isText {
			encoded, err := json.Marshal(event[member])
			s.must(err)
			got = string(encoded)
		}
		s.expectText(fmt.Sprintf("the %s of %v", member, event), got, one)
	}
}

func (s *stage) expectData(want ...string) { s.t.Helper(); s.expectEvents("data", want...) }
func (s *stage) expectIDs(want ...string)  { s.t.Helper(); s.expectEvents("id", want...) }

// ServeHTTP passes a request or a websocket to the scenario.
func (s *stage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if websocket.IsWebSocketUpgrade(r) {
		if conn, err := (&websocket.Upgrader{Subprotocols: []string{"bearer"}}).Upgrade(w, r, nil); err == nil {
			defer conn.Close()
			s.sockets <- &socket{conn: conn, stage: s, opening: r}
			<-s.t.Context().Done()
		}
		return
	}
	body, _ := io.ReadAll(r.Body) // the scenario notices a partial body
	held := &request{Request: r, stage: s, body: string(body), response: make(chan func(http.ResponseWriter))}
	s.requests <- held
	select {
	case write := <-held.response:
		write(w)
	case <-s.t.Context().Done():
	}
}

// request is an HTTP request that waits for its response.
type request struct {
	*http.Request
	stage    *stage
	body     string
	response chan func(http.ResponseWriter)
}

// expectRequest returns the next request, which must match want, such as "GET /orders?after=…".
func (s *stage) expectRequest(want string) *request {
	s.t.Helper()
	r := receive(s.t, s.requests, "no request; want "+want)
	s.expectText("the request", r.Method+" "+r.RequestURI, want)
	return r
}

func (r *request) expectHeader(name, want string) *request {
	r.stage.t.Helper()
	r.stage.expectText("the header "+name, r.Header.Get(name), want)
	return r
}

func (r *request) expectBody(want string) *request {
	r.stage.t.Helper()
	r.stage.expectText("the body", r.body, want)
	return r
}

// respond answers with the status 200. headers are pairs of a name and a value.
func (r *request) respond(body string, headers ...string) {
	r.response <- func(w http.ResponseWriter) {
		for i := 0; i < len(headers); i += 2 {
			w.Header().Set(headers[i], headers[i+1])
		}
		_, _ = io.WriteString(w, body)
	}
}

func (r *request) respondStatus(status int) {
	r.response <- func(w http.ResponseWriter) { w.WriteHeader(status) }
}

// socket is the server's side of a websocket, which is read only when the scenario expects something.
type socket struct {
	serviceConn
	stage   *stage
	opening *http.Request
}

// expectSocket returns the next websocket, whose path and query must match want.
func (s *stage) expectSocket(want string) *socket {
	s.t.Helper()
	c := receive(s.t, s.sockets, "no websocket; want "+want)
	s.expectText("the websocket's URL", c.opening.RequestURI, want)
	return c
}

// expectMessage returns the client's next message, which must match want.
func (c *socket) expectMessage(want string) string {
	c.stage.t.Helper()
	c.stage.must(c.conn.SetReadDeadline(time.Now().Add(waitTimeout)))
	_, got, err := c.conn.ReadMessage()
	c.stage.must(err)
	c.stage.expectText("the client's message", string(got), want)
	return string(got)
}

// expectClose checks that the client closes the connection next.
func (c *socket) expectClose() {
	c.stage.t.Helper()
	c.stage.must(c.conn.SetReadDeadline(time.Now().Add(waitTimeout)))
	if _, got, err := c.conn.ReadMessage(); err == nil || os.IsTimeout(err) {
		c.stage.t.Fatalf("read %q, %v; want the end of the connection", got, err)
	}
	c.hangUp()
}

func (c *socket) hangUp() { _ = c.conn.Close() }
