package cluster_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// The node stops following the store when it has left. That is no outage, and the runner is what it waits for.
func TestShutdownBlamesTheStuckRunner(t *testing.T) {
	play(t, func(s *sim) {
		s.put(resource(0), `{"hangs":true}`)
		s.start("a", func(cfg *cluster.Config) { cfg.DrainTimeout = time.Second }).mayExit.Store(true)
		s.settle(10 * time.Second)
		s.shutdown("a")
		time.Sleep(20 * time.Second)
		stuck, stale := s.events("a", cluster.Stuck), s.events("a", cluster.ViewStale)
		s.require(len(stuck) == 1 && stuck[0].Key == resource(0), "want one event about the stuck runner, got %v", stuck)
		s.require(len(stale) == 0, "want no event about the store, got %v", stale)
	})
}

func TestStuckRunnerHasAStatus(t *testing.T) {
	play(t, func(s *sim) {
		s.put(resource(0), `{"hangs":true}`)
		s.start("a").mayExit.Store(true) // the runner outlives the crash below
		s.settle(10 * time.Second)
		s.put(resource(0), `{}`)
		time.Sleep(8 * time.Second)
		record, _ := s.memory.Get(cluster.StatusPath(resource(0)))
		var status cluster.Status
		err := json.Unmarshal(record.Value, &status)
		s.require(err == nil && strings.Contains(status.Error, "ignores its context"), "want the reason in the status, got %q", record.Value)

		s.crash("a", true)
		s.start("b")
		time.Sleep(5 * time.Second)
		record, exists := s.memory.Get(cluster.StatusPath(resource(0)))
		s.require(!exists, "want no status under the next holder, got %s", record.Value)
	})
}
