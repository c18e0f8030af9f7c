package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/resources/internal/notice"
)

// deleteEvents deletes n events, numbered from from, and waits until the node's log has seen that.
func (r *rig) deleteEvents(from, n int) {
	r.t.Helper()
	if _, err := r.client.Delete(r.ctx, "/drm/topics/t/"+eventID(from), clientv3.WithRange("/drm/topics/t/"+eventID(from+n))); err != nil {
		r.t.Fatal(err)
	}
	r.runner.env.Topics.Subscribe(nil, events.Position{}).Close()            // starts the log
	if _, err := r.client.Delete(r.ctx, "/drm/topics/other/e"); err != nil { // awaitLogSync needs a new key
		r.t.Fatal(err)
	}
	r.awaitLogSync()
}

// recordTrim counts all stored events for the webhook w, as trim does before it deletes them.
func (r *rig) recordTrim(batch string) {
	r.t.Helper()
	var all []eventlog.Listed
	recorder := NewLossRecorder(r.store, cluster.Guard{Path: "absent"}, r.runner.env.Meter, r.runner.env.Log)
	err := eventlog.List(r.ctx, r.store, []string{"t"}, func(e eventlog.Listed) error { all = append(all, e); return nil })
	_, countErr := recorder.Count(r.ctx, batch, "trimmed", all, map[string][]string{"t": {"w"}}, nil)
	if err := errors.Join(err, countErr, recorder.Flush(r.ctx)); err != nil {
		r.t.Fatal(err)
	}
}

// expectLosses checks the numbers of the lost events of the webhook w, and returns its deliveries.
func (r *rig) expectLosses(unread, unsettled int) Deliveries {
	r.t.Helper()
	d, err := NewOperator(r.store).ReadDeliveries(r.ctx, "w")
	if err != nil || d.Lost == nil || d.Lost.Events != unread || d.Lost.Unsettled != unsettled || d.Lost.Uncounted != 0 {
		r.t.Fatalf("the webhook has lost %v (%v); want %d unread and %d unsettled events", d.Lost, err, unread, unsettled)
	}
	return d
}

// A slow webhook still sends the deleted events that it has in memory. Only the others are lost, and neither a restart
// nor a replay counts them again.
func TestEachEventIsDeliveredOrCountedAsLost(t *testing.T) {
	t.Parallel()
	for _, byTrim := range []bool{true, false} {
		t.Run(fmt.Sprint("trim=", byTrim), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, etcdtest.Start(t).Endpoints())
			answers := make(chan struct{}, 1)
			answers <- struct{}{}
			rec := newReceiver(t, func(_ http.ResponseWriter, req *http.Request) {
				select {
				case <-answers:
				case <-req.Context().Done():
				}
			})
			r.publish(0, 30)
			h := r.hold("w", rec.URL, `, "concurrency": 1`)
			r.awaitLedger("w", "the second attempt", func(_ map[string]string, c cursor) bool { return c.At.Name == "t/"+eventID(1) })
			if byTrim {
				r.recordTrim("1")
				_ = h.awaitState(stateMissed)
			}
			r.deleteEvents(0, 30)
			close(answers)
			r.awaitSettled("w", 4) // the first two reads have returned five events
			r.awaitLedger("w", "the loss", func(found map[string]string, _ cursor) bool { return found[lossesName] != "" })
			h.stop()
			_ = h.wait()
			h = r.hold("w", rec.URL, `, "concurrency": 1`)
			r.publish(30, 1)
			r.awaitSettled("w", 30)
			r.put(cluster.AskPath(h.claim.Key, "1"), `{"do": "replay", "after": {"rev": "1"}}`)
			r.awaitLedger("w", "the replay", func(_ map[string]string, c cursor) bool { return len(c.Answers) > 0 })
			r.awaitSettled("w", 30)
			r.expectLosses(31-len(rec.counts()), 0)
			if err := h.awaitState(stateMissed); !strings.Contains(err.Error(), "lost 25 unread events") || r.count.EventGaps() != 1 {
				t.Errorf("the status is %v, with %d gaps; want 25 lost events in one gap", err, r.count.EventGaps())
			}
		})
	}
}

// Losses share one notice until missedPeriod after the next delivery, and only then has the webhook recovered.
func TestALossIsNotifiedOnceAndDelaysTheRecovery(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	published := make(chan events.Event, 9)
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		published <- es[0]
		return make([]events.Receipt, 1)
	}
	expectNotice := func(typ string, lost int) {
		t.Helper()
		var e events.Event
		select {
		case e = <-published:
		case <-r.ctx.Done():
		}
		if d := (notice.Data{}); json.Unmarshal(e.Data, &d) != nil || e.Type != "drm.webhook."+typ || d.Lost != lost {
			t.Fatalf("published %s %s; want %s with %d lost events", e.Type, e.Data, typ, lost)
		}
	}
	rec := newReceiver(t, respondStatus(http.StatusOK))
	const fields = `, "notify": {"topic": "ops"}`
	r.put("resources/webhook/w", `{"topics": ["t"], "paused": true}`)
	for i := range 2 {
		r.publish(10*i, 9)
		r.recordTrim(fmt.Sprint(i))
		r.deleteEvents(10*i, 9)
		h := r.hold("w", rec.URL, fields)
		r.publish(10*i+9, 1)
		r.awaitSettled("w", 10*i+9)
		h.stop()
		_ = h.wait()
	}
	if expectNotice(notice.Failing, 9); len(published) > 0 {
		t.Fatalf("published %s too; want one notice", (<-published).Type)
	}
	var own lossRecord
	if found, _ := r.ledger("w"); json.Unmarshal([]byte(found[lossesName]), &own) != nil || own.DeliveredAt.IsZero() {
		t.Fatalf("the losses are %s; want the time of the next delivery", found[lossesName])
	}
	own.DeliveredAt = own.DeliveredAt.Add(-missedPeriod)
	r.put("state/webhook/w/"+lossesName, string(mustMarshal(own)))
	_ = r.hold("w", rec.URL, fields).awaitState(stateReady)
	expectNotice(notice.Recovered, 0)
	r.expectLosses(18, 0)
}

func TestALossDoesNotRepeatTheNoticeOfAnOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t, etcdtest.Start(t).Endpoints())
	published := make(chan string, 9)
	r.runner.notifier.Publish = func(_ context.Context, es []events.Event, _ bool) []events.Receipt {
		published <- es[0].ID
		return make([]events.Receipt, 1)
	}
	r.publish(0, 9)
	h := r.hold("w", newReceiver(t, respondStatus(http.StatusBadGateway)).URL, `, "concurrency": 1, "notify": {"topic": "ops"}, "breaker": {"failures": 1, "open_for": "1h"}`)
	_ = h.awaitState(stateFailing)
	r.recordTrim("1")
	r.awaitLedger("w", "the loss", func(found map[string]string, _ cursor) bool { return found[lossesName] != "" })
	if _, err := NewOperator(r.store).Retry(r.ctx, "w"); err != nil { // one more turn of the loop
		t.Fatal(err)
	}
	h.stop()
	_ = h.wait()
	if n := len(published); n != 2 || strings.HasSuffix(<-published, "_lost") || !strings.HasSuffix(<-published, "_lost") {
		t.Errorf("%d notices were published; want one for the outage, and then one for the loss", n)
	}
}

// streamGapError is a gap as a stream reports it.
type streamGapError struct{ error }

func (e streamGapError) Unwrap() error { return e.error }
func (streamGapError) CountLost() int  { return 100 }

func TestOnlyTopicsReportAGapAgain(t *testing.T) {
	l := newLaneFixture(t, sequential).lane
	newGap := func(to int64) error {
		return &eventlog.GapError{From: events.Position{Rev: 10}, To: events.Position{Rev: to}}
	}
	for i, step := range []struct {
		err               error
		events, uncounted int
	}{
		{&topicGapError{error: newGap(14), size: 5}, 5, 0},
		{&topicGapError{error: newGap(14), size: 5}, 5, 0},
		{&topicGapError{error: newGap(19), size: 10}, 5, 1},
		{streamGapError{newGap(19)}, 105, 1},
		{eventlog.ErrAnother, 105, 2},
	} {
		l.losses.counted = l.losses.own.To // as after a restart
		l.countGap(step.err, time.Now())
		if lost := l.sumLosses(); lost.Events != step.events || lost.Uncounted != step.uncounted {
			t.Errorf("step %d: %d events and %d gaps are lost; want %d and %d", i, lost.Events, lost.Uncounted, step.events, step.uncounted)
		}
	}
}
