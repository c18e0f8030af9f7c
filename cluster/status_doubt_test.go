package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
)

// The stored statuses and last valid specs agree with the runners once faults have ended, although writes have lost
// their responses or have arrived late. Requests are not duplicated here, because package lease sends a write only
// once.
func TestStatusesInSimulation(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+uint64(*seeds); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			playSeed(t, seed, func(s *sim) {
				names := []string{"a", "b", "c"}
				s.putAll(30)
				for _, name := range names {
					s.start(name, func(c *cluster.Config) { c.TTL = time.Minute }) // a new term would read the statuses again
				}
				s.settle(time.Minute)
				for _, moves := range []bool{false, false, true} {
					s.editSpecsWhileLosingWrites(names, moves)
					for _, name := range names {
						s.nodes[name].network(clustertest.Network{})
					}
					time.Sleep(3 * time.Minute)
					s.requireStoredStateAgrees(moves)
				}
			})
		})
	}
}

// editSpecsWhileLosingWrites makes resources fail and recover for two minutes. With moves, one node is drained for a
// while.
func (s *sim) editSpecsWhileLosingWrites(names []string, moves bool) {
	for _, name := range names {
		s.nodes[name].network(clustertest.Network{
			Request: clustertest.Span{Min: time.Millisecond, Max: 5 * time.Millisecond}, LoseRequests: 0.05, LoseAnswers: 0.15,
			SlowRequests: 0.1, Slow: clustertest.Span{Min: 30 * time.Second, Max: 45 * time.Second}, // just beyond the timeout of a write
		})
	}
	drained := cluster.CordonPath(names[s.rng.IntN(len(names))])
	for i := range 120 {
		specs := []string{"{}", "{}", `{"n":2}`, `{"invalid":true}`, `{"refused":true}`}
		s.put(resource(s.rng.IntN(30)), specs[s.rng.IntN(len(specs))])
		if moves && i == 40 {
			s.memory.Put(drained, drain)
		} else if moves && i == 60 {
			s.memory.Delete(drained)
		}
		time.Sleep(s.upTo(2 * time.Second))
	}
}

// requireStoredStateAgrees fails the test unless exactly the resources with a bad spec have a status, with the right
// state, and only an invalid one has a last valid spec. That may remain if resources have moved: the next holder
// doesn't look for one unless the spec or the status is invalid when it reads them.
func (s *sim) requireStoredStateAgrees(moved bool) {
	var wrong []string
	for key, spec := range s.specs {
		var status cluster.Status
		if record, ok := s.memory.Get(cluster.StatusPath(key)); ok {
			_ = json.Unmarshal(record.Value, &status) // an empty state fails the comparison
		}
		_, hasLastGood := s.memory.Get(cluster.StatePath(key, "spec"))
		want := ""
		switch {
		case strings.Contains(spec, "invalid"):
			if status.State == "invalid" || status.Rejected != "" || status.State == "quarantined" { // its last valid spec may be that
				continue
			}
			want = "invalid"
		case strings.Contains(spec, "refused"):
			want = "quarantined"
		}
		if status.State != want || hasLastGood && !moved {
			wrong = append(wrong, fmt.Sprintf("%s has the spec %s, the status %q, and a last valid spec: %v; want %q and none", key, spec, status.State, hasLastGood, want))
		}
	}
	if slices.Sort(wrong); len(wrong) > 0 {
		s.fail(wrong...)
	}
}

// lossyNode is a node's store that fails the next write of one key.
type lossyNode struct {
	*rigNode

	mu      sync.Mutex
	path    string
	arrives time.Duration // after the failure; 0: the write is applied, and only its response is lost
}

func (n *lossyNode) failNextWrite(path string, arrives time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.path, n.arrives = path, arrives
}

func (n *lossyNode) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	n.mu.Lock()
	fails, arrives := slices.ContainsFunc(ops, func(op cluster.Op) bool { return op.Path != "" && op.Path == n.path }), n.arrives
	if fails {
		n.path = ""
	}
	n.mu.Unlock()
	if !fails {
		return n.rigNode.Commit(ctx, ops)
	}
	time.AfterFunc(arrives, func() { _, _ = n.rigNode.Commit(context.Background(), ops) })
	time.Sleep(3 * time.Second) // the spec changes meanwhile
	return cluster.Answer{}, errUnknown
}

// A write fails, and the resource returns to the state that its holder believes to be stored.
func TestAWriteWithAnUnknownOutcomeIsRepeated(t *testing.T) {
	const healthy, invalid = `{}`, `{"weight":"heavy"}`
	for _, path := range []string{cluster.StatusPath(rigKey(0)), cluster.StatePath(rigKey(0), "spec")} {
		for _, arrives := range []time.Duration{0, 20 * time.Second} {
			for _, specs := range [][2]string{{healthy, invalid}, {invalid, healthy}} {
				synctest.Test(t, func(t *testing.T) {
					r, store := newRig(t, 1), &lossyNode{}
					defer r.end(r.start("a", clustertest.Network{}, func(n *rigNode, c *cluster.Config) { store.rigNode, c.Store = n, store }))
					put := func(spec string, then time.Duration) {
						r.memory.Put(cluster.ResourcePath(rigKey(0)), spec)
						time.Sleep(then)
					}
					time.Sleep(10 * time.Second)
					put(specs[0], 10*time.Second)
					store.failNextWrite(path, arrives)
					put(specs[1], 2*time.Second)
					put(specs[0], 2*time.Minute)
					if _, exists := r.memory.Get(path); exists != (specs[0] == invalid) || store.path != "" {
						t.Errorf("a write of %s arrived after %v, and the spec is %s again: the key exists: %v; want %v", path, arrives, specs[0], exists, !exists)
					}
				})
			}
		}
	}
}
