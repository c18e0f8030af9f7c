package httppoll

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/state"
)

// Over thousands of polls of changing lists, with holders that stop at any time: items of the previous list are always
// known, items listed within the TTL are known while max allows, the stored window matches the one in memory, and
// storage stays bounded.
func TestWindow(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 7))
	for range 25 {
		settings := dedupeSpec{Max: 1 + random.IntN(400), TTL: cluster.Duration(time.Hour)}
		w, stored := newDedupeWindow(settings), map[string][]byte{}
		now := time.Unix(1_800_000_000, 0)
		listed := map[uint64]time.Time{} // when each item was last listed
		var before []uint64
		for range 100 {
			now = now.Add(time.Duration(random.IntN(100)) * time.Minute / time.Duration(1+random.IntN(20)))
			known := w.knownItems(now)
			for _, item := range before {
				if _, ok := known[item]; !ok {
					t.Fatalf("an item of the list before is not known (max %d)", settings.Max)
				}
			}
			for item, last := range listed {
				if _, ok := known[item]; !ok && now.Sub(last) < time.Hour && len(listed) < settings.Max/4 {
					t.Fatalf("an item listed %s ago is not known, of %d (max %d)", now.Sub(last), len(listed), settings.Max)
				}
			}
			last := before
			before = nil
			var add []uint64
			first := random.IntN(100)
			for i := range random.IntN(settings.Max/2 + 1) { // less than half
				item := uint64(first + i)
				before = append(before, item)
				if again, ok := known[item]; !ok || again {
					add = append(add, item)
				}
			}
			half := len(add) / 2
			apply(t, stored, w.add(add[:half], now))
			ends := random.IntN(8) == 0 // the holder stops during this poll
			if ends {
				before = last
			} else {
				for _, item := range before {
					listed[item] = now
				}
				apply(t, stored, w.add(add[half:], now))
				evictAll(t, stored, w, now)
			}
			if w.size > 3*settings.Max+segmentCapacity {
				t.Fatalf("%d are remembered, of %d", w.size, settings.Max)
			}
			fresh := newDedupeWindow(settings)
			for _, name := range slices.Sorted(maps.Keys(stored)) {
				if err := fresh.load(state.Record{Name: name, Value: stored[name]}); err != nil {
					t.Fatal(err)
				}
			}
			if !maps.Equal(fresh.knownItems(now), w.knownItems(now)) || fresh.size != w.size {
				t.Fatalf("%d are on record, %d are known", fresh.size, w.size)
			}
			if ends || random.IntN(4) == 0 {
				w = fresh
			}
		}
		if evictAll(t, stored, w, now.Add(2*time.Hour)); len(stored) > 1 {
			t.Fatalf("%d are remembered two hours later", w.size)
		}
	}
}

// evictAll evicts segments as the end of a poll does.
func evictAll(t *testing.T, stored map[string][]byte, w *dedupeWindow, now time.Time) {
	t.Helper()
	for old := w.evict(now); len(old) > 0; old = w.evict(now) {
		apply(t, stored, old)
	}
}

func apply(t *testing.T, stored map[string][]byte, changes []state.Change) {
	t.Helper()
	if len(changes) > state.MaxChanges {
		t.Fatalf("%d changes at once", len(changes))
	}
	named := map[string]bool{}
	for _, c := range changes {
		if named[c.Name] {
			t.Fatalf("%s is changed twice", c.Name)
		}
		named[c.Name] = true
		if c.Delete {
			delete(stored, c.Name)
			continue
		}
		if len(c.Value) > 8+8*segmentCapacity {
			t.Fatalf("%d bytes in one value", len(c.Value))
		}
		stored[c.Name] = c.Value
	}
}

// A poll succeeds however small dedupe.max is and however many items are listed, and afterwards the store holds only
// about dedupe.max items.
func TestMoreItemsThanTheDedupeWindow(t *testing.T) {
	rig := newRig(t)
	var list strings.Builder
	for i := range 60_000 {
		fmt.Fprintf(&list, "%d,", i)
	}
	s := serve(t, respondWith("["+list.String()+"0]"))
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "dedupe": {"max": 10}`))
	if err := pollOnce(h); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(rig.out.String(), "\n"); got != 60_000 {
		t.Errorf("it brought %d items", got)
	}
	records, err := state.Load(t.Context(), rig.store, rig.keys[h])
	if err != nil || len(records) > 3 {
		t.Errorf("%d keys are left in the store, %v", len(records), err)
	}
}

// A corrupt segment is reported, not treated as delivered items.
func TestForeignSegment(t *testing.T) {
	for name, value := range map[string]string{"seen/0000000000000001": "hello", "seen/x": "12345678", "seen/0000000000000003": "123456789", "seen/0000000000000002": ""} {
		if err := newDedupeWindow(dedupeSpec{Max: 1}).load(state.Record{Name: name, Value: []byte(value)}); err == nil {
			t.Errorf("%s %q was taken", name, value)
		}
	}
}

// A poll that finds one new item writes little, however many the window has.
func TestOneNewItemWritesLittle(t *testing.T) {
	const polls = 1000
	w, written := newDedupeWindow(dedupeSpec{Max: 10_000, TTL: cluster.Duration(time.Hour)}), 0
	for item := range uint64(polls) {
		for _, c := range w.add([]uint64{item}, time.Now()) {
			written += len(c.Value)
		}
	}
	if written/polls > 600 {
		t.Errorf("want at most 600 bytes for each poll, got %d", written/polls)
	}
}
