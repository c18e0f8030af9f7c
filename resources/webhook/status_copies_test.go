package webhook

import (
	"context"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/resources/internal/kindenv"
)

func abortMessage(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Webhook-Delivery", "abort-message")
	w.WriteHeader(http.StatusBadRequest)
}

// A dead_letter.url that hangs holds up neither the deliveries to its host nor the copies for dead_letter.topic. The
// waiting copies are posted if it responds during a stop.
func TestHangingCopiesLeaveConnectionsFree(t *testing.T) {
	t.Parallel()
	const n = 300
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var published, posted atomic.Int64
	allPublished, respond := make(chan struct{}), make(chan struct{})
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		if published.Add(int64(len(es))) == n {
			close(allPublished)
		}
		return make([]events.Receipt, len(es))
	}
	rec := newReceiver(t, func(w http.ResponseWriter, q *http.Request) {
		if q.URL.Path != "/lost" {
			abortMessage(w, q)
			return
		}
		select {
		case <-respond:
			posted.Add(1)
		case <-q.Context().Done():
		}
	})
	r.publish(0, n)
	h := r.hold("w", rec.URL, `, "timeout": "2m", "breaker": {"failures": 0}, "dead_letter": {"topic": "lost", "url": "`+rec.URL+`/lost"}`)
	select {
	case <-allPublished:
	case <-r.ctx.Done():
		t.Fatalf("want %d events attempted and copied to the topic, got %d", n, published.Load())
	}
	h.stop()
	close(respond)
	if _ = h.wait(); posted.Load() != n {
		t.Errorf("want %d copies posted by the end of the run, got %d", n, posted.Load())
	}
}

// The copies of one webhook never fill a batch of notices, and a stop doesn't discard those that wait.
func TestCopiesLeaveRoomForNotices(t *testing.T) {
	t.Parallel()
	const n, fullBatch = 600, 256
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var published atomic.Int64
	blocked, unblock := context.WithCancel(r.ctx)
	defer unblock()
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		<-blocked.Done()
		if published.Add(int64(len(es))); len(es) >= fullBatch {
			t.Errorf("want fewer than %d copies in a batch, got %d", fullBatch, len(es))
		}
		return make([]events.Receipt, len(es))
	}
	r.publish(0, n)
	h := r.hold("w", newReceiver(t, abortMessage).URL, `, "concurrency": 16, "breaker": {"failures": 0}, "dead_letter": {"topic": "lost"}`)
	r.awaitSettled("w", n-1)
	h.stop()
	unblock()
	if _ = h.wait(); published.Load() != n {
		t.Errorf("want %d copies published by the end of the run, got %d", n, published.Load())
	}
}

// A copy that doesn't fit into its queue is built again when there is room. It is dropped, with a warning, only if too
// many wait like that.
func TestPendingCopiesAreBounded(t *testing.T) {
	log := &logBuffer{}
	runner := &Runner{env: &kindenv.Env{Log: slog.New(slog.NewTextHandler(log, nil))}}
	c := newCopier(&scope{Runner: runner, ctx: t.Context(), claim: cluster.Claim{Held: t.Context()}, spec: &spec{}})
	e := deadCopy{Data: make([]byte, maxPendingCopyBytes/100-copyOverhead)}
	for _, test := range []struct{ started, sent int64 }{{150, 150}, {maxDeferredCopies + 150, maxDeferredCopies + 100}} {
		var built, sent atomic.Int64
		respond := make(chan struct{})
		build := func(context.Context) (deadCopy, bool) { built.Add(1); return e, true }
		for range test.started {
			c.startCopy(&c.toURL, e, build, func(context.Context, deadCopy) { <-respond; sent.Add(1) })
		}
		close(respond)
		c.group.Wait()
		if sent.Load() != test.sent || built.Load() != test.sent-100 || log.has("was not copied") != (test.sent < test.started) {
			t.Errorf("want %d of %d copies, all but 100 built again, and a warning of the rest; got %d, %d and %q",
				test.sent, test.started, sent.Load(), built.Load(), log.lines.String())
		}
	}
}
