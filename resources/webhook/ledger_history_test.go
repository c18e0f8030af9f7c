package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
)

// editFixture is a webhook whose spec is edited while events are published.
type editFixture struct {
	*rig
	rec      *receiver
	operator *Operator
	holder   *holder
}

// newEditFixture returns an editFixture whose receiver rejects events with "bad" in their id.
func newEditFixture(t *testing.T) *editFixture {
	endpoints := etcdtest.Start(t).Endpoints()
	store, _ := statetest.Open(t, lease.Config{Endpoints: endpoints})
	return &editFixture{rig: newRig(t, endpoints), operator: NewOperator(store), rec: newReceiver(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.Header.Get("Webhook-Id"), "bad") {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprint(w, "got ", r.Header.Get("Webhook-Id"))
	})}
}

func (s *editFixture) stop() {
	if s.holder != nil {
		s.holder.stop()
		_ = s.holder.wait()
		s.holder = nil
	}
}

func (s *editFixture) edit(fields string) {
	s.stop()
	s.holder = s.hold("w", s.rec.URL, fields)
}

// emit publishes events named topic/id, and returns the position of the last.
func (s *editFixture) emit(names ...string) (at events.Position) {
	for _, name := range names {
		at = events.Position{Rev: s.put("topics/"+name, `{"data": {}}`), Name: name}
	}
	return at
}

// sync publishes an event and returns when the webhook has settled it, and so everything before it.
func (s *editFixture) sync(name string) {
	s.t.Helper()
	at := s.emit(name)
	s.awaitLedger("w", "settled up to "+name, func(_ map[string]string, c cursor) bool { return c.readingAt() == at && len(c.Flight) == 0 })
}

// expectRequests checks the ids of all requests so far, in alphabetical order.
func (s *editFixture) expectRequests(want string) {
	s.t.Helper()
	var got []string
	counts := s.rec.counts()
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		got = append(got, slices.Repeat([]string{id}, counts[id])...)
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("the receiver got %v; want %s", got, want)
	}
}

func (s *editFixture) expectFates(want map[string]State) {
	s.t.Helper()
	for name, state := range want {
		if fate, err := s.operator.Find(s.ctx, "w", name); err != nil || fate.State != state {
			s.t.Errorf("%s is %+v, %v; want %s", name, fate.Delivery, err, state)
		}
	}
}

func (s *editFixture) decide(do Action, c Choice) {
	s.t.Helper()
	plan, err := s.operator.Plan(s.ctx, "w", do, c)
	if err == nil {
		_, err = s.operator.Execute(s.ctx, plan)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// With "start": "now", an added topic begins with the edit that added it: not at an old cursor, and not at a later
// edit.
func TestAddedTopicStartsNow(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	s.edit(`, "start": "now", "topics": ["a"]`)
	s.sync("a/a1")
	s.stop()
	s.emit("b/b1", "a/a2")
	s.put(cluster.ResourcePath(cluster.Key{Kind: Kind, ID: "w"}), `{"topics": ["a", "b"], "paused": true}`)
	s.emit("b/b2")
	s.edit(`, "start": "now", "topics": ["a", "b"]`)
	s.sync("b/b3")
	s.expectRequests("a1 a2 b2 b3")
	s.expectFates(map[string]State{"b1": Skipped, "a2": Delivered, "b2": Delivered})
}

// With "start": "oldest", an added topic begins with its oldest event, and nothing of other topics is repeated, nor of
// a topic that is added for the second time.
func TestAddedTopicStartsAtItsOldest(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	s.emit("b/b1", "a/a1", "b/b2", "b/b3")
	s.edit(`, "topics": ["a"]`)
	s.sync("a/a2")
	s.edit(`, "topics": ["a", "b"], "concurrency": 1, "rate_limit": {"rate": "1/h"}`)
	s.awaitLedger("w", "b1 is delivered", func(_ map[string]string, c cursor) bool {
		// where older releases continue
		return c.readingAt().Rev > 0 && c.Behind != nil && len(c.Flight) == 0 && c.At.Name == "a/a2"
	})
	s.expectFates(map[string]State{"b1": Delivered, "b3": Pending, "a2": Delivered})
	s.edit(`, "topics": ["a", "b"]`)
	s.sync("b/b4")
	s.edit(`, "topics": ["a"]`)
	s.emit("b/b5")
	s.sync("a/a3")
	s.edit(`, "topics": ["*"]`)
	s.sync("a/a4")
	s.expectRequests("a1 a2 a3 a4 b1 b2 b3 b4 b5")
}

// A replay of a part of the log doesn't disturb a webhook that is catching up on an added topic.
func TestReplayWhileCatchingUp(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	after := s.emit("b/b1", "a/a1", "b/b2")
	until := s.emit("a/a2")
	s.emit("b/b3")
	s.edit(`, "topics": ["a"]`)
	s.sync("a/a3")
	s.edit(`, "topics": ["a", "b"], "concurrency": 1, "rate_limit": {"rate": "1/h"}`)
	s.decide(Replay, Choice{After: &after, Until: &until})
	s.edit(`, "topics": ["a", "b"]`)
	s.sync("a/a4")
	if n := s.rec.counts(); n["a1"] != 1 || n["a2"] != 2 || n["a3"] != 1 || n["b1"] != 1 || n["b2"] != 1 || n["b3"] != 1 {
		t.Errorf("came %v; want a2 twice, and the others once", n)
	}
}

// Find reports an event as delivered only if it was, however the spec has changed since.
func TestFindEvent(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	const final = `, "start": "now", "retry": {"on_status": []}, "dead_letter": {"max": 2}`
	s.emit("t/early")
	s.edit(final + `, "filter": "not (id startsWith 'x')", "concurrency": 1`)
	s.emit("t/x1", "t/x2", "t/y1", "t/bad1", "t/bad2", "t/bad3", "other/o1")
	s.sync("t/ok1")
	s.edit(final + `, "filter": "not (id startsWith 'y')"`)
	s.emit("t/x3", "t/y2")
	s.decide(Drop, Choice{Events: []string{"bad2"}})
	s.decide(Replay, Choice{Events: []string{"x2"}})
	s.sync("t/ok2")
	s.stop()
	s.emit("t/late")
	s.expectRequests("bad1 bad2 bad3 ok1 ok2 x2 x3 y1")
	s.expectFates(map[string]State{
		"early": Skipped, "x1": Skipped, "y2": Skipped, "other/o1": Skipped, "x2": Delivered, "t/x3": Delivered, "y1": Delivered,
		"bad1": Dropped, "bad2": Dropped, "bad3": Dead, "late": Pending,
	})
	if _, err := s.operator.Find(s.ctx, "w", "nothing"); !errors.Is(err, ErrNoEvent) {
		t.Errorf("an event that doesn't exist: %v", err)
	}

	// An older release rewrites the cursor without its epoch, and may have dropped events without a note.
	_, c := s.ledger("w")
	c.Epoch = 0
	s.put(cluster.StatePath(cluster.Key{Kind: Kind, ID: "w"}, cursorName), string(mustMarshal(c)))
	s.expectFates(map[string]State{"y1": Unknown})
	s.edit(final)
	s.sync("t/ok3")
	s.expectFates(map[string]State{"y1": Unknown, "bad2": Unknown, "bad3": Dead, "late": Delivered})
}

// The note of a dropped event is deleted when the event has left the log.
func TestNotesExpireWithTheirEvents(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	s.edit(`, "retry": {"on_status": []}`)
	s.sync("t/bad1")
	s.decide(Drop, Choice{All: Dead})
	s.expectFates(map[string]State{"bad1": Dropped})
	if _, err := s.client.Delete(s.ctx, "/drm/topics/t/bad1"); err != nil {
		t.Fatal(err)
	}
	s.sync("t/ok")
	s.awaitLedger("w", "no note is left", func(found map[string]string, _ cursor) bool { return len(idsIn(found, notesDir)) == 0 })
}

// A test event bypasses the filter, returns the receiver's answer, and leaves the deliveries alone.
func TestTestEvent(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	s.edit(`, "filter": "false", "transform": "{text: data.say}", "payload": "raw", "success": "body contains 'never'"`)
	result, err := s.operator.Test(s.ctx, "w", TestEvent{Data: json.RawMessage(`{"say": "hi"}`)})
	if err != nil || result.Delivered || result.Status != 200 || result.Response != "got "+result.ID || !strings.Contains(result.Error, "success is false") {
		t.Fatalf("%+v, %v", result, err)
	}
	if r, body := s.rec.last(t); body != `{"text":"hi"}` || r.Header.Get(headerTest) != "true" {
		t.Errorf("the receiver got %s with %v", body, r.Header)
	}
	if d, err := s.operator.ReadDeliveries(s.ctx, "w"); err != nil || len(d.Events)+len(d.Attempts) > 0 || !d.FailingSince.IsZero() {
		t.Errorf("on record is %+v, %v", d, err)
	}
}

// Dead letters that dead_letter.max has displaced are reported while the webhook is failing, too.
func TestDisplacedDeadLettersAreReported(t *testing.T) {
	t.Parallel()
	s := newEditFixture(t)
	s.edit(`, "retry": {"on_status": []}, "dead_letter": {"max": 1}, "concurrency": 1`)
	s.emit("t/bad1", "t/bad2")
	s.sync("t/bad3")
	h := s.holder
	s.stop()
	if err := h.awaitState(stateFailing); !strings.Contains(err.Error(), "2 dead letters were deleted") || !strings.Contains(err.Error(), "400") {
		t.Errorf("it shows %v", err)
	}
}
