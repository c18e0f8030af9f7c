package sink

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/base/cloudevent"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/internal/testing/leaktest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/egress"
	"github.com/drm-cluster/drm/resources/internal/natsconn"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// TestMain runs the tests and then expects the goroutines of this package to have ended.
func TestMain(m *testing.M) {
	long.SetParallelism(8)
	specs.AllowAll()
	timeouts.Stretch(timeouts.OfFeeds...)
	os.Exit(leaktest.Run(m))
}

// sampleMessages returns n messages of one epoch.
func sampleMessages(n int) []Message {
	messages := make([]Message, n)
	for i := range messages {
		messages[i] = Message{
			ID: fmt.Sprintf("7-%d", i+1), Source: "drm/websocket/feed", Type: "drm.websocket.message",
			Time: time.Unix(1, 0), Data: fmt.Append(nil, "m", i), Epoch: 7, Seq: uint64(i + 1), Node: "n1",
		}
	}
	return messages
}

func readSpec(t *testing.T, text string) Spec {
	t.Helper()
	var s Spec
	if err := errors.Join(s.UnmarshalJSON([]byte(text)), s.Check()); err != nil {
		t.Fatal(err)
	}
	return s
}

func ignore(error) {}

// The envelope is CloudEvents 1.0. JSON data is embedded on one line, other text as a string, and binary data as
// base64.
func TestEnvelope(t *testing.T) {
	m := Message{ID: "7-1", Source: "s", Type: "t", Subject: "j", Time: time.Unix(1, 500), Epoch: 1 << 60, Seq: 3, Node: "n"}
	head := `{"specversion":"1.0","id":"7-1","source":"s","type":"t","subject":"j","time":"1970-01-01T00:00:01.0000005Z",` +
		`"drmepoch":"1152921504606846976","drmseq":"3","drmnode":"n",`
	for _, test := range []struct {
		data, content string
		want          string
	}{
		{"{\"a\":\n 12345678901234567890.50}", "", `"datacontenttype":"application/json","data":{"a":12345678901234567890.50}}`},
		{`say "<hi>"`, "", `"datacontenttype":"text/plain; charset=utf-8","data":"say \"<hi>\""}`},
		{"", "", `"datacontenttype":"text/plain; charset=utf-8","data":""}`},
		{"a\xff", "", `"datacontenttype":"application/octet-stream","data_base64":"Yf8="}`},
		{"{}", cloudevent.ContentBytes, `"datacontenttype":"application/octet-stream","data_base64":"e30="}`},
		{"42", cloudevent.ContentText, `"datacontenttype":"text/plain; charset=utf-8","data":"42"}`},
	} {
		m.Data, m.ContentType = []byte(test.data), test.content
		line, err := appendEvent(nil, &m)
		if err != nil || string(line) != head+test.want {
			t.Errorf("%q became %s (%v)", test.data, line, err)
		}
	}
}

// received holds the fields of an event that tests check.
type received struct {
	ID string `json:"id"`
}

// lineRecorder is a writer that splits each write into lines, which must be whole. Writes must not overlap.
type lineRecorder struct {
	t     *testing.T
	busy  atomic.Bool
	mu    sync.Mutex
	calls int
	ids   map[string]int
}

func (l *lineRecorder) Write(b []byte) (int, error) {
	if !l.busy.CompareAndSwap(false, true) {
		l.t.Error("two writes at once")
	}
	defer l.busy.Store(false)
	runtime.Gosched()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls++
	for line := range bytes.Lines(b) {
		var e received
		if err := json.Unmarshal(line, &e); err != nil || line[len(line)-1] != '\n' {
			l.t.Errorf("half a line: %q", line)
		}
		l.ids[e.ID]++
	}
	return len(b), nil
}

// When many resources write concurrently, each batch is one write and lines do not interleave.
func TestStdoutLinesDoNotMix(t *testing.T) {
	out := &lineRecorder{t: t, ids: map[string]int{}}
	count := metertest.New()
	set := NewSet(Options{Stdout: out, Meter: count.Meter})
	var senders sync.WaitGroup
	for range 20 {
		senders.Go(func() {
			if err := deliver(t.Context(), set.open(Spec{}, ignore), sampleMessages(50)); err != nil {
				t.Error(err)
			}
		})
	}
	senders.Wait()
	sent := count.Counts("drm_sink_send_duration_seconds_count", "sink")[metrics.SinkStdout] - int(count.Sum("drm_sink_errors_total"))
	if out.calls != 20 || out.ids["7-50"] != 20 || sent != 20 {
		t.Errorf("%d writes, %d of the last message, %d counted; want 20 each", out.calls, out.ids["7-50"], sent)
	}
	if err := set.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// While standard output is blocked, a delivery and Close each end when their context ends.
func TestStdoutHangs(t *testing.T) {
	r, w := io.Pipe()
	set := NewSet(Options{Stdout: w})
	cause := errors.New("moved")
	for range 2 { // one that writes, and one that waits for the lock
		ctx, cancel := context.WithCancelCause(t.Context())
		result := make(chan error)
		go func() { result <- deliver(ctx, set.open(Spec{}, ignore), sampleMessages(1)) }()
		cancel(cause)
		if err := <-result; !errors.Is(err, cause) {
			t.Errorf("deliver returned %v", err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- deliver(ctx, set.open(Spec{}, ignore), sampleMessages(1)) }()
	if _, err := r.Read(make([]byte, 1)); err != nil { // a write is now in the middle of a line
		t.Fatal(err)
	}
	cancel()
	<-result
	if err := set.Close(ctx); err == nil {
		t.Error("Close did not say that a write hangs")
	}
	_ = r.Close()
	if err := set.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// failOnceWriter fails in the middle of the first line, and then succeeds.
type failOnceWriter struct {
	bytes.Buffer
	failed bool
}

func (f *failOnceWriter) Write(b []byte) (int, error) {
	if f.failed {
		return f.Buffer.Write(b)
	}
	f.failed = true
	_, _ = f.Buffer.Write(b[:5])
	return 5, errors.New("disk full")
}

// After a write that failed in the middle of a line, the next write starts a new line, and nothing is lost.
func TestStdoutRecovers(t *testing.T) {
	out := &failOnceWriter{}
	var reported []error
	set := NewSet(Options{Stdout: out})
	if err := deliver(t.Context(), set.open(Spec{}, func(err error) { reported = append(reported, err) }), sampleMessages(2)); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(out.String(), "\n"); got != 3 || !strings.HasPrefix(out.String(), "{\"spe\n{\"specversion") {
		t.Errorf("wrote %q", out.String())
	}
	if len(reported) != 2 || reported[0] == nil || reported[1] != nil {
		t.Errorf("reported %v, want the failure and the recovery", reported)
	}
}

func newLocalSet(o Options) *Set {
	egressGuard := &egress.Guard{AllowLoopback: true}
	o.NATS, o.Redis = natsconn.New(egressGuard, "", slog.New(slog.DiscardHandler)), redisconn.NewDialer(egressGuard)
	return NewSet(o)
}

// lateExpiryContext is a context whose Err is set without Done being closed, as in a paused process.
type lateExpiryContext struct {
	context.Context
	over atomic.Bool
	once bool // expire after the first call of Err
}

func (l *lateExpiryContext) Err() error {
	if l.over.Load() {
		return context.Canceled
	}
	l.over.Store(l.once)
	return l.Context.Err()
}

// newIdleCache returns the token cache of a run that never logs in.
func newIdleCache() *tokens.Cache {
	return tokens.NewCache(context.Background(), nil, cluster.Claim{})
}

// open opens a sink for a run that never logs in.
func (s *Set) open(spec Spec, onAttempt func(error)) Sink {
	return s.Open(spec, newIdleCache(), onAttempt)
}

// failToPublish is Options.Publish while etcd is down.
func failToPublish(_ context.Context, all []events.Event, _ bool) []events.Receipt {
	return slices.Repeat([]events.Receipt{{Err: errors.New("etcd is down")}}, len(all))
}
