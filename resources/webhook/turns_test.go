package webhook

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/resources"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// The webhooks of one receiver share one limit, whatever their urls are; others have nothing to do with it.
func TestWebhooksOfOneReceiverShareALimit(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	var at, most atomic.Int64
	rec := newReceiver(t, func(_ http.ResponseWriter, q *http.Request) {
		if n := at.Add(1); n > most.Load() {
			most.Store(n)
		}
		_ = resources.Wait(q.Context(), 5*time.Millisecond) // a receiver takes a while
		at.Add(-1)
	})
	r.publish(0, 20)
	for i := range 3 {
		r.hold(fmt.Sprint("w", i), fmt.Sprintf("%s/%d", rec.URL, i), `, "host_limit": {"concurrency": 2}`)
	}
	for i := range 3 {
		r.awaitSettled(fmt.Sprint("w", i), 19)
	}
	for id, n := range rec.counts() {
		if n != 3 {
			t.Errorf("%s came %d times; want once to each", id, n)
		}
	}
	if n := most.Load(); n > 2 {
		t.Errorf("%d requests at a time", n)
	}
}
