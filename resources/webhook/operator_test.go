package webhook

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// operatorFixture is an Operator on a real etcd.
type operatorFixture struct {
	*Operator
	t    *testing.T
	etcd []string
	refs map[string]string // of events, by topic/id
	last int64
}

func newOperatorFixture(t *testing.T) *operatorFixture {
	t.Helper()
	etcd := etcdtest.Start(t).Endpoints()
	store, err := lease.Open(lease.Config{Endpoints: etcd})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return &operatorFixture{Operator: NewOperator(store), t: t, etcd: etcd, refs: map[string]string{}}
}

// put writes a key, and records its ref if it is an event.
func (o *operatorFixture) put(path string, value []byte) int64 {
	o.t.Helper()
	answer, err := o.store.Commit(o.t.Context(), []cluster.Op{{Path: path, Value: value}})
	if err != nil {
		o.t.Fatal(err)
	}
	if name, ok := strings.CutPrefix(path, "topics/"); ok {
		topic, id, _ := strings.Cut(name, "/")
		o.refs[name] = events.Event{Topic: topic, ID: id, At: events.Position{Rev: answer.Rev}}.Ref()
	}
	o.last = answer.Rev
	return answer.Rev
}

// putState writes a ledger entry of the webhook "shop", as a holder would.
func (o *operatorFixture) putState(name string, value any) {
	o.put(cluster.StatePath(cluster.Key{Kind: Kind, ID: "shop"}, name), mustMarshal(value))
}

// newPopulatedFixture stores one event in each state, one that is delivered, one that is not consumed yet, and two that
// share an id.
func newPopulatedFixture(t *testing.T) *operatorFixture {
	o := newOperatorFixture(t)
	for _, name := range []string{"taken", "waiting", "doubt", "dead", "sending", "twin"} {
		o.put("topics/orders/"+name, []byte(`{"time":"2026-01-01T00:00:00Z","data":1}`))
	}
	o.put("topics/billing.eu/twin", []byte("1"))
	at := events.Position{Rev: o.last, Name: "billing.eu/twin"}
	o.put("topics/orders/later", []byte("1"))
	o.put("topics/others/foreign", []byte("1"))
	now := time.Now()
	o.putState(cursorName, cursor{
		Topics: []string{"orders", "billing.*"}, At: at, Flight: []intent{{Event: o.refs["orders/sending"], Attempt: 2, First: now}},
		Taken: []Attempt{{Event: o.refs["orders/taken"], Attempt: 1, Time: now, Status: 200}},
	})
	o.putState(attemptsDir+"0", Attempt{Event: o.refs["orders/sending"], Attempt: 1, Time: now.Add(-2 * time.Hour), Error: "no", Response: "later"})
	o.putState(waitingDir+o.refs["orders/waiting"], entry{Attempt: 1, Since: now.Add(-2 * time.Hour), Next: now.Add(time.Hour), Status: 503, Reason: "busy"})
	o.putState(waitingDir+o.refs["orders/sending"], entry{Attempt: 1, Since: now, Next: now})
	o.putState(doubtDir+o.refs["orders/doubt"], entry{Attempt: 1, Since: now, Reason: "no answer"})
	o.putState(deadDir+o.refs["orders/dead"], entry{Attempt: 3, Since: now, Status: 404})
	return o
}

// ReadDeliveries lists each event once, in its state, and counts the backlog.
func TestDeliveriesAreShown(t *testing.T) {
	o := newPopulatedFixture(t)
	d, err := o.ReadDeliveries(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range d.Events {
		got = append(got, fmt.Sprint(e.Name(), " ", e.State, " ", e.Attempts))
	}
	if want := []string{"orders/waiting waiting 1", "orders/doubt in_doubt 1", "orders/dead dead 3", "orders/sending sending 2"}; !slices.Equal(got, want) {
		t.Errorf("events %q; want %q", got, want)
	}
	if *d.Backlog != 1 || d.Counts[Waiting] != 1 || d.Counts[Sending] != 1 || len(d.Attempts) != 2 || d.Attempts[0].Status != 200 {
		t.Errorf("shown as %+v", d)
	}
	narrow := d
	if left := narrow.Narrow(nil, time.Now().Add(-time.Hour), 2); left != 1 || len(narrow.Events) != 2 || len(narrow.Attempts) != 1 {
		t.Errorf("of the last hour, two at the most: %d left out of %+v", left, narrow)
	}
	if d, err = o.ReadDeliveries(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	if d.Narrow([]State{Dead, Sending}, time.Time{}, 0); len(d.Events) != 2 {
		t.Errorf("dead and sending: %+v", d.Events)
	}
	if _, err := o.ReadDeliveries(t.Context(), "shpo"); !errors.Is(err, cluster.ErrNoResource) {
		t.Errorf("a webhook that is not there: %v", err)
	}
}

// An event is found by any of its names. Otherwise the error explains what is wrong with the name.
func TestEventsAreFoundByName(t *testing.T) {
	o := newPopulatedFixture(t)
	dead := o.refs["orders/dead"]
	for _, c := range []struct {
		do       Action
		names    []string
		want     []string // topic/id
		err      error
		wantText string
	}{
		{Replay, []string{"dead"}, []string{"orders/dead"}, nil, ""},
		{Drop, []string{dead, "orders/dead", "dead", "doubt"}, []string{"orders/dead", "orders/doubt"}, nil, ""},
		{Replay, []string{"taken", "dead", o.refs["orders/taken"]}, []string{"orders/dead", "orders/taken"}, nil, ""},
		{Replay, []string{"billing.eu/twin"}, []string{"billing.eu/twin"}, nil, ""},
		{Replay, []string{"twin"}, nil, ErrWrong, "twin is the name of "},
		{Drop, []string{"taken"}, nil, ErrNoEvent, "only events that are waiting"},
		{Replay, []string{"orders/dad"}, nil, ErrNoEvent, "did you mean orders/dead?"},
		{Replay, []string{"later"}, nil, ErrNoEvent, "has not reached it"},
		{Replay, []string{"foreign"}, nil, ErrNoEvent, "neither in the log nor in the webhook's records"},
	} {
		p, err := o.Plan(t.Context(), "shop", c.do, Choice{Events: c.names, Again: c.do == Replay})
		if c.err != nil {
			if !errors.Is(err, c.err) || !strings.Contains(err.Error(), c.wantText) {
				t.Errorf("%s %v: %v; want %v, %s", c.do, c.names, err, c.err, c.wantText)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s %v: %v", c.do, c.names, err)
			continue
		}
		var got []string
		for _, e := range p.Events {
			got = append(got, e.Name())
		}
		if !slices.Equal(got, c.want) || len(p.asks[0].Seen) != len(c.want) {
			t.Errorf("%s %v: %v, %d requested; want %v", c.do, c.names, got, len(p.asks[0].Seen), c.want)
		}
	}
}

// A plan for a hundred names costs about as much as one for a single name. Not parallel: it counts allocations.
func TestNamesShareOnePassOverTheEvents(t *testing.T) {
	o := newOperatorFixture(t)
	var names []string
	for range 20 {
		var ops []cluster.Op
		for range 100 {
			names = append(names, eventID(len(names)))
			ops = append(ops, cluster.Op{Path: "topics/orders/" + names[len(names)-1], Value: []byte("1")})
		}
		if _, err := o.store.Commit(t.Context(), ops); err != nil {
			t.Fatal(err)
		}
	}
	o.putState(cursorName, cursor{Topics: []string{"orders"}, At: events.Position{Rev: o.put("topics/other/last", []byte("1"))}})
	countAllocations := func(n int) float64 {
		return testing.AllocsPerRun(1, func() {
			if p, err := o.Plan(t.Context(), "shop", Replay, Choice{Events: names[:n]}); err != nil || len(p.Events) != n {
				t.Fatalf("the plan for %d names is %+v, %v", n, p, err)
			}
		})
	}
	if one, many := countAllocations(1), countAllocations(100); many > 2*one {
		t.Errorf("100 names took %.0f allocations; want at most twice the %.0f of one", many, one)
	}
}

// With an external source, events in the ledger are found by name, and any other ref is accepted unchecked.
func TestEventsOfAnExternalSource(t *testing.T) {
	o := newOperatorFixture(t)
	const ref, settled = "0000000000000007~orders~o-1", "0000000000000006~orders~o-0"
	o.putState(cursorName, cursor{At: events.Position{Rev: 9}})
	o.putState(deadDir+ref, entry{Attempt: 1, Since: time.Now()})
	if d, err := o.ReadDeliveries(t.Context(), "shop"); err != nil || d.Backlog != nil || d.Counts[Dead] != 1 || d.Cursor != "9" {
		t.Errorf("%+v, %v", d, err)
	}
	if p, err := o.Plan(t.Context(), "shop", Replay, Choice{Events: []string{"o-1", settled}, Again: true}); err != nil || len(p.asks[0].Seen) != 2 || p.asks[0].Seen[1].Event != settled {
		t.Errorf("%+v, %v", p, err)
	}
	if _, err := o.Plan(t.Context(), "shop", Replay, Choice{Events: []string{"o-0"}}); !errors.Is(err, ErrNoEvent) || !strings.Contains(err.Error(), "by its ref") {
		t.Errorf("an id: %v", err)
	}
	if _, err := o.Plan(t.Context(), "shop", Replay, Choice{Since: time.Now()}); !errors.Is(err, ErrWrong) {
		t.Errorf("a time: %v", err)
	}
}

func TestManyEventsAreChosen(t *testing.T) {
	t.Parallel()
	o := newPopulatedFixture(t)
	plan := func(do Action, c Choice) *Plan {
		t.Helper()
		p, err := o.Plan(t.Context(), "shop", do, c)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if p := plan(Drop, Choice{All: Waiting}); len(p.Events) != 2 || len(p.asks[0].Seen) != 2 {
		t.Errorf("all that waits, with the retry in flight: %+v", p)
	}
	if p := plan(Replay, Choice{After: &events.Position{}}); p.Again != 7 || p.After != "0" || len(p.asks) != 1 {
		t.Errorf("all of the log: %+v", p)
	}
	if p := plan(Replay, Choice{Since: time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC)}); p.Again != 1 || !strings.HasSuffix(p.After, "/orders/twin") {
		t.Errorf("since February: %+v", p)
	}
	for _, wrong := range []struct {
		do Action
		c  Choice
	}{
		{Replay, Choice{}},
		{"stop", Choice{All: Dead}},
		{Replay, Choice{All: Sending}},
		{Replay, Choice{All: Dead, Events: []string{"dead"}}},
		{Drop, Choice{After: &events.Position{}}},
		{Drop, Choice{Since: time.Now()}},
		{Replay, Choice{Since: time.Now(), AsOf: 7}},
		{Replay, Choice{All: Dead, AsOf: -1}},
		{Replay, Choice{All: Dead, Again: true}},
	} {
		if p, err := o.Plan(t.Context(), "shop", wrong.do, wrong.c); !errors.Is(err, ErrWrong) {
			t.Errorf("%s %+v: %+v, %v", wrong.do, wrong.c, p, err)
		}
	}
	if n, err := o.Execute(etcdtest.ContextUntilPut(t, o.etcd, "/drm/asks/"), plan(Drop, Choice{All: Dead})); n != 0 || !errors.Is(err, state.ErrUnanswered) || !strings.Contains(err.Error(), "no node holds it") {
		t.Errorf("an unhandled request: %d, %v", n, err)
	}
}
