package httppoll

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// pollBodies polls each of the words in bodies, and returns the number of writes to etcd.
func (r *rig) pollBodies(h *poller, s *server, bodies string) (writes int64) {
	r.t.Helper()
	before := statetest.Put(r.t, r.store, "clock", "tick")
	for body := range strings.FieldsSeq(bodies) {
		s.setHandler(func(w http.ResponseWriter, q *http.Request) {
			if w.Header().Set("ETag", body); q.Header.Get("If-None-Match") == body {
				w.WriteHeader(http.StatusNotModified)
			}
			fmt.Fprint(w, body)
		})
		if err := pollOnce(h); err != nil {
			r.t.Fatal(err)
		}
	}
	return statetest.Put(r.t, r.store, "clock", "tick") - before - 1
}

// splitOutput returns the ids and the data in a result of takeOutput.
func splitOutput(output []string) (ids []string, data string) {
	for _, message := range output {
		id, body, _ := strings.Cut(message, "=")
		ids, data = append(ids, id), data+body
	}
	return ids, data
}

func TestBodyThatKeepsChanging(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	for i, test := range []struct {
		name, first, second string // the bodies that two holders find
		stops               bool   // the first holder does; otherwise it crashes
		writes              int64  // of the first holder's polls
		want                string
	}{
		{"one change", "1 1 2", "2", false, 2, "12"},
		{"crash", "1 2 1 2 1 2", "2 2", false, 2, "1212122"},
		{"crash, and the last stored body returns", "1 2 3", "2", false, 2, "1232"},
		{"crash after it has come to rest", "1 2 1 2 2 2", "2", false, 3, "1212"},
		{"stop", "1 2 1 2", "2", true, 2, "1212"},
		{"beyond the reservation", strings.Repeat("1 2 ", 502), "1 2", false, 3, strings.Repeat("12", 503)},
	} {
		h := rig.startPoller(fmt.Sprint(i), s.spec(t, ""))
		writes := rig.pollBodies(h, s, test.first)
		if test.stops {
			h.close()
		}
		rig.pollBodies(rig.startPoller(fmt.Sprint(i), s.spec(t, "")), s, test.second)
		ids, data := splitOutput(rig.takeOutput())
		if data != test.want || writes != test.writes || len(distinct(ids)) != len(ids) {
			t.Errorf("%s: got %s with %d ids and %d writes; want %s, each with its own id, and %d writes",
				test.name, data, len(distinct(ids)), writes, test.want, test.writes)
		}
	}
}

// The changes of a deleted resource may outnumber the revisions since its creation.
func TestNewResourceUsesNoIDOfADeletedOne(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	for range 2 {
		claim := rig.claim("a", s.spec(t, ""))
		claim.SpecRev = claim.Epoch
		h, err := rig.newPoller(t.Context(), claim)
		if err != nil {
			t.Fatal(err)
		}
		rig.pollBodies(h, s, strings.Repeat("1 2 ", 10))
		if err := h.store.runState.Write(t.Context(), state.Change{Name: recordName, Delete: true}); err != nil {
			t.Fatal(err)
		}
	}
	if ids, _ := splitOutput(rig.takeOutput()); len(distinct(ids)) != 40 {
		t.Errorf("the ids are %s; want 40 different ones", ids)
	}
}

// openEventSink lets the rig's sinks publish events, and returns a function that counts those in etcd.
func (r *rig) openEventSink() (countEvents func() int) {
	var published int
	publisher := eventlog.NewPublisher(r.store)
	r.env.Sinks = sink.NewSet(sink.Options{Stdout: r, Publish: func(ctx context.Context, all []events.Event, isAdmitted bool) []events.Receipt {
		receipts := publisher.Publish(ctx, all, isAdmitted)
		for _, receipt := range receipts {
			if receipt.Err == nil && !receipt.Duplicate {
				published++
			}
		}
		return receipts
	}})
	return func() int { return published }
}

const eventSink = `, "sink": {"type": "event", "topic": "t"}`

func TestEventSinkGetsNoBodyTwice(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	countEvents := rig.openEventSink()
	rig.pollBodies(rig.startPoller("a", s.spec(t, eventSink)), s, "1 2 3")
	rig.pollBodies(rig.startPoller("a", s.spec(t, eventSink)), s, "3")
	if n := countEvents(); n != 3 {
		t.Errorf("%d events, want 3", n)
	}
}

// A crash before the record is written repeats a change, whose ignored members may differ by then.
func TestRepeatedChangeIsOneEvent(t *testing.T) {
	rig, s := newRig(t), serve(t, nil)
	countEvents := rig.openEventSink()
	for _, body := range []string{`{"a":1,"at":1}`, `{"a":1,"at":2}`} {
		h := rig.startPoller("a", s.spec(t, `, "hash_ignore": ["at"]`+eventSink))
		rig.pollBodies(h, s, body)
		if h.feed.Settled() != 1 {
			t.Errorf("the sink has not accepted %s", body)
		}
		if err := h.store.runState.Write(t.Context(), state.Change{Name: recordName, Delete: true}); err != nil {
			t.Fatal(err)
		}
	}
	if n := countEvents(); n != 1 {
		t.Errorf("%d events, want 1", n)
	}
}
