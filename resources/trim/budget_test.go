package trim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

// admit publishes n events of a size as a publisher does that obeys backpressure.
func (r *rig) admit(topic string, n, size int) []events.Receipt {
	r.t.Helper()
	e := events.Event{Topic: topic, Data: []byte(`"` + strings.Repeat("x", size) + `"`)}
	receipts := eventlog.NewMemoryPublisher(r.store).Publish(r.ctx, slices.Repeat([]events.Event{e}, n), true)
	if err := receipts[n-1].Err; err != nil {
		r.t.Fatal(err)
	}
	return receipts
}

// subscribe puts a webhook that has consumed its topic so far. more is added to its cursor.
func (r *rig) subscribe(id, topic, more string) {
	r.t.Helper()
	r.putCursor(id, r.put("resources/webhook/"+id, `{"url":"https://a.example","topics":["`+topic+`"]}`), more, topic)
}

// addBacklog gives a new topic a webhook, and n events that it needs.
func (r *rig) addBacklog(topic string, n int, cursor string) {
	r.t.Helper()
	r.subscribe(topic, topic, cursor)
	r.admit(topic, n, 1)
}

// expectTopics checks the number of events in each topic, and which topics a new node's Gate closes after a round.
func (r *rig) expectTopics(want map[string]int, wantFull ...string) {
	r.t.Helper()
	got := map[string]int{}
	for _, name := range r.listKeys(eventlog.Root) {
		got[name[:strings.IndexByte(name, '/')]]++
	}
	if !maps.Equal(got, want) {
		r.t.Fatalf("want the topics %v, got %v", want, got)
	}
	g, _ := r.newGate(0, 1)
	if err := g.log.Inventory().Measure(r.ctx); err != nil {
		r.t.Fatal(err)
	}
	g.verdicts.getValue(r.ctx, true) // may be from before the sizes
	g.overflow.beganAt, g.overflow.seenAt = time.Now().Add(-time.Hour), time.Now()
	g.verdicts.expire()
	full := slices.DeleteFunc(slices.Sorted(maps.Keys(got)), func(topic string) bool { return g.judgeTopic(r.ctx, topic, true) == nil })
	if !slices.Equal(full, wantFull) {
		r.t.Errorf("want the full topics %q, got %q", wantFull, full)
	}
}

const disabled = `,"disabled":{}`

// budgetSituations are played with a budget of 100 events. Three small topics have the six oldest, and keep them.
var budgetSituations = map[string]struct {
	play func(*rig)
	want map[string]int
	full []string
}{
	"a burst that fits": {
		func(r *rig) { r.addBacklog("a", 94, "") }, map[string]int{"a": 94}, nil,
	},
	"a burst for working webhooks": {
		func(r *rig) { r.addBacklog("a", 90, ""); r.addBacklog("b", 60, "") }, map[string]int{"a": 90, "b": 60}, []string{"a", "b"},
	},
	"a delivered burst": {
		func(r *rig) { r.admit("a", 200, 1); r.admit("b", 30, 1) }, map[string]int{"a": 64, "b": 30}, nil,
	},
	"a dead subscriber": {
		func(r *rig) { r.addBacklog("a", 200, disabled); r.addBacklog("b", 40, "") }, map[string]int{"a": 56, "b": 40}, nil,
	},
	"a backlog that fits, beside recent delivered events": {
		func(r *rig) { r.addBacklog("a", 80, disabled); r.admit("b", 20, 1); r.admit("c", 20, 1) },
		map[string]int{"a": 80, "b": 20, "c": 20},
		nil,
	},
	"dead subscribers that are smaller than a working backlog": {
		func(r *rig) {
			r.addBacklog("a", 30, disabled)
			r.addBacklog("b", 30, disabled)
			r.addBacklog("c", 44, "")
		},
		map[string]int{"a": 26, "b": 26, "c": 44},
		nil,
	},
	"a webhook that has just failed": {
		func(r *rig) { // the time is ahead, so that the test may be slow
			r.addBacklog("a", 120, fmt.Sprintf(`,"failing_since":%q`, time.Now().Add(time.Hour).Format(time.RFC3339)))
		},
		map[string]int{"a": 120},
		[]string{"a"},
	},
	"a webhook that has never been valid": {
		func(r *rig) { r.put("resources/webhook/a", `{"topics":["a"]}`); r.admit("a", 120, 1) }, map[string]int{"a": 96}, nil,
	},
	"a slow subscriber beside one that keeps up": {
		func(r *rig) { r.addBacklog("a", 200, ""); r.subscribe("fast", "a*", ""); r.admit("a", 5, 1) }, map[string]int{"a": 96}, nil,
	},
	"two subscribers that are both behind": {
		func(r *rig) { r.addBacklog("a", 80, ""); r.subscribe("faster", "a", ""); r.admit("a", 40, 1) }, map[string]int{"a": 120}, []string{"a"},
	},
	"a small topic's slow subscriber beside a flood": {
		func(r *rig) { r.addBacklog("a", 20, ""); r.subscribe("fast", "a", ""); r.addBacklog("b", 200, "") },
		map[string]int{"a": 20, "b": 200},
		[]string{"b"},
	},
	"a publisher that bypasses backpressure": {
		func(r *rig) { r.addBacklog("a", 10, ""); r.publish("a", 0, 200) }, map[string]int{"a": 96}, nil,
	},
	"events that wait for their retries": {
		func(r *rig) { r.addEntries("a", "waiting", 120) }, map[string]int{"a": 120}, []string{"a"},
	},
	"dead letters": {
		func(r *rig) { r.addEntries("a", "dead", 120) }, map[string]int{"a": 96}, nil,
	},
}

// addEntries gives a new topic a working webhook, with n events in a directory of its ledger.
func (r *rig) addEntries(topic, dir string, n int) {
	r.t.Helper()
	var pairs []string
	for _, e := range r.admit(topic, n, 1) {
		pairs = append(pairs, "state/webhook/"+topic+"/"+dir+"/"+events.Event{Topic: topic, ID: e.ID, At: e.At}.Ref(), `{"attempt":1}`)
	}
	r.put(pairs...)
	r.subscribe(topic, topic, "")
}

func TestLargestTopicsPay(t *testing.T) {
	for name, s := range budgetSituations {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.admit("x-delivered", 2, 1)
			r.addBacklog("x-disabled", 2, disabled)
			r.addBacklog("x-working", 2, "")
			s.play(r)
			h := r.hold(`{"max_events":100}`)
			h.perPass = 40
			r.advance(0, h)
			want := map[string]int{"x-delivered": 2, "x-disabled": 2, "x-working": 2}
			maps.Copy(want, s.want)
			r.expectTopics(want, s.full...)
		})
	}
}

// The delivered events of small topics go once they are five minutes old, although stored ages are coarser.
func TestOldDeliveredEventsGoFirst(t *testing.T) {
	r := newRig(t)
	h := r.hold(`{"max_events":100}`)
	r.addBacklog("dead", 80, disabled)
	r.advance(0, h)
	r.admit("old", 10, 1)
	r.advance(time.Minute, h)
	r.admit("recent", 10, 1)
	r.advance(time.Minute, h)
	r.admit("new", 15, 1)
	r.advance(recentAge-time.Minute, h)
	r.expectTopics(map[string]int{"dead": 80, "recent": 10, "new": 15})
}

// newSmallRig returns a rig whose etcd has a quota of 96 MiB. It is short of space above 62.4 MiB, and closes large
// topics above 67.2 MiB.
func newSmallRig(t *testing.T) *rig {
	return newRig(t, fmt.Sprint("--quota-backend-bytes=", 96<<20), "--backend-batch-limit=1")
}

// fillEtcd writes keys that are no events, until etcd uses the given number of bytes.
func (r *rig) fillEtcd(used int64) {
	r.t.Helper()
	for space := (lease.Space{}); space.Used < used; space, _ = r.store.Space(r.ctx) {
		r.put(fmt.Sprint("other/", space.Used), strings.Repeat("x", 64<<10))
	}
}

// While etcd has room, a log of more than half of its quota loses no undelivered event, and closes no topic. Delivered
// events stay only until they are old.
func TestLargeLogStaysWhileEtcdHasRoom(t *testing.T) {
	r := newSmallRig(t)
	r.admit("delivered", 240, 64<<10)
	r.subscribe("disabled", "disabled", disabled)
	r.admit("disabled", 240, 64<<10)
	r.subscribe("working", "working", "")
	r.admit("working", 320, 64<<10)
	h := r.hold("{}")
	r.advance(0, h)
	r.expectTopics(map[string]int{"delivered": 240, "disabled": 240, "working": 320})
	r.advance(recentAge, h)
	r.expectTopics(map[string]int{"disabled": 240, "working": 320})
}

// The topic with the most bytes pays for etcd's shortfall, and only once. When large topics close, each round cuts the
// log further, down to a third of the quota.
func TestBudgetCountsBytes(t *testing.T) {
	r := newSmallRig(t)
	r.admit("many", 700, 1)
	r.subscribe("large", "large", disabled)
	r.admit("large", 640, 64<<10)
	r.fillEtcd(65 << 20)
	h := r.hold("{}")
	r.advance(0, h)
	kept := len(r.listKeys(eventlog.Root + "large/"))
	if kept < 560 || kept > 630 {
		t.Fatalf("want the topics to pay about 2.6 MiB, got %d of 640 large events left", kept)
	}
	r.advance(0, h)
	r.expectTopics(map[string]int{"many": 700, "large": kept})
	ended, cancel := context.WithCancel(r.ctx)
	cancel()
	h.updateBudget(ended, 0) // a round that can't read etcd's size
	r.advance(0, h)
	r.expectTopics(map[string]int{"many": 700, "large": kept})
	r.fillEtcd(70 << 20)
	for range 3 {
		r.advance(0, h)
	}
	if n := len(r.listKeys(eventlog.Root + "large/")); n < 500 || n > 512 {
		t.Errorf("want the topics to keep 32 MiB, got %d large events", n)
	}
}

// While etcd is short of space, a working webhook keeps its backlog, and the publishers of its topic wait.
func TestLargeBacklogClosesItsTopic(t *testing.T) {
	r := newSmallRig(t)
	r.addBacklog("small", 10, "")
	r.subscribe("large", "large", "")
	r.admit("large", 640, 64<<10)
	r.fillEtcd(65 << 20)
	r.advance(0, r.hold("{}"))
	r.expectTopics(map[string]int{"small": 10, "large": 640}, "large")
	restarted, _ := r.newGate(0, 1)
	r.awaitFull(restarted, "large", true)
}

// When other keys fill etcd, large topics close first, and only their old delivered events make room.
func TestLargeTopicsCloseFirstWhenEtcdFillsUp(t *testing.T) {
	r := newSmallRig(t)
	r.admit("old", 40, 64<<10)
	r.admit("large", 64, 64<<10)
	h := r.hold("{}")
	h.perPass = 70
	r.advance(0, h)
	r.admit("small", 10, 1)
	r.fillEtcd(70 << 20)
	r.expectTopics(map[string]int{"old": 40, "large": 64, "small": 10}, "large")
	r.advance(recentAge, h)
	r.expectTopics(map[string]int{"old": 40, "small": 10})
}

// Many small topics make room together, or they would fill etcd until all are closed.
func TestSmallTopicsMakeRoomWhenEtcdFillsUp(t *testing.T) {
	r := newSmallRig(t)
	for _, topic := range []string{"a", "b", "c"} {
		r.admit(topic, 20, 64<<10)
	}
	h := r.hold("{}")
	h.perPass = 70
	r.advance(0, h)
	r.fillEtcd(70 << 20)
	r.advance(recentAge, h)
	r.expectTopics(map[string]int{})
}

// An old event that goes because the log exceeds a third of the quota also counts towards etcd's shortfall.
func TestOldEventsPayOnceForBothLimits(t *testing.T) {
	r := newSmallRig(t)
	r.admit("large", 520, 64<<10)
	h := r.hold("{}")
	r.advance(0, h)
	r.fillEtcd(65 << 20)
	r.advance(recentAge, h)
	kept := len(r.listKeys(eventlog.Root + "large/"))
	if kept < 440 || kept > 490 {
		t.Errorf("want the topic to pay about 2.6 MiB, got %d of 520 events left", kept)
	}
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 520 - kept})
}

func TestNegativeQuotaIsNone(t *testing.T) {
	r := newRig(t, "--quota-backend-bytes=-1")
	r.admit("a", 10, 1)
	h := r.hold("{}")
	r.advance(0, h)
	r.advance(recentAge, h)
	r.expectTopics(map[string]int{"a": 10})
	if g, _ := r.newGate(0, 1); g.findSlack().Bytes < 1<<40 {
		t.Errorf("want no limit in bytes on what webhooks skip, got %d", g.findSlack().Bytes)
	}
}

// A burst beyond max_events gets backpressure only when it has lasted for a round of trim.
func TestBurstIsAcceptedForARound(t *testing.T) {
	r := newRig(t)
	r.hold(`{"max_events":10,"every":"1h"}`)
	r.subscribe("w", "a", "")
	g, _ := r.newGate(0, r.publish("a", 0, 30))
	if err := g.judgeTopic(r.ctx, "a", true); err != nil {
		t.Errorf("want a new burst accepted, got %v", err)
	}
	r.hold(`{"max_events":10,"every":"1s"}`)
	r.awaitFull(g, "a", true)
}

func TestOverflowLastsUntilAQuietRound(t *testing.T) {
	var o overflow
	s, start := new(defaultSpec()), time.Now()
	for _, step := range []struct {
		second                          int
		isExceeded, isPaused, mustClose bool
	}{
		{second: 0, isExceeded: true},
		{second: 59, isExceeded: true},
		{second: 60, isExceeded: true, mustClose: true},
		{second: 70},
		{second: 80, isExceeded: true, mustClose: true},
		{second: 140},
		{second: 141, isExceeded: true},
		{second: 900, isExceeded: true, isPaused: true},
	} {
		s.Paused = step.isPaused
		if got := o.record(step.isExceeded, s, start.Add(time.Duration(step.second)*time.Second)); got != step.mustClose {
			t.Errorf("after %d s, want closed %v, got %v", step.second, step.mustClose, got)
		}
	}
}

// Each flood keeps what it has got, but together they stay near the budget, and each new topic can begin.
func TestSuccessiveFloodsStayBounded(t *testing.T) {
	const limit = 1000
	topics, total := map[string]*usage{}, 0
	for i := range 30 {
		name, u := fmt.Sprint(i), &usage{}
		for topics[name] = u; !slices.Contains(findFullTopics(topics, inEvents, limit), name); total++ {
			u[forAll][inEvents]++
		}
		if n := u[forAll][inEvents]; n < 3 {
			t.Errorf("want some room for topic %d, got %d events", i, n)
		}
	}
	if total > 2*limit {
		t.Errorf("want at most %d events, got %d", 2*limit, total)
	}
}

// Earlier releases stored their default of 100,000 events in the spec, which a pause rewrites.
func TestOnlyTheUsersMaxEventsDeletesAnUndeliveredEventThatFits(t *testing.T) {
	const backlog = 100_010
	r := newRig(t)
	r.publish("delivered", 0, 10)
	r.subscribe("down", "down", `,"failing_since":"2026-01-01T00:00:00Z"`)
	r.publish("down", 0, backlog)
	for _, spec := range []string{
		string(Default()),
		`{"retention":"24h","max_retention":"168h","max_events":100000}`,
		`{"max_events": 100000, "max_retention": "168h", "paused": false, "retention": "24h"}`,
	} {
		h := r.hold(spec)
		r.advance(0, h)
		r.advance(recentAge, h)
		r.expectTrimmed(map[string]int{metrics.TrimPassed: 10}) // old delivered events don't get the larger budget
	}
	r.expectTopics(map[string]int{"down": backlog})
	r.advance(0, r.hold(`{"max_events":100000}`))
	r.expectTrimmed(map[string]int{metrics.TrimPassed: 10, metrics.TrimMaxEvents: 10})
}

// A flood for a dead subscriber would otherwise grow without a limit between two rounds.
func TestLargestTopicClosesWhenTheIndexIsFull(t *testing.T) {
	if long.Race() {
		t.Skip("450,000 events take minutes with the race detector")
	}
	r := newRig(t)
	r.subscribe("down", "flood", disabled)
	r.publish("small", 0, 10)
	g, _ := r.newGate(0, r.publish("flood", 0, eventlog.MaxIndexed+maxOvergrowth))
	r.awaitFull(g, "flood", true)
	if err := g.Full(r.ctx, "small"); err != nil {
		t.Errorf("want the small topic open, got %v", err)
	}
	r.put(cluster.ResourcePath(Key), `{"max_events":1000000}`)
	r.awaitFull(g, "flood", false)
}
