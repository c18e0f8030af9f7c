package pipeline

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/footprint"
	"github.com/drm-cluster/drm/internal/testing/metertest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// Padding makes the same message large, so that its items are packed.
func TestPackedItemsArriveUnchanged(t *testing.T) {
	const message = `{"list":[{"id":"a","v":{"z":1,"a":2}},{"v":"text"},7,{"id":"b","v":""},{"id":"b","v":[1]},8]}`
	var results []string
	for _, padding := range []int{0, footprint.LargeMessage} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, `{"items": "data.list", "id": "data.id", "transform": "data.v"}`, cluster.Claim{})
			data := []byte(message + strings.Repeat(" ", padding))
			value := expr.ParseData(data)
			b := r.rules.Apply(r.Feed, nil, sink.Item{Type: "t", Subject: "s", Data: data}, value, testEnv{value})
			if _, err := r.Queue(&b); err != nil || (b.packed != nil) != (padding > 0) {
				t.Fatalf("with a padding of %d: want only a large message packed, got %v and the error %v", padding, b.packed, err)
			}
			synctest.Wait()
			var got string
			for _, m := range r.received {
				got += fmt.Sprintf("%s %s %s %s %q\n", m.ID, m.Type, m.Subject, m.ContentType, m.Data)
			}
			results = append(results, got)
		})
	}
	if results[0] != results[1] || strings.Count(results[0], "\n") != 6 {
		t.Errorf("want four items and two gaps twice, got\n%s\nand\n%s", results[0], results[1])
	}
}

func TestFeedWithoutBufferQueuesALongListInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count = 5 * FlushCount
		series := metertest.New()
		meter := series.Meter
		hang := func(ctx context.Context, _ sink.Message) error { <-ctx.Done(); return ctx.Err() }
		env := newEnv(meter, sink.Output{Receive: hang})
		ctx, stop := context.WithCancel(t.Context())
		f := Open(ctx, env, cluster.Claim{Held: ctx, Report: func(cluster.Condition) {}}, Config{})
		data := []byte("[" + strings.Repeat("1234,", count-1) + "1234]")
		list := ToItems(expr.ParseData(data))
		go func() {
			_, _ = f.Queue(new(new(Rules[testEnv]).ApplyToItems(f, nil, sink.Item{Data: data}, list, testEnv{}, list)))
		}()
		if synctest.Wait(); f.Position() > FlushCount {
			t.Errorf("want at most %d items queued for a sink that hangs, got %d", FlushCount, f.Position())
		}
		stop()
		synctest.Wait()
		f.CloseBuffer(nil)
		if _ = f.Close(nil); series.Lost() != count {
			t.Errorf("want all %d items counted as lost, got %d", count, series.Lost())
		}
	})
}

// A source must not forget a message at which the run has ended, although the sink has all that was queued.
func TestMessageWithUnqueuedItemsIsNotSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := Open(t.Context(), kindenv.New(kindenv.Offline()), cluster.Claim{Held: t.Context(), Report: func(cluster.Condition) {}}, Config{})
		for range FlushCount - 1 {
			_ = f.Push(&sink.Item{Data: []byte("1")})
		}
		f.CloseBuffer(nil)
		list := []any{1, 2}
		_, err := f.Queue(new(new(Rules[testEnv]).ApplyToItems(f, nil, sink.Item{Data: make([]byte, footprint.LargeMessage)}, nil, testEnv{}, list)))
		if _ = f.Close(nil); err == nil || f.Settled() != FlushCount-1 || f.IsSettled(f.Position()) {
			t.Errorf("want an error and a position beyond %d, got %v and %d, with %d settled", FlushCount-1, err, f.Position(), f.Settled())
		}
	})
}

// Each expression keeps to its limit, but the items of a message are in memory together.
func TestItemsAreLimitedTogether(t *testing.T) {
	for _, field := range []string{"transform", "id"} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, `{"items": "data", "`+field+`": "repeat('a', data)"}`, cluster.Claim{})
			list := func(n int) string { return "[50000" + strings.Repeat(",50000", n-1) + "]" }
			if got := r.send(list(400)); got != "gap" || r.count.Dropped()[metrics.DropExpression] != 1 {
				t.Errorf("%s makes 20 MB: got %.20q and the losses %v; want only a gap, and one loss", field, got, r.count.Dropped())
			}
			r.expectError("items, transform and id make more than 16 MiB of a message of 2401 bytes")
			data := []byte(list(400) + strings.Repeat(" ", 300<<10))
			value := expr.ParseData(data)
			if b := r.rules.Apply(r.Feed, nil, sink.Item{Data: data}, value, testEnv{value}); b.Len != 400 {
				t.Errorf("%s makes 20 MB of a large message: got %d items; want 400", field, b.Len)
			}
			if _, err := r.rules.IdentifyItems(r.Feed, testEnv{}, ToItems(value), 2401); (err != nil) != (field == "id") {
				t.Errorf("%s makes 20 MB: got %v for the ids; want an error only if they are too large", field, err)
			}
		})
	}
}
