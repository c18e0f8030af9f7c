package webhook

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/leaktest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// TestMain runs the tests and then expects every goroutine of this package and of post to end.
func TestMain(m *testing.M) {
	long.SetParallelism(8)
	specs.AllowAll()
	timeouts.Stretch(timeouts.OfFeeds...)
	os.Exit(leaktest.Run(m))
}

// orderEvent returns a sample event, as the log would.
func orderEvent() events.Event {
	return events.Event{
		Topic: "orders", ID: "evt_1", At: events.Position{Rev: 7, Name: "orders/evt_1"}, Type: "order.paid",
		Time: time.Date(2026, 1, 2, 3, 4, 5, 600, time.UTC), ContentType: "application/json", Data: []byte(`{"amount": 12, "customer": "ada"}`),
	}
}

// senderTo returns a sender for a test server. fields is appended to its spec.
func senderTo(t *testing.T, to, fields string) *sender {
	t.Helper()
	u, err := url.Parse(to)
	if err != nil {
		t.Fatal(err)
	}
	network := `"network": {"allow_http": true, "deny_cidrs": ["127.0.0.2/32"], "ports": [` + u.Port() + `]}`
	spec, err := parseSpec([]byte(`{"url": "` + to + `", "topics": ["orders"], ` + network + fields + `}`))
	if err != nil {
		t.Fatal(err)
	}
	return openSender(t, spec, &egress.Guard{AllowLoopback: true})
}

// openSender returns the sender of a run that lasts until the test ends.
func openSender(t testing.TB, s *spec, guard *egress.Guard) *sender {
	c := kindenv.Offline()
	c.Guard, c.Batcher, c.Agent, c.Origin = guard, statetest.Run(t, state.EmptyStore{}), "drm/test", "drm.example"
	env, cache := kindenv.New(c), tokens.NewCache(t.Context(), c.Batcher, cluster.Claim{Held: t.Context()})
	t.Cleanup(func() { cache.Close(); env.HTTP.Close() })
	return newSender(env, s, cache)
}

// receiver is an HTTP server that records its requests.
type receiver struct {
	*httptest.Server
	mu       sync.Mutex
	requests []*http.Request
	bodies   []string
}

func newReceiver(t testing.TB, answer func(w http.ResponseWriter, r *http.Request)) *receiver {
	t.Helper()
	rec := &receiver{}
	rec.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err == nil {
			rec.mu.Lock()
			rec.requests = append(rec.requests, r)
			rec.bodies = append(rec.bodies, string(body))
			rec.mu.Unlock()
		}
		answer(w, r)
	}))
	t.Cleanup(rec.Close)
	return rec
}

// last returns the latest request and its body.
func (r *receiver) last(t *testing.T) (*http.Request, string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.requests) == 0 {
		t.Fatal("no request came")
	}
	return r.requests[len(r.requests)-1], r.bodies[len(r.bodies)-1]
}

func respondStatus(code int) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// expect checks the effect of an attempt, and that its error contains wantText.
func (o outcome) expect(t *testing.T, want effect, wantText string) {
	t.Helper()
	if o.effect != want || (o.err == nil) != (want == delivered) || o.err != nil && !strings.Contains(o.err.Error(), wantText) {
		t.Errorf("verdict %d, %v; want %d, %s", o.effect, o.err, want, wantText)
	}
}

// try makes the first attempt to deliver orderEvent.
func (s *sender) try(ctx context.Context) outcome { return s.attempt(ctx, orderEvent(), 1, 41, nil) }

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// rig runs webhooks on a real etcd as a node does, except that the test writes their claims.
type rig struct {
	t      *testing.T
	ctx    context.Context
	client *clientv3.Client
	store  *lease.Store
	runner *Runner
	count  *metertest.Series
}

func newRig(t *testing.T, endpoints []string) *rig {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	store, batcher := statetest.Open(t, lease.Config{Endpoints: endpoints, RequestTimeout: 2 * time.Second, FreshEvery: 100 * time.Millisecond})
	r := &rig{t: t, ctx: ctx, store: store, client: etcdtest.Client(t, endpoints), count: metertest.New()}
	log := eventlog.Open(store, eventlog.Options{Memory: 1 << 20})
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.Etcd, c.Topics, c.Batcher, c.Agent, c.Origin = true, store, log, batcher, "drm/test", "drm.example"
	c.Meter = r.count.Meter
	r.runner = New(kindenv.New(c))
	running, end := context.WithCancel(context.Background())
	var joined sync.WaitGroup
	joined.Go(func() { _ = log.Run(running) })
	t.Cleanup(func() { end(); joined.Wait(); r.runner.env.HTTP.Close() })
	return r
}

// holder is one run of a webhook.
type holder struct {
	r     *rig
	claim cluster.Claim
	stop  context.CancelFunc      // stops the run, as for a move, an edit or a removal
	lose  context.CancelCauseFunc // ends the claim
	ended chan error

	mu        sync.Mutex
	condition cluster.Condition
	changed   chan struct{}
}

// hold puts a webhook and runs it under a new epoch until the test ends.
func (r *rig) hold(id, to, more string) *holder {
	r.t.Helper()
	u, err := url.Parse(to)
	if err != nil {
		r.t.Fatal(err)
	}
	k := cluster.Key{Kind: Kind, ID: id}
	spec := fmt.Sprintf(`{"url": %q, "topics": ["t"], "start": "oldest", "network": {"allow_http": true, "ports": [%s]}%s}`, to, u.Port(), more)
	if strings.Contains(more, `"start"`) {
		spec = strings.Replace(spec, `"start": "oldest", `, "", 1)
	}
	if strings.Contains(more, `"topics"`) {
		spec = strings.Replace(spec, `"topics": ["t"], `, "", 1)
	}
	h := &holder{r: r, ended: make(chan error, 1), changed: make(chan struct{})}
	held, lose := context.WithCancelCause(context.Background())
	ctx, let := context.WithCancel(held)
	h.lose, h.stop = lose, let
	h.claim = cluster.Claim{Key: k, Spec: json.RawMessage(spec), SpecRev: r.put(cluster.ResourcePath(k), spec), Held: held, Report: h.report}
	h.claim.Epoch = r.put(cluster.ClaimPath(k), `{"node":"n"}`)
	var running sync.WaitGroup
	running.Go(func() { h.ended <- r.runner.Run(ctx, h.claim) })
	r.t.Cleanup(func() { lose(cluster.ErrClaimLost); running.Wait() })
	return h
}

func (h *holder) report(c cluster.Condition) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.condition = c
	close(h.changed)
	h.changed = make(chan struct{})
}

// wait waits for the run to end, and returns its error.
func (h *holder) wait() error {
	h.r.t.Helper()
	select {
	case err := <-h.ended:
		return err
	case <-h.r.ctx.Done():
		h.r.t.Fatal("the run has not ended")
		return nil
	}
}

// awaitState waits until the webhook reports a state, and returns the reported error.
func (h *holder) awaitState(state string) error {
	h.r.t.Helper()
	for {
		h.mu.Lock()
		is, changed := h.condition, h.changed
		h.mu.Unlock()
		if is.State == state {
			return is.Err
		}
		select {
		case <-changed:
		case <-h.r.ctx.Done():
			h.r.t.Fatalf("it shows %s, %v; want %s", is.State, is.Err, state)
		}
	}
}

func (r *rig) put(path, value string) int64 {
	r.t.Helper()
	answer, err := r.client.Put(r.ctx, "/drm/"+path, value)
	if err != nil {
		r.t.Fatal(err)
	}
	return answer.Header.Revision
}

// publish puts n events, numbered from from, a hundred in each transaction.
func (r *rig) publish(from, n int) {
	r.t.Helper()
	for i := 0; i < n; i += 100 {
		var ops []clientv3.Op
		for j := from + i; j < from+min(i+100, n); j++ {
			ops = append(ops, clientv3.OpPut("/drm/topics/t/"+eventID(j), fmt.Sprintf(`{"data":{"n":%d}}`, j)))
		}
		if _, err := r.client.Txn(r.ctx).Then(ops...).Commit(); err != nil {
			r.t.Fatal(err)
		}
	}
}

// awaitLogSync waits until the node's log has seen all earlier writes and deletions.
func (r *rig) awaitLogSync() {
	r.t.Helper()
	last := events.Event{Topic: "other", ID: "e", At: events.Position{Rev: r.put("topics/other/e", "1")}}
	if _, err := r.runner.env.Topics.Get(r.ctx, last.Ref()); err != nil {
		r.t.Fatal(err)
	}
}

func eventID(i int) string { return fmt.Sprintf("e%05d", i) }

// ledger returns a consistent snapshot of a webhook's ledger by entry name, and the decoded cursor.
func (r *rig) ledger(id string) (map[string]string, cursor) {
	r.t.Helper()
	below := "/drm/" + cluster.StatePath(cluster.Key{Kind: Kind, ID: id}, "")
	answer, err := r.client.Get(r.ctx, below, clientv3.WithPrefix())
	if err != nil {
		r.t.Error(err)
		return nil, cursor{}
	}
	found, c := map[string]string{}, cursor{}
	for _, kv := range answer.Kvs {
		found[strings.TrimPrefix(string(kv.Key), below)] = string(kv.Value)
	}
	if at, ok := found[cursorName]; ok {
		if err := json.Unmarshal([]byte(at), &c); err != nil {
			r.t.Error(err)
		}
	}
	return found, c
}

// awaitLedger waits until a webhook's ledger satisfies ok.
func (r *rig) awaitLedger(id, what string, ok func(found map[string]string, c cursor) bool) {
	r.t.Helper()
	below := "/drm/" + cluster.StatePath(cluster.Key{Kind: Kind, ID: id}, "")
	watching := r.client.Watch(clientv3.WithRequireLeader(r.ctx), below, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	var last map[string]string
	for {
		if _, open := <-watching; !open {
			r.t.Fatalf("%s: not within the time; on record is %v", what, last)
		}
		found, c := r.ledger(id)
		if ok(found, c) {
			return
		}
		last = found
	}
}

// awaitSettled waits until a webhook has consumed the log up to the event numbered last, and nothing is in flight or
// waiting.
func (r *rig) awaitSettled(id string, last int) {
	r.t.Helper()
	r.awaitLedger(id, "all settled up to "+eventID(last), func(found map[string]string, c cursor) bool {
		for name := range found {
			if strings.HasPrefix(name, waitingDir) {
				return false
			}
		}
		return strings.HasSuffix(c.At.Name, eventID(last)) && len(c.Flight) == 0
	})
}

// idsIn returns the ids of the events that have an entry in a ledger directory.
func idsIn(found map[string]string, dir string) (ids []string) {
	for name := range found {
		if ref, ok := strings.CutPrefix(name, dir); ok {
			ids = append(ids, ref[strings.LastIndexByte(ref, '~')+1:])
		}
	}
	return ids
}

// counts returns the number of requests for each event.
func (r *receiver) counts() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := map[string]int{}
	for _, q := range r.requests {
		n[q.Header.Get("Webhook-Id")]++
	}
	return n
}

// rawServer is a TCP server that handles each connection with a test's function, and counts connections and requests.
type rawServer struct {
	url   string
	conns atomic.Int64
	posts atomic.Int64 // complete requests, counted by readPost

	closing <-chan struct{} // closed when the test ends
}

func newRawServer(t *testing.T, serve func(r *rawServer, conn net.Conn)) *rawServer {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	r := &rawServer{url: "http://" + listener.Addr().String(), closing: ctx.Done()}
	var joined sync.WaitGroup
	joined.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			r.conns.Add(1)
			joined.Go(func() {
				defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
				defer conn.Close()
				serve(r, conn)
			})
		}
	})
	t.Cleanup(func() {
		stop()
		_ = listener.Close()
		joined.Wait()
	})
	return r
}

// readPost reads one whole request.
func (r *rawServer) readPost(from *bufio.Reader) error {
	req, err := http.ReadRequest(from)
	if err != nil {
		return err
	}
	if _, err = io.Copy(io.Discard, req.Body); err == nil {
		r.posts.Add(1)
	}
	return err
}

// respondRaw returns a handler that reads one request, writes head, and then writes more repeatedly until the write
// fails.
func respondRaw(head, more string) func(*rawServer, net.Conn) {
	return func(r *rawServer, conn net.Conn) {
		if err := r.readPost(bufio.NewReader(conn)); err != nil {
			return
		}
		_, err := io.WriteString(conn, head)
		for err == nil && more != "" {
			_, err = io.WriteString(conn, more)
		}
		readUntilClosed(conn)
	}
}

// readUntilClosed reads until the other side closes the connection.
func readUntilClosed(conn net.Conn) { _, _ = io.Copy(io.Discard, conn) }

// resetConn closes a connection with a TCP reset.
func resetConn(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}

// laneFixture is a lane with the events e0, e1, … that a test drives step by step. Every transaction commits
// immediately.
type laneFixture struct {
	*simulation
	fates map[string]string
}

func newLaneFixture(t *testing.T, change func(*spec)) *laneFixture {
	b := &laneFixture{simulation: newSimulation(t, 1, change), fates: map[string]string{}}
	b.faultFree = true
	b.lane.onFate = b.recordFate
	for _, e := range b.log[:10] {
		b.lane.enqueue(e, b.keyOf(e.Ref()), b.now)
	}
	return b
}

func (b *laneFixture) recordFate(fate string, d *delivery) {
	b.fates[d.ref] = fate
	b.onFate(fate, d)
}

// startReady admits the ready deliveries, stores their intents, and returns their refs.
func (b *laneFixture) startReady() (refs []string) {
	begun, _ := b.admit()
	for _, d := range begun {
		b.lane.addIntent(d)
		refs = append(refs, d.ref)
	}
	b.commit()
	return refs
}

// finish ends the active attempt for ref with the outcome o, and commits the result.
func (b *laneFixture) finish(ref string, o outcome) {
	b.t.Helper()
	d := b.lane.active[ref]
	if d == nil {
		b.t.Fatalf("%s is not being sent", ref)
	}
	b.lane.finishAttempt(d, o, b.now)
	b.commit()
}

// entry returns the ledger entry of an event and its directory.
func (b *laneFixture) entry(ref string) (dir string, e entry) {
	for _, dir := range []string{waitingDir, doubtDir, deadDir} {
		if value, ok := b.ledger[dir+ref]; ok {
			if err := json.Unmarshal(value, &e); err != nil {
				b.t.Fatal(err)
			}
			return dir, e
		}
	}
	return "", e
}

func (b *laneFixture) ref(i int) string { return b.log[i].Ref() }

func sequential(s *spec) { s.Concurrency = 1 }
