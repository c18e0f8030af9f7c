package cluster

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/internal/testing/long"
)

// The index stays sorted under any sequence of insertions and removals. A page matches a full sort, and removals
// release their memory.
func TestIndexKeepsOrder(t *testing.T) {
	for seed := range uint64(long.Count(2, 4)) {
		rng := rand.New(rand.NewPCG(seed, 1))
		v, there := newView(""), map[Key]*slot{}
		some := func() Key { return Key{Kind: string('a' + rune(rng.IntN(3))), ID: fmt.Sprint(rng.IntN(20_000))} }
		for step := range 60_000 {
			k := some()
			if seed%2 == 0 && step < 10_000 { // in key order, as in a listing
				k = Key{Kind: "b", ID: fmt.Sprintf("%05d", step)}
			}
			switch s := there[k]; {
			case s == nil && step < 40_000:
				there[k] = v.addSlot(k)
			case s != nil && step >= 30_000:
				v.removeSlot(s)
				delete(there, k)
			}
			if step%5000 == 0 {
				comparePage(t, v, there, rng, some())
			}
		}
		for i, k := range slices.SortedFunc(maps.Keys(there), Key.Compare) { // the worst-case order
			if i%100 != 0 {
				v.removeSlot(there[k])
				delete(there, k)
			}
		}
		comparePage(t, v, there, rng, Key{})
		for _, s := range there {
			v.removeSlot(s)
		}
		if len(v.index.chunks) != 0 || len(v.slots) != 0 || len(v.kinds) != 0 {
			t.Fatalf("seed %d: %d runs, %d slots and %d kinds are left of nothing", seed, len(v.index.chunks), len(v.slots), len(v.kinds))
		}
	}
}

func comparePage(t *testing.T, v *view, there map[Key]*slot, rng *rand.Rand, after Key) {
	t.Helper()
	kind, limit := []string{"", "a", "b", "c", "d"}[rng.IntN(5)], rng.IntN(3000)
	var want []Key
	for _, k := range slices.SortedFunc(maps.Keys(there), Key.Compare) {
		if k.Compare(after) > 0 && (kind == "" || k.Kind == kind) && len(want) < limit {
			want = append(want, k)
		}
	}
	var got []Key
	for _, s := range v.page(kind, after, limit) {
		got = append(got, s.key)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("page of %d of kind %q after %s has %d, want %d", limit, kind, after, len(got), len(want))
	}
	for i, run := range v.index.chunks {
		if len(run) == 0 || len(run) > maxChunkLen {
			t.Fatalf("a run has %d", len(run))
		}
		if i > 0 && len(run)+len(v.index.chunks[i-1]) <= maxChunkLen/2 {
			t.Fatalf("two neighbours have %d and %d", len(v.index.chunks[i-1]), len(run))
		}
	}
}
