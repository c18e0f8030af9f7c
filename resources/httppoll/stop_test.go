package httppoll

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// A stop lets a poll deliver the response that it has, however many batches that takes, and records the result.
func TestStopDeliversTheResponse(t *testing.T) {
	t.Parallel()
	const items = 2*batchSize + 1
	rig := newRig(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var lines atomic.Int64
	receiver := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		stop()
		body, _ := io.ReadAll(r.Body)
		lines.Add(int64(strings.Count(string(body), "\n")))
	})
	source := serve(t, (&queue{produced: items, pageSize: items}).listItems)
	spec := source.spec(t, fmt.Sprintf(`, "emit": "items", "id": "data", "interval": "100ms",
		"cursor": {"param": "after", "extract": "last(data)"}, "sink": {"type": "http", "url": %q, "format": "jsonl"}`, receiver.URL))
	if err := rig.Run(ctx, rig.claim("a", spec)); lines.Load() != items {
		t.Errorf("got %d items before the run ended (%v), want %d", lines.Load(), err, items)
	}
	err := pollOnce(rig.startPoller("a", spec))
	if got, want := strings.Join(source.queries(), " "), fmt.Sprint("/l /l?after=", items); got != want || lines.Load() != items {
		t.Errorf("got the requests %s and %d items (%v), want %s and %d", got, lines.Load(), err, want, items)
	}
}

// A stop waits for a hanging sink until timeouts.SinkFlush, and for a failing one not at all.
func TestStopBesideABrokenSink(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		if hangs {
			t.Cleanup(timeouts.Unstretch(timeouts.SinkFlush))
		}
		rig := newRig(t)
		ctx, stop := context.WithCancel(t.Context())
		var requests atomic.Int32
		receiver := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if hangs || requests.Add(1) == 2 {
				_, _ = io.ReadAll(r.Body)
				stop()
				<-r.Context().Done()
			}
			w.WriteHeader(http.StatusServiceUnavailable)
		})
		claim := rig.claim("a", serve(t, respondWith("1")).spec(t, fmt.Sprintf(`, "interval": "100ms", "sink": {"type": "http", "url": %q}`, receiver.URL)))
		var ended atomic.Bool
		go func() { _ = rig.Run(ctx, claim); ended.Store(true) }()
		if !wait.Within(testTimeout, ended.Load) {
			t.Errorf("hangs %t: want the run ended, got the state %s", hangs, rig.state("a").State)
		}
	}
}

// A response that waits for memory at a stop is delivered if its turn comes in time.
func TestStopWhileAResponseWaitsForMemory(t *testing.T) {
	t.Parallel()
	rig := newRig(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	other := footprint.Reservation{Bodies: &footprint.Bodies{}}
	if err := other.Acquire(ctx, 1<<30, nil); err != nil {
		t.Fatal(err)
	}
	source := serve(t, respondWith("[7]"+strings.Repeat(" ", footprint.LargeBody)))
	claim := rig.claim("a", source.spec(t, `, "emit": "items", "id": "data", "stream": "never"`))
	claim.Report = func(c cluster.Condition) {
		if c.State == control.StateWaiting && len(source.queries()) > 0 {
			stop()
			go other.Release()
		}
	}
	h, err := rig.newPoller(ctx, claim)
	if err != nil {
		t.Fatal(err)
	}
	h.memory.Bodies = other.Bodies
	err = pollOnce(h)
	h.close()
	if got := strings.Join(rig.takeOutput(), " "); got != "7=7" {
		t.Errorf("got the items %q (%v), want 7=7", got, err)
	}
}
