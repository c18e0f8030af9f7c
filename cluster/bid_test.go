package cluster

import (
	"testing"
	"time"
)

// newViewWithBids returns a's view of a settled cluster of a, b and c with unclaimed resources.
func newViewWithBids(t *testing.T, resources int) (*world, *view, Instant) {
	t.Helper()
	w, v, now := newWorld(), newView("a"), Instant(time.Hour)
	w.listTo(v, 100, now)
	for _, id := range []string{"a", "b", "c"} {
		w.join(Node{ID: id})
	}
	w.deliverLog(v, w.rev, 1, now)
	now = now.Add(time.Second)
	for i := range resources {
		w.put(ResourcePath(key(i)), spec(1), 0)
	}
	w.deliverLog(v, w.rev, 1, now)
	return w, v, now
}

// While a node's own watch stalls, it sees no claims by others, and must not conclude that they are late.
func TestStalledWatchMarksNoPeerAsLate(t *testing.T) {
	_, v, now := newViewWithBids(t, 30)
	own := len(v.dueBids(now, 100))
	now = now.Add(time.Minute)
	if got := len(v.dueBids(now, 100)); got != own {
		t.Errorf("after a minute without news %d bids are due, %d of them own", got, own)
	}
	v.fold(Batch{Rev: v.rev, Fresh: now}, now, ignore)
	if got := len(v.dueBids(now, 100)); got != 30 {
		t.Errorf("after a minute proven to be without claims %d bids are due, want all 30", got)
	}
}

// A bid is not repeated until the view has reached the revision of its response.
func TestNoBidTwice(t *testing.T) {
	w, v, now := newViewWithBids(t, 30)
	due := v.dueBids(now, 100)
	for _, s := range due {
		s.bidPending = true
	}
	if again := v.dueBids(now, 100); len(again) > 0 {
		t.Errorf("%d resources are asked for twice", len(again))
	}
	w.claim("b", due[0].key)
	for _, s := range due {
		v.onBidResponse(s, time.Millisecond, w.rev)
	}
	if again := v.dueBids(now, 100); len(again) > 0 {
		t.Errorf("%d resources are asked for before the view has reached the answer", len(again))
	}
	w.deliverLog(v, w.rev, 1, now)
	v.targetsStale = false // b's claim disagreed with the plan, which is irrelevant here
	v.bids.settledAt = now
	if again := v.dueBids(now, 100); len(again) != len(due)-1 {
		t.Errorf("%d resources are asked for once the view has reached the answer, want %d", len(again), len(due)-1)
	}
}

// The slowest recent responses determine when other nodes count as late.
func TestLatenessFollowsStoreLatency(t *testing.T) {
	_, v, now := newViewWithBids(t, 1)
	answer := func(took, after time.Duration) time.Duration {
		now = now.Add(after)
		v.fold(Batch{Rev: v.rev, Fresh: now}, now, ignore)
		v.onBidResponse(v.slots[key(0)], took, v.rev)
		return v.lateAfter()
	}
	if got := answer(2*time.Second, 0); got != 8*time.Second {
		t.Errorf("after an answer that took 2s, others are late after %v", got)
	}
	answer(time.Millisecond, 11*time.Second)
	if got := answer(time.Millisecond, 11*time.Second); got != minLateAfter {
		t.Errorf("long after that, others are late after %v", got)
	}
}

// A stream of joining nodes can't delay bids forever.
func TestJoinsDoNotStarveBids(t *testing.T) {
	w, v, now := newViewWithBids(t, 3)
	for i := range 20 {
		w.join(Node{ID: string(rune('d' + i))})
		w.deliverLog(v, w.rev, 1, now)
		now = now.Add(100 * time.Millisecond)
		if v.replanDue(now) {
			if i < 4 {
				t.Errorf("all nodes replan %v after the first join", time.Duration(i+1)*100*time.Millisecond)
			}
			return
		}
	}
	t.Error("no node has planned for two seconds")
}

// nextDue returns when work becomes due without any input.
func TestNextBid(t *testing.T) {
	w, v, now := newViewWithBids(t, 3)
	w.claim("b", key(0))
	w.deliverLog(v, w.rev, 1, now)
	w.remove(ClaimPath(key(0)))
	w.deliverLog(v, w.rev, 1, now)
	for range 100 {
		next, some := v.nextDue(now)
		if !some {
			break
		}
		if next <= now {
			t.Fatalf("at %d the next thing is due at %d", now, next)
		}
		now = next
		v.endCooldowns(now)
	}
	if v.coolingDown.n > 0 {
		t.Error("a claim deleted by hand is never bid for again")
	}
}

// A claim in a response takes effect immediately, and older records from the watch are then ignored. Targets follow
// only the watch.
func TestResponsesApplyBeforeTheWatch(t *testing.T) {
	w, v, now := newViewWithBids(t, 3)
	k := key(0)
	w.claim("a", k)
	put := w.keys[ClaimPath(k)]
	w.remove(ClaimPath(k))
	var received []int64
	note := func(_ *slot, r Record) { received = append(received, r.Rev) }
	v.foldResponse([]Record{{Path: ClaimPath(k), Deleted: true, Rev: w.rev}}, now, note)
	s := v.slots[k]
	if s.claimRev != w.rev || s.lease != 0 || s.holder != nil {
		t.Errorf("after the answer the claim is known as of %d on lease %s", s.claimRev, s.lease)
	}
	v.fold(Batch{Records: []Record{put}, Rev: put.Rev, Fresh: now}, now, note)
	if s.claimRev != w.rev || s.lease != 0 || s.holder != v.peer("a") {
		t.Errorf("the watch has brought an older claim, and it is known as of %d on lease %s", s.claimRev, s.lease)
	}
	w.deliverLog(v, w.rev, 1, now)
	if len(received) != 1 || received[0] != w.rev || s.holder != nil || len(v.leaseByWatch) != 0 {
		t.Errorf("received %d; want only %d", received, w.rev)
	}
	audit(t, v)
}
