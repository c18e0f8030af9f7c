//go:build linux

package conservation

import (
	"math/rand/v2"
	"slices"
)

// outage is a lasting fault of the sinks or the sources, during which the runs can be interrupted.
type outage struct {
	name string
	rules
	omit  func(pair) string
	begin func(*stage) (end func())
}

var (
	hungSink      = &outage{name: "hung_sink", resends: true, omit: omitUnbreakable, begin: breakSinksBy(breakableSink.hang)}
	absentSink    = &outage{name: "absent_sink", resends: true, omit: omitUnbreakable, begin: breakSinksBy(breakableSink.goDown)}
	rejectingSink = &outage{name: "rejecting_sink", rejects: true, omit: omitUnbreakable, begin: breakSinksBy(breakableSink.rejectAll)}
	slowSink      = &outage{name: "slow_sink", omit: omitUnlessHTTP, begin: slowSinksDown}
	deadSource    = &outage{name: "dead_connection", omit: omitUnlessWebSource, begin: cutSourceConnections}
)

// overlap is an interruption during an outage.
type overlap struct {
	*interruption
	*outage
}

// fixedOverlaps are played with every seed.
var fixedOverlaps = []overlap{
	{drainNode, hungSink}, {killWorker, hungSink}, {killWorker, slowSink}, {drainNode, deadSource}, {editSpecs, rejectingSink},
}

// chooseOverlaps returns the faults of fixedOverlaps, and of two others that depend on the seed.
func chooseOverlaps(seed uint64) (faults []*fault) {
	var others []overlap
	for _, i := range []*interruption{drainNode, killWorker, killTwice, loseMachine, editSpecs, pauseFeeds, pruneFeeds} {
		for _, o := range []*outage{hungSink, absentSink, rejectingSink, slowSink, deadSource} {
			if !slices.Contains(fixedOverlaps, overlap{i, o}) {
				others = append(others, overlap{i, o})
			}
		}
	}
	for _, n := range rand.New(rand.NewPCG(seed, 0)).Perm(len(others))[:2] {
		faults = append(faults, others[n].makeFault())
	}
	for _, o := range fixedOverlaps {
		faults = append(faults, o.makeFault())
	}
	return faults
}

// makeFault returns a fault that ends the runs while they hold or miss messages that are older than transitTime.
func (o overlap) makeFault() *fault {
	r := o.rules
	r.stops = o.isPlanned
	return &fault{
		name: o.interruption.name + "-" + o.outage.name, rules: r, slidesWindow: true, ttl: o.ttl, omit: o.omit,
		adjustSpec: setSinkTimeout("5s"),
		play: func(s *stage) {
			s.startSpareNodes(o.spareNodes)
			before, end := s.readMetrics(), o.begin(s)
			s.sendPaced(outageMessages)
			discards := o.isPlanned && o.outage != slowSink && o.outage != deadSource
			if discards {
				s.awaitReceipt(before)
			}
			o.endRuns(s)
			s.sendDuring(end)
			if discards {
				s.awaitDiscardsShown()
			}
		},
	}
}

// awaitReceipt waits until each feed that can't replay has received a message since the metrics were before.
func (s *stage) awaitReceipt(before metrics) {
	var counts metrics
	s.awaitFeeds("a received message", func() { counts = s.readMetrics() }, func(f *feed) bool {
		return f.source.replays || counts.countReceived(f) > before.countReceived(f)
	})
}

// awaitDiscardsShown waits for the count and the notice of the messages that a planned stop has discarded.
func (s *stage) awaitDiscardsShown() {
	var counts metrics
	refresh := func() {
		counts = s.readMetrics()
		s.recordEvents(s.notices, (*feed).recordNotice)
	}
	s.awaitFeeds(`the discarded messages in a notice, and in drm_messages_dropped_total as "stopped"`, refresh, func(f *feed) bool {
		return f.source.replays || f.sink.answer == "" || f.record.noticedLost > 0 && counts.countDropped(f.source.kind, "stopped") > 0
	})
}
