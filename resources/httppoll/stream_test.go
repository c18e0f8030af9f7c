package httppoll

import (
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/lazy"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// sendEvents answers with a stream that ends after the text.
func sendEvents(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
		fmt.Fprint(w, text)
	}
}

// keepOpen keeps a response open until the client leaves.
func keepOpen(answer http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		answer(w, r)
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

func (s *server) lastRequest() *http.Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked[len(s.asked)-1]
}

// startRun runs a claim until stop is called or the test ends.
func (r *rig) startRun(c cluster.Claim) (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = r.Run(ctx, c) })
	stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(stop)
	return stop
}

func (r *rig) awaitMatch(pattern string, read func() string) {
	r.t.Helper()
	want := regexp.MustCompile("^" + pattern + "$")
	wait.UntilState(r.t, "want "+pattern, func() (bool, string) {
		got := read()
		return want.MatchString(got), got
	})
}

func (r *rig) awaitState(id, state string) {
	r.t.Helper()
	r.awaitMatch(state, func() string { return r.state(id).State })
}

func (r *rig) awaitOutput(pattern string) {
	r.t.Helper()
	var all []string
	r.awaitMatch(pattern, func() string {
		all = append(all, r.takeOutput()...)
		return strings.Join(all, " ")
	})
}

// A run logs once that its filter misses unnamed events, unless the server writes the name. The status stays healthy.
func TestUnnamedEventIsLogged(t *testing.T) {
	const named, unnamed = "event: message\ndata: 1\n\n", "data: 2\n\n"
	rig := newRig(t)
	for name, c := range map[string]struct {
		filter, events string
		want           int
	}{
		"unnamed": {"event == 'message'", unnamed + unnamed, 1},
		"named":   {"event == 'message'", "data:\n\n" + named + unnamed, 0},
		"both":    {"event in ['', 'message']", unnamed, 0},
	} {
		var log strings.Builder
		rig.env.Log = slog.New(slog.NewTextHandler(&log, nil))
		s := serve(t, keepOpen(sendEvents(c.events+"event: message\ndata: 9\n\n")))
		stop := rig.startRun(rig.claim(name, s.spec(t, `, "stream": "sse", "filter": "`+c.filter+`"`)))
		rig.awaitOutput(".*=9")
		rig.expectState(name, control.StateConnected, "")
		stop()
		if got := strings.Count(log.String(), "write event in ['', 'message'] in filter"); got != c.want {
			t.Errorf("%s: got %d warnings; want %d in\n%s", name, got, c.want, &log)
		}
	}
}

// Patterns of a gap, and of an id that drm has generated.
const gapPattern, generatedID = `gap-\S+={[^}]*}`, `\d+-\d+`

// streamConnections has the events of two connections, and what must become of them.
var streamConnections = map[string]struct {
	fields, first, second  string
	want, resume, wantText string // the output; the second request's Last-Event-ID and query; the last error
}{
	"resumed":           {first: "id: 1\ndata: 1\n\nid: 2\ndata: cut", second: "id: 2\ndata: 2\n\n", want: "1=1 2=2", resume: "1"},
	"no-ids":            {first: "data: 1\n\n", second: "data: 1\n\n", want: generatedID + "=1 " + gapPattern + " " + generatedID + "=1"},
	"no-gaps":           {fields: `, "emit_gaps": false`, first: ":\n", second: "id: 1\ndata: 1\n\n", want: "1=1"},
	"jumped":            {first: "id: 1\ndata: 1\n\nid: 2\ndata: 2\n\n", second: "id: 9\ndata: 9\n\n", want: "1=1 2=2 " + gapPattern + " 9=9", resume: "2"},
	"random-ids":        {first: "id: 7f3a\ndata: 1\n\n", second: "id: c0de\ndata: 2\n\n", want: "7f3a=1 " + gapPattern + " c0de=2", resume: "7f3a"},
	"no-id-first":       {first: "id: 1\ndata: 1\n\nid: 2\ndata: 2\n\n", second: "data: 8\n\nid: 9\ndata: 9\n\n", want: "1=1 2=2 " + gapPattern + " " + generatedID + "=8 9=9", resume: "2"},
	"bare-id-jumps":     {first: "id: 1\ndata: 1\n\nid: 2\ndata: 2\n\n", second: "id: 9\n\n", want: "1=1 2=2 " + gapPattern, resume: "2"},
	"bare-id-continues": {first: "id: 1\ndata: 1\n\nid: 2\ndata: 2\n\n", second: "id: 3\n\n", want: "1=1 2=2", resume: "2"},
	"misspelled-id":     {fields: `, "stream": "sse", "id": "data.di"`, first: "id: 1\ndata: {}\n\n", second: "id: 2\ndata: {}\n\n", want: "1={} 2={}", resume: "1", wantText: "check the spelling"},
	"event-names": {
		fields: `, "stream": "sse", "items": "event == 'put' ? data : []", "cursor": {"param": "since", "extract": "event"}, "error": "event == 'cancel' ? 'overloaded' : nil"`,
		first:  "event: put\ndata: [\"a\"]\n\nevent: mark\ndata: [2]\n\n", second: "event: cancel\ndata: null\n\n",
		want: generatedID + `="a"`, resume: "since=mark", wantText: "overloaded",
	},
	"farewell": {
		fields: `, "filter": "event == ''"`, first: "id: 1\ndata: 1\n\nevent: bye\ndata: 0\n\n", second: "event: hi\ndata: 0\n\nid: 2\ndata: 2\n\n",
		want: "1=1 2=2", resume: "1",
	},
	"farewell-among-items": {
		fields: `, "emit": "items", "id": "data", "filter": "event == ''"`, first: "id: 1\ndata: 1\n\nevent: bye\ndata: 0\n\n",
		second: "event: hi\ndata: 0\n\nid: 2\ndata: 2\n\n", want: "1=1 2=2", resume: "1",
	},
	"farewell-after-no-id": {
		fields: `, "filter": "event == ''"`, first: "id: 1\ndata: 1\n\ndata: 8\n\nevent: bye\ndata: 0\n\n", second: "id: 2\ndata: 2\n\n",
		want: "1=1 " + generatedID + "=8 " + gapPattern + " 2=2", resume: "1",
	},
	"only-id": {first: "id: 1\ndata: 1\n\nid: 5\n\n", want: "1=1", resume: "5"},
	"device": {
		fields: `, "transform": "event + id"`, first: "id: oven\nevent: a\ndata\n\nid: oven\nevent: b\ndata\n\n",
		want: `oven="aoven" ` + generatedID + `="boven"`, resume: "oven",
	},
	"items": {
		fields: `, "emit": "items", "items": "data.list", "id": "data", "filter": "data != 2"`, first: "id: a\ndata: {\"list\": [1, 2]}\n\n",
		second: "id: b\ndata: hello\n\nid: c\ndata: {\"list\": [1, 3]}\n\n", want: "1=1 " + gapPattern + " 3=3", resume: "a", wantText: "lost a message",
	},
	"own-id": {fields: `, "stream": "sse", "id": "data.id"`, first: "id: 1\ndata: {\"id\":7}\n\nid: 2\ndata: {}\n\n", want: `7={"id":7} 2={}`, resume: "2"},
	"items-twice": {
		fields: `, "stream": "sse", "items": "data", "id": "data.id"`, first: "id: 1\ndata: [{\"id\":7}, {}]\n\nid: 2\ndata: {\"id\":7}\n\n",
		want: `7={"id":7} ` + generatedID + `={} 7={"id":7}`, resume: "2",
	},
	"xml": {fields: `, "format": "xml", "transform": "data.a"`, first: "id: 1\ndata: <a>x</a>\n\n", want: `1="x"`, resume: "1"},
	"cursor": {
		fields: `, "stream": "lines", "format": "jsonl", "cursor": {"param": "since", "extract": "data.seq"}, "transform": "data.seq"`,
		first:  "{\"seq\": 1}\r\n\r\n{\"seq\": 2}\n{\"seq\"", want: generatedID + "=1 " + generatedID + "=2", resume: "since=2",
	},
	"error": {
		fields: `, "error": "data.error"`, first: "id: 1\ndata: 1\n\n", second: "id: 2\ndata: 2\n\ndata: {\"error\": \"overloaded\"}\n\ndata: 3\n\n",
		want: "1=1 2=2", resume: "1", wantText: "overloaded",
	},
}

func TestStreamConnections(t *testing.T) {
	rig := newRig(t)
	for name, c := range streamConnections {
		s := serve(t, nil)
		h := rig.startPoller(name, s.spec(t, c.fields))
		for _, text := range []string{c.first, c.second} {
			s.setHandler(sendEvents(text))
			if err := pollOnce(h); err != nil {
				t.Fatal(err)
			}
		}
		if got := strings.Join(rig.takeOutput(), " "); !regexp.MustCompile("^" + c.want + "$").MatchString(got) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
		if last := s.lastRequest(); last.Header.Get("Last-Event-ID")+last.URL.RawQuery != c.resume {
			t.Errorf("%s: resumed with %s %v", name, last.URL, last.Header)
		}
		if c.wantText != "overloaded" && strings.Contains(c.second, "id:") {
			rig.expectState(name, control.StateWaiting, c.wantText)
		} else {
			rig.expectState(name, control.StateBackingOff, cmp.Or(c.wantText, "closed the stream"))
		}
		if next := time.Until(rig.state(name).NextTry); next > 2*time.Second {
			t.Errorf("%s: reconnects in %s", name, next)
		}
	}
}

// The gap before a stream ends with its first item, or after a wait if none comes. A filtered event counts as a
// message.
func TestGapOfAQuietStream(t *testing.T) {
	t.Parallel()
	rig, s := newRig(t), serve(t, keepOpen(sendEvents("event: hello\ndata: 1\n\n")))
	c := rig.claim("a", s.spec(t, `, "stream": "sse", "timeout": "1h", "filter": "event != 'hello'"`))
	c.Change, c.LastRun = cluster.ChangeTakeover, time.Now()
	rig.startRun(c)
	var output []string
	wait.Until(t, "a gap", func() bool {
		output = rig.takeOutput()
		return len(output) > 0
	})
	var gap sink.Gap
	_, data, _ := strings.Cut(output[0], "=")
	if json.Unmarshal([]byte(data), &gap) != nil || !gap.From.IsZero() || gap.To.Sub(c.LastRun) < pipeline.QuietWait || rig.count.Received() != 1 {
		t.Errorf("got %s after %d messages; want one, and a gap without from that ends %s after %s", output, rig.count.Received(), pipeline.QuietWait, c.LastRun)
	}
}

// The events that a stop discards count as lost, unless the next run has an id after which to ask for them.
func TestStopCountsTheEventsOfAStream(t *testing.T) {
	for _, c := range []struct {
		delivered, discarded string
		want                 int
	}{{"", "data: 1\n\n", 1}, {"", "id: 1\ndata: 1\n\n", 1}, {"id: 1\ndata: 1\n\n", "id: 2\ndata: 2\n\n", 0}} {
		var down atomic.Bool
		rig, receiver := newRig(t), serve(t, func(w http.ResponseWriter, _ *http.Request) {
			if down.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if c.delivered != "" && r.Header.Get("Last-Event-ID") == "" {
				sendEvents(c.delivered)(w, r)
				return
			}
			down.Store(true)
			keepOpen(sendEvents(c.discarded))(w, r)
		})
		stop := rig.startRun(rig.claim("a", s.spec(t, fmt.Sprintf(`, "stream": "sse", "sink": {"type": "http", "url": %q}`, receiver.URL))))
		rig.awaitState("a", control.StateSinkBlocked)
		if stop(); rig.count.Dropped()[metrics.DropStopped] != c.want {
			t.Errorf("%q: %v count as dropped, want %d as stopped", c.discarded, rig.count.Dropped(), c.want)
		}
	}
}

// A connection without an event shows nothing about a resume, so the gap that a later one reveals covers both outages.
func TestGapStaysOpenUntilAnEventDecides(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	h := rig.startPoller("a", s.spec(t, ""))
	var firstEnded time.Time
	for _, text := range []string{"id: 1\ndata: 1\n\nid: 2\ndata: 2\n\n", ":\n", "id: 9\ndata: 9\n\n"} {
		s.setHandler(sendEvents(text))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		firstEnded = cmp.Or(firstEnded, time.Now())
	}
	got := rig.takeOutput()
	var gap sink.Gap
	if len(got) != 4 || json.Unmarshal([]byte(got[2][strings.Index(got[2], "=")+1:]), &gap) != nil || gap.From.After(firstEnded) {
		t.Errorf("got %s, want a gap before event 9 that begins by %s", got, firstEnded.UTC())
	}
}

func TestStreamPositionSurvivesRefusalsAndEdits(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	const fields = `, "cursor": {"invalid_when": "status == 410"}`
	h := rig.startPoller("a", s.spec(t, fields))
	connect := func(answer http.HandlerFunc, lastID, wantText string) {
		t.Helper()
		s.setHandler(answer)
		if err := pollOnce(h); err != nil || s.lastRequest().Header.Get("Last-Event-ID") != lastID {
			t.Fatalf("%v; want Last-Event-ID %q in %v", err, lastID, s.lastRequest().Header)
		}
		if wantText != "" {
			rig.expectState("a", control.StateBackingOff, wantText)
		}
	}
	connect(sendEvents("id: 1\ndata: 1\n\n"), "", "")
	connect(status(http.StatusServiceUnavailable), "1", "503")
	connect(respondWith("<html>maintenance"), "1", "HTML")
	connect(respondWith("{}"), "1", "not text/event-stream")
	connect(status(http.StatusNoContent), "1", "204")
	connect(sendEvents("id: 2\ndata: 2\n\n"), "1", "")
	h = rig.startPoller("a", s.spec(t, fields+`, "filter": "true"`))
	rig.expectState("a", control.StateConnecting, "")
	connect(sendEvents(""), "2", "closed")
	connect(status(http.StatusGone), "", "410")
	rig.awaitOutput("1=1 2=2 gap-.*410.*")
}

// A new token keeps the last event's id, also in the query. Another topic doesn't.
func TestStreamPositionSurvivesANewToken(t *testing.T) {
	rig, s := newRig(t), serve(t, sendEvents("id: 1\ndata: 1\n\n"))
	for _, c := range []struct{ secret, token, topic, want string }{{"a", "a", "a", ""}, {"b", "a", "a", "1"}, {"b", "b", "a", "1"}, {"b", "b", "b", ""}} {
		fields := fmt.Sprintf(`, "secrets": {"k": %q}, "query": {"k": "${secret:k}", "token": %q, "topic": %q}`, c.secret, c.token, c.topic)
		if err := pollOnce(rig.startPoller("a", s.spec(t, fields))); err != nil || s.lastRequest().Header.Get("Last-Event-ID") != c.want {
			t.Errorf("%+v: got the error %v and the headers %v; want Last-Event-ID %q", c, err, s.lastRequest().Header, c.want)
		}
	}
}

// A new token may be that of another account, whose server waits in silence for an id that it hasn't reached.
func TestNewTokenOfAStreamCausesAGap(t *testing.T) {
	rig, s := newRig(t), serve(t, sendEvents("id: 1\ndata: 1\n\n"))
	if err := pollOnce(rig.startPoller("a", s.spec(t, `, "query": {"token": "a"}`))); err != nil {
		t.Fatal(err)
	}
	s.setHandler(keepOpen(sendEvents(":\n")))
	rig.startRun(rig.claim("a", s.spec(t, `, "query": {"token": "b"}`)))
	rig.awaitOutput("1=1 gap-.*credentials.*")
}

func TestStreamPositionWaitsForTheSink(t *testing.T) {
	rig, s, receiver := newRig(t), serve(t, sendEvents("id: 1\ndata: 1\n\n")), serve(t, status(http.StatusServiceUnavailable))
	if err := pollOnce(rig.startPoller("a", s.spec(t, ""))); err != nil {
		t.Fatal(err)
	}
	s.setHandler(keepOpen(sendEvents("id: 2\ndata: 2\n\n")))
	stop := rig.startRun(rig.claim("a", s.spec(t, fmt.Sprintf(`, "sink": {"type": "http", "url": %q}`, receiver.URL))))
	rig.awaitState("a", control.StateSinkBlocked)
	blocked := time.Now()
	stop()
	if complete := rig.state("a").Complete; complete == nil || complete.After(blocked) {
		t.Errorf("the next gap begins at %v, and the sink was blocked at %v", complete, blocked)
	}
	if id := rig.startPoller("a", s.spec(t, "")).store.record.EventID; id != "1" {
		t.Errorf("the next holder resumes after %q", id)
	}
}

// There are more streams than host_limit admits requests, and than a pool has connections.
func TestStreamsHoldNoHostPermit(t *testing.T) {
	const streams = 260
	rig, s := newRig(t), serve(t, keepOpen(sendEvents(":\n")))
	for i := range streams {
		rig.startRun(rig.claim(fmt.Sprint(i), s.spec(t, `, "splay": false, "timeout": "1h"`)))
	}
	for i := range streams {
		rig.awaitState(fmt.Sprint(i), control.StateConnected)
	}
	s.setHandler(respondWith("1"))
	if err := pollOnce(rig.startPoller("poll", s.spec(t, ""))); err != nil {
		t.Fatal(err)
	}
	rig.expectState("poll", control.StateReady, "")
}

func TestStreamStates(t *testing.T) {
	rig, s := newRig(t), serve(t, keepOpen(sendEvents("data: 1\n\n")))
	start := func(id, fields string) func() {
		return rig.startRun(rig.claim(id, s.spec(t, `, "stream": "sse", "timeout": "1h", `+fields)))
	}
	const limit = `"connect_limit": {"max_connections": 1}`
	stop := start("first", limit)
	rig.awaitState("first", control.StateConnected)
	start("second", limit)
	rig.awaitState("second", control.StateWaiting)
	stop()
	rig.awaitState("second", control.StateConnected)
	start("idle", `"idle_timeout": "10ms"`)
	rig.awaitState("idle", control.StateSilent)
	start("misspelt", `"transform": "data.a.b"`)
	rig.awaitMatch("(?s)lost a message: evaluate transform.*", func() string { return fmt.Sprint(rig.state("misspelt").Err) })
	if err := rig.Check(json.RawMessage(s.spec(t, `, "stream": "sse", "hash_ignore": ["a"]`))); err == nil {
		t.Error("hash_ignore is accepted for a stream")
	}
}

// A complete event is delivered immediately, although it is compressed and the start of the next one follows.
func TestCompressedStreamThatRequiresAccept(t *testing.T) {
	rig, s := newRig(t), serve(t, keepOpen(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept") != "text/event-stream" {
			w.WriteHeader(http.StatusNotAcceptable)
			return
		}
		w.Header().Set("Content-Type", "text/event-stream")
		w.Header().Set("Content-Encoding", "gzip")
		zipped := gzip.NewWriter(w)
		_, _ = io.WriteString(zipped, "id: 1\rdata: 1\r\rdata")
		_ = zipped.Flush()
	}))
	rig.startRun(rig.claim("a", s.spec(t, `, "splay": false, "timeout": "1h"`)))
	rig.awaitOutput("1=1")
}

func TestEndlessJSONLinesAreAStream(t *testing.T) {
	t.Parallel()
	rig, s := newRig(t), serve(t, keepOpen(respondWith("{\"id\":1}\n\n{\"id\":2}\n{\"id\":1}\n")))
	rig.startRun(rig.claim("a", s.spec(t, `, "splay": false, "timeout": "1h", "format": "jsonl", "emit": "items", "id": "data.id"`)))
	rig.awaitOutput(`1={"id":1} 2={"id":2}`)
	rig.expectState("a", control.StateConnected, "")
}

// Earlier versions stored only event_id of a stream.
func TestStreamResumesFromAnOlderRecord(t *testing.T) {
	rig, s := newRig(t), serve(t, sendEvents("id: 8\ndata: 8\n\n"))
	hash := shortHash(s.URL+"/l", "GET", "", "changed", "", "", "", "", "[]")
	statetest.Put(t, rig.store, "state/http_poll/a/poll", fmt.Sprintf(`{"spec":0,"asked":%q,"subject":%[1]q,"event_id":"7"}`, hash))
	if err := pollOnce(rig.startPoller("a", s.spec(t, ""))); err != nil || s.lastRequest().Header.Get("Last-Event-ID") != "7" {
		t.Errorf("%v; the request had %v", err, s.lastRequest().Header)
	}
	rig.awaitOutput("8=8")
}

// A list above lazy.LargeSize is deduplicated like a small one.
func TestItemsOfALargeEvent(t *testing.T) {
	const rows = `{"id":"a","n":{"z":1,"y":2}},{"id":"b","n":3}`
	rig, padding := newRig(t), strings.Repeat(" ", lazy.LargeSize)
	s := serve(t, keepOpen(sendEvents("data: ["+rows+padding+"]\n\ndata: ["+rows+`,{"id":"c","n":4}`+padding+"]\n\n")))
	rig.startRun(rig.claim("large", s.spec(t, `, "stream": "sse", "emit": "items", "items": "data", "id": "data.id", "transform": "data.n"`)))
	rig.awaitOutput(`a={"z":1,"y":2} b=3 c=4`)
}
