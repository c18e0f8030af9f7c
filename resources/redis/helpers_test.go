package redis

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/leaktest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// testTimeout is how long a test waits for something that should happen immediately.
var testTimeout = long.Timeout()

// TestMain runs the tests and then expects every goroutine of this package to end.
func TestMain(m *testing.M) {
	long.SetParallelism(8)
	timeouts.Stretch(timeouts.OfFeeds...)
	os.Exit(leaktest.Run(m))
}

// node runs resources with shared dependencies, as a drm node does.
type node struct {
	t      *testing.T
	runner *Runner
	count  *metertest.Series

	mu    sync.Mutex
	lines map[string]chan map[string]any // events written to standard output, by source
}

func newNode(t *testing.T, batcher *state.Batcher) *node {
	t.Helper()
	n := &node{t: t, count: metertest.New(), lines: map[string]chan map[string]any{}}
	if batcher == nil {
		batcher = statetest.Run(t, state.EmptyStore{})
	}
	n.runner = n.newRunner(batcher, n.write)
	return n
}

// writerFunc adapts a function to io.Writer.
type writerFunc func([]byte)

func (w writerFunc) Write(b []byte) (int, error) {
	w(b)
	return len(b), nil
}

func (n *node) newRunner(batcher *state.Batcher, stdout writerFunc) *Runner {
	c := kindenv.Offline()
	c.Guard.AllowLoopback, c.Batcher, c.Meter, c.Stdout = true, batcher, n.count.Meter, stdout
	env := kindenv.New(c)
	n.t.Cleanup(func() {
		if err := env.Sinks.Close(context.Background()); err != nil {
			n.t.Error(err)
		}
		for state, left := range n.count.Counts("drm_connections", "state") {
			n.t.Errorf("%d connections left in state %s", left, state)
		}
	})
	return New(env)
}

func (n *node) write(b []byte) {
	for line := range bytes.Lines(b) {
		var event map[string]any
		if err := json.Unmarshal(line, &event); err != nil {
			n.t.Errorf("standard output got %q: %v", line, err)
			continue
		}
		n.linesOf(event["source"].(string)) <- event
	}
}

// linesOf returns the channel of events from source.
func (n *node) linesOf(source string) chan map[string]any {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lines[source] == nil {
		n.lines[source] = make(chan map[string]any, 4096)
	}
	return n.lines[source]
}

// testRun is one run of a resource in a test.
type testRun struct {
	t          *testing.T
	node       *node
	id         string
	cancel     context.CancelCauseFunc
	conditions chan cluster.Condition
	result     chan error
}

// hold runs a resource until the test ends. change adapts the claim, and may wrap the context of the run.
func (n *node) hold(id, spec string, change ...func(context.Context, *cluster.Claim) context.Context) *testRun {
	n.t.Helper()
	h := &testRun{t: n.t, node: n, id: id, conditions: make(chan cluster.Condition, 10_000), result: make(chan error, 1)}
	if err := n.runner.Check(json.RawMessage(spec)); err != nil {
		n.t.Fatalf("%s: %v", spec, err)
	}
	ctx, stop := context.WithCancelCause(context.Background())
	h.cancel = stop
	claim := cluster.Claim{
		Key: cluster.Key{Kind: Kind, ID: id}, Spec: json.RawMessage(spec), Epoch: 77, Node: "n1",
		Held: context.Background(), Change: cluster.ChangeNew, Report: func(c cluster.Condition) { h.conditions <- c },
	}
	run := ctx
	for _, f := range change {
		run = f(run, &claim)
	}
	go func() { h.result <- n.runner.Run(run, claim) }()
	n.t.Cleanup(func() { h.stop() })
	return h
}

// stop cancels the run and waits for it to return.
func (h *testRun) stop() {
	h.t.Helper()
	h.cancel(cluster.ErrMoving)
	err := receive(h.t, h.result, h.id+": Run did not return")
	h.result <- err
	if err == nil {
		h.t.Error("Run returned nil though the work has no end")
	}
}

// awaitState waits until state is reported, and returns the condition.
func (h *testRun) awaitState(state string) cluster.Condition {
	h.t.Helper()
	deadline := time.After(testTimeout)
	for {
		select {
		case c := <-h.conditions:
			if c.State == state {
				return c
			}
		case <-deadline:
			h.t.Fatalf("%s: never %s", h.id, state)
		}
	}
}

// awaitConnected waits until the resource is connected, and returns h.
func (h *testRun) awaitConnected() *testRun {
	h.t.Helper()
	h.awaitState(control.StateConnected)
	return h
}

// awaitError waits until state is reported with an error that contains text.
func (h *testRun) awaitError(state, text string) {
	h.t.Helper()
	c := h.awaitState(state)
	if c.Err == nil || !strings.Contains(c.Err.Error(), text) {
		h.t.Errorf("%s: %s with error %v, want %q", h.id, state, c.Err, text)
	}
}

// nextEvent returns the next event written to standard output.
func (h *testRun) nextEvent() map[string]any {
	h.t.Helper()
	return receive(h.t, h.node.linesOf("drm/redis/"+h.id), h.id+": no event")
}

// expectData checks that the next event has the given data.
func (h *testRun) expectData(want string) {
	h.t.Helper()
	if e := h.nextEvent(); fmt.Sprint(e["data"]) != want {
		h.t.Errorf("%s: got %v, want %s", h.id, e, want)
	}
}

// expectGap checks that the next event is a gap, and returns its time range. from is zero if it is unknown.
func (h *testRun) expectGap(reason string) (from, to time.Time) {
	h.t.Helper()
	e := h.nextEvent()
	raw, err := json.Marshal(e["data"])
	if err != nil {
		h.t.Fatal(err)
	}
	var g sink.Gap
	if err := json.Unmarshal(raw, &g); err != nil || e["type"] != "drm.redis.gap" || !strings.Contains(g.Reason, reason) {
		h.t.Fatalf("%s: got %v (%v), want a gap that says %q", h.id, e, err, reason)
	}
	return g.From, g.To
}

// receive waits for a value.
func receive[T any](t *testing.T, from <-chan T, otherwise string) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(testTimeout):
		t.Fatal(otherwise)
		panic("unreachable")
	}
}

// expectEntry checks that the next event is the given entry.
func (h *testRun) expectEntry(id, value string) {
	h.t.Helper()
	if e := h.nextEvent(); e["id"] != id || e["subject"] != "s" || fmt.Sprint(e["data"]) != "map[v:"+value+"]" {
		h.t.Errorf("got %v, want entry %s with %s", e, id, value)
	}
}
