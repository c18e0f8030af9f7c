package trim

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// expectState checks the keys that are stored for resources.
func (r *rig) expectState(want ...string) {
	r.t.Helper()
	var got []string
	for _, below := range []string{"applied/", "asks/", "state/", "status-reports/", "status/", "tokens/"} {
		for _, name := range r.listKeys(below) {
			if !strings.HasPrefix(name, Key.String()) {
				got = append(got, below+name)
			}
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

// moveTo starts a run on a node whose clock shows now, and runs its first round. The previous run gets no chance to
// save anything, as in a crash.
func (r *rig) moveTo(now time.Duration) *trimmer {
	r.t.Helper()
	r.now = cluster.Instant(0).Add(now)
	h := r.hold(graceSpec)
	r.advance(0, h)
	return h
}

// The grace period is the sum of the times that the holders have measured, whatever their clocks show.
func TestGraceAccumulatesAcrossHolders(t *testing.T) {
	r := newRig(t)
	r.put("tokens/http_poll/p", "[]", "state/http_poll/p/cursor", "1")
	for _, clock := range []time.Duration{time.Hour, 1000 * time.Hour, time.Second} {
		r.advance(3*time.Minute, r.moveTo(clock))
	}
	h := r.moveTo(5000 * time.Hour)
	r.advance(59*time.Second, h)
	r.expectState("state/http_poll/p/cursor", "tokens/http_poll/p")
	r.advance(time.Second, h)
	r.expectState()
	if names := r.listKeys(cluster.StatePath(Key, orphansName)); len(names) > 0 {
		t.Error("the list of orphans is still stored; want it deleted with the last orphan")
	}
}

// Holders that crash before their second round still contribute to the grace period.
func TestGraceIsSavedBetweenRounds(t *testing.T) {
	r := newRig(t)
	r.runner.clock = lease.Boottime
	r.put("tokens/http_poll/p", "[]")
	const spec = `{"grace":"1h","every":"1h"}`
	reported, end := r.run(Key, spec)
	<-reported
	select {
	case <-etcdtest.ContextUntilPut(t, r.e.Endpoints(), "/drm/"+cluster.StatePath(Key, agesName)).Done():
	case <-r.ctx.Done():
		t.Fatal("the holder has saved nothing since its first round")
	}
	if h := r.hold(spec); time.Duration(h.ages.Counted) < time.Second {
		t.Errorf("the next holder starts at %v; want at least 1s", time.Duration(h.ages.Counted))
	}
	_ = end(nil)
}

// A resource that is put and removed again gets a new grace period, even if it wrote nothing and no sweep saw its spec.
func TestSecondRemovalRestartsTheGrace(t *testing.T) {
	for name, next := range map[string]func(r *rig, h *trimmer, rev int64) *trimmer{
		"same holder": func(_ *rig, h *trimmer, _ int64) *trimmer { return h },
		"next holder": func(r *rig, _ *trimmer, _ int64) *trimmer { return r.moveTo(time.Hour) },
		"compacted history": func(r *rig, _ *trimmer, rev int64) *trimmer {
			if _, err := etcdtest.Client(r.t, r.e.Endpoints()).Compact(r.ctx, rev); err != nil {
				r.t.Fatal(err)
			}
			return r.moveTo(time.Hour)
		},
		"older release": func(r *rig, _ *trimmer, _ int64) *trimmer {
			r.put(cluster.StatePath(Key, agesName), `{"counted":"5h","marks":[]}`)
			return r.moveTo(time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.put("tokens/http_poll/p", "[]")
			h := r.moveTo(time.Hour)
			r.advance(9*time.Minute, h)
			r.put("resources/http_poll/p", "{}")
			r.put("resources/http_poll/p", "")
			h = next(r, h, r.put("other", "1"))
			r.advance(time.Minute, h)
			r.advance(8*time.Minute, h)
			r.expectState("tokens/http_poll/p")
			r.advance(10*time.Minute, h)
			r.expectState()
		})
	}
}

// Changes of other specs don't prolong the grace period.
func TestOtherRemovalsKeepTheGrace(t *testing.T) {
	r := newRig(t)
	r.put("tokens/http_poll/p", "[]", "tokens/http_poll/p2", "[]", "resources/http_poll/p2", "{}")
	r.advance(9*time.Minute, r.moveTo(time.Hour))
	r.put("resources/http_poll/p2", "")
	r.advance(time.Minute, r.moveTo(time.Hour))
	r.expectState("tokens/http_poll/p2")
}

// A long sweep notices the resources that are put and removed again while it deletes others.
func TestRemovalDuringASweepRestartsTheGrace(t *testing.T) {
	r := newRig(t)
	var tokens, specs, removals []string
	for i := range orphansPerCheck + 5 {
		tokens = append(tokens, fmt.Sprint("tokens/http_poll/", i), "[]")
		specs = append(specs, fmt.Sprint("resources/http_poll/", i), "{}")
		removals = append(removals, fmt.Sprint("resources/http_poll/", i), "")
	}
	r.put(tokens...)
	h := r.moveTo(time.Hour)
	recreate := sync.OnceFunc(func() { r.put(specs...); r.put(removals...) })
	r.runner.env.Log = slog.New(slog.NewTextHandler(r.log, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr { recreate(); return a }, // when the first deletion is logged
	}))
	r.advance(10*time.Minute, h)
	if left := r.listKeys("tokens/"); len(left) < 5 {
		t.Errorf("%d tokens are left; want at least 5", len(left))
	}
}
