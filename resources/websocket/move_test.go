package websocket

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

func TestWhenAMoveMayRelyOnAResume(t *testing.T) {
	for name, change := range map[string]func(*resumeState){
		"":                       func(*resumeState) {},
		"nothing is settled":     func(rs *resumeState) { rs.toStore.values = nil },
		"only a session id":      func(rs *resumeState) { rs.traits["at"] = trait{Steady: true} },
		"no request has a value": func(rs *resumeState) { rs.inHandshake = false },
		"the position is old":    func(rs *resumeState) { rs.toStore.at = time.Now().Add(-time.Hour) },
		"a gap is buffered":      func(rs *resumeState) { rs.markGap(2) },
	} {
		rs := &resumeState{
			spec: &resumeSpec{MaxAge: cluster.Duration(time.Hour)}, inHandshake: true, settled: 1,
			traits: map[string]trait{"at": {Moves: true}}, toStore: checkpoint{values: map[string]any{"at": 1}, at: time.Now()},
		}
		change(rs)
		if got, want := rs.canReplay(&spec{}), name == ""; got != want {
			t.Errorf("%q: want a replay: %t, got %t", name, want, got)
		}
	}
}
