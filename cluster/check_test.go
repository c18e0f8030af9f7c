package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// buggyRunner has a Check that panics on specs that contain "panics", sleeps for their field "takes", and then rejects
// those that contain "wrong". It records the spec that was run last.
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

// strictRunner rejects specs that contain "wrong", and rejects those that contain "stale" with a tolerated error.
type strictRunner struct{ rigRunner }

type staleError struct{ error }

func (staleError) IsTolerated() bool { return true }

func (strictRunner) Check(spec json.RawMessage) error {
	for _, word := range []string{"wrong", "stale"} {
		if _, rest, found := strings.Cut(string(spec), word); found {
			err := fmt.Errorf("it says %s%s", word, strings.Trim(rest, `"}`))
			if word == "stale" {
				return staleError{err}
			}
			return err
		}
	}
	return nil
}

func strict(n *rigNode, cfg *cluster.Config) {
	cfg.Runners["x"] = strictRunner{cfg.Runners["x"].(rigRunner)}
}

// status returns the status record of a resource.
func (r *rig) status(key cluster.Key) (s cluster.Status) {
	record, _ := r.memory.Get(cluster.StatusPath(key))
	_ = json.Unmarshal(record.Value, &s) // a healthy resource has no record
	return s
}

// The reported error is that of the newest spec, however many invalid ones are put, and none of them runs.
func TestNewestInvalidSpecIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		a := r.start("a", clustertest.Network{}, strict)
		time.Sleep(5 * time.Second)
		for _, rest := range []string{"wrong 1", "wrong 1", "wrong 2"} {
			r.memory.Put(cluster.ResourcePath(rigKey(0)), `{"a":"`+rest+`"}`)
			time.Sleep(5 * time.Second)
			if s := r.status(rigKey(0)); s.State != "invalid" || s.Error != "it says "+rest {
				t.Errorf("after %q was put, it is %s: %s", rest, s.State, s.Error)
			}
		}
		r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}")
		time.Sleep(5 * time.Second)
		if n, s := r.running("a"), r.status(rigKey(0)); n != 1 || s.State != "" {
			t.Errorf("once it is good, %d run, and it is noted as %q", n, s.State)
		}
		r.end(a)
	})
}

// A spec that only earlier versions accepted keeps running if it ran before. It is rejected if it is newly put, also by
// later holders.
func TestLegacySpecKeepsRunningWithAWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		old, late := rigKey(0), rigKey(1)
		r.memory.Put(cluster.ResourcePath(old), `{"a":"stale 1"}`)
		a := r.start("a", clustertest.Network{}, strict)
		time.Sleep(5 * time.Second)
		r.memory.Put(cluster.ResourcePath(late), `{"a":"stale 2"}`)
		check := func(node string) {
			t.Helper()
			time.Sleep(20 * time.Second)
			if n, s := r.running(node), r.status(old); n != 1 || s.State != "running" || s.Error != "" || s.Warning != "it says stale 1" {
				t.Errorf("%d run on %s, and of the old one is noted: %+v", n, node, s)
			}
			if s := r.status(late); s.State != "invalid" || s.Error != "it says stale 2" {
				t.Errorf("on %s, of the new one is noted: %+v", node, s)
			}
		}
		check("a")
		b := r.start("b", clustertest.Network{}, strict)
		time.Sleep(5 * time.Second)
		a.quit()
		check("b")
		r.memory.Put(cluster.ResourcePath(old), `{"a":"stale 3"}`)
		time.Sleep(5 * time.Second)
		if n, s := r.running("b"), r.status(old); n != 1 || s.Error != "it says stale 3" {
			t.Errorf("when another such spec is put, %d run, and is noted: %+v", n, s)
		}
		r.end(b)
	})
}

// Planning reads the same fields as a kind: names are case-sensitive, and common file encodings are handled.
func TestSharedFieldsAreReadExactly(t *testing.T) {
	for spec, want := range map[string]cluster.Shared{
		`{"Paused":true,"WEIGHT":7,"Requires":1}`: {Weight: 1},
		`{"paused":true,"Paused":false}`:          {Weight: 1, Paused: true},
		"\ufeff{\"weight\":3}\r\n":                {Weight: 3},
		"\xff\xfe{\x00}\x00":                      {Weight: 1},
	} {
		if got, err := cluster.ReadShared([]byte(spec)); err != nil || got.Weight != want.Weight || got.Paused != want.Paused || got.Requires != nil {
			t.Errorf("%q: read as %+v, %v", spec, got, err)
		}
	}
	if _, err := cluster.ReadShared([]byte("{\x00}\x00")); err == nil || !strings.Contains(err.Error(), "UTF-16") {
		t.Errorf("UTF-16 that doesn't say so: %v", err)
	}
	if err := errors.Join(staleError{errors.New("x")}); !cluster.IsTolerated(err) {
		t.Error("an error that wraps an overlooked one is not known as such")
	}
}

// A node that takes over reads only the specs that didn't fit into its cache.
func TestSpecsAreCachedForATakeover(t *testing.T) {
	for size, uncached := range map[int]int64{100: 0, 1 << 20: 7} {
		play(t, func(s *sim) {
			for i := range 10 {
				s.put(resource(i), `{"prefers":{"is":"a"},"more":"`+strings.Repeat("x", size)+`"}`)
			}
			s.start("a", func(cfg *cluster.Config) { cfg.Self.Labels = map[string]string{"is": "a"} })
			s.settle(5 * time.Second)
			var read atomic.Int64
			w := &faultyStore{}
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				for _, op := range ops {
					if strings.Contains(fmt.Sprint(op.Read), "resources/") {
						read.Add(1)
					}
				}
				defer time.Sleep(100 * time.Millisecond) // the watch is quicker
				return w.Store.Commit(ctx, ops)
			}
			s.start("b", withFaultyStore(w))
			time.Sleep(5 * time.Second)
			s.crash("a", true)
			s.settle(5 * time.Second)
			s.require(read.Load() == uncached, "%d specs of %d bytes were read, want %d", read.Load(), size, uncached)
		})
	}
}

// A resource that is removed before it is claimed never runs, even if the watch delivers the removal later.
func TestCachedSpecMayBeStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0)
		a := r.start("a", clustertest.Network{Watch: clustertest.Span{Min: time.Second / 2, Max: time.Second / 2}})
		time.Sleep(5 * time.Second)
		r.memory.Put(cluster.ResourcePath(rigKey(0)), "{}")
		r.memory.Put(cluster.ResourcePath(rigKey(1)), "{}")
		time.Sleep(400 * time.Millisecond)
		r.memory.Delete(cluster.ResourcePath(rigKey(0)))
		time.Sleep(5 * time.Second)
		r.end(a)
		if r.runs["r0"] != 0 || r.runs["r1"] != 1 {
			t.Errorf("the removed resource ran %d times, the other %d", r.runs["r0"], r.runs["r1"])
		}
	})
}

// countingRunner has a Check that needs 4 ms of a single processor, and records how many were in progress at most.
type countingRunner struct {
	rigRunner
	processor   chan struct{}
	begun, most *atomic.Int64
}

func (r countingRunner) Check(json.RawMessage) error {
	r.most.Store(max(r.most.Load(), r.begun.Add(1)))
	defer r.begun.Add(-1)
	r.processor <- struct{}{}
	time.Sleep(4 * time.Millisecond)
	<-r.processor
	return nil
}

// Checks that only compute take turns, and the wait doesn't count toward their timeout.
func TestManyChecksTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const specs = 2000 // 8 s of work
		r, most := newRig(t, specs), &atomic.Int64{}
		a := r.start("a", clustertest.Network{}, func(_ *rigNode, cfg *cluster.Config) {
			cfg.Runners["x"] = countingRunner{cfg.Runners["x"].(rigRunner), make(chan struct{}, 1), &atomic.Int64{}, most}
		})
		for range 20 {
			if time.Sleep(time.Second); len(r.memory.List(cluster.StatusRoot)) > 0 {
				t.Fatalf("want no status, got %s", r.memory.List(cluster.StatusRoot)[0].Value)
			}
		}
		if n := r.running("a"); n != specs || most.Load() > 4 {
			t.Errorf("want %d running after at most 4 checks at a time, got %d after %d", specs, n, most.Load())
		}
		r.end(a)
	})
}
