package rates

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backlog := map[string]int{}
		r := New("a", func() map[string]int { return backlog })
		go func() { _ = r.Run(t.Context()) }()
		busy, sick := cluster.Key{Kind: "websocket", ID: "busy"}, cluster.Key{Kind: "websocket", ID: "sick"}
		want := func(when string, want ...Rate) {
			t.Helper()
			reported := r.Snapshot(1000)
			var total Rate
			for _, w := range want {
				total.Add(w)
			}
			if !slices.Equal(reported.Resources, want) || reported.Total != total || reported.Node != "a" {
				t.Errorf("%s: %+v; want %+v", when, reported, want)
			}
		}
		want("before anything")
		for range 41 { // half seconds
			time.Sleep(time.Second / 4)
			r.Count(busy, Messages, 10)
			r.Count(busy, Deliveries, 5)
			r.Count(sick, Errors, 1)
			time.Sleep(time.Second / 4)
		}
		want("after 20 s", Rate{Resource: sick.String(), Errors: 2}, Rate{Resource: busy.String(), Messages: 20, Deliveries: 10})
		if of := r.Of(busy); len(of.Resources) != 1 || of.Total != (Rate{Messages: 20, Deliveries: 10}) {
			t.Errorf("of one: %+v", of)
		}
		r.Observe(cluster.Event{Type: cluster.Stopped, Key: sick})
		want("after one has gone", Rate{Resource: busy.String(), Messages: 20, Deliveries: 10})
		time.Sleep(2 * sampleInterval)
		want("when nothing comes any more")
		backlog["webhook/shop"] = 7
		want("with a backlog", Rate{Resource: "webhook/shop", Backlog: 7})
		for i := range 1000 {
			backlog[fmt.Sprint("webhook/", i)] = 8
		}
		if of := r.Of(cluster.Key{Kind: "webhook", ID: "shop"}); of.Total.Backlog != 7 {
			t.Errorf("for a resource outside the largest backlogs: %+v", of)
		}
	})
	(*Rates)(nil).Count(cluster.Key{}, Errors, 1) // a nil Rates must not panic
}
