package drmtest_test

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// warningCounter is a log that counts its warnings and errors.
type warningCounter struct{ atomic.Int32 }

func (w *warningCounter) Write(line []byte) (int, error) {
	if !strings.Contains(string(line), "level=INFO") {
		w.Add(1)
	}
	return len(line), nil
}

func TestEachWaitForTheStoreLogsOneWarning(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		var warnings warningCounter
		handle := func(n *drm.Node) {
			n.HandleFunc("job", func(ctx context.Context, r *drm.Resource) error { <-ctx.Done(); return r.Err() })
		}
		c.StopStore()
		c.StartWith(drm.Options{ID: "killed", WaitForEtcd: true}, handle).Kill()
		n := c.StartWith(drm.Options{ID: "a", WaitForEtcd: true, Log: slog.New(slog.NewTextHandler(&warnings, nil))}, handle)
		time.AfterFunc(time.Minute, c.StartStore)
		if err := n.Lock(t.Context(), "x", func(ctx context.Context, _ int64) error { return n.Put(ctx, "job", "x", nil) }); err != nil {
			t.Fatal(err)
		}
		c.Await("job", "x")
		c.StopStore()
		time.Sleep(time.Minute)
		c.StartStore()
		c.Await("job", "x")
		if got := warnings.Load(); got != 2 {
			t.Errorf("%d warnings for a late start and an outage, want 2", got)
		}
	})
}

func TestGetWatchAndCronWaitForTheStore(t *testing.T) {
	for name, call := range map[string]func(context.Context, *drmtest.Node) error{
		"Get": func(ctx context.Context, n *drmtest.Node) error {
			_, err := n.Get(ctx, "job", "x")
			return err
		},
		"Watch": func(ctx context.Context, n *drmtest.Node) error {
			for _, err := range n.Watch(ctx, "job") {
				return err
			}
			return ctx.Err()
		},
		"Cron": func(ctx context.Context, n *drmtest.Node) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			return n.Cron(ctx, "tick", "@every 1s", func(context.Context, time.Time) error { cancel(); return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				c.Put("job", "x", `{}`)
				c.StopStore()
				n := c.StartWith(drm.Options{ID: "a", WaitForEtcd: true}, func(*drm.Node) {})
				began := time.Now()
				time.AfterFunc(time.Minute, c.StartStore)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				if err := call(ctx, n); err != nil || ctx.Err() != nil || time.Since(began) < time.Minute {
					t.Errorf("returned %v after %v; the store started after a minute", err, time.Since(began))
				}
			})
		})
	}
}
