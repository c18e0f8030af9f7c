package eventlog

import (
	"strings"
	"sync"
	"testing"

	"github.com/drm-cluster/drm/events"
)

// newColdRig returns a rig whose Log has listed n events of the topic a, and read none.
func newColdRig(t *testing.T, n, size int) *rig {
	t.Parallel()
	r := newRig(t, Options{})
	r.publishMany("a", n, strings.Repeat("x", size))
	if err := r.run().Inventory().CatchUp(r.ctx); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestReadsKeepToTheWindowAndARetryIsSmaller(t *testing.T) {
	const size = 30_000
	r := newColdRig(t, 40, size)
	r.next(r.Subscribe([]string{"a"}, events.Position{}), 1)
	entries := r.topics["a"].entries[1:]
	for most := int(r.window.size / size); most > 0; {
		f, _ := r.takeRoom(entries)
		if n := len(f.entries); n == 0 || n > most {
			t.Fatalf("a read has %d events; want 1 to %d", n, most)
		}
		if _, ok := r.takeRoom(entries[20:]); ok {
			t.Fatal("another read began in a full window; want it to wait")
		}
		r.window.release(f, 0, true)
		most = len(f.entries) / 2
	}
	shrunk := r.window.size
	r.next(r.Subscribe([]string{"a"}, events.Position{}), 40)
	if r.window.used != 0 || r.window.size <= shrunk {
		t.Errorf("the window has %d bytes, of which %d are used; want it empty and growing", r.window.size, r.window.used)
	}
}

func TestSubscriptionsShareTheReadOfAnEvent(t *testing.T) {
	r := newColdRig(t, 50, 1000)
	got := make([][]events.Event, 20)
	r.Subscribe([]string{"a"}, events.Position{}) // so that the first reader is not alone
	var reading sync.WaitGroup
	for i := range got {
		reading.Go(func() { got[i] = r.next(r.Subscribe([]string{"a"}, events.Position{}), 50) })
	}
	reading.Wait()
	for _, all := range got {
		for i, e := range all {
			if &e.Data[0] != &got[0][i].Data[0] {
				t.Fatalf("%s was read from etcd twice; want once", e.ID)
			}
		}
	}
}
