package httppoll

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/resources/internal/paging"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/polling"
)

// largeBody is a format with a list of rows, in each of which # stands for the row's number.
type largeBody struct{ fields, start, row, end string }

var largeBodies = map[string]largeBody{
	formatJSON:  {`, "items": "filter(data.rows, .id != 'none')"`, `{"rows": [`, `{"id": "#", "b": "x", "a": {"z": 1.50, "y": [1]}}, `, `{"id": "none"}]}`},
	formatLines: {"", "", `{"id": "#", "b": "x", "a": {"z": 1.50, "y": [1]}}` + "\n", ""},
	formatXML:   {`, "items": "data.r.i"`, "<r>", `<i><id>#</id><b>x</b><a z="1.50"><y>1</y></a></i>`, "</r>"},
	formatCSV:   {"", "id,b,a,c,d,e,f,g,h,i,j,k,l\n", "#,x,1.50,abc,abc,abc,abc,abc,abc,abc,abc,abc,abc\n", ""},
}

func (b largeBody) build(rows int) string {
	text := []byte(b.start)
	for i := range rows {
		text = append(text, strings.Replace(b.row, "#", strconv.Itoa(i), 1)...)
	}
	return string(text) + b.end
}

// largeRows is enough rows for a body that is parsed lazily.
const largeRows = 6000

// An item has the same data and the same hash in a large body as in a small one.
func TestLargeBodyHasTheSameItems(t *testing.T) {
	rig := newRig(t)
	for format, b := range largeBodies {
		for i, fields := range []string{"", `, "hash_ignore": ["a.y"], "transform": "[data.a, data]"`} {
			var got [2][]string
			for n, rows := range []int{2, largeRows} {
				spec := serve(t, respondWith(b.build(rows))).spec(t, `, "emit": "items", "filter": "data.id == '1'", "format": "`+format+`"`+b.fields+fields)
				if err := pollOnce(rig.startPoller(fmt.Sprint(format, i, "-", n), spec)); err != nil {
					t.Fatal(err)
				}
				got[n] = rig.takeOutput()
			}
			if len(got[0]) != 1 || !slices.Equal(got[0], got[1]) {
				t.Errorf("%s%s: a large body gives %v; want one item, as in %v", format, fields, got[1], got[0])
			}
		}
	}
}

func measureHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// A page whose items have all been read keeps less than four times its size in memory. Parsed, it would keep 15 to 30.
func TestLargeBodyStaysUnparsed(t *testing.T) {
	for format, b := range largeBodies {
		s, err := readSpec([]byte(`{"url": "https://example.com", "emit": "items", "format": "` + format + `"` + b.fields + `}`))
		if err != nil {
			t.Fatal(err)
		}
		body := []byte(b.build(2 * largeRows))
		before := measureHeap()
		p, err := s.parsePage(&polling.Response{Body: body}, [sha256.Size]byte{}, new(paging.Pager))
		if err != nil || len(p.Items) != 2*largeRows {
			t.Fatalf("%s: got %d items, %v; want %d", format, len(p.Items), err, 2*largeRows)
		}
		pipeline.HashValue(p.Items)
		if kept := measureHeap() - before; kept > 4*len(body) {
			t.Errorf("%s: a body of %d bytes keeps %d; want at most four times its size", format, len(body), kept)
		}
		runtime.KeepAlive(p)
	}
}

// A large response waits for its turn, whether or not its size is announced, and a small one does not. It has been read
// by then, so the server may close the connection.
func TestLargeBodyWaitsForMemory(t *testing.T) {
	rig, body := newRig(t), strings.Repeat(" ", 9*footprint.LargeBody)+"[2]"
	for id, length := range map[string][]string{"announced": {strconv.Itoa(len(body))}, "chunked": nil} {
		s := serve(t, respondWith("[1]"))
		h := rig.startPoller(id, s.spec(t, `, "emit": "items"`))
		other := footprint.Reservation{Bodies: h.memory.Bodies}
		if err := other.Acquire(t.Context(), 100<<20, func(error) { t.Fatal("memory is in use; want it released after a poll") }); err != nil {
			t.Fatal(err)
		}
		got := rig.pollData(h)
		s.setHandler(func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["Content-Length"] = length
			fmt.Fprint(w, body)
		})
		done := make(chan []string, 1)
		go func() { done <- rig.pollData(h) }()
		wait.Until(t, "the poll to wait or end", func() bool { return rig.state(id).State == control.StateWaiting || len(done) > 0 })
		rig.expectState(id, control.StateWaiting, "")
		s.CloseClientConnections()
		other.Release()
		if got = append(got, <-done...); !slices.Equal(got, []string{"1", "2"}) {
			t.Errorf("%s: got %v; want 1 and 2", id, got)
		}
	}
}

// JSON Lines without a length may be a stream. Neither finding that out nor the stream needs a turn.
func TestProbeNeedsNoTurn(t *testing.T) {
	rig := newRig(t)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "1\n"+strings.Repeat(strings.Repeat(" ", 1023)+"\n", 2*footprint.LargeBody>>10))
		<-r.Context().Done()
	})
	h := rig.startPoller("a", s.spec(t, `, "format": "jsonl"`))
	other := footprint.Reservation{Bodies: h.memory.Bodies}
	acquire := func() {
		_ = other.Acquire(t.Context(), 100<<20, func(error) { t.Error("memory is in use; want none for an open stream") })
	}
	acquire()
	var poll sync.WaitGroup
	poll.Go(func() { _ = pollOnce(h) })
	wait.Until(t, "the stream", func() bool { return rig.state("a").State == control.StateConnected })
	other.Release()
	acquire()
	other.Release()
	s.CloseClientConnections()
	poll.Wait()
}

// The field charset overrules what a response says, in every format.
func TestCharsetField(t *testing.T) {
	rig := newRig(t)
	for format, body := range map[string]string{
		formatJSON: "[{\"n\": \"\xf8\"}]", formatLines: "{\"n\": \"\xf8\"}", formatCSV: "n\n\xf8", formatXML: "<?xml version='1.0' encoding='latin1'?><n>\xf8</n>",
	} {
		h := rig.startPoller(format, serve(t, respondWith(body)).spec(t, `, "emit": "items", "charset": "windows-1250", "format": "`+format+`"`))
		if got, want := rig.pollData(h), `{"n":"ř"}`; !slices.Equal(got, []string{want}) {
			t.Errorf("%s: got %v; want %s", format, got, want)
		}
	}
}
