package control

import (
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A resource that was healthy before the drain must be healthy on its new node. The drain doesn't wait for one that was
// already in trouble.
func TestDrainWaitsForHealthyResources(t *testing.T) {
	was, now := cluster.Key{Kind: "websocket", ID: "was"}, cluster.Key{Kind: "websocket", ID: "now"}
	p := DrainProgress{
		node: "a", held: map[cluster.Key]bool{was: true, now: true}, before: map[cluster.Key]*Status{was: {}},
		byNode: map[string]int{"b": 2}, Left: map[cluster.Key]string{}, confirmed: true, settledAt: time.Unix(1, 0),
	}
	if got := p.String(); got != "a: 0 of 2 still here, 2 on b, checking that they run" {
		t.Error(got)
	}
	trouble := newStatus(cluster.Status{Node: "b", State: "backing_off", Error: "refused"})
	if p.compareStatuses(map[cluster.Key]*Status{was: trouble, now: trouble}) || p.StillFailing != 1 {
		t.Errorf("a new trouble is passed over: %+v", p)
	}
	p.Left = p.newTroubles
	if got := p.String(); !strings.HasSuffix(got, "1 in trouble there, such as websocket/now: in trouble on b: backing_off: refused") {
		t.Errorf("%q", got)
	}
	if !p.compareStatuses(map[cluster.Key]*Status{was: trouble}) {
		t.Errorf("an old trouble is waited for: %+v", p)
	}
}
