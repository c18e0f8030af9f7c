//go:build linux && e2e

package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/natstest"
)

// awaitPosts waits until the receiver has n POSTs for name, which is "path event".
func (w *world) awaitPosts(r *receiver, name string, n int) {
	w.t.Helper()
	w.awaitReceiver(r, fmt.Sprintf("%d POSTs of %s", n, name), func() bool { return r.posts[name] >= n })
}

// awaitReceiver waits until ok returns true. It calls ok with r.mu held, after every change.
func (w *world) awaitReceiver(r *receiver, what string, ok func() bool) {
	w.t.Helper()
	late := time.After(waitTimeout)
	for {
		r.mu.Lock()
		there, changed := ok(), r.changed
		r.mu.Unlock()
		if there {
			return
		}
		select {
		case <-changed:
		case <-late:
			r.update(func() { what += fmt.Sprintf(": not within the time; there are %v", r.posts) })
			w.t.Fatal(what)
		}
	}
}

// awaitWebhookState waits until a key or a value under dir in a webhook's state contains text.
func (w *world) awaitWebhookState(id, dir, text string) {
	w.t.Helper()
	below := w.Prefix + "state/webhook/" + id + "/" + dir
	w.awaitKeys(fmt.Sprintf("%s with %s", below, text), below, func(kv map[string]string) bool {
		for name, value := range kv {
			if strings.Contains(name+value, text) {
				return true
			}
		}
		return false
	})
}

// awaitDelivered waits until a webhook's cursor has reached the event at, with nothing in flight.
func (w *world) awaitDelivered(id, at string) {
	w.t.Helper()
	w.awaitKeys(id+" at "+at, w.Prefix+"state/webhook/"+id+"/cursor", func(kv map[string]string) bool {
		for _, cursor := range kv {
			return strings.Contains(cursor, at) && !strings.Contains(cursor, "flight")
		}
		return false
	})
}

// awaitKeys waits until ok returns true for the keys and values with the prefix below.
func (w *world) awaitKeys(what, below string, ok func(map[string]string) bool) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
	defer cancel()
	for {
		response, err := w.Client.Get(ctx, below, clientv3.WithPrefix())
		if err != nil {
			w.t.Fatalf("%s: %v", what, err)
		}
		kv := map[string]string{}
		for _, k := range response.Kvs {
			kv[string(k.Key)] = string(k.Value)
		}
		if ok(kv) {
			return
		}
		watching := w.Client.Watch(ctx, below, clientv3.WithPrefix(), clientv3.WithRev(response.Header.Revision+1))
		if _, open := <-watching; !open {
			w.t.Fatalf("%s: not within the time; there is %v", what, kv)
		}
	}
}

// silentListener returns an address that accepts connections and never responds, so a TLS handshake hangs. It
// counts each connection in r under name.
func silentListener(t *testing.T, r *receiver, name string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	done := make(chan struct{})
	serving.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			r.update(func() { r.posts[name]++ })
			serving.Go(func() { <-done; _ = conn.Close() })
		}
	})
	t.Cleanup(func() { _ = l.Close(); close(done); serving.Wait() })
	return l.Addr().String()
}

// closedAddress refuses connections.
const closedAddress = "127.0.0.1:1"

// retrySchedule returns the retry schedule for a receiver behaviour. Refused events wait for an operator. Otherwise a
// retry might be in flight, or all retries be used up, when the holder is killed.
func retrySchedule(point string) (schedule string) {
	if point == "refused" {
		return `["24h"]`
	}
	return `["500ms", "500ms", "5s", "5s", "5s", "5s", "5s", "5s"]`
}

// putWebhook creates a webhook that delivers the topic t to the URL to.
func (w *world) putWebhook(id, to, mode string) {
	w.t.Helper()
	w.putWebhookWithSchedule(retrySchedule(""), id, to, mode)
}

func (w *world) putWebhookWithSchedule(schedule, id, to, mode string) {
	w.t.Helper()
	u, err := url.Parse(to)
	if err != nil {
		w.t.Fatal(err)
	}
	w.must(w.Put(w.ctx, "resources/webhook/"+id, fmt.Sprintf(`{"url": %q, "topics": ["t"], "delivery": %q, "timeout": "5m", "connect_timeout": "5m",
		"retry": {"schedule": %s}, "breaker": {"failures": 0},
		"network": {"allow_http": true, "ports": [%s]}}`, to, mode, schedule, u.Port())))
}

// Wherever in a delivery the holder is killed, no mode loses the event. Only at_least_once resends an event that may
// have arrived, and does so until it is accepted.
func TestKillsAtEachPointOfADelivery(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	absent := "http://" + closedAddress + "/"
	modes := []string{"once", "effectively_once", "at_least_once"}
	for _, mode := range modes {
		for _, point := range []string{"unanswered", "refused", "taken"} {
			w.putWebhookWithSchedule(retrySchedule(point), mode+"-"+point, r.URL+"/"+mode+"/"+point, mode)
		}
		w.putWebhook(mode+"-hanging", "https://"+silentListener(t, r, mode+"-hanging"), mode)
		w.putWebhookWithSchedule(retrySchedule("refused"), mode+"-absent", absent, mode)
	}
	first := w.start(nodeID(0))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	for _, mode := range modes {
		w.awaitPosts(r, "/"+mode+"/unanswered e1", 1)
		w.awaitPosts(r, "/"+mode+"/refused e1", 1)
		w.awaitPosts(r, "/"+mode+"/taken e1", 1)
		w.awaitDelivered(mode+"-taken", "t/e1")
		w.awaitPosts(r, mode+"-hanging", 1)
		w.awaitWebhookState(mode+"-absent", "waiting/", "~e1")
	}
	w.awaitWebhookState("once-refused", "dead/", "~e1")
	w.awaitWebhookState("effectively_once-refused", "waiting/", "~e1")
	w.awaitWebhookState("at_least_once-refused", "waiting/", "~e1")
	first.Worker.Kill()
	w.awaitProcessExit(first.Worker)
	close(r.fixed)
	w.must(w.Put(w.ctx, "topics/t/e2", `{"n":2}`)) // before any intent
	w.start(nodeID(1))
	for _, mode := range modes {
		for _, point := range []string{"unanswered", "refused", "taken"} {
			w.awaitPosts(r, "/"+mode+"/"+point+" e2", 1)
		}
		w.awaitPosts(r, mode+"-hanging", 3) // e1 can't have left, so it is tried again beside e2
	}
	for _, mode := range modes[:2] {
		w.awaitWebhookState(mode+"-unanswered", "doubt/", "~e1")
		w.awaitWebhookState(mode+"-absent", "waiting/", "~e1")
	}
	w.awaitPosts(r, "/at_least_once/unanswered e1", 2)
	for _, mode := range modes[1:] {
		w.expectDrm(0, "1 event", "replay", "webhook/"+mode+"-refused", "--all-waiting")
		w.awaitPosts(r, "/"+mode+"/refused e1", 2)
	}
	w.awaitWebhookState("at_least_once-absent", "waiting/", "~e1")
	for _, mode := range modes {
		for _, point := range []string{"unanswered", "refused", "taken"} {
			id := mode + "-" + point
			w.awaitDelivered(id, "t/e2")
			for _, e := range []string{"e1", "e2"} {
				t.Logf("%-17s %-11s %s: %d POSTs", mode, point, e, r.count("/"+mode+"/"+point+" "+e))
			}
		}
		for _, name := range []string{"/taken e1", "/taken e2", "/unanswered e2", "/refused e2"} {
			if n := r.count("/" + mode + name); n != 1 {
				t.Errorf("%s: %d POSTs of the event that was accepted immediately; want 1", mode+name, n)
			}
		}
	}
	for _, name := range []string{"/once/unanswered e1", "/effectively_once/unanswered e1", "/once/refused e1"} {
		if n := r.count(name); n != 1 {
			t.Errorf("%s: %d POSTs; want 1", name, n)
		}
	}
	if f := r.fences["/at_least_once/unanswered e1"]; f[0] == f[1] {
		t.Errorf("both holders sent the epoch %s", f[0])
	}
}

// A leaving node waits for a POST in flight, so that the event doesn't become in doubt.
func TestLeavingWaitsForAnswers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	w.putWebhook("slow", r.URL+"/slow", "effectively_once")
	leaving := w.start(nodeID(0))
	w.start(nodeID(1))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	w.awaitPosts(r, "/slow e1", 1)
	claims, err := w.Claims(w.ctx)
	w.must(err)
	for _, n := range w.Nodes() {
		if n.ID == claims[cluster.Key{Kind: "webhook", ID: "slow"}].Node {
			leaving = n
		}
	}
	var left sync.WaitGroup
	left.Go(func() {
		if code, err := leaving.Leave(w.ctx); code != 0 || err != nil {
			t.Errorf("left with %d, %v", code, err)
		}
	})
	w.awaitKeys("the mark of leaving", w.Prefix+"nodes/"+leaving.ID, func(kv map[string]string) bool {
		return strings.Contains(kv[w.Prefix+"nodes/"+leaving.ID], `"leaving":true`)
	})
	close(r.fixed)
	left.Wait()
	w.must(w.Put(w.ctx, "topics/t/e2", `{"n":2}`))
	w.awaitPosts(r, "/slow e2", 1)
	w.awaitDelivered("slow", "t/e2")
	w.awaitKeys("no event on record", w.Prefix+"state/webhook/slow/", func(kv map[string]string) bool {
		for name := range kv {
			// the fence key exists after a retried write
			if !strings.HasSuffix(name, "/cursor") && !strings.HasSuffix(name, "/selections") && !strings.HasSuffix(name, "/fence") {
				return false
			}
		}
		return true
	})
	if r.count("/slow e1") != 1 || r.count("/slow e2") != 1 {
		t.Errorf("%d and %d POSTs; want 1 each", r.count("/slow e1"), r.count("/slow e2"))
	}
}

// receiver is a webhook target that counts POSTs by path and event. A word in the path selects its behaviour:
// "unanswered", "refused", "gone" or "slow".
type receiver struct {
	*httptest.Server
	mu          sync.Mutex
	posts       map[string]int // complete requests, keyed by "path event"
	bodies      map[string][]string
	fences      map[string][]string
	cancelledAt map[string]time.Time // when each unanswered POST was cancelled
	changed     chan struct{}
	fixed       chan struct{} // once closed, every POST is accepted
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{posts: map[string]int{}, bodies: map[string][]string{}, fences: map[string][]string{}, cancelledAt: map[string]time.Time{}, changed: make(chan struct{}), fixed: make(chan struct{})}
	r.Server = httptest.NewServer(r)
	t.Cleanup(r.Close)
	t.Cleanup(r.CloseClientConnections)
	return r
}

// ServeHTTP implements http.Handler.
func (r *receiver) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	body, err := io.ReadAll(q.Body)
	if err != nil {
		return
	}
	name := q.URL.Path + " " + q.Header.Get("Webhook-Id")
	// Decide the response before counting the POST, because a test may close r.fixed as soon as it sees the count.
	taken := false
	select {
	case <-r.fixed:
		taken = true
	default:
	}
	r.update(func() {
		r.posts[name]++
		r.bodies[name] = append(r.bodies[name], string(body))
		r.fences[name] = append(r.fences[name], q.Header.Get("Drm-Fence"))
	})
	switch {
	case taken:
	case strings.Contains(q.URL.Path, "unanswered"):
		<-q.Context().Done()
		r.update(func() { r.cancelledAt[name] = time.Now() })
	case strings.Contains(q.URL.Path, "refused"):
		w.WriteHeader(http.StatusServiceUnavailable)
	case strings.Contains(q.URL.Path, "gone"):
		w.WriteHeader(http.StatusGone)
	case strings.Contains(q.URL.Path, "slow"):
		select {
		case <-r.fixed:
		case <-q.Context().Done():
		}
	}
}

func (r *receiver) update(what func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	what()
	close(r.changed)
	r.changed = make(chan struct{})
}

// count returns the number of POSTs for name, which is "path event".
func (r *receiver) count(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.posts[name]
}

// startUnansweredPosts creates a webhook for each delivery mode, starts a node and publishes an event. It returns the
// modes once each webhook has a POST in flight without a response.
func (w *world) startUnansweredPosts(r *receiver) (modes []string) {
	w.t.Helper()
	modes = []string{"once", "effectively_once", "at_least_once"}
	for _, mode := range modes {
		w.putWebhook(mode, r.URL+"/"+mode+"/unanswered", mode)
	}
	w.start(nodeID(0))
	w.must(w.Put(w.ctx, "topics/t/e1", `{"n":1}`))
	for _, mode := range modes {
		w.awaitPosts(r, "/"+mode+"/unanswered e1", 1)
	}
	close(r.fixed) // accept all later POSTs
	return modes
}

// expectResolved waits until the next holder has resumed delivery. Depending on the mode, the unanswered event must be
// in doubt, or have been sent again with a higher fencing token.
func (w *world) expectResolved(r *receiver, modes []string) {
	w.t.Helper()
	w.must(w.Put(w.ctx, "topics/t/e2", `{"n":2}`))
	for _, mode := range modes {
		w.awaitPosts(r, "/"+mode+"/unanswered e2", 1)
		w.awaitDelivered(mode, "t/e2")
	}
	w.awaitPosts(r, "/at_least_once/unanswered e1", 2)
	for _, mode := range modes[:2] {
		w.awaitWebhookState(mode, "doubt/", "~e1")
		if n := r.count("/" + mode + "/unanswered e1"); n != 1 {
			w.t.Errorf("%s: %d POSTs; want 1", mode, n)
		}
	}
	for name, fences := range r.fences {
		last := int64(0)
		for _, text := range fences {
			fence, err := strconv.ParseInt(text, 10, 64)
			if err != nil || fence <= last {
				w.t.Errorf("%s came with the fences %v", name, fences)
			}
			last = fence
		}
	}
}

// A node that is frozen during a POST for longer than the TTL is replaced by one with a higher fencing token. It sends
// nothing after it resumes.
func TestAHolderThatSleepsInTheMiddleOfARequest(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	modes := w.startUnansweredPosts(r)
	sleeper := w.node(0)
	w.must(sleeper.Supervisor.Stop(w.ctx))
	w.must(sleeper.Worker.Stop(w.ctx))
	w.start(nodeID(1))
	w.expectResolved(r, modes)
	sleeper.Supervisor.Cont()
	sleeper.Worker.Cont()
	w.awaitFencing(sleeper)
	for _, mode := range modes {
		want := map[string]int{"at_least_once": 2}[mode]
		if n := r.count("/" + mode + "/unanswered e1"); n != max(want, 1) {
			t.Errorf("%s: %d POSTs after it woke up", mode, n)
		}
	}
}

// If etcd is unreachable, an unanswered POST continues during the trust window, and is cancelled before another node
// could hold the webhook.
func TestEtcdIsGoneInTheMiddleOfARequest(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Processes(t, 1)
	w := newWorld(t, e.Endpoints())
	r := newReceiver(t)
	modes := w.startUnansweredPosts(r)
	at := time.Now()
	e.Members[0].Stop()
	w.awaitReceiver(r, "all called off", func() bool { return len(r.cancelledAt) == len(modes) })
	for name, off := range r.cancelledAt {
		if took := off.Sub(at); took > ttl {
			t.Errorf("%s was called off after %v; the leases lasted for %v", name, took, ttl)
		}
	}
	e.Members[0].Cont()
	w.expectResolved(r, modes)
}

// A JetStream source gives the same guarantees as topics when the holder is killed. An event in flight becomes in
// doubt, and a delivered or waiting event is neither resent early nor lost, regardless of what NATS considers
// unacknowledged.
func TestKillsWithAStream(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	r := newReceiver(t)
	srv := natstest.Start(t)
	js := srv.JetStream(t)
	natstest.CreateStream(t, js, "EVENTS", "t")
	publish := func(id string) {
		_, err := js.Publish(w.ctx, "t", []byte(`{"n":1}`), jetstream.WithMsgID(id))
		w.must(err)
	}
	points := []string{"unanswered", "refused", "taken"}
	modes := []string{"effectively_once", "at_least_once"}
	for _, mode := range modes {
		for _, point := range points {
			w.putStreamWebhook(r.URL, mode, point, srv.URL)
		}
	}
	publish("e1")
	first := w.start(nodeID(0))
	for _, mode := range modes {
		for _, point := range points {
			w.awaitPosts(r, "/"+mode+"/"+point+" e1", 1)
		}
		w.awaitDelivered(mode+"-taken", "t/e1")
		w.awaitWebhookState(mode+"-refused", "waiting/", "~e1")
	}
	first.Worker.Kill()
	w.awaitProcessExit(first.Worker)
	close(r.fixed)
	publish("e2")
	w.start(nodeID(1))
	for _, mode := range modes {
		for _, point := range points {
			w.awaitPosts(r, "/"+mode+"/"+point+" e2", 1)
		}
		w.expectDrm(0, "1 event", "replay", "webhook/"+mode+"-refused", "--all-waiting")
		w.awaitPosts(r, "/"+mode+"/refused e1", 2)
	}
	w.awaitWebhookState("effectively_once-unanswered", "doubt/", "~e1")
	w.awaitPosts(r, "/at_least_once/unanswered e1", 2)
	for _, mode := range modes {
		for _, point := range points {
			w.awaitDelivered(mode+"-"+point, "t/e2")
			if n := r.count("/" + mode + "/" + point + " e2"); n != 1 {
				t.Errorf("%s, %s: %d POSTs of e2; want 1", mode, point, n)
			}
		}
		if n := r.count("/" + mode + "/taken e1"); n != 1 {
			t.Errorf("%s: %d POSTs of the event that was accepted immediately; want 1", mode, n)
		}
	}
	if n := r.count("/effectively_once/unanswered e1"); n != 1 {
		t.Errorf("effectively_once: %d POSTs of the unanswered event; want 1", n)
	}
}

// putStreamWebhook creates a webhook that delivers the stream EVENTS to the receiver.
func (w *world) putStreamWebhook(receiver, mode, point, nats string) {
	w.t.Helper()
	u, err := url.Parse(receiver)
	w.must(err)
	w.must(w.Put(w.ctx, "resources/webhook/"+mode+"-"+point, fmt.Sprintf(`{"url": %q, "source": {"type": "jetstream", "url": %q, "stream": "EVENTS"}, "start": "oldest",
		"delivery": %q, "timeout": "5m", "connect_timeout": "5m", "retry": {"schedule": %s}, "breaker": {"failures": 0},
		"network": {"allow_http": true, "ports": [%s]}}`, receiver+"/"+mode+"/"+point, nats, mode, retrySchedule(point), u.Port())))
}
