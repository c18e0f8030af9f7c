package source

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/lease"
)

// An entry without an id could stand for any unlisted resource, so no holder removes anything until it has one,
// whatever else is added. An entry with an invalid id does not block removals.
func TestEntryWithoutID(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1", "b=1", "c=1", "d=1"))
	h := rig.startSource("s", s.spec(t, ""))
	h.pollOnce(t)
	without := func(entry string, entries ...string) string {
		return strings.Replace(list(entries...), "[", "["+entry+",", 1)
	}
	for _, step := range []struct{ list, want, wantText string }{
		{without(`{"id": null, "url": "wss://x.example/1"}`, "a=2", "b=1"), "a=2 b=1 c=1 d=1", "2 resources of this source are no longer listed; they are kept while an entry has no id"},
		{without(`{"url": "wss://x.example/1"}`, "a=2", "b=1", "c=1", "d=2"), "a=2 b=1 c=1 d=2", `"entry 1": the entry has no id`},
		{without(`7`, "a=2", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 d=2 e=1 f=1 g=1 h=1", "3 resources"},
		{list("a=2", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 d=2 e=1 f=1 g=1 h=1", "exceeds max_removal (0.5) of its 4"},
		{without(`{"id": "x/y", "url": "wss://x.example/1"}`, "a=2", "b=1", "c=1", "e=1", "f=1", "g=1", "h=1"), "a=2 b=1 c=1 e=1 f=1 g=1 h=1", `read id "x/y"`},
	} {
		s.setHandler(respondWith(step.list))
		h.pollOnce(t)
		rig.expect(step.list, step.want, "s", step.wantText)
		h = rig.startSource("s", s.spec(t, ""))
	}
}

// Ownership ignores JSON formatting: a spec that is edited and then restored, by hand or by another program, belongs to
// the source again.
func TestRestoredSpecKeepsItsOwner(t *testing.T) {
	rig := newRig(t)
	s := serve(t, list("a=1?b&c"))
	h := rig.startSource("s", s.spec(t, ""))
	h.pollOnce(t)
	rig.put(socket("a"), `{"url":"wss://x.example/1?b&c","paused":true}`)
	for i, written := range []string{`{"url":"wss://x.example/1?b&c"}`, `{"url": "wss://x.example/2?b\u0026c"}` + "\n"} {
		rig.put(socket("a"), written)
		want := fmt.Sprintf("a=%d?b&c", i+2)
		s.setHandler(respondWith(list(want)))
		h.pollOnce(t)
		rig.expect(written, want, "s", "")
	}
}

// Entries ignore formatting too: one that is listed twice with different formatting is applied.
func TestListedTwiceWithDifferentFormatting(t *testing.T) {
	rig := newRig(t)
	s := serve(t, `{"data": [{"id": "a", "url": "wss://x.example/1", "headers": {"x-a": "1", "x-b": "2"}},
		{"id": "a", "url": "wss://x.example/1", "headers": {"x-b": "2", "x-a": "\u0031"}}]}`)
	rig.startSource("s", s.spec(t, "")).pollOnce(t)
	rig.expect("twice", "a=1", "s", "")
}

// The node stores the last good spec beside the source's records while the newest spec is invalid.
func TestLastGoodSpecIsIgnored(t *testing.T) {
	rig := newRig(t)
	rig.put("state/source/s/spec", "{}")
	rig.startSource("s", serve(t, list("a=1")).spec(t, "")).pollOnce(t)
	rig.expect("beside a spec", "a=1", "s", "")
}

// However often holders stop in the middle of their work, resources and owner records match, foreign resources are
// untouched, and a holder that finishes leaves exactly the listed resources.
func TestHoldersEndAtAnyPoint(t *testing.T) {
	rig := newRig(t)
	s := serve(t, "")
	random := rand.New(rand.NewPCG(3, 3))
	rig.put(socket("mine"), `{"url": "wss://x.example/0"}`)
	over := errors.New("over")
	commits := 0
	var cancel context.CancelCauseFunc
	watched, err := lease.Open(lease.Config{
		Endpoints: rig.endpoints, RequestTimeout: time.Minute,
		Observe: func(op string, _ time.Duration, _ error) {
			if op != "commit" {
				return
			}
			if commits--; commits == 0 {
				cancel(over)
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer watched.Close()
	rig.env.Batcher = state.New(watched, state.Options{})
	ended := 0
	for round := range 12 {
		var entries []string
		for i := range 400 {
			if random.IntN(2) == 0 {
				entries = append(entries, fmt.Sprintf("%d=%d", i, random.IntN(2)))
			}
		}
		if round == 11 {
			commits = -1 // this holder finishes
		} else {
			commits = 1 + random.IntN(4)
		}
		want := append(slices.Clone(entries), "mine=0")
		slices.SortFunc(want, func(a, b string) int { return strings.Compare(key(a), key(b)) })
		s.setHandler(respondWith(list(entries...)))
		var ctx context.Context
		ctx, cancel = context.WithCancelCause(t.Context())
		h, err := rig.newReconciler(ctx, rig.claim("s", s.spec(t, all)))
		if err != nil {
			t.Fatal(err)
		}
		if err := h.loop.Poll(h.poll); errors.Is(err, over) {
			ended++
		} else if err != nil {
			t.Fatal(err)
		} else if got := rig.listResources(); got != strings.Join(want, " ") {
			t.Fatalf("there is %s; want %s", got, want)
		}
		cancel(nil)
		rig.expectConsistent(h)
	}
	if ended < 5 {
		t.Errorf("only %d holders ended amid their work", ended)
	}
}

func key(entry string) string { return entry[:strings.Index(entry, "=")] }

// expectConsistent checks that every resource except "mine" has an owner record of its spec, and every record a
// resource.
func (r *rig) expectConsistent(h *reconciler) {
	r.t.Helper()
	records, err := state.Load(r.t.Context(), r.store, h.claim.Key)
	if err != nil {
		r.t.Fatal(err)
	}
	specs := map[string]string{}
	err = r.store.List(r.t.Context(), lease.Range{Below: socket("")}, func(b cluster.Batch) error {
		for _, record := range b.Records {
			specs[ownedDir+"websocket/"+strings.TrimPrefix(record.Path, socket(""))] = string(record.Value)
		}
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	for _, record := range records {
		if as := digestOf([]byte(specs[record.Name])); fmt.Sprintf("%x", as[:]) != string(record.Value) {
			r.t.Fatalf("%s is on record as %s; there is %q", record.Name, record.Value, specs[record.Name])
		}
	}
	if len(records) != len(specs)-1 {
		r.t.Fatalf("%d records of %d resources", len(records), len(specs)-1)
	}
}

// BenchmarkSource lists a hundred thousand resources, and then again with half of them changed.
func BenchmarkSource(b *testing.B) {
	const n = 100_000
	rig := newRig(b)
	s := serve(b, "")
	h := rig.startSource("s", s.spec(b, all+`, "max_body": "64MiB", "timeout": "1m"`))
	for round := 0; b.Loop(); round++ {
		entries := make([]string, n)
		for i := range entries {
			entries[i] = fmt.Sprintf("%d=%d", i, round*(i%2))
		}
		s.setHandler(respondWith(list(entries...)))
		h.pollOnce(b)
		if err := rig.shown["s"].Err; err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(n, "resources")
}
