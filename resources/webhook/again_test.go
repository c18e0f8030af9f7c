package webhook

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// A webhook that was removed and is put again begins with what is new, if it says so: what waited is among the dead
// letters. One that is only changed, or begins with the oldest, goes on where it was.
func TestAWebhookThatIsPutAgainBeginsAnew(t *testing.T) {
	for name, c := range map[string]struct {
		removed bool
		start   string
		anew    bool
	}{"removed": {true, "now", true}, "changed": {false, "now", false}, "removed, from the oldest": {true, "oldest", false}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			var well atomic.Bool
			rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
				if !well.Load() {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			})
			spec := fmt.Sprintf(`, "start": %q, "breaker": {"failures": 0}, "retry": {"schedule": ["1h"]}`, c.start)
			first := r.hold("w", rec.URL, spec)
			r.publish(0, 3)
			r.awaitLedger("w", "three that wait", func(found map[string]string, _ cursor) bool { return len(idsIn(found, waitingDir)) == 3 })
			first.stop()
			_ = first.wait()
			if c.removed {
				if _, err := r.client.Delete(r.ctx, "/drm/"+cluster.ResourcePath(first.claim.Key)); err != nil {
					t.Fatal(err)
				}
			}
			r.publish(3, 2) // while nobody holds it
			well.Store(true)
			before := len(rec.counts())
			r.hold("w", rec.URL, spec)
			r.publish(5, 1)
			r.awaitSettled("w", 5)
			found, _ := r.ledger("w")
			taken, dead := len(rec.counts())-before, len(idsIn(found, deadDir))
			if c.anew && (taken != 1 || dead != 3) || !c.anew && (taken != 3 || dead != 0) {
				t.Errorf("%d more events came and %d are dead", taken, dead)
			}
		})
	}
}

// A part of the log is sent again, and nothing after it, also when another holder takes over in the middle.
func TestAPartOfTheLogIsReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	h := r.hold("w", rec.URL, "")
	r.publish(0, 10)
	r.awaitSettled("w", 9)
	_, c := r.ledger("w")
	place := func(i int) string { return fmt.Sprintf(`{"rev": "%d", "name": "t/%s"}`, c.At.Rev, eventID(i)) }
	r.put(cluster.AskPath(h.claim.Key, "1"), `{"do": "replay", "after": `+place(2)+`, "until": `+place(5)+`}`)
	r.awaitLedger("w", "an answer", func(_ map[string]string, c cursor) bool { return len(c.Answers) == 1 })
	h.stop()
	_ = h.wait()
	r.hold("w", rec.URL, "")
	r.publish(10, 1)
	r.awaitSettled("w", 10)
	var again []string
	for id, n := range rec.counts() {
		if n > 1 {
			again = append(again, id)
		}
	}
	slices.Sort(again)
	if want := []string{eventID(3), eventID(4), eventID(5)}; !slices.Equal(again, want) || len(slices.Collect(maps.Keys(rec.counts()))) != 11 {
		t.Errorf("sent again were %v; want %v", again, want)
	}
}

// What is put aside of an event is on record, with the reason; the rest is delivered.
func TestWhatIsPutAsideIsOnRecord(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec := newReceiver(t, respondStatus(http.StatusOK))
	r.hold("w", rec.URL, `, "event_types": ["order.*"]`)
	r.put("topics/t/"+eventID(0), `{"type":"order.paid","time":"2026-11-24T10:00:00","data":1}`)
	r.awaitSettled("w", 0)
	if _, c := r.ledger("w"); len(c.Aside) != 1 || c.Aside[0].Name() != "t/"+eventID(0) || c.Aside[0].Reason == "" || rec.counts()[eventID(0)] != 1 {
		t.Errorf("on record is %+v; came %v", c, rec.counts())
	}
}
