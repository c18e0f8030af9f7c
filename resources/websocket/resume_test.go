package websocket

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
)

// stateFixture is an etcd with a state.Batcher and the claim of one resource.
type stateFixture struct {
	t       *testing.T
	store   *lease.Store
	batcher *state.Batcher
}

func newStateFixture(t *testing.T) *stateFixture {
	t.Helper()
	store, batcher := statetest.Open(t, lease.Config{Endpoints: etcdtest.Start(t).Endpoints()})
	return &stateFixture{t: t, store: store, batcher: batcher}
}

// claim assigns the resource to a node.
func (s *stateFixture) claim(node, change string, lastRun time.Time) cluster.Claim {
	s.t.Helper()
	epoch := statetest.Put(s.t, s.store, cluster.ClaimPath(cluster.Key{Kind: Kind, ID: "feed"}), `{"node":"`+node+`"}`)
	return cluster.Claim{Epoch: epoch, Node: node, Change: change, LastRun: lastRun}
}

// storedRecord returns the resource's stored resume record.
func (s *stateFixture) storedRecord() string {
	s.t.Helper()
	records, err := state.Load(s.t.Context(), s.store, cluster.Key{Kind: Kind, ID: "feed"})
	if err != nil {
		s.t.Fatal(err)
	}
	if len(records) == 0 {
		return ""
	}
	return string(records[0].Value)
}

// memoryState is a stateFixture for a synctest bubble. It adapts the in-memory store to a state.Batcher that gets no
// operator requests.
type memoryState struct {
	*clustertest.Client
	memory  *clustertest.Memory
	batcher *state.Batcher
}

func newMemoryState(t *testing.T) *memoryState {
	memory := clustertest.NewMemory(1)
	s := &memoryState{Client: memory.Client("book"), memory: memory}
	s.batcher = state.New(s, state.Options{})
	var running sync.WaitGroup
	running.Go(func() { _ = s.batcher.Run(t.Context()) }) // always returns nil
	t.Cleanup(running.Wait)
	return s
}

// claim assigns the resource to a node.
func (s *memoryState) claim(node, change string, lastRun time.Time) cluster.Claim {
	epoch := s.memory.Put(cluster.ClaimPath(cluster.Key{Kind: Kind, ID: "feed"}), `{"node":"`+node+`"}`)
	return cluster.Claim{Epoch: epoch, Node: node, Change: change, LastRun: lastRun}
}

func (s *memoryState) Read(ctx context.Context, paths ...string) ([]cluster.Record, error) {
	answer, err := s.Commit(ctx, []cluster.Op{{Read: paths}})
	if err != nil {
		return nil, err
	}
	return answer.Results[0].Read, nil
}

func (s *memoryState) List(_ context.Context, r lease.Range, each func(cluster.Batch) error) error {
	return each(cluster.Batch{Records: s.memory.List(r.Below), Rev: s.memory.Rev(), Listing: true, Complete: true})
}

func (*memoryState) FollowRange(ctx context.Context, _ lease.Range, _ chan<- cluster.Batch) error {
	<-ctx.Done()
	return ctx.Err()
}

// gateway is a server with resumable sessions. It sends events on request and retains them for replay.
type gateway struct {
	t     *testing.T
	asked chan map[string]any // the first message of each connection
	more  chan int            // how many further events to send
	mu    sync.Mutex
	seq   int
}

func (g *gateway) serve(conn *websocket.Conn, _ *http.Request) {
	ask := readJSON(g.t, conn)
	if ask == nil {
		return
	}
	g.asked <- ask
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		_ = readUntilClosed(conn)
	}()
	defer func() { <-gone }()
	defer conn.Close()
	g.mu.Lock()
	from := g.seq
	g.mu.Unlock()
	if ask["op"] == "resume" {
		from = int(ask["seq"].(float64))
	} else {
		writeTexts(conn, `{"t":"ready","session":"s1"}`)
	}
	for {
		g.mu.Lock()
		for ; from < g.seq; from++ {
			writeTexts(conn, fmt.Sprintf(`{"t":"event","s":%d}`, from+1))
		}
		g.mu.Unlock()
		select {
		case n := <-g.more:
			g.mu.Lock()
			g.seq += n
			g.mu.Unlock()
		case <-gone:
			return
		}
	}
}

const resumeFields = `, "reconnect": {"initial": "100ms"}, "subscribe": [{"op": "identify"}], "control": [{"when": "data.t == 'invalid'", "do": "new_session"}],
	"resume": {"capture": {"seq": "data.s", "session": "data.session"}, "persist_every": "100ms",
		"send": {"op": "resume", "session": "${resume.session}", "seq": "${resume.seq}"}}`

// Another node resumes the session after the last message that the sink accepted. The old holder's buffered messages
// are resent, nothing is missed, and no gap is reported.
func TestAnotherNodeResumes(t *testing.T) {
	t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
	s := newStateFixture(t)
	g := &gateway{t: t, asked: make(chan map[string]any, 10), more: make(chan int, 10)}
	url := serveWebsocket(t, g.serve)
	lines := make(chan []byte, 100)
	stuck := make(chan struct{})
	n := 0
	first := launch(t, setup{url: url, fields: resumeFields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{}), stdout: func(b []byte) {
		if n++; n > 4 { // the sink accepts ready and three events
			<-stuck
			return
		}
		lines <- b
	}})
	if ask := receive(t, g.asked, "nothing asked"); ask["op"] != "identify" {
		t.Errorf("asked for %v", ask)
	}
	for range 3 {
		receive(t, lines, "nothing received")
		g.more <- 1
	}
	receive(t, lines, "nothing received")
	g.more <- 2
	wait.Until(t, "six messages", func() bool { return first.count.Received() == 6 })
	first.stop(cluster.ErrMoving)
	_ = first.awaitExit()
	close(stuck)

	second := launch(t, setup{url: url, fields: resumeFields, batcher: s.batcher, claim: s.claim("n2", cluster.ChangeHandOff, time.Now())})
	if ask := receive(t, g.asked, "nothing asked"); fmt.Sprint(ask) != "map[op:resume seq:3 session:s1]" {
		t.Errorf("asked for %v, kept was %s", ask, s.storedRecord())
	}
	for _, want := range []string{"map[s:4 t:event]", "map[s:5 t:event]"} {
		if e := second.nextEvent(); fmt.Sprint(e["data"]) != want {
			t.Errorf("received %v, want %s", e, want)
		}
	}
	if gaps := second.count.Sum("drm_gaps_total"); gaps > 0 {
		t.Errorf("%v gaps reported", gaps)
	}
}

// Captured values are stored while connected, so a crash loses little. A session that the server invalidates is not
// resumed again, and the whole gap is then reported.
func TestSessionsThatEnd(t *testing.T) {
	t.Parallel()
	s := newStateFixture(t)
	asked := make(chan string, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		ask := readJSON(t, conn)
		asked <- fmt.Sprint(ask["op"])
		if ask["op"] == "resume" {
			writeTexts(conn, `{"t":"invalid"}`)
		} else {
			writeTexts(conn, `{"session":"s1","s":1}`)
		}
		_ = readUntilClosed(conn)
	})
	first := launch(t, setup{url: url, fields: resumeFields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
	first.nextEvent()
	wait.Until(t, "something kept", func() bool { return s.storedRecord() != "" })
	first.stop(cluster.ErrTrustEnded) // as in a crash, nothing more is written
	_ = first.awaitExit()
	receive(t, asked, "nothing asked")

	lost := time.Now().Add(-time.Minute)
	second := launch(t, setup{url: url, fields: resumeFields, batcher: s.batcher, claim: s.claim("n2", cluster.ChangeTakeover, lost)})
	for _, want := range []string{"resume", "identify"} {
		if got := receive(t, asked, "nothing asked"); got != want {
			t.Errorf("asked to %s, want %s", got, want)
		}
	}
	for _, want := range []string{"gap", "message", "gap", "message"} { // the refusal is an item too
		if e := second.nextEvent(); e["type"] != "drm.websocket."+want || e["data"].(map[string]any)["from"] != nil {
			t.Errorf("the sink got %v, want a %s without from", e, want)
		}
	}
}

// A spec change also closes with close_on_handover, for services that end a session on 1000 and 1001. The session is
// resumed unless the change affects the fields that it depends on.
func TestEditedSpec(t *testing.T) {
	t.Parallel()
	const fields = `, "close_on_handover": 4000, "filter": "", "headers": {}, "subscribe": [{"op": "identify"}],
		"resume": {"capture": {"session": "data.session"}, "send": {"op": "resume"}}`
	for _, edit := range []struct{ from, to, asks string }{
		{`"filter": ""`, `"filter": "true"`, "resume"},
		{`[{"op": "identify"}]`, `[ {"op":"identify"} ]`, "resume"},
		{`[{"op": "identify"}]`, `[{"op": "identify", "intents": 2}]`, "identify"},
		{`"headers": {}`, `"headers": {"X-Who": "another"}`, "identify"},
		{`{"session": "data.session"}`, `{"id": "data.session"}`, "identify"},
	} {
		t.Run(edit.to, func(t *testing.T) {
			s := newStateFixture(t)
			asked := make(chan any, 10)
			closed := make(chan error, 10)
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				asked <- readJSON(t, conn)["op"]
				writeTexts(conn, `{"session":"s1"}`)
				closed <- readUntilClosed(conn)
			})
			first := launch(t, setup{url: url, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
			receive(t, asked, "nothing asked")
			_ = first.nextEvent()
			first.stop(cluster.ErrChanged)
			_ = first.awaitExit()
			if err := receive(t, closed, "still open"); !websocket.IsCloseError(err, 4000) {
				t.Errorf("closed with %v, want 4000", err)
			}
			launch(t, setup{
				url: url, fields: strings.Replace(fields, edit.from, edit.to, 1), batcher: s.batcher, claim: s.claim("n1", cluster.ChangeRenewed, time.Now()),
			})
			if got := receive(t, asked, "nothing asked"); got != edit.asks {
				t.Errorf("asked to %v, want %s", got, edit.asks)
			}
		})
	}
}

// After a disconnect, the same node resumes from the last message that it read, unless the close code is in no_resume.
func TestResumesItself(t *testing.T) {
	t.Parallel()
	s := newStateFixture(t)
	asked := make(chan string, 10)
	codes := make(chan int, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		asked <- fmt.Sprint(readJSON(t, conn))
		writeTexts(conn, `{"session":"s2","s":7}`)
		_ = conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(<-codes, ""), time.Now().Add(time.Second))
		_ = readUntilClosed(conn)
	})
	launch(t, setup{url: url, fields: resumeFields + `, "close_codes": {"no_resume": [4009]}`, batcher: s.batcher, claim: s.claim("n1", "", time.Time{})})
	for _, turn := range []struct {
		asks string
		code int
	}{{"map[op:identify]", 4000}, {"map[op:resume seq:7 session:s2]", 4009}, {"map[op:identify]", 4000}} {
		if got := receive(t, asked, "nothing asked"); got != turn.asks {
			t.Errorf("asked %s, want %s", got, turn.asks)
		}
		codes <- turn.code
	}
}

// An idle connection keeps pinging with its captured values beyond max_age. The values of a session that the server
// refuses are discarded entirely, not merged with the next session's.
func TestMaxAge(t *testing.T) {
	t.Parallel()
	s := newStateFixture(t)
	beats := make(chan string, 100)
	next := make(chan struct{})
	var dials atomic.Int32
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		if fmt.Sprint(readJSON(t, conn)) != "map[op:identify]" {
			return
		}
		if dials.Add(1) == 1 {
			writeTexts(conn, `{"session":"s1","s":100}`)
		} else {
			writeTexts(conn, `{"s":1}`)
		}
		gone := make(chan struct{})
		go func() {
			defer close(gone)
			for beat := readJSON(t, conn); beat != nil; beat = readJSON(t, conn) {
				beats <- fmt.Sprint(beat)
			}
		}()
		select {
		case <-next:
			_ = conn.Close()
		case <-gone:
		}
		<-gone
	})
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "subscribe": [{"op": "identify"}],
		"reconnect": {"initial": "400ms", "max": "400ms"}, "ping": {"type": "message", "interval": "300ms", "message": {"d": "${resume.seq}", "of": "${resume.session}"}},
		"resume": {"capture": {"seq": "data.s", "session": "data.session"}, "max_age": "1s", "send": {"op": "resume"}}`})
	for range 4 {
		if beat := receive(t, beats, "no ping"); beat != "map[d:100 of:s1]" {
			t.Errorf("pinged with %s", beat)
		}
	}
	next <- struct{}{}
	for beat := receive(t, beats, "no ping"); beat != "map[d:1 of:<nil>]"; beat = receive(t, beats, "no ping") {
		if beat != "map[d:100 of:s1]" {
			t.Fatalf("pinged with %s", beat)
		}
	}
}

// A server that closes each resume, with no code that the spec lists, doesn't keep the session young.
func TestRefusedSessionExpires(t *testing.T) {
	t.Parallel()
	s := newStateFixture(t)
	began := make(chan struct{}, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		if fmt.Sprint(readJSON(t, conn)) == "map[op:identify]" {
			writeTexts(conn, `{"session":"s1"}`)
			began <- struct{}{}
		}
	})
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "subscribe": [{"op": "identify"}],
		"reconnect": {"initial": "100ms", "max": "100ms"}, "resume": {"capture": {"session": "data.session"}, "max_age": "1s", "send": {"op": "resume"}}`})
	receive(t, began, "no session")
	receive(t, began, "no second session")
}

// A quiet feed keeps its cursor, although a proxy ends each connection before reconnect.stable_after.
func TestQuietSessionOutlivesShortConnections(t *testing.T) {
	t.Parallel()
	s := newStateFixture(t)
	asked := make(chan string, 100)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		request := fmt.Sprint(readJSON(t, conn))
		if asked <- request; request == "map[op:identify]" {
			writeTexts(conn, `{"n":1}`)
			return
		}
		elapse(pipeline.QuietWait + 500*time.Millisecond)
	})
	launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "subscribe": [{"op": "identify"}],
		"reconnect": {"initial": "1500ms", "max": "1500ms", "jitter": "none"},
		"resume": {"capture": {"n": "data.n"}, "max_age": "2900ms", "send": {"op": "resume"}}`})
	for i, want := range []string{"map[op:identify]", "map[op:resume]", "map[op:resume]"} {
		if got := receive(t, asked, "no connection"); got != want {
			t.Fatalf("connection %d sent %s, want %s", i+1, got, want)
		}
	}
}

// After a crash, another node resumes a session that was idle for longer than max_age, because the connection was up
// until the crash.
func TestQuietSessionOutlivesItsHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newMemoryState(t)
		asked := make(chan string, 10)
		dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
			asked <- fmt.Sprint(readJSON(t, conn)["op"])
			writeTexts(conn, `{"session":"s1","s":1}`)
			_ = readUntilClosed(conn)
		})
		fields := resumeFields[:len(resumeFields)-1] + `, "max_age": "1s"}`
		first := launch(t, setup{url: memoryURL, dial: dial, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
		first.nextEvent()
		time.Sleep(2 * time.Second)                               // longer than persist_every and max_age
		next := s.claim("n2", cluster.ChangeTakeover, time.Now()) // the first holder can no longer write, as after a crash
		first.stop(cluster.ErrTrustEnded)
		_ = first.awaitExit()
		launch(t, setup{url: memoryURL, dial: dial, fields: fields, batcher: s.batcher, claim: next})
		checkResumed(t, asked)
	})
}

// checkResumed fails the test unless the first connection started a session and the next one resumed it.
func checkResumed(t *testing.T, asked <-chan string) {
	t.Helper()
	if first, next := receive(t, asked, "nothing asked"), receive(t, asked, "nothing asked"); first != "identify" || next != "resume" {
		t.Errorf("asked to %s, then to %s, want identify, then resume", first, next)
	}
}

// An idle session is also resumed if its connection was lost just before the resource moved.
func TestQuietSessionMovesWhileBackingOff(t *testing.T) {
	for name, lastRun := range map[string]func() time.Time{
		"last run known":   time.Now,
		"last run unknown": func() time.Time { return time.Time{} }, // only the stored record shows the session's age
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newMemoryState(t)
				asked := make(chan string, 10)
				dial := serveInMemory(t, func(conn *websocket.Conn, _ *http.Request) {
					asked <- fmt.Sprint(readJSON(t, conn)["op"])
					writeTexts(conn, `{"session":"s1","s":1}`)
					time.Sleep(2 * time.Second) // longer than persist_every and max_age
				})
				fields := strings.Replace(resumeFields[:len(resumeFields)-1], `"100ms"`, `"1m", "jitter": "none"`, 1) + `, "max_age": "1s"}`
				first := launch(t, setup{url: memoryURL, dial: dial, fields: fields, batcher: s.batcher, claim: s.claim("n1", cluster.ChangeNew, time.Time{})})
				trouble := first.awaitState(control.StateBackingOff)
				first.stop(cluster.ErrMoving)
				_ = first.awaitExit()
				next := s.claim("n2", cluster.ChangeHandOff, lastRun())
				next.Past = &trouble
				launch(t, setup{url: memoryURL, dial: dial, fields: fields, batcher: s.batcher, claim: next})
				checkResumed(t, asked)
			})
		})
	}
}

// Without resume, the sink gets every gap at its place in the sequence.
func TestGaps(t *testing.T) {
	serve := func(conn *websocket.Conn, _ *http.Request) { writeTexts(conn, `"data"`) }
	before := time.Now()
	h := start(t, serveWebsocket(t, serve), `, "reconnect": {"initial": "100ms"}`)
	if e := h.nextEvent(); e["data"] != "data" {
		t.Errorf("begins with %v", e)
	}
	gap := h.nextEvent()
	reported := gap["data"].(map[string]any)
	from, errFrom := time.Parse(time.RFC3339Nano, fmt.Sprint(reported["from"]))
	to, errTo := time.Parse(time.RFC3339Nano, fmt.Sprint(reported["to"]))
	if errFrom != nil || errTo != nil || from.Before(before) || to.Before(from) || to.After(time.Now()) || reported["reason"] == "" {
		t.Errorf("told %v", gap)
	}
	if e := h.nextEvent(); e["data"] != "data" {
		t.Errorf("goes on with %v", e)
	}
	h = launch(t, setup{
		url: serveWebsocket(t, serve), fields: `, "reconnect": {"initial": "100ms"}, "emit_gaps": false`,
		claim: cluster.Claim{Change: cluster.ChangeTakeover, LastRun: before},
	})
	for range 2 {
		if e := h.nextEvent(); e["data"] != "data" {
			t.Errorf("received %v", e)
		}
	}
	if gaps := h.count.Sum("drm_gaps_total"); gaps < 2 {
		t.Errorf("%v gaps counted", gaps)
	}
}

// Values captured during the handshake do not prove that a session was resumed. If the server then invalidates the
// session, the gap starts at the loss of the first connection.
func TestGapOutlastsTheHandshake(t *testing.T) {
	s := newStateFixture(t)
	began := make(chan time.Time, 10)
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		began <- time.Now()
		writeTexts(conn, `{"t":"hello","node":"x"}`)
		if readJSON(t, conn)["op"] == "resume" {
			writeTexts(conn, `{"t":"invalid"}`)
			_ = readUntilClosed(conn)
			return
		}
		writeTexts(conn, `{"s":1}`)
		if len(began) > 1 {
			_ = readUntilClosed(conn)
		}
	})
	h := launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "subscribe": [{"op": "identify"}],
		"reconnect": {"initial": "100ms"}, "handshake": [{"expect": "data.t == 'hello'"}], "control": [{"when": "data.t == 'invalid'", "do": "new_session"}],
		"resume": {"capture": {"seq": "data.s", "node": "data.node"}, "send": {"op": "resume", "seq": "${resume.seq}"}}`})
	e := h.nextEvent()
	for e["type"] != "drm.websocket.gap" {
		e = h.nextEvent()
	}
	<-began
	again := receive(t, began, "not connected again")
	from, err := time.Parse(time.RFC3339Nano, fmt.Sprint(e["data"].(map[string]any)["from"]))
	if err != nil || from.After(again) {
		t.Errorf("reported %v, though nothing was received from before %s on", e["data"], again.UTC())
	}
}

// A connection that opens while the buffer is full is shown as blocked by the sink, not as connecting.
func TestConnectsWhileTheSinkIsFull(t *testing.T) {
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { writeTexts(conn, "a") })
	var h *testRun
	stdout, open := blockedStdout(&h)
	defer open()
	h = startWith(t, url, `, "reconnect": {"initial": "100ms"}, "buffer": {"max_messages": 1}`, stdout, nil)
	h.awaitState(control.StateBackingOff)
	h.awaitState(control.StateSinkBlocked)
}

// Values used only by pings resume nothing, so the gap between two connections is reported. Subscriptions that use a
// captured position do resume.
func TestResumeNeedsAResumingMessage(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]int{
		`"subscribe": ["trades"], "ping": {"type": "message", "message": {"op": 1, "d": "${resume.seq}"}}`: 2,
		`"headers": {"Since": "${resume.seq}"}`:                     0,
		`"subscribe": [{"op": "trades", "since": "${resume.seq}"}]`: 0,
	} {
		t.Run(fields, func(t *testing.T) {
			s := newStateFixture(t)
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) { writeTexts(conn, `{"s":1}`) })
			h := launch(t, setup{url: url, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}), fields: `, "reconnect": {"initial": "100ms"},
				"resume": {"capture": {"seq": "data.s"}}, ` + fields})
			gaps := 0
			for messages := 0; messages < 3; {
				if e := h.nextEvent(); e["type"] == "drm.websocket.gap" {
					gaps++
				} else {
					messages++
				}
			}
			if gaps != want {
				t.Errorf("%d gaps reported in three connections, want %d", gaps, want)
			}
		})
	}
}

const quickReconnect = `, "reconnect": {"initial": "100ms", "max": "100ms"}`

func TestCursorAfterRefusals(t *testing.T) {
	t.Parallel()
	const (
		resumeURL = `, "url": "URL&c=${resume.c}"`
		inURL     = `&c=${resume.c ?? ''}`
		invalid   = `, "invalid_when": "status == 410 && data.error == 'old' && headers['x-why'] == 'age'"`
	)
	for name, test := range map[string]struct {
		query, resume string
		statuses      []int // 0 drops the connection
		want          string
	}{
		"temporary":      {"", resumeURL, []int{503, 429, 0, 502, 408}, "7"},
		"expired token":  {"", resumeURL, []int{401}, "7"},
		"refused":        {"", resumeURL, []int{400}, ""},
		"not invalid":    {"", resumeURL + invalid, []int{400}, "7"},
		"in url":         {inURL, invalid, []int{503}, "7"},
		"invalid in url": {inURL, invalid, []int{410}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStateFixture(t) // the record of another case would cause a gap before the first message
			var dials atomic.Int32
			cursors := make(chan string, 10)
			url := serve(t, func(w http.ResponseWriter, r *http.Request) {
				n := int(dials.Add(1)) - 2
				if n >= 0 && n < len(test.statuses) {
					if test.statuses[n] == 0 {
						panic(http.ErrAbortHandler)
					}
					w.Header().Set("X-Why", "age")
					http.Error(w, `{"error":"old"}`, test.statuses[n])
					return
				}
				upgradeHandler(t, func(conn *websocket.Conn, _ *http.Request) {
					if writeTexts(conn, `{"c":7}`); n >= 0 {
						cursors <- r.FormValue("c")
						_ = readUntilClosed(conn)
					}
				})(w, r)
			})
			h := launch(t, setup{
				url: url + test.query, batcher: s.batcher, claim: s.claim("n1", "", time.Time{}),
				fields: quickReconnect + `, "resume": {"capture": {"c": "data.c"}` + strings.Replace(test.resume, "URL", url, 1) + `}`,
			})
			if got := receive(t, cursors, "not connected again"); got != test.want {
				t.Errorf("connected with cursor %q, want %q", got, test.want)
			}
			want := []string{"drm.websocket.message", "drm.websocket.message"}
			if test.want == "" {
				want = slices.Insert(want, 1, "drm.websocket.gap")
			}
			for i, eventType := range want {
				if e := h.nextEvent(); e["type"] != eventType {
					t.Fatalf("event %d is %v, want the types %v", i, e, want)
				}
			}
		})
	}
}

func TestURLTemplatesAreValidated(t *testing.T) {
	for fields, want := range map[string]string{
		`"url": "wss://${resume.c}/"`:          "can't choose the host",
		`"url": "wss://x.example/${resume.d}"`: "not in resume.capture",
		`"url": "wss://x.example/${data.c}"`:   "no message has arrived before connecting",
		`"url": "wss://x.example/${TOKEN}"`:    "placeholder",
		`"url": "wss://x.example/", "keepalive_http": {"url": "https://x.example/${url_from.key}"}`: "keepalive_http.url",
		`"url": "wss://x.example/", "keepalive_http": {"method": "PUT"}`:                            "keepalive_http.url",
	} {
		if _, err := readSpec([]byte(`{"resume": {"capture": {"c": "data.c"}}, ` + fields + `}`)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}

func TestTokenRenewal(t *testing.T) {
	t.Parallel()
	const own = `"url": "WS", AUTH`
	for name, test := range map[string]struct {
		fields string
		code   int
		reason string
		want   int32 // token requests for three connections
	}{
		"ordinary":       {own, 1001, "restart", 1},
		"reconnect":      {own + `, "control": [{"when": "data == 'no'", "do": "reconnect"}]`, 1000, "", 1},
		"unknown code":   {own, 4001, "", 2},
		"no greeting":    {own + `, "handshake": [{"expect": "data == 'yes'"}]`, 1000, "", 2},
		"reason":         {own, 1000, "Token expired", 3},
		"no_resume":      {own + `, "close_codes": {"no_resume": [4001]}`, 4001, "", 3},
		"new_session":    {own + `, "control": [{"when": "data == 'no'", "do": "new_session"}]`, 1000, "", 3},
		"new_token":      {own + `, "control": [{"when": "data == 'no'", "do": "new_token"}]`, 1000, "", 3},
		"url_from":       {`"url_from": {"url": "API", "extract": "'WS'", AUTH}`, 4401, "", 3},
		"subscribe_http": {`"url": "WS", "subscribe_http": [{"url": "API", AUTH}]`, 3000, "", 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var issued, dials atomic.Int32
			api := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
				if strings.HasSuffix(r.URL.Path, "/token") {
					fmt.Fprintf(w, `{"access_token":"T%d"}`, issued.Add(1))
				}
			})
			url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
				if dials.Add(1) < 3 {
					writeTexts(conn, "no")
					_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(test.code, test.reason))
				} else {
					writeTexts(conn, "yes")
				}
				_ = readUntilClosed(conn)
			})
			auth := `"auth": {"type": "oauth2_client_credentials", "token_url": "` + api + `/token", "client_id": "drm", "client_secret": "hush"}`
			h := start(t, "", `{`+strings.NewReplacer("WS", url, "API", api, "AUTH", auth).Replace(test.fields)+quickReconnect+`}`)
			h.awaitState(control.StateBackingOff)
			h.awaitState(control.StateBackingOff)
			h.awaitState(control.StateConnected)
			if got := issued.Load(); got != test.want {
				t.Errorf("%d token requests, want %d", got, test.want)
			}
		})
	}
}

func TestKeepaliveFailures(t *testing.T) {
	t.Parallel()
	statuses := make(chan int)
	api := serveHTTP(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.FormValue("s"); got != "a&b" {
			t.Errorf("extended session %q", got)
		}
		select {
		case status := <-statuses:
			w.Header().Set("Retry-After", "0.06")
			w.WriteHeader(status)
		case <-r.Context().Done():
		}
	})
	url := serveWebsocket(t, func(conn *websocket.Conn, _ *http.Request) {
		writeTexts(conn, `{"session":"a&b"}`)
		_ = readUntilClosed(conn)
	})
	h := start(t, url, quickReconnect+`, "handshake": [{"expect": "true"}],
		"keepalive_http": {"url": "`+api+`?s=${data.session}", "interval": "100ms", "timeout": "5m"}`)
	const up, down = control.StateConnected, control.StateBackingOff
	for _, connection := range [][]struct {
		status int
		state  string
	}{{{401, up}, {500, up}, {200, up}, {404, down}}, {{503, up}, {503, up}, {503, down}}, {}} {
		h.awaitState(up)
		for _, step := range connection {
			statuses <- step.status
			if c := receive(t, h.conditions, "no report"); c.State != step.state || (c.Err == nil) != (step.status == 200) {
				t.Fatalf("after %d: %+v", step.status, c)
			}
		}
	}
}
