package webhook

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/lease"
)

// removeWebhook removes the webhook w as an operator does, or else as a list does.
func (r *rig) removeWebhook(pruned bool) {
	r.t.Helper()
	c := control.New(control.Config{Store: control.NewStore(r.store, lease.Boottime)})
	var err error
	if pruned {
		err = c.Sync(r.ctx, Kind, nil)
	} else {
		err = c.Remove(r.ctx, cluster.Key{Kind: Kind, ID: "w"})
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// stopWhenThreeWait stops the run once it has written a cursor, and three events are waiting.
func (h *holder) stopWhenThreeWait() {
	h.r.awaitLedger("w", "three that wait", func(found map[string]string, c cursor) bool {
		return len(idsIn(found, waitingDir)) == 3 && c.Epoch == h.claim.Epoch
	})
	h.stop()
	_ = h.wait()
}

// A webhook stops with three events waiting, and two more are published before it is put again. It continues if it was
// edited or pruned, or has "start": "oldest". After a removal, "start": "now" skips the two and makes dead letters of
// the three. Another account never gets the cursor.
func TestWebhookThatIsPutAgain(t *testing.T) {
	const other = `, "headers": {"Token": "other"}`
	for name, c := range map[string]struct {
		steps, start, changes string
		sent, dead, skipped   int
	}{
		"edited":                           {steps: "", start: "now", changes: other, sent: 6},
		"pruned":                           {steps: "prune", start: "now", sent: 6},
		"pruned and changed":               {steps: "prune", start: "now", changes: `, "timeout": "9s"`, sent: 6},
		"pruned twice":                     {steps: "prune put prune", start: "now", sent: 6},
		"edited without a run, and pruned": {steps: "edit prune", start: "now", changes: other, sent: 6},
		"pruned, and replaced twice":       {steps: "prune edit prune", start: "now", changes: other, sent: 1, dead: 3, skipped: 2},
		"pruned, and removed after a run":  {steps: "prune run remove", start: "now", sent: 1, dead: 3, skipped: 2},
		"removed":                          {steps: "remove", start: "now", sent: 1, dead: 3, skipped: 2},
		"removed, from the oldest":         {steps: "remove", start: "oldest", sent: 6},
		"another account":                  {steps: "prune", start: "now", changes: other, sent: 1, dead: 3, skipped: 2},
		"another account, oldest":          {steps: "remove", start: "oldest", changes: other, sent: 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			var refuses atomic.Bool
			var accepted atomic.Int64
			rec := newReceiver(t, func(w http.ResponseWriter, _ *http.Request) {
				if refuses.Load() {
					w.WriteHeader(http.StatusServiceUnavailable)
				} else {
					accepted.Add(1)
				}
			})
			spec := fmt.Sprintf(`, "start": %q, "concurrency": 1, "breaker": {"failures": 0}, "retry": {"schedule": ["1h", "1h", "1h"]}`, c.start)
			first := r.hold("w", rec.URL, spec)
			r.publish(0, 1)
			r.awaitSettled("w", 0)
			refuses.Store(true)
			r.publish(1, 3)
			first.stopWhenThreeWait()
			for step := range strings.FieldsSeq(c.steps) {
				switch step {
				case "put":
					r.put(cluster.ResourcePath(first.claim.Key), string(first.claim.Spec))
				case "edit":
					r.put(cluster.ResourcePath(first.claim.Key), strings.TrimSuffix(string(first.claim.Spec), "}")+other+"}")
				case "run":
					r.hold("w", rec.URL, spec).stopWhenThreeWait()
				default:
					r.removeWebhook(step == "prune")
				}
			}
			r.publish(4, 2)
			refuses.Store(false)
			accepted.Store(0)
			r.hold("w", rec.URL, spec+c.changes)
			r.publish(6, 1)
			r.awaitSettled("w", 6)
			d, err := NewOperator(r.store).ReadDeliveries(r.ctx, "w")
			skipped := 0
			for _, s := range d.Skipped {
				skipped += s.Events
			}
			if sent := int(accepted.Load()); err != nil || sent != c.sent || d.Counts[Dead] != c.dead || skipped != c.skipped || r.count.EventGaps() != min(c.skipped, 1) {
				t.Errorf("%d events were sent, %d are dead and %d skipped, with %d gaps and the error %v; want %d, %d and %d",
					sent, d.Counts[Dead], skipped, r.count.EventGaps(), err, c.sent, c.dead, c.skipped)
			}
		})
	}
}

// A webhook that is pruned before it has run, however often, starts where it was first created. Another account doesn't.
func TestWebhookThatIsPrunedBeforeItRuns(t *testing.T) {
	for path, want := range map[string]struct{ sent, skipped int }{"": {3, 0}, "/other": {1, 1}} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			rec := newReceiver(t, respondStatus(http.StatusOK))
			r.publish(0, 1)
			for i := range 2 {
				r.put("resources/webhook/w", fmt.Sprintf(`{"url": %q}`, rec.URL))
				r.publish(1+i, 1)
				r.removeWebhook(true)
			}
			r.hold("w", rec.URL+path, `, "start": "now"`)
			r.publish(3, 1)
			r.awaitSettled("w", 3)
			if got := rec.counts(); len(got) != want.sent || r.count.EventGaps() != want.skipped {
				t.Errorf("the receiver has %v, and %d ranges were skipped; want the last %d events and %d", got, r.count.EventGaps(), want.sent, want.skipped)
			}
		})
	}
}

// replayPositions replays a range of the log as drm replay does.
func replayPositions(ctx context.Context, t testing.TB, store *lease.Store, since, until string) {
	t.Helper()
	after, _ := eventlog.ParsePosition(since)
	last, _ := eventlog.ParsePosition(until)
	operator := NewOperator(store)
	plan, err := operator.Plan(ctx, "w", Replay, Choice{After: &after, Until: &last})
	if err == nil {
		_, err = operator.Execute(ctx, plan)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The webhook is in the middle of a replay of the events 0 and 1, and has sent 2 and 3. It can be asked for 3 as well.
// If it is removed instead, it has skipped only 1, and what is published meanwhile.
func TestDuringTheReplayOfARange(t *testing.T) {
	for _, removed := range []bool{false, true} {
		t.Run(fmt.Sprint("removed=", removed), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			rec, operator := newReceiver(t, respondStatus(http.StatusOK)), NewOperator(r.store)
			h := r.hold("w", rec.URL, `, "start": "now"`)
			r.publish(0, 4)
			r.awaitSettled("w", 3)
			h.stop()
			_ = h.wait()
			var at [4]events.Position
			for i := range at {
				fate, _ := operator.Find(r.ctx, "w", eventID(i))
				_, _, at[i], _ = eventlog.ParseRef(fate.Event)
			}
			_, c := r.ledger("w")
			c.At, c.Rerun = at[0], &replayRange{Until: at[1], Taken: at[3]}
			r.put("state/webhook/w/cursor", string(mustMarshal(c)))
			if !removed {
				if plan, err := operator.Plan(r.ctx, "w", Replay, Choice{After: &at[2]}); err != nil || plan.Again != 1 {
					t.Errorf("the plan is %+v, with the error %v; want one event", plan, err)
				}
				return
			}
			r.removeWebhook(false)
			r.publish(4, 2)
			r.hold("w", rec.URL, `, "start": "now"`)
			r.publish(6, 1)
			r.awaitSettled("w", 6)
			if d, err := operator.ReadDeliveries(r.ctx, "w"); err != nil || len(d.Skipped) != 2 || d.Skipped[0].Events != 1 || d.Skipped[1].Events != 2 {
				t.Errorf("the skipped ranges are %+v, with the error %v; want one event and two", d.Skipped, err)
			}
		})
	}
}

// Skipped events are shown with the command that sends them, until they are replayed. A removal during which nothing is
// published skips nothing, and keeps the earlier range.
func TestSkippedEventsAreShownUntilTheyAreReplayed(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	rec, operator := newReceiver(t, respondStatus(http.StatusOK)), NewOperator(r.store)
	h := r.hold("w", rec.URL, `, "start": "now"`)
	r.publish(0, 1)
	r.awaitSettled("w", 0)
	var status error
	for _, published := range []int{3, 0} {
		h.stop()
		_ = h.wait()
		r.removeWebhook(false)
		r.publish(1, published)
		if h = r.hold("w", rec.URL, `, "start": "now"`); published > 0 {
			status = h.awaitState(stateMissed)
		}
		r.awaitLedger("w", "a cursor of this run", func(_ map[string]string, c cursor) bool { return c.Epoch == h.claim.Epoch })
	}
	expect := func(events int) SkippedRange {
		t.Helper()
		d, err := operator.ReadDeliveries(r.ctx, "w")
		if err != nil || len(d.Skipped) != min(events, 1) || events > 0 && d.Skipped[0].Events != events {
			t.Fatalf("the skipped ranges are %+v, with the error %v; want %d events", d.Skipped, err, events)
		}
		return append(d.Skipped, SkippedRange{})[0]
	}
	skipped := expect(3)
	fate, err := operator.Find(r.ctx, "w", eventID(2))
	command := "drm replay webhook/w --since " + skipped.After + " --until " + skipped.Until
	if err != nil || fate.State != Skipped || skipped.Replay != command || !strings.HasSuffix(fate.Reason, command) || !strings.HasSuffix(status.Error(), command) {
		t.Errorf("the event is %+v (%v), the range %+v and the status %v; want each to name %s", fate, err, skipped, status, command)
	}
	_, _, middle, _ := eventlog.ParseRef(fate.Event)
	for _, left := range []int{2, 0} { // first the last event, then what the range says
		if left > 0 {
			skipped.After = middle.String()
		}
		replayPositions(r.ctx, t, r.store, skipped.After, skipped.Until)
		r.awaitLedger("w", "the replay", func(_ map[string]string, c cursor) bool { return len(rec.counts()) == 4-left && len(c.Flight) == 0 })
		skipped = expect(left)
	}
	for i := range 4 {
		if fate, err := operator.Find(r.ctx, "w", eventID(i)); rec.counts()[eventID(i)] != 1 || err != nil || fate.State == Skipped {
			t.Errorf("event %d came %d times, and is %s (%v); want it once", i, rec.counts()[eventID(i)], fate.State, err)
		}
	}
}
