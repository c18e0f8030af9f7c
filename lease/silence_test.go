package lease

import (
	"context"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
	"github.com/drm-cluster/drm/test/long"
)

// A leader that stood still knows nothing of what was renewed meanwhile, and wakes up believing that it leads, for some
// milliseconds. It finds questions waiting for it then, and is asked again and again: no answer may have a lease silent
// for longer than it has been.
func TestADeposedLeaderIsNotBelieved(t *testing.T) {
	long.Only(t)
	t.Parallel()
	etcd := etcdtest.Processes(t, 3)
	s := open(t, etcd.Endpoints())
	const id = cluster.LeaseID(1 << 16)
	grant(t, s, id, 4*time.Minute) // below five, where etcd writes down how long leases have left
	old := etcd.Leader()
	woken := open(t, []string{etcd.Members[old].Endpoint})
	silence := func() (cluster.Silence, error) {
		ctx, cancel := context.WithTimeout(t.Context(), within/10) // several times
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
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		if err := s.Renew(ctx, []cluster.LeaseID{id}, func(a cluster.Ack) { renewed = a.SentAt }); err != nil {
			t.Fatal(err)
		}
	}
	for began := Boottime(); Boottime().Sub(began) < 6*time.Second; {
		renew()
		wait(t, "the next renewal", 100*time.Millisecond)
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
			answer, _ := silence() // none has nobody silent
			waiting <- answer
		}()
	}
	wait(t, "the questions to be sent", 100*time.Millisecond)
	etcd.Members[old].Cont()
	for range questions {
		if answer := <-waiting; answer.Leases != nil {
			judge(answer)
		}
	}
	eventually(t, "the woken member answers as of the new leader", func() bool {
		renew()
		answer, err := silence()
		if err != nil {
			return false
		}
		judge(answer)
		return true
	})
}
