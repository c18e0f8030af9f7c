package clustertest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// runInBubble runs a test on a new Memory in virtual time.
func runInBubble(t *testing.T, test func(t *testing.T, m *Memory)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, NewMemory(1)) })
}

// shortContext returns a context that ends after a second.
func shortContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

func TestOperatorReachesTheStoreDirectly(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		a.Cut(true)
		rev := m.Put(path(1), "one")
		if r, ok := m.Get(path(1)); !ok || string(r.Value) != "one" || r.Rev != rev || m.Rev() != rev {
			t.Errorf("Get found %+v, %t at revision %d after a put at %d", r, ok, m.Rev(), rev)
		}
		m.Put("state/test/1/cursor", "")
		if got := m.List("claims/"); len(got) != 1 || got[0].Path != path(1) {
			t.Errorf("List found %+v", got)
		}
		if !m.Delete(path(1)) || m.Delete(path(1)) {
			t.Error("Delete does not report whether the key existed")
		}
		a.Cut(false)
		id := grant(t, a, time.Minute)
		mustCommit(t, a, put(path(2), "", id))
		if got := m.Leases(); len(got) != 1 || got[0] != id {
			t.Errorf("Leases are %v, want %s", got, id)
		}
		if !m.RevokeLease(id) || m.RevokeLease(id) {
			t.Error("RevokeLease does not report whether the lease existed")
		}
		if got := m.List("claims/"); len(got) != 0 {
			t.Errorf("after the lease was revoked its keys are %+v", got)
		}
	})
}

// Confirmed to fail if every request creates a revision.
func TestOnlyWritesMakeRevisions(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a, before := m.Client("a"), m.Rev()
		id := grant(t, a, time.Minute)
		if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
			t.Fatal(err)
		}
		commit(t, a, cluster.Op{Read: []string{path(1)}}, cluster.Op{Path: path(1), Delete: true})
		m.RevokeLease(id)
		if m.Rev() != before {
			t.Errorf("revision went from %d to %d, though nothing was written", before, m.Rev())
		}
		mustCommit(t, a, put(path(1), "", 0), put(path(2), "", 0))
		if m.Rev() != before+1 {
			t.Errorf("two puts in a request made %d revisions", m.Rev()-before)
		}
	})
}

// Confirmed to fail if Full is ignored.
func TestFullStoreRefusesPutsAndGrants(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		id := grant(t, a, time.Minute)
		mustCommit(t, a, put(path(1), "", id))
		m.Adjust(func(s *Settings) { s.Full = true })
		if _, err := a.Commit(t.Context(), []cluster.Op{put(path(2), "", id)}); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("a put returned %v, want ErrRefused", err)
		}
		if _, err := a.Grant(t.Context(), randomLeaseID(), time.Minute); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("a grant returned %v, want ErrRefused", err)
		}
		acked := time.Duration(0)
		if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(ack cluster.Ack) { acked = ack.TTL }); err != nil || acked == 0 {
			t.Errorf("a renewal returned %v, acked %v", err, acked)
		}
		mustCommit(t, a, cluster.Op{Path: path(1), Delete: true})
		if err := a.Revoke(t.Context(), id); err != nil {
			t.Errorf("a revocation returned %v", err)
		}
	})
}

// Confirmed to fail if the ops' leases are not compared.
func TestRequestsOnSeveralLeasesAreRefused(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		ops := []cluster.Op{put(path(1), "", grant(t, a, time.Minute)), put(path(2), "", grant(t, a, time.Minute))}
		if _, err := a.Commit(t.Context(), ops); !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("a request on two leases returned %v, want ErrRefused", err)
		}
	})
}

// Confirmed to fail if leases are not restored, or if Follow or other calls don't return ErrRestored.
func TestRestoreRevertsKeysAndLeases(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		a := m.Client("a")
		id := grant(t, a, 5*time.Second)
		mustCommit(t, a, put(path(1), "", id))
		snapshot := m.Snapshot()
		m.Put(path(2), "")
		m.RevokeLease(id)
		out, ended := make(chan cluster.Batch), make(chan error)
		go func() { ended <- a.Follow(t.Context(), out) }()
		<-out

		m.Restore(snapshot)
		if err := <-ended; !errors.Is(err, cluster.ErrRestored) {
			t.Errorf("Follow returned %v, want ErrRestored", err)
		}
		if _, err := a.Commit(t.Context(), []cluster.Op{put(path(3), "", 0)}); !errors.Is(err, cluster.ErrRestored) {
			t.Errorf("Commit returned %v, want ErrRestored", err)
		}
		if got := fmt.Sprint(paths(m)); got != fmt.Sprint([]string{path(1), path(3)}) {
			t.Errorf("the restored store holds %s", got)
		}
		mirror := startMirror(t, a, a.Clock)
		mirror.waitUntil("list", func() bool { return true })
		mustCommit(t, a, put(path(4), "", 0)) // a new Follow accepts the restored store
		time.Sleep(5*time.Second - time.Millisecond)
		if len(m.Leases()) != 1 {
			t.Error("the lease that came back did not last its whole TTL")
		}
		time.Sleep(time.Second)
		if got := fmt.Sprint(paths(m)); got != fmt.Sprint([]string{path(3), path(4)}) {
			t.Errorf("after the lease's TTL the store holds %s", got)
		}
	})
}

// paths returns the paths of all claims.
func paths(m *Memory) []string {
	var found []string
	for _, r := range m.List("claims/") {
		found = append(found, r.Path)
	}
	return found
}

// Confirmed to fail if leases expire at 0.8 of the TTL, or every delay is the maximum.
func TestLeasesOfANodeEndInAnyOrderAndNeverEarly(t *testing.T) {
	const ttl, leases = 3 * time.Second, 3
	orders := map[string]int{}
	for seed := range uint64(60) {
		synctest.Test(t, func(t *testing.T) {
			m := NewMemory(seed)
			a := m.Client("a")
			mirror := startMirror(t, m.Client("b"), m.Now)
			mirror.waitUntil("list", func() bool { return true })
			for i := range leases {
				mustCommit(t, a, put(path(i), "", grant(t, a, ttl)))
			}
			granted := m.Now()
			order := ""
			for len(order) < leases {
				mirror.waitUntil("another expiry", func() bool {
					return len(mirror.deletions(path(0), path(1), path(2))) > len(order)
				})
				for _, r := range mirror.changes[leases+len(order):] {
					order += r.Path[len(r.Path)-1:]
				}
				if lived := m.Now().Sub(granted); lived < ttl || lived > ttl+500*time.Millisecond {
					t.Errorf("a lease of %v ended after %v", ttl, lived)
				}
			}
			orders[order]++
		})
	}
	if len(orders) != 6 {
		t.Errorf("three leases ended in these orders only: %v", orders)
	}
}

// Confirmed to fail if an expired lease is refreshed.
func TestRenewalOfAnExpiredLeaseWaitsForItsEnd(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		m.Adjust(func(s *Settings) { s.ExpiryDelay = Span{Min: 400 * time.Millisecond} })
		a := m.Client("a")
		id := grant(t, a, 2*time.Second)
		time.Sleep(2100 * time.Millisecond)
		mustCommit(t, a, put(path(1), "", id)) // as in etcd, keys can still be attached to the lease
		start := m.Now()
		var got cluster.Ack
		if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(ack cluster.Ack) { got = ack }); err != nil {
			t.Fatal(err)
		}
		if waited := m.Now().Sub(start); got.TTL != 0 || waited != 300*time.Millisecond {
			t.Errorf("acked %v after %v, want 0 after 300ms, when the keys go", got.TTL, waited)
		}
		if _, ok := m.Get(path(1)); ok {
			t.Error("the key outlived the lease")
		}
	})
}

// Confirmed to fail if a false ack refreshes the lease.
func TestFalseAck(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		m.Adjust(func(s *Settings) { s.ExpiryDelay, s.FalseAcks = Span{Min: 400 * time.Millisecond}, 1 })
		a := m.Client("a")
		id := grant(t, a, 2*time.Second)
		time.Sleep(2100 * time.Millisecond)
		if err := a.Renew(t.Context(), []cluster.LeaseID{id}, cluster.HighUrgency, func(ack cluster.Ack) {
			if ack.TTL != 2*time.Second {
				t.Errorf("acked %v, want a whole TTL", ack.TTL)
			}
		}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(300 * time.Millisecond)
		if got := m.Leases(); len(got) != 0 {
			t.Errorf("leases are %v; the renewal was not to count", got)
		}
	})
}

// Confirmed to fail without the extension, without Election, without the outage, or if delayed events run at their
// original time.
func TestLeaderChangeGivesEveryLeaseAnotherTTL(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		m.Adjust(func(s *Settings) { s.ExpiryDelay = Span{} })
		a := m.Client("a")
		id := grant(t, a, 5*time.Second)
		time.Sleep(4 * time.Second)
		m.ChangeLeader(2 * time.Second)
		start := m.Now()
		if err := a.Renew(t.Context(), []cluster.LeaseID{randomLeaseID()}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
			t.Fatal(err)
		}
		if waited := m.Now().Sub(start); waited != 2*time.Second {
			t.Errorf("a request during the election took %v, want 2s", waited)
		}
		time.Sleep(6*time.Second - time.Millisecond)
		if got := fmt.Sprint(m.Leases()); got != fmt.Sprint([]cluster.LeaseID{id}) {
			t.Errorf("leases are %v just before TTL and election time have passed", got)
		}
		time.Sleep(time.Millisecond)
		if got := m.Leases(); len(got) != 0 {
			t.Errorf("leases are %v after TTL and election time", got)
		}
	})
}

// Confirmed to fail if Stall has no effect.
func TestStalledLeaderDefersRequests(t *testing.T) {
	runInBubble(t, func(t *testing.T, m *Memory) {
		m.Adjust(func(s *Settings) { s.ExpiryDelay = Span{} })
		a := m.Client("a")
		id := grant(t, a, 2*time.Second)
		mustCommit(t, a, put(path(1), "", id))
		mirror := startMirror(t, m.Client("b"), m.Now)
		mirror.waitUntil("list", func() bool { return true })
		m.Stall(5 * time.Second)
		start := m.Now()
		mustCommit(t, a, put(path(2), "", 0))
		mirror.waitForRev(m.Rev())
		if waited := m.Now().Sub(start); waited != 5*time.Second {
			t.Errorf("answered and delivered after %v, want 5s", waited)
		}
		if mirror.has(path(1)) || !mirror.has(path(2)) {
			t.Errorf("after the stall the range is %v; the lease was to have expired", mirror.records)
		}
	})
}
