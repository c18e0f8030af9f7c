//go:build linux

package conservation

import "cmp"

// backlogFaults are the planned stops of feeds whose buffers hold seconds of messages. No gap excuses their loss.
var backlogFaults = []*fault{
	stopWithBacklog(shutDown, slowSink), stopWithBacklog(drainNode, slowSink), stopWithBacklog(restartRuns, slowSink),
	stopWithBacklog(pauseFeeds, slowSink), stopWithBacklog(editSpecs, slowSink),
	stopWithBacklog(editSinks, absentSink), stopWithBacklog(editSinks, rejectingSink),
}

func stopWithBacklog(i *interruption, o *outage) *fault {
	r := o.rules
	r.stops = true
	return &fault{
		name: "backlog-" + i.name + "-" + o.name, rules: r,
		omit: func(p pair) string {
			return cmp.Or(omitUnlessDropping(p), omitIf(!p.source.buffered, "the backlog is still at the source"))
		},
		play: func(s *stage) {
			s.startSpareNodes(i.spareNodes)
			before, end := s.readMetrics(), o.begin(s)
			s.sendPaced(outageMessages)
			var counts metrics
			s.awaitFeeds("all messages received", func() { counts = s.readMetrics() }, func(f *feed) bool {
				return counts.countReceived(f) >= before.countReceived(f)+outageMessages
			})
			s.protectMessages()
			i.endRuns(s)
			s.sendDuring(end)
		},
	}
}
