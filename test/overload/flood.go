//go:build linux && e2e

package overload

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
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
//	/document   has the same messages for a poll, one in each response
//	/sink       counts the messages that it gets
//	/flaky      the same, but it answers 503 while isDown is set
//
// The paths below /sink and /flaky record each message in arrivals, instead of counting it.
type flood struct {
	t       *testing.T
	fleet   *fleet.Fleet
	node    *fleet.Node
	address string
	begun   chan struct{}
	waves   [20]chan struct{} // begun is the first; the parameter wave selects another

	mayDrop      bool // the feeds' policy is to drop messages
	mayReconnect bool // the node may close responses, whose messages the server then sends again

	isDown, sendsLittle        atomic.Bool // with sendsLittle, new connections get a small send buffer
	opened, delivered, refused atomic.Int64
	messages                   sync.Map // see shareMessage
	arrivals                   arrivals
}

// startFlood starts etcd, the server and the node, which gets the given environment variables.
func startFlood(t *testing.T, program string, env ...string) *flood {
	f := &flood{t: t}
	for i := range f.waves {
		f.waves[i] = make(chan struct{})
	}
	f.begun = f.waves[0]
	f.address = f.startServer()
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

// startServer serves the routes on a new port until the test ends.
func (f *flood) startServer() (address string) {
	server := httptest.NewUnstartedServer(f)
	server.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateNew && f.sendsLittle.Load() {
			_ = conn.(*net.TCPConn).SetWriteBuffer(96 << 10) // fails only if the connection is closed
		}
	}
	server.Start()
	f.t.Cleanup(server.Close)
	f.t.Cleanup(server.CloseClientConnections) // or Close waits for the messages that the node doesn't read
	return server.Listener.Addr().String()
}

// startHTTP2Server is startServer with TLS and HTTP/2.
func (f *flood) startHTTP2Server() (address, caFile string) {
	server := httptest.NewUnstartedServer(f)
	server.EnableHTTP2 = true
	server.StartTLS()
	f.t.Cleanup(server.Close)
	f.t.Cleanup(server.CloseClientConnections)
	caFile = filepath.Join(f.t.TempDir(), "ca.crt")
	must(f.t, os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return server.Listener.Addr().String(), caFile
}

// ServeHTTP implements http.Handler.
func (f *flood) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/ws":
		f.serveWebsocket(w, r)
	case r.URL.Path == "/sse":
		w.Header().Set("Content-Type", "text/event-stream")
		write := func(parts ...[]byte) error {
			_, _ = new(net.Buffers(parts)).WriteTo(w) // Flush reports an error
			return http.NewResponseController(w).Flush()
		}
		keepAlive := func() { _ = write([]byte(":\n\n")) } // the next message reports an error
		keepAlive()
		f.sendBacklog(r, keepAlive, func(message []byte) error { return write([]byte("data: "), message, []byte("\n\n")) })
	case r.URL.Path == "/document":
		f.serveDocument(w, r)
	case strings.HasPrefix(r.URL.Path, "/flaky") && f.isDown.Load():
		f.refused.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	case strings.Count(r.URL.Path, "/") > 1:
		f.arrivals.record(r.Body)
	default:
		var body bytes.Buffer
		if _, err := body.ReadFrom(r.Body); err == nil {
			f.delivered.Add(int64(bytes.Count(body.Bytes(), []byte(marker))))
		}
	}
}

// serveWebsocket sends a backlog, and answers pings. A pong waits for as long as the message before it does.
func (f *flood) serveWebsocket(w http.ResponseWriter, r *http.Request) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return
	}
	conn.SetPingHandler(func(data string) error { return conn.WriteControl(websocket.PongMessage, []byte(data), time.Time{}) })
	var reader sync.WaitGroup
	defer reader.Wait()
	defer conn.Close()
	reader.Go(func() { _, _, _ = conn.NextReader() }) // the node sends only control frames, so this lasts until the end
	f.sendBacklog(r, func() {}, func(message []byte) error { return conn.WriteMessage(websocket.TextMessage, message) })
}

// serveDocument answers a poll with the message after the one that its ETag names, or with 304 after the last. Until
// begun is closed, the document is a small message 0.
func (f *flood) serveDocument(w http.ResponseWriter, r *http.Request) {
	known, seq, size := r.Header.Get("If-None-Match"), 0, 0
	if times.IsClosed(f.waves[parseNumber(r, "wave")]) {
		seq, _ = strconv.Atoi(strings.Trim(known, `"`))
		seq, size = min(seq+1, parseNumber(r, "count")), parseNumber(r, "size")
	}
	tag := fmt.Sprintf(`"%d"`, seq)
	w.Header().Set("ETag", tag)
	if tag == known {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	message := f.shareMessage(seq, size)
	w.Header().Set("Content-Length", strconv.Itoa(len(message)))
	_, _ = w.Write(message) // after an error, the next poll gets the same message
}

// sendBacklog sends the messages that r asks for, and keeps the connection open until the test ends. It calls keepAlive
// every 10 s while it has nothing to send.
func (f *flood) sendBacklog(r *http.Request, keepAlive func(), send func(message []byte) error) {
	f.opened.Add(1)
	for begun, ticks := f.waves[parseNumber(r, "wave")], time.Tick(10*time.Second); ; {
		select {
		case <-f.t.Context().Done():
			return
		case <-ticks:
			keepAlive()
		case <-begun:
			begun = nil
			for seq := range parseNumber(r, "count") {
				message := f.shareMessage(seq+1, parseNumber(r, "size"))
				if rows := parseNumber(r, "rows"); rows > 0 {
					message = formatList(rows)
				}
				if send(message) != nil {
					return
				}
			}
		}
	}
}

// parseNumber returns a parameter of r, or 0 if it is missing.
func parseNumber(r *http.Request, name string) int {
	n, _ := strconv.Atoi(r.FormValue(name))
	return n
}

// shareMessage is formatMessage, but all connections get the same slice.
func (f *flood) shareMessage(seq, size int) []byte {
	format, _ := f.messages.LoadOrStore([2]int{seq, size}, sync.OnceValue(func() []byte { return formatMessage(seq, size) }))
	return format.(func() []byte)()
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
	f.putEach(k.resourceKind, name, n, func(string) provider.Spec { return spec })
}

// putEach creates n resources, whose ids are name-0, name-1 and so on.
func (f *flood) putEach(resourceKind, name string, n int, newSpec func(id string) provider.Spec) {
	specs := map[string]string{}
	for i := range n {
		id := fmt.Sprint(name, "-", i)
		text, err := json.Marshal(newSpec(id))
		must(f.t, err)
		specs[cluster.ResourcePath(cluster.Key{Kind: resourceKind, ID: id})] = string(text)
	}
	must(f.t, f.fleet.PutAll(f.t.Context(), specs))
}

// awaitCount waits until read returns at least want. It fails the test as soon as the node has lost its worker, its
// leases, a connection or, unless mayDrop is set, a message.
func (f *flood) awaitCount(what string, want int64, read func() int64) {
	for got := int64(0); got < want; { // the time limit applies to each step, because a busy machine may take long
		before := got
		wait.UntilState(f.t, what, func() (bool, string) {
			log := f.node.Log()
			for _, loss := range []string{`msg="worker ended"`, `msg="term ended"`, `msg="connection lost"`, "messages lost"} {
				if strings.Contains(log, loss) && (loss != "messages lost" || !f.mayDrop) && (loss != `msg="connection lost"` || !f.mayReconnect) {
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
