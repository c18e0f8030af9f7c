//go:build linux && e2e

package overload

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/fleet"
	"github.com/drm-cluster/drm/internal/testing/provider"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// marker is in each message once, so that they can be counted in any format.
const marker = "celsius"

// flood is one node with one core, and a server whose open connections send it backlogs. The server has these routes:
//
//	/ws, /sse   send the parameter count of messages, padded to size, once begun is closed; with rows, each is a list
//	/sink       counts the messages that it gets
//	/flaky      the same, but it answers 503 while isDown is set
type flood struct {
	t       *testing.T
	fleet   *fleet.Fleet
	node    *fleet.Node
	address string
	begun   chan struct{}

	isDown            atomic.Bool
	opened, delivered atomic.Int64
}

// startFlood starts etcd, the server and the node, which gets the given environment variables.
func startFlood(t *testing.T, program string, env ...string) *flood {
	f := &flood{t: t, begun: make(chan struct{})}
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	f.address = server.Listener.Addr().String()
	var err error
	f.fleet, err = fleet.New(fleet.Config{
		Program: program, Dir: t.ArtifactDir(), Client: etcdtest.Client(t, etcdtest.Processes(t, 1).Endpoints()), Prefix: "/drm/",
		Flags:   []string{"--ttl=30s", "--log-level=info", fleet.WaitForEtcdFlag},
		Prepare: func(_ string, cmd *exec.Cmd) { prepareNode(cmd, env...) },
	})
	must(t, err)
	t.Cleanup(f.fleet.Close)
	f.node, err = f.fleet.Start(t.Context(), "n0")
	must(t, err)
	return f
}

// ServeHTTP implements http.Handler.
func (f *flood) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/ws":
		if conn, err := new(websocket.Upgrader).Upgrade(w, r, nil); err == nil {
			defer conn.Close()
			f.sendBacklog(r, func(message []byte) error { return conn.WriteMessage(websocket.TextMessage, message) })
		}
	case r.URL.Path == "/sse":
		w.Header().Set("Content-Type", "text/event-stream")
		flush := http.NewResponseController(w).Flush
		_ = flush() // the next one reports an error
		f.sendBacklog(r, func(message []byte) error {
			fmt.Fprintf(w, "data: %s\n\n", message)
			return flush()
		})
	case r.URL.Path == "/flaky" && f.isDown.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		var body bytes.Buffer
		if _, err := body.ReadFrom(r.Body); err == nil {
			f.delivered.Add(int64(bytes.Count(body.Bytes(), []byte(marker))))
		}
	}
}

// sendBacklog sends the messages that r asks for, and keeps the connection open until the test ends.
func (f *flood) sendBacklog(r *http.Request, send func(message []byte) error) {
	f.opened.Add(1)
	ended := f.t.Context().Done()
	select {
	case <-f.begun:
	case <-ended:
		return
	}
	count, _ := strconv.Atoi(r.FormValue("count"))
	size, _ := strconv.Atoi(r.FormValue("size"))
	rows, _ := strconv.Atoi(r.FormValue("rows"))
	for seq := 1; seq <= count; seq++ {
		message := formatMessage(seq, size)
		if rows > 0 {
			message = formatList(rows)
		}
		if send(message) != nil {
			return
		}
	}
	<-ended
}

func formatMessage(seq, size int) []byte {
	return fmt.Appendf(nil, `{"seq":%d,%q:"%s"}`, seq, marker, strings.Repeat("1", size))
}

func formatList(rows int) []byte {
	list := []byte("[")
	for seq := range rows {
		list = append(append(list, formatMessage(seq, 0)...), ',')
	}
	return append(list[:len(list)-1], ']')
}

// newFeed returns the spec of a websocket or an event stream with a backlog, and with a sink at the given path.
func (f *flood) newFeed(k *kind, count, size int, sinkPath string) provider.Spec {
	query := fmt.Sprintf("?count=%d&size=%d", count, size)
	spec := provider.Spec{"sink": provider.Spec{
		"type": "http", "url": "http://" + f.address + sinkPath, "timeout": "2m", "batch": provider.Spec{"max": 100}, "retry": provider.Spec{"max": "1s"},
	}}
	if k == streams {
		return addFields(spec, provider.Spec{"url": "http://" + f.address + "/sse" + query, "stream": "sse", "timeout": "1h"})
	}
	return addFields(spec, provider.Spec{"url": "ws://" + f.address + "/ws" + query, "ping": provider.Spec{"interval": "1h"}})
}

// putCopies creates n resources with one spec.
func (f *flood) putCopies(k *kind, name string, n int, spec provider.Spec) {
	text, err := json.Marshal(spec)
	must(f.t, err)
	specs := map[string]string{}
	for i := range n {
		specs[cluster.ResourcePath(cluster.Key{Kind: k.resourceKind, ID: fmt.Sprint(name, "-", i)})] = string(text)
	}
	must(f.t, f.fleet.PutAll(f.t.Context(), specs))
}

// awaitCount waits until read returns at least want. It fails the test as soon as the node has lost its worker, its
// leases, a connection or a message.
func (f *flood) awaitCount(what string, want int64, read func() int64) {
	for got := int64(0); got < want; { // the time limit applies to each step, because a busy machine may take long
		before := got
		wait.UntilState(f.t, what, func() (bool, string) {
			log := f.node.Log()
			for _, loss := range []string{`msg="worker ended"`, `msg="term ended"`, `msg="connection lost"`, "messages lost"} {
				if strings.Contains(log, loss) {
					f.t.Fatalf("%s: want no loss, got %s after %d of %d:\n%s", what, loss, got, want, f.node.Tail())
				}
			}
			got = read()
			return got >= min(before+want/10+1, want), fmt.Sprintf("want %d, got %d", want, got)
		})
	}
}

// playBurst gives all accounts a backlog at once, which is about a TTL of work for the node. Only the last message of
// each passes its filter.
func playBurst(t *testing.T, program string, k *kind) {
	const backlog = 20
	f, filter := startFlood(t, program), provider.Spec{"filter": fmt.Sprint("all(1..1500, # > 0) && data.seq == ", backlog)}
	events := map[string]string{}
	if k == webhooks {
		f.putCopies(k, "account", accounts, addFields(filter, provider.Spec{
			"url": "http://" + f.address + "/sink", "topics": []string{eventTopic}, "start": "oldest", "timeout": "2m", "concurrency": backlog,
		}))
		for seq := 1; seq <= backlog; seq++ {
			events[fmt.Sprintf("topics/%s/e%02d", eventTopic, seq)] = fmt.Sprintf(`{"type": "changed", "data": %s}`, formatMessage(seq, 0))
		}
		must(t, f.fleet.Put(t.Context(), "topics/"+eventTopic+"/first", fmt.Sprintf(`{"type": "changed", "data": %s}`, formatMessage(backlog, 0))))
		f.awaitCount("the webhooks start", accounts, f.delivered.Load)
		f.delivered.Store(0)
	} else {
		f.putCopies(k, "account", accounts, addFields(filter, f.newFeed(k, backlog, 0, "/sink")))
		f.awaitCount("the accounts connect", accounts, f.opened.Load)
	}
	throttle(t, f.node.Worker.Signal, 50*time.Millisecond, 150*time.Millisecond)
	close(f.begun)
	must(t, f.fleet.PutAll(t.Context(), events))
	f.awaitCount("the backlogs are handled", accounts, f.delivered.Load)

	for text, want := range map[string]bool{"lacks CPU time": true, "etcd is unreachable": false, "the sink is blocked": false} {
		if got := strings.Contains(f.node.Log(), text); got != want {
			t.Errorf("whether the log says %q: want %t, got %t:\n%s", text, want, got, f.node.Tail())
		}
	}
	report, _ := exec.CommandContext(t.Context(), program, "doctor", "--endpoints", f.fleet.Client.Endpoints()[0]).CombinedOutput()
	if !bytes.Contains(report, []byte("node n0 lacks CPU time")) {
		t.Errorf("want drm doctor to report the lack of CPU time, got:\n%s", report)
	}
}
