package trim

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/metrics"
	"github.com/drm-cluster/drm/resources/webhook"
)

// putSubscriber puts a webhook of one topic or glob. fields is appended to its spec.
func (r *rig) putSubscriber(id, topic, fields string) {
	r.t.Helper()
	r.put("resources/webhook/"+id, fmt.Sprintf(`{"url":"https://example.com/","topics":[%q]%s}`, topic, fields))
}

// listCandidates returns all events in log order.
func (r *rig) listCandidates() (all []candidate) {
	r.t.Helper()
	err := eventlog.List(r.ctx, r.store, []string{"*"}, func(e eventlog.Listed) error {
		all = append(all, candidate{path: e.Path, at: e.At})
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	slices.SortFunc(all, func(a, b candidate) int { return a.at.Compare(b.at) })
	return all
}

// expireEvents deletes events that webhooks may need.
func (r *rig) expireEvents(h *trimmer, list []candidate) {
	r.t.Helper()
	if err := h.deleteEvents(r.ctx, deletionList{reason: metrics.TrimMaxRetention, events: list}); err != nil {
		r.t.Fatal(err)
	}
}

// expectLost checks the losses that an operator sees for a webhook.
func (r *rig) expectLost(id string, unread, unsettled int) {
	r.t.Helper()
	d, err := webhook.NewOperator(r.store).ReadDeliveries(r.ctx, id)
	if err != nil || (d.Lost != nil) != (unread+unsettled > 0) || d.Lost != nil && (d.Lost.Events != unread || d.Lost.Unsettled != unsettled) {
		r.t.Errorf("%s has lost %v (%v); want %d unread and %d unsettled events", id, d.Lost, err, unread, unsettled)
	}
}

func TestEachWebhookHasItsOwnLosses(t *testing.T) {
	r := newRig(t)
	for id, fields := range map[string]string{
		"paused": `,"paused":true`, "slow": "", "done": "", "failing": "", "replaying": "",
		"typed": `,"event_types":["paid"]`, "filtered": `,"filter":"data == 7"`,
	} {
		r.putSubscriber(id, "a", fields)
	}
	r.putSubscriber("glob", "*", "")
	r.putSubscriber("other", "c", "")
	middle := r.publish("a", 0, 4)
	r.publish("a", 4, 5)
	r.publish("b", 0, 3)
	end := r.put("topics/a/paid", `{"type":"paid","data":1}`)
	r.putSubscriber("new", "a", "")
	r.putCursor("slow", middle, "", "a")
	r.putCursor("removed", middle, "", "a")
	r.putCursor("done", end, "", "a")
	r.putCursor("failing", end, "", "a")
	r.putCursor("replaying", 0, `,"epoch":"1"`, "a")
	r.put("state/webhook/replaying/selections", fmt.Sprintf(`{"selections":[{"until":{"rev":"%d"},"topics":["a"]},{"topics":["a"]}]}`, end))
	all := r.listCandidates()
	for i, dir := range []string{"waiting/", "doubt/", "dead/"} {
		r.put("state/webhook/failing/"+dir+all[i].toListed().Ref(), "{}")
	}
	h := r.hold(shortSpec)
	r.expireEvents(h, all[4:]) // not the oldest
	r.expireEvents(h, all[:4])
	for id, n := range map[string]int{"paused": 10, "slow": 6, "removed": 6, "glob": 13, "typed": 1, "replaying": 1, "filtered": 0, "done": 0, "other": 0, "new": 0} {
		r.expectLost(id, n, 0)
	}
	r.expectLost("failing", 0, 2)
	if gaps := r.count.EventGaps(); gaps != 9 {
		t.Errorf("%d gaps were counted; want 9, one for each webhook and deletion", gaps)
	}
}

// A holder stores the losses of some webhooks and is replaced. The next one counts each loss once.
func TestAnInterruptedDeletionIsCountedOnce(t *testing.T) {
	r := newRig(t)
	const webhooks, published = 70, maxEventsPerBatch + 20
	for i := range webhooks {
		r.putSubscriber(fmt.Sprint("w", i), "a", "")
	}
	r.publish("a", 0, published)
	old, all := r.hold(`{}`), r.listCandidates()
	if err := old.recordLosses(r.ctx, metrics.TrimMaxEvents, all[:10], audience{readers: map[string][]string{"a": {"w0", "w1"}}}); err != nil {
		t.Fatal(err)
	}
	h := r.hold(`{}`)
	if err := old.resumeDeletion(r.ctx); !errors.Is(err, state.ErrFenced) {
		t.Errorf("the replaced holder got %v; want it to be fenced", err)
	}
	r.expectLost("w2", 0, 0)
	r.advance(time.Second, h)
	r.expireEvents(h, r.listCandidates())
	for i := range webhooks {
		r.expectLost(fmt.Sprint("w", i), published, 0)
	}
	if keys := r.listKeys("state/trim/topics/"); slices.Contains(keys, batchName) {
		t.Errorf("trim has the keys %q; want no batch", keys)
	}
}

func TestLossesAreStoredOnceAFullStoreHasRoom(t *testing.T) {
	r := newRig(t, fmt.Sprint("--quota-backend-bytes=", 2<<20))
	r.putSubscriber("w", "a", `,"paused":true`)
	h := r.hold(shortSpec)
	for i, full := 0, false; !full && r.ctx.Err() == nil; i++ {
		_, err := r.store.Commit(r.ctx, []cluster.Op{{Path: fmt.Sprintf("topics/a/%d", i), Value: make([]byte, 500_000)}})
		full = errors.Is(err, cluster.ErrRefused)
	}
	all := r.listCandidates()
	r.expireEvents(h, all[:1])
	r.expireEvents(h, all[1:])
	r.expectEvents()
	client := etcdtest.Client(t, r.e.Endpoints())
	rev, revErr := r.store.Revision(r.ctx)
	_, compactErr := client.Compact(r.ctx, rev, clientv3.WithCompactPhysical())
	_, defragErr := client.Defragment(r.ctx, r.e.Endpoints()[0])
	_, disarmErr := client.AlarmDisarm(r.ctx, &clientv3.AlarmMember{})
	if err := errors.Join(revErr, compactErr, defragErr, disarmErr); err != nil {
		t.Fatal(err)
	}
	r.advance(time.Second, h)
	r.expectLost("w", len(all), 0)
}

func TestALossDoesNotExtendTheGracePeriod(t *testing.T) {
	r := newRig(t)
	r.putCursor("removed", 1, "", "a")
	h := r.hold(shortSpec)
	r.advance(time.Second, h)
	r.publish("a", 0, 1)
	r.expireEvents(h, r.listCandidates())
	r.expectLost("removed", 1, 0)
	r.advance(time.Duration(h.spec.Grace), h)
	if keys := append(r.listKeys("state/webhook/"), r.listKeys("asks/")...); len(keys) > 0 {
		t.Errorf("the keys %q are left; want none", keys)
	}
}
