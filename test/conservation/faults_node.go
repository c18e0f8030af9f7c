//go:build linux && e2e

package conservation

import (
	"os/exec"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/fleet"
)

func drainNode(s *stage) { s.moveFeeds(s.startNode("second"), s.requestDrain) }

func killWorker(s *stage) { s.moveFeeds(s.startNode("second"), s.node.Worker.Kill) }

// drainWithHungSinks also checks that the messages that the drained node had buffered count as stopped.
func drainWithHungSinks(s *stage) {
	moveWithHungSinks(s, s.requestDrain)
	counts := s.readMetrics()
	for _, f := range s.feeds {
		if f.source.buffered && !f.source.replays && counts.countDropped(f.source.kind, "stopped") == 0 {
			f.problems = append(f.problems, "want the buffered messages in drm_messages_dropped_total as stopped; got 0")
		}
	}
}

func killWithHungSinks(s *stage) { moveWithHungSinks(s, s.node.Worker.Kill) }

// moveWithHungSinks ends the runs while their buffers hold messages that are older than clockSkew.
func moveWithHungSinks(s *stage, endRuns func()) {
	second := s.startNode("second")
	fix := s.breakSinks(breakableSink.hang)
	s.sendPaced(outageMessages)
	var counts metrics
	s.awaitFeeds("buffered messages", func() { counts = s.readMetrics() }, func(f *feed) bool {
		return !f.source.buffered || counts.countReceived(f) > f.warmUp
	})
	s.moveFeeds(second, endRuns)
	fix()
}

// moveFeeds calls endRuns while the sources send, and waits until the node to holds all feeds.
func (s *stage) moveFeeds(to *fleet.Node, endRuns func()) {
	s.sendDuring(func() {
		endRuns()
		s.node = to
		s.awaitStatus("holder "+to.ID, func(_ *feed, got status) bool { return got.Holder == to.ID })
	})
}

// requestDrain asks the holder to hand off its resources, and doesn't wait for that.
func (s *stage) requestDrain() { must(s.t, s.post("/v1/nodes/"+s.node.ID+"/drain", object{})) }

// editSpecs adds a filter that excludes nothing. The edit restarts each feed, and changes nothing about its source.
func editSpecs(s *stage) {
	s.readStatuses()
	epochs := map[*feed]string{}
	for _, f := range s.feeds {
		epochs[f] = f.record.status.Epoch
	}
	s.sendDuring(func() {
		s.putSpecs(object{"filter": "true"})
		s.awaitStatus("a new epoch", func(f *feed, got status) bool { return got.Epoch != "" && got.Epoch != epochs[f] })
	})
}

func pauseFeeds(s *stage) {
	s.sendDuring(func() {
		s.putSpecs(object{"paused": true})
		s.awaitStatus("phase paused", func(_ *feed, got status) bool { return got.Phase == "paused" })
	})
	s.sendPaced(outageMessages)
	s.putSpecs(object{"paused": false})
}

// pruneFeeds plays a bad commit that is reverted: drm apply prunes all feeds, and later puts them back.
func pruneFeeds(s *stage) {
	s.applySpecs(s.feeds)
	s.sendDuring(func() {
		s.applySpecs(nil)
		var claims map[cluster.Key]fleet.Claim
		s.awaitFeeds("no claim", func() {
			var err error
			claims, err = s.fleet.Claims(newTimeoutContext(s.t))
			must(s.t, err)
		}, func(f *feed) bool { return claims[cluster.Key{Kind: f.source.kind, ID: f.id}].Node == "" })
	})
	s.sendPaced(outageMessages)
	s.applySpecs(s.feeds)
}

// applySpecs runs drm apply --prune with the specs of feeds. It adds a paused resource, because the input can't be
// empty.
func (s *stage) applySpecs(feeds []*feed) {
	documents := []string{`{"kind": "webhook", "id": "kept", "spec": {"url": "http://127.0.0.1/", "topics": ["none"], "paused": true}}`}
	for _, f := range feeds {
		documents = append(documents, encodeJSON(object{"kind": f.source.kind, "id": f.id, "spec": f.spec}))
	}
	apply := exec.CommandContext(newTimeoutContext(s.t), s.fleet.Program, "apply", "-f", "-", "--prune", "--wait=0",
		"--endpoints="+strings.Join(s.etcd.Endpoints(), ","), "--prefix="+s.fleet.Prefix)
	apply.Stdin = strings.NewReader("---\n" + strings.Join(documents, "\n---\n"))
	if output, err := apply.CombinedOutput(); err != nil {
		s.t.Fatalf("drm apply: want success, got %v: %s", err, output)
	}
}
