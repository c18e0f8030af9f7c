package drmtest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/node"
)

func TestCordonedNodeLeavesRunsToTheOthers(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		ran, operator := make(chan string, 100), c.Start("operator", nil)
		start := func(id string) *cronProcess {
			return startCron(t, c, drm.Options{ID: id, TTL: time.Minute}, "* * * * *", func(context.Context, time.Time) error { ran <- id; return nil })
		}
		cordon := func(id string) error {
			_, err := (*node.Node)(operator.Node).Control().Cordon(t.Context(), id, "", false)
			return err
		}
		expectRuns := func(err error, d time.Duration, want string) {
			t.Helper()
			var got strings.Builder
			for time.Sleep(d); len(ran) > 0; {
				got.WriteString(<-ran)
			}
			if got.String() != want || err != nil {
				t.Errorf("the runs were on %q, want %q; error: %v", &got, want, err)
			}
		}
		start("a")
		var b *cronProcess
		err := operator.Lock(t.Context(), "x", func(context.Context, int64) error {
			time.Sleep(90 * time.Second) // a is first in the queue when it is cordoned
			b = start("b")
			return cordon("a")
		})
		expectRuns(err, 5*time.Minute, "bbbbbb")
		expectRuns(operator.TriggerSchedule(t.Context(), "x"), 10*time.Second, "b")
		b.Kill()
		expectRuns(nil, 2*time.Minute, "aa")
		other := start("c")
		other.Cut() // it is still listed at the next time
		expectRuns(cordon("c"), 25*time.Second, "a")
	})
}

func TestMissedTimesHaveTheirCause(t *testing.T) {
	const outage = 5 * time.Minute
	for name, c := range map[string]struct {
		takes time.Duration
		fault func(*testing.T, *drmtest.Cluster, *cronProcess)
		want  string // the reasons, the newest first
	}{
		"long run": {outage, func(*testing.T, *drmtest.Cluster, *cronProcess) { time.Sleep(outage) }, "no process was free to run it before the next time"},
		"outage": {0, func(_ *testing.T, c *drmtest.Cluster, _ *cronProcess) {
			c.StopStore()
			time.Sleep(outage)
			c.StartStore()
		}, "etcd was unavailable to a"},
		"long run, then a partition": {time.Hour, func(_ *testing.T, _ *drmtest.Cluster, p *cronProcess) {
			time.Sleep(outage)
			p.Cut()
			time.Sleep(outage)
			p.Connect()
		}, "etcd was unavailable to a; no process was free to run it before the next time"},
		"downtime": {0, func(t *testing.T, c *drmtest.Cluster, p *cronProcess) {
			p.shutDown()
			time.Sleep(outage)
			startCron(t, c, drm.Options{}, "* * * * *", workFor(0))
		}, "no process was running and connected to etcd"},
		"other holder": {0, func(t *testing.T, _ *drmtest.Cluster, p *cronProcess) {
			_ = p.Lock(t.Context(), "x", func(ctx context.Context, _ int64) error { return work(ctx, outage) }) // the reasons show an error
		}, "another process held its lock"},
	} {
		drmtest.Run(t, func(t *testing.T, cluster *drmtest.Cluster) {
			p := startCron(t, cluster, drm.Options{ID: "a"}, "* * * * *", workFor(c.takes))
			time.Sleep(90 * time.Second)
			c.fault(t, cluster, p)
			time.Sleep(time.Minute)
			all, err := cluster.Start("operator", nil).Schedules(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			var reasons []string
			for _, run := range all[0].Runs {
				if run.Result == "missed" {
					reasons = append(reasons, run.Error)
				}
			}
			if got := strings.Join(reasons, "; "); got != c.want {
				t.Errorf("%s: the reasons are %q, want %q", name, got, c.want)
			}
		})
	}
}
