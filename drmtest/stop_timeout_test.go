package drmtest_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// slowStopper checks that functions which are slow to return never overlap.
type slowStopper struct{ running, starts atomic.Int32 }

func (s *slowStopper) run(ctx context.Context, t *testing.T, takes time.Duration) error {
	s.starts.Add(1)
	defer s.running.Add(-1)
	if s.running.Add(1) > 1 {
		t.Error("two functions overlap")
	}
	<-ctx.Done()
	time.Sleep(takes)
	return nil
}

func TestStopTimeoutCoversSlowFunctions(t *testing.T) {
	for name, end := range map[string]func(*drmtest.Node){
		"cut":   (*drmtest.Node).Cut,
		"close": func(n *drmtest.Node) { _ = n.Close() },
		"drain": func(n *drmtest.Node) { n.Drain(); _ = n.Close() },
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				var job, lock slowStopper
				start := func(id string, stop time.Duration) *drmtest.Node {
					takes := stop - 100*time.Millisecond
					n := c.StartWith(drm.Options{ID: id, StopTimeout: stop}, func(n *drm.Node) {
						n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error {
							_ = job.run(ctx, t, takes)
							if name == "drain" && id == "slow" && r.Err() != nil {
								t.Error("the drain has timed out within the stop timeout")
							}
							return nil
						})
					})
					go func() {
						_ = n.Lock(t.Context(), "x", func(ctx context.Context, _ int64) error { return lock.run(ctx, t, takes) })
					}()
					time.Sleep(80 * time.Second) // longer than the TTL, which allows an early takeover
					return n
				}
				c.Put("job", "x", `{}`)
				slow := start("slow", 30*time.Second)
				start("quick", time.Second)
				slow.Cut()
				time.Sleep(2500 * time.Millisecond)
				slow.Connect()
				time.Sleep(80 * time.Second)
				if job.starts.Load() != 1 || lock.starts.Load() != 1 {
					t.Error("a short outage has stopped the functions")
				}
				end(slow)
				time.Sleep(80 * time.Second)
				if job.starts.Load() != 2 || lock.starts.Load() != 2 {
					t.Errorf("%d starts of the job and %d of the lock, want 2 each", job.starts.Load(), lock.starts.Load())
				}
			})
		})
	}
}

func TestStopTimeoutDoesNotInflateTheTrustMetric(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		n := c.StartWith(drm.Options{StopTimeout: 30 * time.Second}, func(n *drm.Node) { n.HandleFunc("job", rest) })
		time.Sleep(5 * time.Second)
		answer := httptest.NewRecorder()
		n.Probes().ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/metrics", nil))
		if got := regexp.MustCompile(`\ndrm_lease_trust_seconds\S* (\d+)`).FindStringSubmatch(answer.Body.String()); got == nil || got[1] != "4" && got[1] != "5" {
			t.Errorf("got %q, want about 5 s as with the default", got)
		}
	})
}
