package httppoll

import (
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/long"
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
		longest, length := settings.Max/2+random.IntN(2)*1500, 0
		for range 100 {
			now = now.Add(time.Duration(random.IntN(100)) * time.Minute / time.Duration(1+random.IntN(20)))
			known := w.knownItems(now, length)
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
			for i := range random.IntN(longest + 1) {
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
				apply(t, stored, w.evict(now))
				length = w.trackLength(length, len(before), 0)
			}
			if w.size > settings.Max+5*longest+segmentCapacity {
				t.Fatalf("%d are remembered, of %d", w.size, settings.Max)
			}
			fresh := loadWindow(t, settings, stored)
			if !maps.Equal(fresh.knownItems(now, length), w.knownItems(now, length)) || fresh.size != w.size {
				t.Fatalf("%d are on record, %d are known", fresh.size, w.size)
			}
			if ends || random.IntN(4) == 0 {
				w = fresh
			}
		}
		w.knownItems(now.Add(2*time.Hour), length)
		if apply(t, stored, w.evict(now.Add(2*time.Hour))); len(stored) > 1 {
			t.Fatalf("%d are remembered two hours later", w.size)
		}
	}
}

// loadWindow returns the window that the next holder has.
func loadWindow(t *testing.T, settings dedupeSpec, stored map[string][]byte) *dedupeWindow {
	t.Helper()
	w := newDedupeWindow(settings)
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		if err := w.load(state.Record{Name: name, Value: stored[name]}); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

func apply(t *testing.T, stored map[string][]byte, changes []state.Change) {
	t.Helper()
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

// encodeNumbers returns a JSON list of n consecutive numbers.
func encodeNumbers(from, n int) string {
	list := []byte("[")
	for i := range n {
		list = append(strconv.AppendInt(list, int64(from+i), 10), ',')
	}
	return strings.TrimSuffix(string(list), ",") + "]"
}

// No holder delivers an item of a list again, however small dedupe.max is. An unchanged list is not written again, and
// the store keeps little more than two lists.
func TestListLongerThanDedupeMax(t *testing.T) {
	const n = 3000
	rig, s := newRig(t), serve(t, nil)
	var lastWrite int64
	for i, step := range []struct{ from, length, want int }{
		{0, n, n}, {0, n, 0}, {0, 0, 0}, {0, 5, 0}, {0, n, 0}, {1, n, 1}, {2000, n, 1999}, {4000, n, 2000}, {6000, n, 2000}, {8000, n, 2000},
	} {
		s.setHandler(respondWith(encodeNumbers(step.from, step.length)))
		h := rig.startPoller("a", s.spec(t, `, "emit": "items", "id": "data", "dedupe": {"max": 10}`))
		if got := len(rig.pollData(h)); got != step.want {
			t.Errorf("poll %d delivered %d items; want %d", i, got, step.want)
		}
		rig.expectState("a", control.StateReady, "")
		records, err := state.Load(t.Context(), rig.store, rig.keys[h])
		size, before := 0, lastWrite
		for _, r := range records {
			if strings.HasPrefix(r.Name, seenDir) {
				size, lastWrite = size+len(r.Value), max(lastWrite, r.Rev)
			}
		}
		if err != nil || size > 20*n || step.want == 0 && lastWrite != before {
			t.Errorf("poll %d left %d bytes at revision %d, after %d (%v); want at most %d, and a write only for news", i, size, lastWrite, before, err, 20*n)
		}
	}
}

// The record of an earlier release has no length. Its items stay known.
func TestWindowWithoutLength(t *testing.T) {
	rig, s := newRig(t), serve(t, respondWith(encodeNumbers(0, 1500)))
	spec := s.spec(t, `, "emit": "items", "id": "data", "dedupe": {"max": 1500}`)
	h := rig.startPoller("a", spec)
	rig.pollData(h)
	if err := h.store.runState.Write(t.Context(), state.Change{Name: recordName, Value: []byte(`{"hashes":2,"own_from":1}`)}); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		if got := rig.pollData(rig.startPoller("a", spec)); len(got) > 0 {
			t.Errorf("poll %d delivered %d items; want none", i, len(got))
		}
	}
}

// With a short TTL, only the last list is remembered, so a price that returns is delivered again.
func TestShortTTLKeepsOnlyTheLastList(t *testing.T) {
	w, now := newDedupeWindow(dedupeSpec{Max: 10_000, TTL: cluster.Duration(time.Second)}), time.Now()
	var last uint64
	for i, price := range []uint64{1, 1, 2, 1, 1, 2} {
		now = now.Add(time.Minute)
		if _, isKnown := w.knownItems(now, 0)[price]; isKnown != (price == last) {
			t.Errorf("poll %d: known is %t; want %t", i, isKnown, price == last)
		}
		last = price
		w.add([]uint64{price}, now)
		w.evict(now)
	}
}

// Beyond the limits, a poll says so, also if the server could answer 304, and repeats nothing.
func TestTooManyItems(t *testing.T) {
	long.SkipUnlessLong(t)
	rig, list := newRig(t), encodeNumbers(0, maxListed+1)
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"1"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(list))
	})
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "id": "data"`))
	for i, want := range []int{maxListed, 0} {
		if got := len(rig.pollData(h)); got != want {
			t.Errorf("poll %d delivered %d items; want %d", i, got, want)
		}
		rig.expectState("a", control.StatePartial, "more than 250000 items")
	}
	s.setHandler(respondWith(encodeNumbers(0, 1_000_000)))
	rig.pollData(h)
	rig.expectState("a", control.StateBackingOff, "raise max_body")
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
