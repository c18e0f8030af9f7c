package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// formRunner reports on request whether its claim may write a storage format.
type formRunner struct {
	rigRunner
	may chan func(string) bool
}

func (r formRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.may <- c.MayWrite
	return r.rigRunner.Run(ctx, c)
}

// oldNode is the record of a version 1 node.
const oldNode = `{"term":7,"planners":[1,2],"kinds":["x"],"weight":100,"ttl":"8s","intake":{"lease":"70001","quota":1000},"life":{},"leaving":true}`

// A new storage format is written only while every live node can read it. It is not written while an old node is
// present, whose record has no such field, nor by a node that has left and can't know who has joined.
func TestNewFormatsWaitForOldNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		may := make(chan func(string) bool, 1)
		reads := func(forms ...string) func(*rigNode, *cluster.Config) {
			return func(n *rigNode, cfg *cluster.Config) {
				cfg.Reads = forms
				cfg.Runners["x"] = formRunner{rigRunner{r, n.name}, may}
			}
		}
		a := r.start("a", clustertest.Network{}, reads("ledger/2", "claim/2"))
		fromRunner := <-may
		b := r.start("b", clustertest.Network{}, reads("claim/2", "spec/2"))
		time.Sleep(5 * time.Second)
		expect := func(when string, want bool) {
			t.Helper()
			snapshot, err := cluster.Look(t.Context(), r.memory.Client("looker"), a.Clock)
			if err != nil {
				t.Fatal(err)
			}
			for by, may := range map[string]func(string) bool{
				"a": a.loop.AllRead, "b": b.loop.AllRead, "a's runner": fromRunner, "a snapshot": snapshot.AllRead,
			} {
				if got := may("claim/2"); got != want {
					t.Errorf("%s: %s may write a format that all nodes read: %t, want %t", when, by, got, want)
				}
				if may("ledger/2") || may("spec/2") || may("other/2") {
					t.Errorf("%s: %s may write a format that some nodes don't read", when, by)
				}
			}
		}
		expect("two new nodes", true)
		r.memory.Put(cluster.NodePath("old"), oldNode)
		time.Sleep(5 * time.Second)
		expect("beside an old one", false)
		r.memory.Delete(cluster.NodePath("old"))
		time.Sleep(5 * time.Second)
		expect("the old one has left", true)
		r.end(a, b)
		if a.loop.AllRead("claim/2") {
			t.Error("a node that has left may write a new form")
		}
	})
}

// A Claim constructed by hand, as in tests of runners, allows no new storage format.
func TestManualClaimWritesOldFormats(t *testing.T) {
	if c := (cluster.Claim{}); c.MayWrite("claim/2") {
		t.Error("it may write a new form")
	}
}

// A path is either rejected or equals the path built from its parsed parts.
func FuzzKey(f *testing.F) {
	f.Fuzz(func(t *testing.T, path string) {
		place, err := cluster.ParsePath(path)
		if err != nil {
			return
		}
		again := map[string]string{
			"nodes": cluster.NodePath(place.Node), "cordons": cluster.CordonPath(place.Node),
			"resources": cluster.ResourcePath(place.Key), "claims": cluster.ClaimPath(place.Key),
		}[place.Family]
		if again != path {
			t.Errorf("%q is read as %+v, which lies at %q", path, place, again)
		}
	})
}

// The shared fields that ReadShared accepts are within their bounds.
func FuzzReadShared(f *testing.F) {
	f.Fuzz(func(t *testing.T, spec []byte) {
		if s, err := cluster.ReadShared(spec); err == nil && (s.Weight < 1 || s.Weight > cluster.MaxWeight) {
			t.Errorf("%q has a weight of %d", spec, s.Weight)
		}
	})
}

// A duration survives encoding and decoding.
func FuzzDuration(f *testing.F) {
	f.Fuzz(func(t *testing.T, text string) {
		var d, again cluster.Duration
		if d.UnmarshalText([]byte(text)) != nil {
			return
		}
		written, err := d.MarshalText()
		if err == nil {
			err = again.UnmarshalText(written)
		}
		if err != nil || again != d {
			t.Errorf("%q is %s, and that %s (%v)", text, time.Duration(d), time.Duration(again), err)
		}
	})
}
