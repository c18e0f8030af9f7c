package drmtest_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
)

// watchStatuses watches a kind until the test ends, and returns a function that returns the statuses so far, by ID.
func watchStatuses(t *testing.T, n *drmtest.Node, kind string, bodyTakes time.Duration) func() []drm.Status {
	var mu sync.Mutex
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	seen := map[string]drm.Status{}
	watching.Go(func() {
		for s, err := range n.Watch(t.Context(), kind) {
			mu.Lock()
			if old, known := seen[s.ID]; err != nil || s.Kind != kind || s.Removed && !known || strings.Contains(s.Reason, "full") {
				t.Errorf("Watch yielded %+v, %v after %+v", s, err, old)
			}
			seen[s.ID] = s
			if s.Removed {
				delete(seen, s.ID)
			}
			mu.Unlock()
			time.Sleep(bodyTakes)
		}
	})
	return func() []drm.Status {
		mu.Lock()
		defer mu.Unlock()
		all := slices.AppendSeq([]drm.Status{}, maps.Values(seen))
		slices.SortFunc(all, func(a, b drm.Status) int { return strings.Compare(a.ID, b.ID) })
		return all
	}
}

func TestGetAndWatchAgreeWithList(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		hold := drm.Typed(func(ctx context.Context, r *drm.Resource, spec struct{ Do string }) error {
			switch spec.Do {
			case "finish":
				return nil
			case "fail":
				return drm.Permanent(errors.New("revoked"))
			}
			r.Report(spec.Do, nil)
			return rest(ctx, r)
		})
		specs := []string{`{}`, `{"do":"finish"}`, `{"do":"fail"}`, `{"do":"connected"}`, `{"paused":true}`, `{"do":1}`, `{"requires":{"a":"b"}}`}
		running, client := c.Start("running", func(n *drm.Node) { n.Singleton("other", rest) }), c.Start("client", nil)
		watched := watchStatuses(t, client, "job", 0)
		random := rand.New(rand.NewPCG(1, 2))
		var workers []*drmtest.Node
		for step := range 60 {
			switch id, choice := fmt.Sprint(random.IntN(5)), random.IntN(10); {
			case choice < 5:
				c.Put("job", id, specs[random.IntN(len(specs))])
			case choice < 6:
				c.Remove("job", id)
			case len(workers) == 0 || len(workers) == 1 && choice < 8:
				id = fmt.Sprint("w", step)
				workers = append(workers, c.StartWith(drm.Options{ID: id, Address: id + ":80"}, func(n *drm.Node) { n.Handle("job", hold) }))
			default:
				[]func(){workers[0].Kill, workers[0].Drain}[choice%2]()
				workers = workers[1:]
			}
			time.Sleep(10 * time.Second)
			want, err := client.List(t.Context(), "job")
			if got := watched(); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("step %d: Watch has\n%+v\nList has\n%+v, %v", step, got, want, err)
			}
			for _, listed := range want {
				for _, n := range []*drmtest.Node{running, client} {
					if got := getStatus(t, n, "job", listed.ID); !reflect.DeepEqual(got, listed) || strings.TrimSuffix(got.Address, ":80") != got.Holder {
						t.Fatalf("step %d: Get on %s has\n%+v\nList has\n%+v", step, n.ID(), got, listed)
					}
				}
			}
		}
	})
}

func TestGetAndWatchReportAnOutage(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		a := c.Start("a", func(n *drm.Node) { n.HandleFunc("job", rest) })
		c.Put("job", "x", `{}`)
		watched, slow := watchStatuses(t, a, "job", 0), watchStatuses(t, a, "job", 20*time.Second)
		wantPhase := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			if got := getStatus(t, a, "job", "x"); got.Phase != want || got.Holder != "a" || watched()[0].Phase != want {
				t.Fatalf("Get has %+v and Watch has %+v, want the phase %s", got, watched(), want)
			}
			if _, err := a.Get(t.Context(), "job", "y"); err == nil || errors.Is(err, drm.ErrNotFound) == (want == "unknown") {
				t.Errorf("Get of a missing resource while x is %s: %v", want, err)
			}
		}
		for range 10 {
			wantPhase(10*time.Second, "running")
			if slow()[0].Phase == "unknown" {
				t.Fatal("a slow loop body counts as an outage")
			}
		}
		c.StopStore()
		wantPhase(time.Second, "running") // from memory
		wantPhase(4*time.Second, "unknown")
		wantPhase(time.Minute, "unknown")
		c.StartStore()
		wantPhase(time.Minute, "running")
	})
}

func TestWatchEndsWithItsNode(t *testing.T) {
	drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		a := c.Start("a", nil)
		c.Put("job", "x", `{}`)
		var last error
		for _, last = range a.Watch(ctx, "") {
			mustSucceed(t, a.Close())
		}
		if !errors.Is(last, drm.ErrClosed) {
			t.Errorf("Watch ended with %v", last)
		}
	})
}
