package history_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control/history"
)

// causes returns the causes of the entries since a time, except for rebalancing.
func causes(n *node, since time.Time) (all []string) {
	for _, e := range n.Query(history.Query{Since: since}).Entries {
		if e.What != history.Balanced {
			all = append(all, strings.TrimSpace(e.What+" "+e.Node))
		}
	}
	return all
}

func (r *rig) cutAll(off bool) {
	for _, n := range r.nodes {
		n.client.Cut(off)
	}
}

// An outage is one entry on every node, and its gaps cover it, whether or not the leases have expired meanwhile.
func TestAnOutageIsOneEntry(t *testing.T) {
	const length = 82 * time.Second
	for name, outage := range map[string]func(*rig){
		"etcd is down":        func(r *rig) { r.memory.ChangeLeader(length); time.Sleep(length) },
		"etcd is unreachable": func(r *rig) { r.cutAll(true); time.Sleep(length); r.cutAll(false) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, "r1", "r2", "r3", "r4", "r5", "r6")
				r.start("a")
				r.start("b")
				r.start("c")
				began := time.Now()
				outage(r)
				r.settle()
				for id, n := range r.nodes {
					if got := causes(n, began); !slices.Equal(got, []string{history.Outage}) {
						t.Fatalf("%s reports %q", id, lines(n.Query(history.Query{Since: began, Moves: 100})))
					}
					e := n.Query(history.Query{Since: began}).Entries[0]
					if took := e.Until.Sub(e.At); took < length || took > length+10*time.Second || e.Count != 6 {
						t.Errorf("by %s the outage took %v and stopped %d resources", id, took, e.Count)
					}
					if e.Gap == nil && e.UnknownGaps != 6 || e.Gap != nil && e.Gap.Least < length.Milliseconds() {
						t.Errorf("by %s the gaps are %+v, and %d unknown", id, e.Gap, e.UnknownGaps)
					}
				}
			})
		})
	}
}

// A node's return from an outage has no entry of its own, but changes why a resource is unassigned.
func TestReturnFromAnOutageChangesUnassignedResources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		r.put("fast", `{"requires": {"disk": "ssd"}}`)
		a := r.start("a")
		r.cutAll(true)
		time.Sleep(time.Minute)
		r.cutAll(false)
		r.settle()
		joined, _ := r.memory.Get(cluster.NodePath("a"))
		at, _ := a.Since(joined.Created - 1)
		if changes, _, _ := a.Changes(at); !slices.Contains(changes.Resources, cluster.Key{Kind: "x", ID: "fast"}) {
			t.Errorf("the changes since the return are %v, want the unassigned resource among them", changes.Resources)
		}
	})
}

func TestOngoingOutageIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		a := r.start("a")
		r.cutAll(true)
		time.Sleep(time.Hour)
		r.expect(a, time.Now().Add(-time.Minute), "etcd_outage node a has no contact with etcd")
		r.cutAll(false)
	})
}

func TestANodeThatDoesNotComeBackIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2")
		a := r.start("a")
		r.start("b")
		began := time.Now()
		a.client.Cut(true)
		r.kill("b", unreported)
		a.client.Cut(false)
		r.settle()
		if got := causes(a, began); !slices.Equal(got, []string{history.Outage, "lost b"}) {
			t.Errorf("got %q", got)
		}
	})
}

// Only one node is cut off. It reports the outage as its own, and the other node reports it as lost, not as dead.
func TestOneNodeIsCutOff(t *testing.T) {
	for _, length := range []time.Duration{4200 * time.Millisecond, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, "r1", "r2")
			a, b := r.start("a"), r.start("b")
			began := time.Now()
			a.client.Cut(true)
			time.Sleep(length)
			a.client.Cut(false)
			r.settle()
			if got := causes(a, began); !slices.Equal(got, []string{"etcd_outage a"}) {
				t.Errorf("after %v, a reports %q", length, got)
			}
			if got := causes(b, began); !slices.Equal(got, []string{"lost a", "joined a"}) {
				t.Errorf("after %v, b reports %q", length, got)
			}
		})
	}
}

func TestUnknownGapIsNotReportedAsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		r.start("a")
		r.kill("a", unreported)
		entries := r.start("b").Query(history.Query{Moves: 1}).Entries
		if e := entries[len(entries)-1]; e.What != history.Claimed || e.UnknownGaps != 1 || e.Gap != nil || !e.Moves[0].GapUnknown {
			t.Errorf("the last entry is %+v", e)
		}
	})
}

func TestAPausedNodeHasSeenNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		a := r.start("a")
		began := time.Now()
		a.client.Jump(4100 * time.Millisecond)
		r.settle()
		if got := causes(a, began); !slices.Equal(got, []string{"lost a", "joined a"}) {
			t.Errorf("got %q", got)
		}
	})
}

// An alarm is one entry, which a node that starts meanwhile continues.
func TestAnAlarmIsOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		a := r.start("a")
		began := time.Now()
		r.alarm.Store(new("NOSPACE"))
		r.settle()
		r.expect(a, time.Now(), "etcd_alarm NOSPACE")
		b := r.start("b")
		r.alarm.Store(new(""))
		r.settle()
		for _, n := range []*node{a, b} {
			r.expect(n, began, "etcd_alarm NOSPACE", "joined b")
			if e := n.Query(history.Query{Since: began}).Entries[0]; e.Until.Sub(e.At).Round(10*time.Second) != time.Minute {
				t.Errorf("the alarm lasts from %v until %v, want a minute", e.At, e.Until)
			}
		}
	})
}

// A node whose watch has missed that another shut down doesn't know how that one ended, and reports no crash.
func TestAnUnseenEndIsNoCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2")
		a := r.start("a")
		r.start("b")
		a.client.Adjust(func(net *clustertest.Network) { net.StallWatch = true })
		r.pause = time.Second // too short for an outage
		r.stopGracefully("b")
		r.memory.Compact()
		a.client.Adjust(func(net *clustertest.Network) { net.StallWatch = false })
		r.settle()
		if crashes := a.RecentCrashes(); crashes["b"] != 0 {
			t.Errorf("got the crashes %v and the history %q, want no crash of b", crashes, causes(a, time.Time{}))
		}
	})
}

// A listing shows only the last of the moves that the watch has missed. If that is a takeover, the holder before the
// missed moves need not be the one that has ended.
func TestAnUnseenTakeoverBlamesNoLiveNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1", "r2")
		r.start("b")
		r.writeKey(cluster.CordonPath("a"), `{}`)
		a := r.start("a")
		a.client.Cut(true)
		r.start("c")
		r.writeKey(cluster.CordonPath("b"), `{"drain":true}`)
		r.start("d")
		r.kill("c", fromItsSupervisor)
		r.memory.Compact()
		a.client.Cut(false)
		r.settle()
		if got := causes(a, time.Time{}); slices.Contains(got, "lost b") || a.RecentCrashes()["b"] != 0 {
			t.Errorf("got the history %q, want no crash of b", got)
		}
		entries := a.Query(history.Query{Resource: "x/r1", Moves: 1}).Entries
		if last := entries[len(entries)-1]; last.Moves[0].To != "d" {
			t.Errorf("the last entry of the resource is %+v, want a move to d", last)
		}
	})
}

// A holder's wrong clock doesn't shift a move, which would draw the node's resources as running during an outage.
func TestAMoveIgnoresAWrongClock(t *testing.T) {
	for offset, want := range map[time.Duration]time.Duration{8 * time.Hour: 0, -8 * time.Hour: 0, -10 * time.Second: -10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			a := r.start("a")
			now := time.Now()
			r.memory.Put("claims/other/r", `{"node":"b","since":"`+now.Add(offset).Format(time.RFC3339Nano)+`"}`)
			r.settle()
			entries := a.Query(history.Query{Since: now, Moves: 1}).Entries
			if len(entries) == 0 || entries[0].Moves[0].At.Sub(now).Round(time.Second) != want {
				t.Errorf("a claim dated %v from %v gives %+v, want a move %v from then", offset, now, entries, want)
			}
		})
	}
}

// A node that was killed with its supervisor revokes its old leases when it restarts. That isn't when it died.
func TestARevocationDoesNotDateADeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "r1")
		r.writeKey("cordons/a", "x")
		a := r.start("a")
		r.start("b")
		began := time.Now()
		r.pause = time.Second
		r.kill("b", byRevocation)
		r.pause = 30 * time.Second
		r.start("b")
		if e := a.Query(history.Query{Since: began}).Entries[0]; e.What != history.Died || e.Outcome.Restarted != 1 || e.UnknownGaps != 1 {
			t.Errorf("got %+v with the gaps %+v, want a death, and a restart after an unknown time", e, e.Gap)
		}
	})
}
