package lease

import (
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// startWithSlowLink returns a cluster's leader, a follower, and the proxy through which that gets the leader's messages.
func startWithSlowLink(t *testing.T) (leader, follower *etcdtest.Member, link *proxy) {
	t.Helper()
	hosts := etcdtest.LocalHosts(t, 3)
	var fronts []*proxy
	for i, host := range hosts {
		fronts = append(fronts, newProxy(t, host.PeerAddress))
		hosts[i].PeerAddress = fronts[i].Endpoint[len("http://"):]
		hosts[i].Prepare = func(cmd *exec.Cmd) { cmd.Args = append(cmd.Args, "--listen-peer-urls=http://"+host.PeerAddress) }
	}
	etcd := etcdtest.ProcessesOn(t, hosts, "--election-timeout=3000")
	i := etcd.Leader()
	link = newProxy(t, *fronts[i].target.Load())
	fronts[i].target.Store(&link.Endpoint)
	follower = etcd.Members[(i+1)%3]
	follower.Reconfigure() // a member reads its messages from connections that it has opened
	return etcd.Members[i], follower, link
}

func TestAWatchLeavesAMemberThatFallsBehind(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	for _, name := range []string{"two endpoints", "a load balancer"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			leader, follower, link := startWithSlowLink(t)
			var behind atomic.Bool
			var s *Store
			var b *balancer
			if name == "two endpoints" {
				s = open(t, []string{follower.Endpoint, leader.Endpoint})
			} else {
				s, b = openBalanced(t, leader.Endpoint)
			}
			s.cfg.Notice = func(reason string) { behind.CompareAndSwap(false, reason == "behind" || reason == "silent") } // silent on a busy machine
			commit(t, s, put("claims/a/1"))
			if s.preferred.Store(s.currentMembers()[0]); b != nil {
				b.to.Store(&follower.Endpoint)
			}
			f := follow(t, s)
			f.readListing()
			f.readToRevision(commit(t, s, put("claims/a/2")).Rev)
			if b != nil {
				b.to.Store(&leader.Endpoint)
			}

			link.bytesPerSecond.Store(32 << 10)
			direct := open(t, []string{leader.Endpoint})
			for range 20 { // the follower needs ten minutes for these
				commit(t, direct, cluster.Op{Path: "state/a", Value: make([]byte, 1<<20)})
			}
			read := f.readUntil("a later change", hasRevision(commit(t, direct, put("claims/a/3")).Rev))
			if slices.ContainsFunc(read, func(b cluster.Batch) bool { return b.Listing }) || !behind.Load() {
				t.Errorf("read %+v, left as behind: %v; want no listing, and true", read, behind.Load())
			}
		})
	}
}

func hasRevision(rev int64) func(cluster.Batch) bool {
	return func(b cluster.Batch) bool { return b.Rev >= rev }
}

func TestAWatchStaysUnlessItsMemberIsTheSlowOne(t *testing.T) {
	t.Parallel()
	s := open(t, etcdtest.Start(t).Endpoints(), waitForBallots)
	rev := commit(t, s, put("claims/a/1")).Rev
	awaitStatus(t, s, 0)
	const own, other = 1, 2
	began := Boottime().Add(-time.Hour)
	for name, c := range map[string]struct {
		probe  revisionProbe
		leaves bool
	}{
		"the member lacks the revision": {revisionProbe{at: began, took: time.Minute, rev: rev + 1, memberID: other}, true},
		"the reader is slow":            {revisionProbe{at: began, took: time.Minute, rev: rev, memberID: other}, false},
		"all members are slow":          {revisionProbe{at: began, took: time.Hour / 2, rev: rev + 1, memberID: other}, false},
		"the member served the probe":   {revisionProbe{at: began, took: time.Minute, rev: rev + 1, memberID: own}, false},
	} {
		w := &watchSession{
			follower: &follower{s: s, member: s.currentMembers()[0]}, memberID: own, pendingProbes: []revisionProbe{c.probe},
			running: &sync.WaitGroup{}, behind: make(chan int64, 1),
		}
		w.startLagCheck(testContext(t))
		if w.running.Wait(); len(w.behind) > 0 != c.leaves {
			t.Errorf("%s: the watch leaves: %v; want %v", name, !c.leaves, c.leaves)
		}
	}
}
