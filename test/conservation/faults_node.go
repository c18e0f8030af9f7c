//go:build linux

package conservation

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/testing/fleet"
)

// interruption is a fault that ends the runs of all feeds, and lets new ones begin.
type interruption struct {
	name       string
	isPlanned  bool // the runs stop in good order
	leavesOut  bool // no run exists for longer than the window of a poll lasts
	ttl        string
	spareNodes int
	endRuns    func(*stage)
}

var (
	drainNode   = &interruption{name: "drain", isPlanned: true, spareNodes: 1, endRuns: moveFeedsBy((*stage).requestDrain)}
	shutDown    = &interruption{name: "shutdown", isPlanned: true, spareNodes: 1, endRuns: moveFeedsBy((*stage).terminateHolder)}
	restartRuns = &interruption{name: "restart", isPlanned: true, endRuns: restartFeeds}
	editSinks   = &interruption{name: "sink_edit", isPlanned: true, endRuns: editRetries}
	killWorker  = &interruption{name: "kill", spareNodes: 1, endRuns: moveFeedsBy((*stage).killHolder)}
	killTwice   = &interruption{name: "two_kills", spareNodes: 2, endRuns: killTwoHolders}
	loseMachine = &interruption{name: "machine_lost", leavesOut: true, ttl: shortTTL, spareNodes: 1, endRuns: moveFeedsBy((*stage).loseHolder)}
	editSpecs   = &interruption{name: "edit", isPlanned: true, endRuns: addNeutralFilter}
	pauseFeeds  = &interruption{name: "pause", isPlanned: true, leavesOut: true, endRuns: pauseAndResume}
	pruneFeeds  = &interruption{name: "prune", isPlanned: true, leavesOut: true, endRuns: pruneAndPutBack}
)

// interruptRuns returns the fault in which nothing but i happens.
func interruptRuns(i *interruption) *fault {
	return &fault{name: i.name, stops: i.isPlanned, slidesWindow: i.leavesOut, ttl: i.ttl, play: func(s *stage) {
		s.startSpareNodes(i.spareNodes)
		i.endRuns(s)
	}}
}

// startSpareNodes starts nodes that hold nothing, unless the fault balances.
func (s *stage) startSpareNodes(count int) {
	for range count {
		s.spares = append(s.spares, s.startNode(fmt.Sprint("spare", len(s.fleet.Nodes()))))
	}
}

// moveFeedsBy returns a function that calls endRuns while the sources send, and waits until the feeds have moved.
func moveFeedsBy(endRuns func(*stage)) func(*stage) {
	return func(s *stage) {
		s.sendDuring(func() {
			endRuns(s)
			s.node, s.spares = s.spares[0], s.spares[1:]
			s.awaitStatus("holder "+s.node.ID, func(_ *feed, got status) bool { return got.Holder == s.node.ID })
		})
	}
}

// requestDrain asks the holder to hand off its resources, and doesn't wait for that.
func (s *stage) requestDrain() { must(s.t, s.post("/v1/nodes/"+s.node.ID+"/drain", object{})) }

func (s *stage) terminateHolder() {
	if code, err := s.node.Leave(newTimeoutContext(s.t)); code != 0 || err != nil {
		s.t.Errorf("want the exit code 0 after SIGTERM, got %d (%v)", code, err)
	}
}

func (s *stage) killHolder() { s.node.Worker.Kill() }

func (s *stage) loseHolder() { s.node.KillBoth() }

// killTwoHolders kills the holder, and then one of the two spare nodes as soon as it has taken over a feed.
func killTwoHolders(s *stage) {
	moveFeedsBy(func(s *stage) {
		s.killHolder()
		await(func() bool {
			counts, err := s.fleet.CountClaims(newTimeoutContext(s.t))
			must(s.t, err)
			if counts[s.spares[0].ID] == 0 {
				slices.Reverse(s.spares)
			}
			return counts[s.spares[0].ID] > 0
		})
		s.node, s.spares = s.spares[0], s.spares[1:]
		s.killHolder()
	})(s)
}

// addNeutralFilter adds a filter that excludes nothing. The edit restarts each feed, and changes nothing about its
// source.
func addNeutralFilter(s *stage) {
	for _, f := range s.feeds {
		f.addFilter("true")
	}
	s.renewRuns(func() { s.putSpecs(nil) })
}

// editRetries edits only the sink of each feed.
func editRetries(s *stage) {
	for _, f := range s.feeds {
		f.sinkSpec["retry"].(object)["max"] = "301ms"
	}
	s.renewRuns(func() { s.putSpecs(nil) })
}

func restartFeeds(s *stage) {
	s.renewRuns(func() {
		var requests sync.WaitGroup
		defer requests.Wait()
		for _, f := range s.feeds { // each returns when the old run has stopped
			requests.Go(func() {
				if err := s.post("/v1/resources/"+f.key()+"/restart", object{}); err != nil {
					s.t.Error(err)
				}
			})
		}
	})
}

// renewRuns calls endRuns while the sources send, and waits until each feed has a new run.
func (s *stage) renewRuns(endRuns func()) {
	s.readStatuses()
	epochs := map[*feed]string{}
	for _, f := range s.feeds {
		epochs[f] = f.record.status.Epoch
	}
	s.sendDuring(func() {
		endRuns()
		s.awaitStatus("a new epoch", func(f *feed, got status) bool { return got.Epoch != "" && got.Epoch != epochs[f] })
	})
}

func pauseAndResume(s *stage) {
	s.sendDuring(func() {
		s.putSpecs(object{"paused": true})
		s.awaitStatus("phase paused", func(_ *feed, got status) bool { return got.Phase == "paused" })
	})
	s.sendPaced(outageMessages)
	s.putSpecs(object{"paused": false})
}

// pruneAndPutBack plays a bad commit that is reverted: drm apply prunes all feeds, and later puts them back.
func pruneAndPutBack(s *stage) {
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
	apply := exec.CommandContext(newTimeoutContext(s.t), s.fleet.Program, "apply", "-f", "-", "--prune", "--max-removal=1", "--wait=0",
		"--endpoints="+strings.Join(s.etcd.Endpoints(), ","), "--prefix="+s.fleet.Prefix)
	apply.Stdin = strings.NewReader("---\n" + strings.Join(documents, "\n---\n"))
	if output, err := apply.CombinedOutput(); err != nil {
		s.t.Fatalf("drm apply: want success, got %v: %s", err, output)
	}
}
