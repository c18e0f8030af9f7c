package cluster_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// connecting is a runner that says when it is open.
type connecting struct{ cluster.Runner }

func (connecting) Opens(state string) bool { return state == "connected" }

func (r connecting) Run(ctx context.Context, c cluster.Claim) error {
	c.Report(cluster.Condition{State: "connected"})
	return r.Runner.Run(ctx, c)
}

// That resources are open at their new holder is told of all at once, and again when the answer was lost.
func TestOpenedIsTold(t *testing.T) {
	t.Parallel()
	play(t, func(s *sim) {
		s.putAll(20)
		w := &tamper{}
		s.start("a", tampered(w), func(cfg *cluster.Config) { cfg.Runners["x"] = connecting{cfg.Runners["x"]} })
		s.start("b")
		s.settle(10 * time.Second)
		time.Sleep(10 * time.Second)
		taken := s.counts()["b"]
		var mu sync.Mutex
		told, writes := map[string]bool{}, 0
		w.set(func() {
			w.commit = func(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
				if !strings.HasPrefix(ops[0].Path, cluster.RunsRoot) {
					return w.Store.Commit(ctx, ops)
				}
				mu.Lock()
				defer mu.Unlock()
				if writes++; writes == 1 {
					return cluster.Answer{}, errUnknown
				}
				var runs cluster.Runs
				if err := json.Unmarshal(ops[0].Value, &runs); err != nil {
					s.fail(err.Error())
				}
				for _, o := range runs.Opened {
					told[o.Resource] = true
				}
				return w.Store.Commit(ctx, ops)
			}
		})
		s.crash("b", true)
		s.settle(10 * time.Second)
		time.Sleep(5 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		s.require(taken > 0 && len(told) == taken, "it has told of %d of the %d that a took", len(told), taken)
		s.require(writes < taken, "it took %d writes to tell of %d", writes, taken)
	})
}
