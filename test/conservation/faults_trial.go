//go:build linux

package conservation

import (
	"os"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// protectMessages demands that all messages so far are delivered, whatever gaps there are.
func (s *stage) protectMessages() {
	for _, f := range s.feeds {
		f.record.protected = f.countSent()
	}
}

// unmountOnHolder takes the directory of the file sinks from the holder alone. Trials must move the feeds that can
// replay, and the others must keep their messages until the repair.
func unmountOnHolder(s *stage) {
	s.startSpareNodes(1)
	must(s.t, os.Remove(s.findMount(s.node.ID)))
	s.sendPaced(outageMessages)
	s.awaitStatus("a move if the source replays, and otherwise the remedy in last_error", func(f *feed, got status) bool {
		if f.source.replays && !f.source.expires {
			return got.Holder == s.spares[0].ID
		}
		return strings.Contains(got.LastError, "a repair keeps")
	})
	s.protectMessages()
	must(s.t, os.Symlink(s.sinkDir, s.findMount(s.node.ID)))
}

// blockEarly makes a feed stop reading during an outage, so that it doesn't see the end of its connection.
func blockEarly(f *feed) {
	f.set(object{"buffer": object{"max_messages": outageMessages / 5, "on_full": "block"}})
	switch f.source.kind {
	case "redis":
		f.set(object{"share_connection": false, "ping": object{"interval": "1s", "timeout": "1h"}})
	case "http_poll":
		delete(f.spec, "buffer")
	}
}

// cutOffOnBrokenHolder takes the directory of the file sinks from the holder for good, and then lets the sources end
// their connections. The feeds must give their buffers up, and deliver on the other node.
func cutOffOnBrokenHolder(s *stage) {
	s.startSpareNodes(1)
	must(s.t, os.Remove(s.findMount(s.node.ID)))
	s.sendPaced(outageMessages)
	s.awaitBlocked()
	restartSources(losesNothing)(s)
	s.node = s.spares[0]
	s.awaitStatus("holder "+s.node.ID, func(_ *feed, got status) bool { return got.Holder == s.node.ID })
}

// joinDuring returns the fault in which a node joins during an outage of the sinks. That may cost no buffer, and the
// node must have its share afterwards.
func joinDuring(o *outage) *fault {
	r := o.rules
	r.stops = true
	return &fault{
		name: "join-" + o.name, rules: r, balances: true, adjustSpec: setSinkTimeout("5s"),
		omit: func(p pair) string {
			return omitIf(p.sink.answer == "" || p.sink.name == "stdout",
				"no feed waits for the sink, or a new node has its own")
		},
		play: func(s *stage) {
			end := o.begin(s)
			s.sendPaced(outageMessages)
			s.awaitBlocked()
			s.startSpareNodes(1)
			s.sendAtPace(s.t.Context(), 5, time.Second) // rebalancing begins after 2 s
			s.protectMessages()
			end()
			s.awaitShare(s.spares[0].ID, len(s.feeds)/2)
		},
	}
}

// awaitShare waits until a node holds at least want feeds.
func (s *stage) awaitShare(node string, want int) {
	got := 0
	if !await(func() bool {
		counts, err := s.fleet.CountClaims(newTimeoutContext(s.t))
		must(s.t, err)
		got = counts[node]
		return got >= want
	}) {
		s.t.Errorf("want %d feeds on node %s after the outage, got %d", want, node, got)
	}
}

// takeSinksDownBesideSpare makes an outage last long enough for trials, beside a node that doesn't know of it. An
// operator retries all feeds meanwhile. Neither may cost a buffer.
func takeSinksDownBesideSpare(s *stage) {
	s.startSpareNodes(1)
	fix := s.breakSinks(breakableSink.goDown)
	s.sendPaced(outageMessages)
	s.awaitBlocked()
	s.putSpecs(nil)
	s.sendAtPace(s.t.Context(), int(stall.TrialAfter.Seconds())+10, time.Second)
	fix()
}
