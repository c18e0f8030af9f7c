package cluster_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// The formats that the nodes of two releases announce.
const (
	formatsOf06 = `["claim/2","node/2","runs/1","event/2","event/3","restart/1","restart/2"]`
	formatsOf07 = `["claim/2","node/2","runs/1","event/2","event/3","restart/1","restart/2","trigger/1"]`
)

// putDeadNode writes the key of the node "old", on a lease of a minute that nothing renews.
func (s *sim) putDeadNode(formats string) {
	on, store := cluster.TermID(1).Lease(0), s.memory.Client("old")
	_, err := store.Grant(s.t.Context(), on, time.Minute)
	if err == nil {
		value := `{"term":1,"planners":[1,2],"reads":` + formats + `,"kinds":["y"],"weight":1,"ttl":"1m","intake":{"lease":"10001","quota":1}}`
		_, err = store.Commit(s.t.Context(), []cluster.Op{{Path: cluster.NodePath("old"), Lease: on, Value: []byte(value)}})
	}
	s.require(err == nil, "the old node's key was not written: %v", err)
}

// A node waits beside one of 0.6 or older, says once why, and joins when that node's key has expired.
func TestNodeWaitsBesideAnOldRelease(t *testing.T) {
	for _, formats := range []string{"null", formatsOf06} {
		play(t, func(s *sim) {
			s.putDeadNode(formats)
			s.putAll(3)
			s.start("a")
			time.Sleep(55 * time.Second)
			_, joined := s.memory.Get(cluster.NodePath("a"))
			s.require(!joined, "a has joined beside a node that reads %s", formats)
			const want = "join cluster: node old runs drm 0.6 or older; upgrade it to 0.7 first, or stop it"
			logged := s.events("a", cluster.TermWaiting)
			s.require(len(logged) == 1 && fmt.Sprint(logged[0].Err) == want, "a has logged %v, want once: %s", logged, want)
			s.settle(10 * time.Second)
		})
	}
}

// A node joins beside one of 0.7, and announces what that node checks before it takes over early or writes a format.
func TestNodeJoinsBesideTheLastRelease(t *testing.T) {
	play(t, func(s *sim) {
		s.putDeadNode(formatsOf07)
		s.putAll(3)
		s.start("a")
		s.settle(5 * time.Second)
		key, _ := s.memory.Get(cluster.NodePath("a"))
		var announced struct {
			Reads    json.RawMessage
			Planners []int
		}
		err := json.Unmarshal(key.Value, &announced)
		s.require(err == nil && string(announced.Reads) == formatsOf07 && slices.Contains(announced.Planners, 2),
			"a's key is %s (%v), want the planner 2 and the formats %s", key.Value, err, formatsOf07)
	})
}
