//go:build linux && e2e

package conservation

import (
	"net/http"
	"strings"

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
func (s *stage) requestDrain() {
	url := "http://" + s.node.Address + "/v1/nodes/" + s.node.ID + "/drain"
	request, err := http.NewRequestWithContext(newTimeoutContext(s.t), http.MethodPost, url, strings.NewReader("{}"))
	must(s.t, err)
	response, err := http.DefaultClient.Do(request)
	must(s.t, err)
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		s.t.Fatalf("drain node %s: want success, got %s", s.node.ID, response.Status)
	}
}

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
