package clustertest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Confirmed to fail if late requests are dropped, or share their value with the caller.
func TestLateRequestCommitsAfterItsCallerGaveUp(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		mirror := startMirror(t, m.Client("b"), m.Now)
		mirror.waitUntil("list", func() bool { return true })
		a.Adjust(func(n *Network) { n.SlowRequests, n.Slow = 1, Span{Min: 3 * time.Second} })
		start := m.Now()
		value := []byte("late")
		_, err := a.Commit(shortContext(t), []cluster.Op{{Path: path(1), Value: value}})
		if waited := m.Now().Sub(start); !errors.Is(err, context.DeadlineExceeded) || waited != time.Second {
			t.Fatalf("Commit returned %v after %v, want the end of its context after 1s", err, waited)
		}
		copy(value, "mine")
		if _, ok := m.Get(path(1)); ok {
			t.Fatal("committed before it arrived")
		}
		mirror.waitUntil("the late commit", func() bool { return mirror.has(path(1)) })
		if waited := m.Now().Sub(start); waited != 3*time.Second {
			t.Errorf("committed after %v, want 3s", waited)
		}
		if got := string(mirror.records[path(1)].Value); got != "late" {
			t.Errorf("committed %q, which the caller wrote there later", got)
		}
	})
}

// Confirmed to fail if SentAt is the time of the response, or no response is slow.
func TestSlowResponseCarriesItsSendTime(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		m.Adjust(func(s *Settings) { s.ExpiryDelay = Span{} })
		a := m.Client("a")
		id := grant(t, a, 5*time.Second)
		a.Adjust(func(n *Network) { n.Answer = Span{Min: 4 * time.Second} })
		sent := a.Clock()
		if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(ack cluster.Ack) {
			if ack.SentAt != sent || a.Clock().Sub(sent) != 4*time.Second {
				t.Errorf("sent at %d, acked at %d with SentAt %d", sent, a.Clock(), ack.SentAt)
			}
		}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if got := m.Leases(); len(got) != 0 {
			t.Errorf("leases are %v; the renewal counted from the ack", got)
		}
	})
}

// Confirmed to fail if either cut is ignored.
func TestCutEachWay(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		try := func(path string) {
			t.Helper()
			if _, err := a.Commit(shortContext(t), []cluster.Op{put(path, "", 0)}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Commit over a cut connection returned %v", err)
			}
		}
		a.Adjust(func(n *Network) { n.CutRequests = true })
		try(path("request"))
		a.Adjust(func(n *Network) { n.CutRequests, n.CutAnswers = false, true })
		try(path("answer"))
		a.Cut(false)
		mustCommit(t, a, put(path("after"), "", 0))
		if _, ok := m.Get(path("request")); ok {
			t.Error("a request that was cut off was done")
		}
		if _, ok := m.Get(path("answer")); !ok {
			t.Error("a request whose answer was cut off was not done")
		}
	})
}

func TestDeposedLeaderOnlyAcksRenewals(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		id := grant(t, a, 5*time.Second)
		a.Adjust(func(n *Network) { n.DeposedLeader = true })
		m.ChangeLeader(0)
		for range 60 {
			var got cluster.Ack
			if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(ack cluster.Ack) { got = ack }); err != nil || got.TTL != 5*time.Second || got.Elected != 0 {
				t.Fatalf("Renew acked %+v and returned %v; want the whole TTL and no election", got, err)
			}
			if _, err := a.Commit(shortContext(t), []cluster.Op{{Read: []string{path(1)}}}); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("a read returned %v, want no response", err)
			}
		}
		if left := m.Leases(); len(left) > 0 {
			t.Errorf("the leases %v are left; want them expired under the new leader", left)
		}
	})
}

// Confirmed to fail if CutAnswers is ignored.
func TestSentBeforeTheCutStillCommits(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		a.Adjust(func(n *Network) { n.Request = Span{Min: 500 * time.Millisecond} })
		failed := make(chan error)
		go func() {
			_, err := a.Commit(shortContext(t), []cluster.Op{put(path(1), "", 0)})
			failed <- err
		}()
		time.Sleep(100 * time.Millisecond)
		a.Cut(true)
		if err := <-failed; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Commit returned %v", err)
		}
		if _, ok := m.Get(path(1)); !ok {
			t.Error("the in-flight request was lost")
		}
	})
}

// Confirmed to fail if a fraction below one has no effect, or responses are never lost.
func TestSharesAreLost(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		const calls = 300
		a := m.Client("a")
		a.Adjust(func(n *Network) { n.LoseRequests, n.LoseAnswers = 0.3, 0.5 })
		answered, before := 0, m.Rev()
		for range calls {
			if _, err := a.Commit(shortContext(t), []cluster.Op{put(path(1), "", 0)}); err == nil {
				answered++
			}
		}
		if arrived := int(m.Rev() - before); arrived < 180 || arrived > 240 || answered < 75 || answered > 135 {
			t.Errorf("of %d requests %d arrived and %d were answered; want about 210 and 105", calls, arrived, answered)
		}
	})
}

// Confirmed to fail if the duplicate never arrives, or its response is the one returned.
func TestDuplicateIsAppliedTwiceAndAnsweredOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a, before := m.Client("a"), m.Rev()
		a.Adjust(func(n *Network) {
			n.Duplicate, n.Request, n.Answer = 1, Span{Max: 100 * time.Millisecond}, Span{Min: time.Second}
		})
		id := grant(t, a, time.Minute)
		created := put(path(1), "", id)
		created.If = guardAbsent(path(1))
		mustCommit(t, a, created)
		mustCommit(t, a, put(path(2), "", id))
		if err := a.Revoke(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		// One revision for the guarded put, two for the other unless its duplicate arrived after the revocation, and
		// one for the lease.
		if made := m.Rev() - before; made < 3 || made > 4 {
			t.Errorf("made %d revisions, want 3 or 4", made)
		}
		a.Adjust(func(n *Network) { n.Request = Span{} })
		before = m.Rev()
		mustCommit(t, a, put(path(3), "", 0))
		if made := m.Rev() - before; made != 2 {
			t.Errorf("a put that arrived twice made %d revisions", made)
		}
	})
}

// Confirmed to fail if Drift or Jump has no effect.
func TestClockDriftsAndJumps(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		start := m.Now()
		a.Drift(0.99)
		time.Sleep(100 * time.Second)
		if shown := a.Clock().Sub(start); shown != 99*time.Second {
			t.Errorf("after 100s a clock at 0.99 shows %v", shown)
		}
		a.Drift(1)
		a.Jump(time.Hour)
		time.Sleep(time.Second)
		if shown := a.Clock().Sub(start); shown != time.Hour+100*time.Second {
			t.Errorf("after a jump of an hour it shows %v", shown)
		}
	})
}

// The store stays linearizable under any network fault, and every follower catches up once the faults end. Confirmed to
// fail if events are dropped during a cut, a follower continues after a compaction, a listing is not retried, or late
// requests are dropped.
func TestLinearizableUnderNetworkFaults(t *testing.T) {
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { rough(t, seed) })
		})
	}
}

func rough(t *testing.T, seed uint64) {
	const clients, keys = 4, 3
	m := NewMemory(seed)
	r := rand.New(rand.NewPCG(seed, 1))
	ctx, cancel := context.WithCancel(t.Context())
	var (
		wg      sync.WaitGroup
		mirrors [clients]*mirror
		counted [clients]int // increments known to have committed
		unknown [clients]int // increments with an unknown outcome
	)
	for i := range clients {
		c := m.Client(fmt.Sprint(i))
		mirrors[i] = startMirror(t, c, c.Clock)
		c.Adjust(func(n *Network) { *n = Rough(r) })
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				try, cancel := context.WithTimeout(ctx, time.Second)
				if err := increment(try, c, path(n%keys)); err == nil {
					counted[i]++
				} else {
					unknown[i]++
				}
				cancel()
			}
		})
	}
	for range 60 {
		disturb(m, r, clients)
		drain(mirrors[:], time.Duration(r.IntN(2000))*time.Millisecond)
	}
	cancel()
	wg.Wait()
	for i := range clients {
		m.Client(fmt.Sprint(i)).Adjust(func(n *Network) { *n = Network{} })
	}
	drain(mirrors[:], 15*time.Second) // until the last delayed request has arrived
	last := m.Put(path("last"), "")
	least, most, sum := 0, 0, 0
	for i, mirror := range mirrors {
		mirror.waitForRev(last)
		least, most = least+counted[i], most+counted[i]+unknown[i]
	}
	for k := range keys {
		record, _ := m.Get(path(k))
		n, _ := strconv.Atoi(string(record.Value))
		sum += n
		for i, mirror := range mirrors {
			if got := mirror.records[path(k)]; got.Rev != record.Rev {
				t.Errorf("client %d received %s at revision %d, it is at %d", i, path(k), got.Rev, record.Rev)
			}
		}
	}
	if sum < least || sum > most || least == 0 || most == least {
		t.Errorf("counted to %d; %d are known and at most %d may have been counted", sum, least, most)
	}
}

// disturb injects one random fault.
func disturb(m *Memory, r *rand.Rand, clients int) {
	c := m.Client(fmt.Sprint(r.IntN(clients)))
	switch r.IntN(8) {
	case 0:
		c.Cut(true)
	case 1:
		m.Compact()
	case 2:
		m.Stall(time.Duration(r.IntN(3000)) * time.Millisecond)
	case 3:
		m.ChangeLeader(time.Duration(r.IntN(2000)) * time.Millisecond)
	case 4:
		c.Jump(time.Duration(r.IntN(3000)) * time.Millisecond)
	default:
		c.Adjust(func(n *Network) { *n = Rough(r) })
	}
}

// drain applies the followers' batches for d.
func drain(mirrors []*mirror, d time.Duration) {
	var wg sync.WaitGroup
	for _, m := range mirrors {
		wg.Go(func() {
			end := time.After(d)
			for {
				select {
				case b := <-m.batches:
					m.fold(b)
				case <-end:
					return
				}
			}
		})
	}
	wg.Wait()
}
