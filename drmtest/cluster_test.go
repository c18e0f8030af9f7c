package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/drmtest"
)

func TestStartWithOptions(t *testing.T) {
	t.Setenv("ETCDCTL_DIAL_TIMEOUT", "malformed")
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a node called its peer") }))
	defer server.Close()
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		handle := func(n *drm.Node) { n.HandleFunc("job", hold) }
		var log strings.Builder
		o := drm.Options{
			ID: "ssd", Labels: map[string]string{"disk": "ssd"}, Capacity: new(int64(1)), TTL: 30 * time.Second,
			Address: server.Listener.Addr().String(), Registerer: prometheus.NewRegistry(), Log: slog.New(slog.NewTextHandler(&log, nil)),
		}
		first := c.StartWith(o, handle)
		c.Put("job", "x", `{"requires": {"disk": "ssd"}}`)
		c.Put("job", "heavy", `{"requires": {"disk": "ssd"}, "weight": 2}`)
		time.Sleep(10 * time.Second)
		c.StartWith(drm.Options{}, handle)
		time.Sleep(10 * time.Second)
		if c.Await("job", "x") != first || c.Holder("job", "heavy") != nil {
			t.Error("Labels or Capacity was ignored")
		}
		logged, killedAt := log.String(), time.Now()
		first.Kill()
		o.Log = nil
		if second := c.StartWith(o, handle); c.Await("job", "x") != second || time.Since(killedAt) < 12*time.Second {
			t.Errorf("the failover took %v under a TTL of %v", time.Since(killedAt), o.TTL)
		}
		if logged == "" || log.String() != logged {
			t.Errorf("the log was %q before Kill, and %q after it", logged, &log)
		}
	})
}

func TestStoreOutage(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var started, running atomic.Int32
		a := c.Start("a", func(n *drm.Node) {
			n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
				started.Add(1)
				running.Add(1)
				defer running.Add(-1)
				return hold(ctx, r)
			})
		})
		c.Put("job", "x", `{}`)
		c.Await("job", "x")

		c.StopStore()
		time.AfterFunc(2*time.Second, c.StartStore)
		err := a.Put(t.Context(), "other", "x", nil)
		time.Sleep(10 * time.Second)
		if err != nil || started.Load() != 1 {
			t.Errorf("in a short outage, Put returned %v and the handler started %d times", err, started.Load())
		}

		for _, outage := range []time.Duration{0, time.Minute} {
			c.StopStore()
			if err := a.Put(t.Context(), "job", "y", nil); !errors.Is(err, context.DeadlineExceeded) || running.Load() != 0 {
				t.Errorf("in a long outage, Put returned %v and %d handlers run", err, running.Load())
			}
			time.Sleep(outage)
			c.StartStore()
			if c.Await("job", "x"); running.Load() != 1 {
				t.Errorf("%d handlers run after the outage", running.Load())
			}
		}

		a.Kill()
		c.StopStore()
		time.Sleep(time.Hour)
		c.StartStore()
		if time.Sleep(8 * time.Second); c.Holder("job", "x") != a {
			t.Error("the restart didn't extend the dead node's lease")
		}
		if time.Sleep(4 * time.Second); c.Holder("job", "x") != nil {
			t.Error("the dead node's lease didn't expire")
		}
		c.StopStore()
		c.Start("b", func(n *drm.Node) { n.HandleFunc("job", hold) })
		time.AfterFunc(20*time.Second, c.StartStore)
		c.Await("job", "x")
		c.StopStore() // a test may end during an outage
	})
}

// fatalRecorder records the failure that drmtest reports.
type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) { r.message = fmt.Sprintf(format, args...) }

func TestSizeLimits(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a, r, ctx := holdOne(t, c)
		megabyte := strings.Repeat("x", 1<<20)
		if err := r.Save(ctx, "n", megabyte+megabyte); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("Save of 2 MiB returned %v", err)
		}
		if err := r.Save(ctx, "n", megabyte[2:]); err != nil {
			t.Errorf("Save of 1 MiB returned %v", err)
		}
		for id, spec := range map[string]string{"large": `{"x":"` + strings.Repeat("x", 1532<<10) + `"}`, "a/b": `{}`, "": `{}`, megabyte[:1000]: `{}`} {
			recorder := &fatalRecorder{TB: t}
			drmtest.New(recorder).Put("job", id, spec)
			if err := a.Put(ctx, "job", id, []byte(spec)); err == nil || recorder.message == "" {
				t.Errorf("%.10q: Node.Put returned %v, and Cluster.Put reported %q", id, err, recorder.message)
			}
		}
	})
}
