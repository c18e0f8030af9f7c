package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/base/times"
)

var errNoRoute = errors.New("no route to host")

func handleFeeds(hold drm.HandlerFunc) func(*drm.Node) {
	return func(n *drm.Node) { n.Handle("feed", hold) }
}

// Each handler reports a state, unless that is empty, and fails some time later.
func TestBackoffFollowsReports(t *testing.T) {
	const period = time.Hour
	for _, c := range []struct {
		state    string
		lasts    time.Duration
		backsOff bool
	}{
		{"connected", 30 * time.Second, false},
		{"running", 10 * time.Second, false},
		{"ready", 10 * time.Second, false},
		{"logging in", 10 * time.Second, true},
		{"streaming", 70 * time.Second, false},
		{"connected", time.Second, true},
		{"connecting", 30 * time.Second, true},
		{"connecting", 2 * time.Minute, false},
		{"waiting", 30 * time.Second, true},
		{"", 30 * time.Second, true},
		{"", 70 * time.Second, false},
	} {
		t.Run(fmt.Sprint(c.state, " for ", c.lasts), func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
				var runs atomic.Int32
				cl.Start("a", handleFeeds(func(ctx context.Context, r *drm.Resource) error {
					if runs.Add(1); c.state != "" {
						r.Report(c.state, nil)
					}
					_ = times.Sleep(ctx, c.lasts)
					return io.EOF
				}))
				cl.Put("feed", "x", `{}`)
				time.Sleep(period)
				pause := period/time.Duration(runs.Load()) - c.lasts
				if backsOff := pause > 5*time.Second; backsOff != c.backsOff {
					t.Errorf("want a growing backoff: %v; got a mean pause of %v", c.backsOff, pause)
				}
			})
		})
	}
}

func TestErrorLastsUntilTheHandlerWorks(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		runs, fail := make(chan *drm.Resource, 2), make(chan error)
		c.Start("a", handleFeeds(func(ctx context.Context, r *drm.Resource) error {
			runs <- r
			select {
			case err := <-fail:
				return err
			case <-ctx.Done():
				return nil
			}
		}))
		client := c.Start("client", nil)
		c.Put("feed", "x", `{}`)
		<-runs
		fail <- io.EOF
		r := <-runs
		for i, step := range []struct {
			state string
			err   error
			want  string
		}{
			{"connecting", nil, "EOF"},
			{"connected", nil, ""},
			{"lost", errNoRoute, errNoRoute.Error()},
			{"reconnecting", nil, errNoRoute.Error()},
			{"waiting", nil, ""},
			{"syncing", errNoRoute, errNoRoute.Error()},
			{"syncing", nil, ""},
		} {
			r.Report(step.state, step.err)
			time.Sleep(8 * time.Second)
			if s := getStatus(t, client, "feed", "x"); s.Reason != step.want || (s.Phase == "troubled") != (step.want != "") {
				t.Errorf("step %d, %s: want the reason %q, got %q in the phase %s", i, step.state, step.want, s.Reason, s.Phase)
			}
		}
	})
}

// A handler that polls changes its state too often for any one state to last.
func TestPollingHandlerRecovers(t *testing.T) {
	for _, state := range []string{"polling", "connecting"} {
		drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
			var runs atomic.Int32
			node := c.Start("a", handleFeeds(func(ctx context.Context, r *drm.Resource) error {
				if runs.Add(1) == 1 {
					return io.EOF
				}
				for ctx.Err() == nil {
					r.Report(state, nil)
					r.Report("waiting", nil)
					_ = times.Sleep(ctx, 20*time.Second)
				}
				return nil
			}))
			c.Put("feed", "x", `{}`)
			time.Sleep(70 * time.Second)
			if s := getStatus(t, node, "feed", "x"); s.Phase != "running" {
				t.Errorf("%s and waiting: want the phase running a minute after the failure, got %+v", state, s)
			}
		})
	}
}

func repeatUntilEnd(ctx context.Context, f func()) error {
	for ctx.Err() == nil {
		f()
	}
	return nil
}

// brokenHandlers has the ways in which a handler may behave on a node, and whether its resource should then leave.
var brokenHandlers = map[string]struct {
	onBroken drm.HandlerFunc
	leaves   bool
}{
	"one error": {func(ctx context.Context, r *drm.Resource) error {
		r.Report("lost", errNoRoute)
		return rest(ctx, r)
	}, false},
	"a failed poll, and a long pause": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			r.Report("polled", nil)
			_ = times.Sleep(ctx, 5*time.Minute)
			r.Report("failed", errNoRoute)
			_ = times.Sleep(ctx, 5*time.Minute)
		})
	}, false},
	"some failed jobs, all of them short": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			for _, err := range []error{nil, nil, errors.New("a bad job")} {
				r.Report("running", nil)
				r.Report("waiting", err)
				_ = times.Sleep(ctx, 10*time.Second)
			}
		})
	}, false},
	"only failed jobs": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			r.Report("working", nil)
			r.Report("waiting", errNoRoute)
			_ = times.Sleep(ctx, 10*time.Second)
		})
	}, true},
	"its own retries": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			r.Report("lost", errNoRoute)
			r.Report("connecting", nil)
			_ = times.Sleep(ctx, 20*time.Second)
		})
	}, true},
	"slow failures": {func(ctx context.Context, r *drm.Resource) error {
		r.Report("connecting", nil)
		_ = times.Sleep(ctx, 127*time.Second)
		return errNoRoute
	}, true},
	"failures in a state of its own": {func(ctx context.Context, r *drm.Resource) error {
		r.Report("logging in", nil)
		_ = times.Sleep(ctx, 10*time.Second)
		return errNoRoute
	}, true},
	"its own retries in a state of its own": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			r.Report("logging in", nil)
			_ = times.Sleep(ctx, 10*time.Second)
			r.Report("failed", errNoRoute)
			_ = times.Sleep(ctx, 5*time.Second)
		})
	}, true},
	"long runs without a report": {func(ctx context.Context, _ *drm.Resource) error {
		_ = times.Sleep(ctx, 127*time.Second)
		return io.EOF
	}, false},
	"an error of the account": {func(ctx context.Context, r *drm.Resource) error {
		r.Report("degraded", drm.Permanent(errors.New("a scope is missing")))
		return rest(ctx, r)
	}, false},
	"some failed messages": {func(ctx context.Context, r *drm.Resource) error {
		return repeatUntilEnd(ctx, func() {
			r.Report("connected", nil)
			_ = times.Sleep(ctx, 2*time.Second)
			r.Report("connected", errors.New("a bad message"))
			_ = times.Sleep(ctx, time.Second)
		})
	}, false},
	"idle after a failed job": {func(ctx context.Context, r *drm.Resource) error {
		r.Report("failed", errors.New("a bad job"))
		r.Report("waiting", nil)
		return rest(ctx, r)
	}, false},
}

// Node a stops working as each of brokenHandlers describes, while node b works.
func TestHandlerLeavesABrokenNode(t *testing.T) {
	for name, c := range brokenHandlers {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cl *drmtest.Cluster) {
				var runs atomic.Int32
				cl.Start("a", handleFeeds(func(ctx context.Context, r *drm.Resource) error {
					if runs.Add(1) > 1 {
						return c.onBroken(ctx, r)
					}
					r.Report("connected", nil)
					_ = times.Sleep(ctx, time.Minute)
					return io.EOF
				}))
				cl.Put("feed", "x", `{}`)
				cl.Await("feed", "x")
				b := cl.Start("b", handleFeeds(func(ctx context.Context, r *drm.Resource) error { r.Report("connected", nil); return rest(ctx, r) }))
				time.Sleep(20 * time.Minute)
				if s := getStatus(t, b, "feed", "x"); (s.Holder == "b" && s.Phase == "running") != c.leaves {
					t.Errorf("want it to run on the other node: %v; got %+v", c.leaves, s)
				}
			})
		})
	}
}

func TestHandlerThatIgnoresItsContextIsTroubled(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		release := make(chan struct{})
		c.Start("a", handleFeeds(func(ctx context.Context, r *drm.Resource) error {
			r.Report("connected", nil)
			<-release
			return rest(ctx, r)
		}))
		client, ids := c.Start("client", nil), map[string]string{"edited": `{"n":2}`, "paused": `{"paused":true}`}
		for id, next := range ids {
			c.Put("feed", id, `{}`)
			c.Await("feed", id)
			c.Put("feed", id, next)
		}
		time.Sleep(8 * time.Second)
		for id := range ids {
			if s := getStatus(t, client, "feed", id); s.Phase != "troubled" || !strings.Contains(s.Reason, "ignores its context") {
				t.Errorf("want it troubled because it ignores its context, got %+v", s)
			}
		}
		close(release)
		time.Sleep(3 * time.Second)
		for id, want := range map[string]string{"edited": "running", "paused": "paused"} {
			if s := getStatus(t, client, "feed", id); s.Phase != want {
				t.Errorf("after the handler has returned, want the phase %s, got %+v", want, s)
			}
		}
	})
}
