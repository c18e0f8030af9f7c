package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// buggyRunner has a Check that panics on specs that say "panics", takes as long as their field "takes" says, and then
// refuses those that say "wrong". It records the spec that was run last.
type buggyRunner struct {
	rigRunner
	last *atomic.Value
}

func (buggyRunner) Check(text json.RawMessage) error {
	var spec struct{ Takes cluster.Duration }
	_ = json.Unmarshal(text, &spec)
	time.Sleep(time.Duration(spec.Takes))
	switch {
	case strings.Contains(string(text), "panics"):
		panic("a bug in Check")
	case strings.Contains(string(text), "wrong"):
		return errors.New("it is wrong")
	}
	return nil
}

func (r buggyRunner) Run(ctx context.Context, c cluster.Claim) error {
	r.last.Store(string(c.Spec))
	return r.rigRunner.Run(ctx, c)
}

func buggy(last *atomic.Value) func(*rigNode, *cluster.Config) {
	return func(_ *rigNode, cfg *cluster.Config) {
		cfg.Runners["x"] = buggyRunner{cfg.Runners["x"].(rigRunner), last}
	}
}

func TestACheckThatPanicsRefusesOneSpec(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 3)
		r.memory.Put(cluster.ResourcePath(rigKey(3)), `{"panics":true}`)
		r.memory.Put(cluster.ResourcePath(rigKey(4)), `{"panics":true,"weight":0}`) // checked by nodes that don't hold it
		a := r.start("a", clustertest.Network{}, buggy(&atomic.Value{}))
		time.Sleep(5 * time.Second)
		if n, s := r.running("a"), r.status(rigKey(3)); n != 3 || s.State != "invalid" || !strings.Contains(s.Error, "panic: a bug in Check") {
			t.Errorf("%d run, want 3; the spec that panics is %s: %s", n, s.State, s.Error)
		}
		r.end(a)
	})
}

func TestASlowCheckDelaysOneResource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100)
		for i := range 10 {
			r.memory.Put(cluster.ResourcePath(rigKey(10*i)), `{"takes":"1m"}`)
		}
		a := r.start("a", clustertest.Network{}, buggy(&atomic.Value{}))
		time.Sleep(3 * time.Second)
		if n := r.running("a"); n != 90 {
			t.Errorf("%d run beside the slow checks, want 90", n)
		}
		time.Sleep(10 * time.Second)
		if s := r.status(rigKey(0)); !strings.Contains(s.Error, "Check has not returned") {
			t.Errorf("a check that hangs is not reported: %+v", s)
		}
		time.Sleep(time.Minute)
		if n, s := r.running("a"), r.status(rigKey(0)); n != 100 || s.State != "" || r.runsOf("r1") != 1 {
			t.Errorf("after Check has returned %d run, want 100; its status is %+v", n, s)
		}
		r.end(a)
	})
}

// The last good spec is the last one that was put, whichever check returns first.
func TestVerdictsAreAppliedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, last := newRig(t, 1), &atomic.Value{}
		a := r.start("a", clustertest.Network{}, buggy(last))
		time.Sleep(5 * time.Second)
		const good = `{"takes":"1s"}`
		r.memory.Put(cluster.ResourcePath(rigKey(0)), good)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"wrong":true}`)
		time.Sleep(5 * time.Second)
		if s := r.status(rigKey(0)); last.Load() != good || s.Error != "it is wrong" {
			t.Errorf("it runs by %s, want %s; its status is %+v", last.Load(), good, s)
		}
		r.end(a)
	})
}

func TestSpecsAreComparedExactly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		a := r.start("a", clustertest.Network{})
		for _, step := range []struct {
			spec string
			runs int
		}{
			{`{"id":1234567890123456788,"a":[1]}`, 1},
			{`{ "a": [ 1 ], "weight": 2, "id": 1234567890123456788 }`, 1},
			{`{"id":1234567890123456789,"a":[1]}`, 2},
		} {
			r.memory.Put(cluster.ResourcePath(rigKey(0)), step.spec)
			time.Sleep(5 * time.Second)
			if got := r.runsOf("r0"); got != step.runs {
				t.Errorf("after %s it was run %d times, want %d", step.spec, got, step.runs)
			}
		}
		r.end(a)
	})
}
