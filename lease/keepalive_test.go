package lease

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/wait"
)

// renew does one round and returns the acks by lease.
func renew(t *testing.T, s *Store, limit time.Duration, ids ...cluster.LeaseID) (map[cluster.LeaseID]cluster.Ack, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	acks := map[cluster.LeaseID]cluster.Ack{}
	err := s.Renew(ctx, ids, cluster.HighUrgency, func(a cluster.Ack) {
		if _, twice := acks[a.Lease]; twice {
			t.Errorf("lease %v was acked twice in one round", a.Lease)
		}
		acks[a.Lease] = a
	})
	return acks, err
}

func TestRenewAcksEveryLeaseAnchoredBeforeItWasSent(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	grant(t, s, 1<<16, 62*time.Second)
	grant(t, s, 1<<16|1, 63*time.Second)
	for range 3 {
		before := Boottime()
		acks, err := renew(t, s, waitLimit, 1<<16, 1<<16|1, 99)
		if err != nil {
			t.Fatal(err)
		}
		for id, want := range map[cluster.LeaseID]time.Duration{1 << 16: 62 * time.Second, 1<<16 | 1: 63 * time.Second, 99: 0} {
			if a := acks[id]; a.TTL != want || a.SentAt < before || a.SentAt > Boottime() {
				t.Errorf("lease %v: %+v; want a TTL of %v, sent after %v", id, a, want, before)
			}
		}
	}
	if err := s.Renew(t.Context(), nil, cluster.HighUrgency, nil); err != nil {
		t.Errorf("no leases: %v", err)
	}
}

func TestRenewMatchesTheFirstAnswerToTheFirstRequest(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	grant(t, s, 1<<16, 60*time.Second)
	stream := s.ensureStream(s.currentMembers()[0], Boottime())
	resume := stallLease(t, e, s, 5<<16)
	r := newRenewalRound([]cluster.LeaseID{1 << 16})
	stream.enqueue(r, []cluster.LeaseID{5 << 16})
	stream.enqueue(r, []cluster.LeaseID{1 << 16})
	between := waitSent(t, stream, 1<<16, 1)
	stream.enqueue(r, []cluster.LeaseID{1 << 16})
	waitSent(t, stream, 1<<16, 2)
	resume()
	acks := waitAcks(t, r, 3)
	if acks[0].Lease != 5<<16 || acks[1].SentAt > between || acks[2].SentAt < between {
		t.Errorf("acks %+v; want the second from before %v and the third from after", acks, between)
	}
}

func TestRenewIsNotHeldUpByAnExpiredLease(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for name, endpoints := range map[string]int{"one member": 1, "two": 2} {
		t.Run(name, func(t *testing.T) {
			e := etcdtest.Start(t)
			var list []string
			for range endpoints {
				list = append(list, e.Endpoint)
			}
			s := open(t, list)
			for n := range 5 {
				grant(t, s, cluster.LeaseID(1<<16|n), 60*time.Second)
			}
			if acks, err := renew(t, s, waitLimit, 1<<16, 1<<16|1); err != nil || len(acks) != 2 {
				t.Fatal(acks, err)
			}
			resume := stallLease(t, e, s, 5<<16)
			defer resume()
			ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
			defer cancel()
			live := map[cluster.LeaseID]bool{}
			err := s.Renew(ctx, []cluster.LeaseID{5 << 16, 1 << 16, 1<<16 | 1, 1<<16 | 2, 1<<16 | 3, 1<<16 | 4}, cluster.HighUrgency, func(a cluster.Ack) {
				live[a.Lease] = true
				if len(live) == 5 {
					cancel()
				}
			})
			if len(live) != 5 || live[5<<16] || !errors.Is(err, context.Canceled) {
				t.Fatalf("acked: %v, %v; want the five that live", live, err)
			}
		})
	}
}

func TestAbandonedStreamIsIgnored(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints())
	const ttl = 60 * time.Second
	grant(t, s, 1<<16, ttl)
	old := s.ensureStream(s.currentMembers()[0], Boottime())
	resume := stallLease(t, e, s, 5<<16)
	late := newRenewalRound([]cluster.LeaseID{5 << 16, 1 << 16})
	old.enqueue(late, []cluster.LeaseID{5 << 16, 1 << 16})
	waitSent(t, old, 1<<16, 1)
	old.fail(errAbandoned)
	acks, err := renew(t, s, waitLimit, 1<<16)
	if err != nil || acks[1<<16].TTL != ttl {
		t.Fatalf("on a fresh stream: %v, %v", acks, err)
	}
	resume()
	if s.ensureStream(s.currentMembers()[0], Boottime()) == old {
		t.Error("the abandoned stream is still used")
	}
	if acks, err := renew(t, s, waitLimit, 5<<16); err != nil || acks[5<<16].TTL != 0 {
		t.Fatalf("the lease that has expired: %v, %v", acks, err)
	}
	sleepFor(t, "a response that must not arrive", 100*time.Millisecond)
	if received, _ := late.drainAcks(); len(received) != 0 || !errors.Is(late.lastError(), errAbandoned) {
		t.Errorf("a response on an abandoned stream was accepted: %v, %v", received, late.lastError())
	}
}

// If all members are slow, a second stream doesn't help. The late response on the first stream still counts.
func TestASlowAnswerCounts(t *testing.T) {
	t.Parallel()
	p := newProxy(t, etcdtest.Start(t).Endpoint)
	s := open(t, []string{p.Endpoint})
	grant(t, s, 1<<16, 60*time.Second)
	if _, err := renew(t, s, waitLimit, 1<<16); err != nil {
		t.Fatal(err)
	}
	p.delay.Store(int64(1200 * time.Millisecond))
	if _, err := renew(t, s, waitLimit, 1<<16); err != nil {
		t.Error(err)
	}
}

// Of the rounds that wait for a silent etcd, only the newest resends. Otherwise each would add to etcd's load.
func TestOnlyTheNewestRoundResends(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	e := etcdtest.Start(t)
	p := newProxy(t, e.Endpoint)
	s := open(t, []string{p.Endpoint})
	grant(t, s, 1<<16, 60*time.Second)
	if _, err := renew(t, s, waitLimit, 1<<16); err != nil {
		t.Fatal(err)
	}
	p.dropResponses.Store(true)
	before := countRenewals(t, e)
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	var rounds sync.WaitGroup
	for range 6 {
		rounds.Go(func() { _ = s.Renew(ctx, []cluster.LeaseID{1 << 16}, cluster.HighUrgency, func(cluster.Ack) {}) })
		sleepFor(t, "the next round", 50*time.Millisecond)
	}
	rounds.Wait()
	if n := countRenewals(t, e) - before; n == 0 || n > 15 {
		t.Errorf("%v renewals for six rounds", n)
	}
}

// countRenewals returns the number of renewal requests that e has received, according to its metrics.
func countRenewals(t *testing.T, e *etcdtest.Server) (n int) {
	t.Helper()
	response, err := http.Get(e.Endpoint + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	_, series, _ := strings.Cut(string(body), `grpc_server_msg_received_total{grpc_method="LeaseKeepAlive"`)
	_, value, _ := strings.Cut(series, "} ")
	if _, err := fmt.Sscan(value, &n); err != nil {
		t.Fatalf("read the renewal counter: %v", err)
	}
	return n
}

// stallLease grants a lease and lets it expire while etcd can't finish revoking it, so that its renewal blocks the
// stream. The returned function unblocks etcd, and may be called repeatedly.
func stallLease(t *testing.T, e *etcdtest.Server, s *Store, id cluster.LeaseID) func() {
	t.Helper()
	grant(t, s, id, time.Second)
	s.minTTL.Store(int64(8 * time.Second)) // The short TTL would shorten the delays of later rounds.
	resume := e.BlockWrites(t)
	sleepFor(t, "the lease to be due", 1500*time.Millisecond)
	return resume
}

// Cancelling a stream makes its receiver fail too. That error must not replace the reason for the cancellation.
func TestStreamKeepsItsFirstError(t *testing.T) {
	st := &keepaliveStream{}
	st.cancel = func() {
		st.cancel = func() {}
		st.fail(context.Canceled) // a receiver that is scheduled immediately
	}
	r := newRenewalRound([]cluster.LeaseID{1})
	st.enqueue(r, r.order)
	st.fail(errAbandoned)
	if !errors.Is(r.lastError(), errAbandoned) {
		t.Errorf("the round failed with %v, want %v", r.lastError(), errAbandoned)
	}
}

func TestElectionsAreNoticed(t *testing.T) {
	var e elections
	for _, step := range []struct {
		what           string
		grant, renewal uint64 // raft terms; 0: no grant
		noticed        bool
	}{
		{"the first leader", 5, 5, false},
		{"an election", 0, 6, true},
		{"a member that lags", 0, 5, false},
		{"the same leader", 6, 6, false},
		{"a restore", 2, 2, true},
		{"an election after the restore", 0, 3, true},
	} {
		e.noticedAt = 0
		if step.grant != 0 {
			e.observeGrant(step.grant)
		}
		if noticed := e.observeRenewal(step.renewal) != 0; noticed != step.noticed {
			t.Errorf("%s: noticed is %v", step.what, noticed)
		}
	}
}

// Reads reach the current leader, and renewals a member that is still in an earlier raft term, as behind a load
// balancer. Two servers with one cluster ID play the members, and the TTL in an ack shows which one sent it.
func TestAcksFromAnEarlierTermAreDiscarded(t *testing.T) {
	t.Parallel()
	const id, deposedTTL, currentTTL = cluster.LeaseID(1 << 16), 3 * time.Minute, 4 * time.Minute
	const sameList = "--advertise-client-urls=http://127.0.0.1:1"
	deposed, current := etcdtest.Start(t, sameList), etcdtest.Start(t, sameList)
	deposed.Stop()
	current.Stop()
	current.Dir = t.TempDir()
	if err := os.CopyFS(current.Dir, os.DirFS(deposed.Dir)); err != nil {
		t.Fatal(err)
	}
	deposed.Start(t)
	current.Start(t)
	current.Stop()
	current.Start(t) // each start elects it in a new raft term
	grant(t, open(t, deposed.Endpoints()), id, deposedTTL)
	grant(t, open(t, current.Endpoints()), id, currentTTL)
	s := open(t, []string{deposed.Endpoint, current.Endpoint})
	members := s.currentMembers()
	wait.Until(t, "a read from the current leader", func() bool {
		_, err := s.confirmLeader(testContext(t), members[1])
		return err == nil
	})
	s.preferred.Store(members[0])
	if acks, err := renew(t, s, waitLimit, id); err != nil || acks[id].TTL != currentTTL {
		t.Errorf("the ack has a TTL of %v, and the error is %v; want the current leader's TTL of %v", acks[id].TTL, err, currentTTL)
	}
}

func TestTheLatestRequestConfirmsTheTerm(t *testing.T) {
	var e elections
	for _, step := range []struct {
		what           string
		sentAt         cluster.Instant
		raftTerm, want uint64
	}{
		{"the first leader", 10, 5, 5},
		{"an election", 30, 6, 6},
		{"a late response", 20, 5, 6},
		{"a restore", 40, 2, 2},
	} {
		if e.observeLinearizable(step.sentAt, step.raftTerm); e.confirmedRaftTerm() != step.want {
			t.Errorf("%s: the confirmed term is %d, want %d", step.what, e.confirmedRaftTerm(), step.want)
		}
	}
}

// A frozen leader misses the renewals made meanwhile, and still considers itself the leader for some milliseconds after
// it resumes. Queries wait for it at that moment and keep coming. No response may overstate how long a lease has gone
// without a renewal.
func TestDeposedLeaderIsNotTrusted(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	s := open(t, etcd.Endpoints())
	const id = cluster.LeaseID(1 << 16)
	grant(t, s, id, 4*time.Minute) // below 5 minutes, from which etcd checkpoints the remaining TTL
	old := etcd.Leader()
	woken := open(t, []string{etcd.Members[old].Endpoint})
	silence := func() (cluster.Silence, error) {
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit/10) // leaves time for several attempts
		defer cancel()
		return woken.Silence(ctx, []cluster.LeaseID{id})
	}
	if _, err := silence(); err != nil {
		t.Fatal(err)
	}
	etcd.Members[old].Stop()
	stopped := Boottime()
	var renewed cluster.Instant
	renew := func() {
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		defer cancel()
		if err := s.Renew(ctx, []cluster.LeaseID{id}, cluster.HighUrgency, func(a cluster.Ack) { renewed = a.SentAt }); err != nil {
			t.Fatal(err)
		}
	}
	for began := Boottime(); Boottime().Sub(began) < 6*time.Second; {
		renew()
		sleepFor(t, "the next renewal", 100*time.Millisecond)
	}
	judge := func(answer cluster.Silence) {
		if longest := Boottime().Sub(renewed); answer.Leases[0] > longest {
			t.Errorf("the lease is said to be silent for %v; it was renewed %v ago", answer.Leases[0], longest)
		}
		if answer.Led > Boottime().Sub(stopped) {
			t.Errorf("the new leader is said to lead for %v", answer.Led)
		}
	}
	waiting := make(chan cluster.Silence)
	const questions = 50
	for range questions {
		go func() {
			answer, _ := silence() // after an error, no lease is reported as silent
			waiting <- answer
		}()
	}
	sleepFor(t, "the questions to be sent", 100*time.Millisecond)
	etcd.Members[old].Cont()
	for range questions {
		if answer := <-waiting; answer.Leases != nil {
			judge(answer)
		}
	}
	wait.Until(t, "the woken member answers as of the new leader", func() bool {
		renew()
		answer, err := silence()
		if err != nil {
			return false
		}
		judge(answer)
		return true
	})
}
