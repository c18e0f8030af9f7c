//go:build linux

package campaign

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"path"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// The recorder's websockets can run on any node, and write nothing to etcd. Two other sorts of resource give the
// reports more to get wrong:
//
//   - A poll for each node, which can run only there. It can't fail over, and must save its progress in etcd.
//   - Two resources of different kinds with the same invalid field, which never run.

// pollSilence is how long a poll may deliver nothing and still count as running. It polls every second.
const pollSilence = 5 * time.Second

var invalidResources = []string{"http_poll/invalid", "websocket/invalid"}

func pollName(node string) string { return "http_poll/" + node }

// pollServer is the API and the sink of the polls. Each response has the item after the request's cursor. An API that
// listed an item only once would lose it whenever a fault interrupts its delivery, and the poll would rightly be
// troubled.
type pollServer struct {
	failing atomic.Bool // makes the API respond with an error

	mu        sync.Mutex
	delivered map[string]time.Time // by node
}

func (s *pollServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodPost {
		s.delivered[path.Base(r.URL.Path)] = time.Now()
		return
	}
	if s.failing.Load() {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	after, _ := strconv.Atoi(r.FormValue("after")) // the first request has no cursor
	fmt.Fprintf(w, `[{"id": %d}]`, after+1)
}

// isDelivering reports whether the sink has recently received an item from the poll of a node.
func (s *pollServer) isDelivering(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.delivered[node]) < pollSilence
}

// startPolls starts the poll server on ip, and creates the polls and the invalid resources.
func (c *campaign) startPolls(ip string) {
	c.polls = &pollServer{delivered: map[string]time.Time{}}
	url := c.serveHTTP(ip, c.polls)
	specs := map[string]string{}
	for _, n := range c.nodes {
		specs["resources/"+pollName(n.ID)] = fmt.Sprintf(`{"url": %q, "interval": "1s", "timeout": "2s", "backoff": {"max": "2s"},
			"emit": "items", "id": "data.id", "dedupe": {"max": 10}, "sink": {"type": "http", "url": %[1]q, "timeout": "2s"},
			"cursor": {"param": "after", "extract": "data[0].id"}, "requires": {"node": %q}}`, url+"/"+n.ID, n.ID)
	}
	for _, name := range invalidResources {
		specs["resources/"+name] = `{"weight": -1}`
	}
	c.must(c.fleet.PutAll(c.ctx, specs))
}

// serveHTTP serves handler on a free port of ip until the test ends, and returns its URL.
func (c *campaign) serveHTTP(ip string, handler http.Handler) (url string) {
	listener, err := net.Listen("tcp", ip+":0")
	c.must(err)
	server := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it ends with Close
	c.t.Cleanup(func() {
		c.must(server.Close())
		serving.Wait()
	})
	return "http://" + listener.Addr().String()
}
