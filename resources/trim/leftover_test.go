//go:build e2e

package trim

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// expectState checks the keys that are stored for resources.
func (r *rig) expectState(want ...string) {
	r.t.Helper()
	var got []string
	for _, below := range []string{"applied/", "asks/", "state/", "status-reports/", "status/", "tokens/"} {
		for _, name := range r.listKeys(below) {
			got = append(got, below+name)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Errorf("kept %q; want %q", got, want)
	}
}

// graceSpec has a grace period of ten minutes, and a retention that no test reaches.
const graceSpec = `{"grace":"10m"}`

func TestStateOfARemovedResourceIsDeletedAfterItsGrace(t *testing.T) {
	r := newRig(t)
	r.put("resources/webhook/here", "{}", "state/webhook/here/cursor", "{}", "status/webhook/here", "{}", "asks/webhook/here/1", "{}")
	r.put("state/webhook/gone/cursor", "{}", "status/webhook/gone", "{}", "asks/webhook/gone/1", "{}", "state/webhook/gone2/cursor", "{}")
	r.put("applied/webhook/gone", "{}", "status-reports/webhook/gone", "{}", "tokens/webhook/gone", "[]", "tokens/webhook/here", "[]")
	r.put("status/webhook/held", "{}", "claims/webhook/held", "{}")
	h := r.hold(graceSpec)
	h.sweptAt = r.now.Add(-time.Hour)
	before := []string{
		"applied/webhook/gone", "asks/webhook/gone/1", "asks/webhook/here/1",
		"state/webhook/gone/cursor", "state/webhook/gone2/cursor", "state/webhook/here/cursor",
		"status-reports/webhook/gone", "status/webhook/gone", "status/webhook/held", "status/webhook/here",
		"tokens/webhook/gone", "tokens/webhook/here",
	}
	r.advance(0, h)
	r.advance(9*time.Minute, h)
	r.expectState(before...)
	r.put("resources/webhook/gone2", "{}")
	r.advance(5*time.Minute, h)
	r.expectState("asks/webhook/here/1", "state/webhook/gone2/cursor", "state/webhook/here/cursor", "status/webhook/held", "status/webhook/here",
		"tokens/webhook/here")
}

// A write after a resource was removed comes from a new holder, and restarts the grace period.
func TestGraceBeginsWithTheLastWrite(t *testing.T) {
	r := newRig(t)
	r.put("state/webhook/w/cursor", "1")
	h := r.hold(graceSpec)
	h.sweptAt = r.now.Add(-time.Hour)
	r.advance(0, h)
	r.put("state/webhook/w/cursor", "2")
	r.advance(9*time.Minute, h)
	r.advance(6*time.Minute, h)
	r.expectState("state/webhook/w/cursor")
	r.advance(5*time.Minute, h)
	r.expectState()
}

// A resource that is put again just before its keys would be deleted keeps all of them.
func TestRecreatedResourceKeepsItsKeys(t *testing.T) {
	for _, again := range []string{"resources/webhook/w", "claims/webhook/w"} {
		t.Run(again, func(t *testing.T) {
			r := newRig(t)
			r.put("state/webhook/w/cursor", "1", "status/webhook/w", "1")
			h := r.hold(graceSpec)
			found, err := h.findOrphans(r.ctx)
			if err != nil || len(found) != 1 {
				t.Fatalf("found %v, %v", found, err)
			}
			r.put(again, "{}")
			for k, l := range found {
				if err := h.deleteOrphan(r.ctx, k, l); err != nil {
					t.Fatal(err)
				}
			}
			r.expectState("state/webhook/w/cursor", "status/webhook/w")
		})
	}
}

func TestManyKeysOfARemovedResourceAreDeleted(t *testing.T) {
	r := newRig(t)
	var pairs []string
	for i := range 500 {
		pairs = append(pairs, fmt.Sprintf("state/webhook/w/dead/%d", i), "{}")
	}
	r.put(pairs...)
	h := r.hold(`{"grace":"0s"}`)
	r.advance(0, h)
	r.expectState()
}
