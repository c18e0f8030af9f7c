package trim

import (
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics"
)

func TestTheSlackOfCursorsFollowsTheLimits(t *testing.T) {
	r := newRig(t)
	r.put(cluster.ResourcePath(Key), shortSpec)
	g, _ := r.newGate(100, r.publish("a", 0, 1))
	if s := g.log.Slack.Find(); s.Age != 30*time.Minute || s.Backlog != 25 || s.Events != 50 {
		t.Errorf("the slack is %+v; want 30m, a backlog of 25, and 50 events", s)
	}
}

func TestDeletingSkippedEventsIsNoLoss(t *testing.T) {
	r := newRig(t)
	r.putCursor("w", r.put("resources/webhook/w", `{"url":"https://a.example","topics":["a"],"filter":"data == 2"}`), `,"lazy":true`, "a")
	r.publish("a", 0, 30)
	h := r.hold(`{"max_events":10}`)
	r.advance(0, h)
	if h.lossErr != nil || r.trimmed()[metrics.TrimPassed] != 20 {
		t.Errorf("trim reports %v, and counts %v; want no loss, and 20 passed events", h.lossErr, r.trimmed())
	}
}
