package httppoll

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/state"
)

// Each list is polled by a holder that dies before it records the delivery, and then by its successor. Both use the same
// id, and no other change has it, not even one of a resource that had the name before.
func TestIDNamesAChange(t *testing.T) {
	rig := newRig(t)
	for id, c := range map[string]struct {
		fields string
		lists  []string
	}{
		"body":    {"", []string{"[1]", "[2]", "[1]"}},
		"content": {`, "emit": "items"`, []string{"[1]", "[2]", "[1]", "[]", "[1]", "[1, 1]"}},
		"id":      {`, "emit": "items", "id": "data", "dedupe": {"ttl": "1h"}`, []string{"[1]", "[2]", "[1]", "[]", "[1]"}},
		"no-id":   {`, "emit": "items", "id": "nil", "dedupe": {"ttl": "48h"}`, []string{"[1]", "[2]", "[1]"}},
	} {
		source, receiver := serve(t, nil), serve(t, nil)
		spec := source.spec(t, c.fields+fmt.Sprintf(`, "sink": {"type": "http", "url": %q}`, receiver.URL))
		var ids []string
		for range 2 {
			createdAt := rig.claim(id, spec).Epoch
			start := func() *poller {
				claim := rig.claim(id, spec)
				claim.SpecRev = createdAt
				h, err := rig.newPoller(t.Context(), claim)
				if err != nil {
					t.Fatal(err)
				}
				for _, s := range h.store.window.segments {
					s.createdAt = s.createdAt.Add(-100 * time.Hour)
				}
				return h
			}
			for _, list := range c.lists {
				source.setHandler(respondWith(list))
				receiver.setHandler(func(http.ResponseWriter, *http.Request) { rig.claim(id, "") })
				if err := pollOnce(start()); list != "[]" && !errors.Is(err, state.ErrFenced) {
					t.Fatalf("%s: the first holder of %s ended with %v; want it to deliver, and be fenced", id, list, err)
				}
				receiver.setHandler(respondWith(""))
				if err := pollOnce(start()); err != nil {
					t.Fatal(err)
				}
			}
			records, err := state.Load(t.Context(), rig.store, rig.claim(id, spec).Key)
			for h := start(); err == nil && len(records) > 0; records = records[1:] {
				err = h.store.runState.Write(t.Context(), state.Change{Name: records[0].Name, Delete: true})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, r := range receiver.asked {
			ids = append(ids, r.Header.Get("Webhook-Id"))
		}
		var want []string
		for _, name := range distinct(ids) {
			want = append(want, name, name)
		}
		if !slices.Equal(ids, want) {
			t.Errorf("%s: the ids are %s; want each twice in a row", id, strings.Join(ids, " "))
		}
	}
}

// Unless the spec shortens dedupe.ttl, an item's own id is that of its message, whatever the window has forgotten.
func TestOwnIDStays(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	h := rig.startPoller("a", s.spec(t, `, "emit": "items", "id": "data"`))
	for _, item := range []string{"1", "2", "1"} {
		for _, s := range h.store.window.segments {
			s.createdAt = s.createdAt.Add(-100 * time.Hour)
		}
		s.setHandler(respondWith("[" + item + "]"))
		if err := pollOnce(h); err != nil {
			t.Fatal(err)
		}
		if got, want := strings.Join(rig.takeOutput(), " "), item+"="+item; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
