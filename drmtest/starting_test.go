package drmtest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/node"
)

// The handler waits as that of drm work does before it starts a process.
func TestDeferredStartIsPendingAndExtendsTheGap(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		const wait = time.Minute
		handle := func(n *drm.Node) {
			n.HandleFunc("feed", func(ctx context.Context, r *drm.Resource) error {
				time.Sleep(wait)
				r.Report("running", nil)
				return rest(ctx, r)
			})
			(*node.Node)(n).DeferStart("feed")
		}
		first, client := c.Start("a", handle), c.Start("client", nil)
		expect := func(id, phase, state string) {
			t.Helper()
			synctest.Wait()
			if s := getStatus(t, client, "feed", id); s.Phase != phase || s.State != state || s.Holder == "" {
				t.Errorf("got %+v, want a holder, the phase %s and the state %s", s, phase, state)
			}
		}
		for _, id := range []string{"x", "y"} { // the second report must not wait for the reporter's next round
			c.Put("feed", id, `{}`)
			c.Await("feed", id)
			time.Sleep(50 * time.Millisecond)
			expect(id, "pending", "starting")
		}
		time.Sleep(wait)
		expect("x", "running", "running")

		registry := prometheus.NewRegistry()
		first.Kill()
		c.StartWith(drm.Options{ID: "b", Registerer: registry}, handle)
		c.Await("feed", "x")
		time.Sleep(2 * wait)
		if count, seconds := sumGaps(t, registry); count != 2 || seconds < 2*wait.Seconds() {
			t.Errorf("got %d gaps of %.1f s in total, want two of at least %v each", count, seconds, wait)
		}
	})
}

// sumGaps returns the count and the sum of drm_ownership_gap_seconds over all labels.
func sumGaps(t *testing.T, registry *prometheus.Registry) (count uint64, seconds float64) {
	t.Helper()
	families, err := registry.Gather()
	mustSucceed(t, err)
	for _, family := range families {
		if family.GetName() != "drm_ownership_gap_seconds" {
			continue
		}
		for _, m := range family.GetMetric() {
			count, seconds = count+m.GetHistogram().GetSampleCount(), seconds+m.GetHistogram().GetSampleSum()
		}
	}
	return count, seconds
}
