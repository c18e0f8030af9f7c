package pipeline

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// A position passes a failed message only after a later one has given an item.
func TestFailedMessagesHoldThePosition(t *testing.T) {
	const (
		transform = `{"filter": "data.type != 'ping'", "transform": "data.n + 1"}`
		filter    = `{"filter": "data.type != 'ping' && data.n > 0"}`
		items     = `{"items": "data.type == 'ping' ? [] : data.list[0:]", "transform": "data + 1"}`
	)
	for name, test := range map[string]struct {
		rules, messages string
		want            uint64
	}{
		"all fail":                   {transform, `{} {}`, 0},
		"the last ones fail":         {transform, `{"n":1} {} {}`, 1},
		"a later one works":          {transform, `{} {} {"n":1}`, 3},
		"another fails":              {transform, `{} {"n":1} {}`, 2},
		"a later one is excluded":    {transform, `{} {"type":"ping"}`, 0},
		"filter works on heartbeats": {filter, `{} {"type":"ping"} {} {"type":"ping"}`, 0},
		"items works on heartbeats":  {items, `{} {"type":"ping"}`, 0},
		"the last item fails":        {items, `{"list":[1,"a"]}`, 1},
		"a later item works":         {items, `{"list":["a",1]}`, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, told := newRig(t, test.rules, cluster.Claim{}), uint64(0)
				r.config.Replays, r.config.OnSettled = true, func(position uint64) { told = position }
				if r.send(strings.Fields(test.messages)...); r.Settled() != test.want || told != test.want {
					t.Errorf("%d is settled, and OnSettled got %d; want %d", r.Settled(), told, test.want)
				}
				if backlog := (*owner)(r.Feed).DescribeBacklog(); backlog.Settled != backlog.Queued {
					t.Errorf("a stop would wait for the backlog %+v, want none", backlog)
				}
			})
		})
	}
}

// The status explains a held position for as long as that lasts.
func TestHeldPositionStaysInTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, `{"transform": "data.n + 1"}`, cluster.Claim{})
		r.config.Replays = true
		r.hasPosition.Store(true)
		r.send(`{}`)
		time.Sleep(time.Hour)
		r.expectError("lost a message: evaluate transform")
		r.expectError("correct the spec to get them again")
		r.send(`{"n":1}`)
		time.Sleep(troubleDuration)
		r.expectError("")
	})
}
