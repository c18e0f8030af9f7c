//go:build linux

package conservation

import (
	"fmt"
	"strings"
)

// forgetConnections makes the receiver's connections silent while they are in use. The requests in flight are in doubt,
// but later ones must use a new connection. The limit leaves room for two more rounds of timeouts on a busy machine.
func forgetConnections(s *stage) {
	const maxLost = 3 * webhookConcurrency
	s.sendDuring(func() {
		for _, k := range s.sinks {
			k.(*httpSink).server.forgetConnections()
		}
	})
	s.sendPaced(outageMessages)
	s.awaitFeeds("the last message at the sink", s.resolveDoubts, func(f *feed) bool {
		return f.newest == f.countSent() || f.record.webhook.countReplays() > maxLost
	})
	for _, f := range s.feeds {
		if n := f.record.webhook.countReplays(); n > maxLost {
			f.problems = append(f.problems, fmt.Sprintf("want at most %d requests on the dead connection; got %d", maxLost, n))
		}
	}
}

func (w *webhookRecord) countReplays() (sum int) {
	for _, n := range w.replays {
		sum += n
	}
	return sum
}

func doubtBadGateway(f *feed) { f.set(object{"in_doubt_status": []string{"502"}}) }

// killApplication returns a fault in which a gateway responds with 502 until an event is in doubt. Before the operator
// acts, more events queue behind that one, and a webhook with an ordering must name it in a notice and in its status.
func killApplication(when gatewayFault) func(*stage) {
	return func(s *stage) {
		setGateways := func(fault gatewayFault) {
			for _, k := range s.sinks {
				k.(*httpSink).setGateway(fault)
			}
		}
		setGateways(when)
		s.sendPaced(1)
		s.awaitFeeds("an event in doubt", s.readSinks, s.hasDoubts)
		setGateways(neverDies)
		s.sendPaced(3 * orderingKeys)
		s.awaitStatus("the blocking event in a notice and in last_error", func(f *feed, got status) bool {
			s.recordEvents(s.notices, (*feed).recordNotice)
			return f.record.webhook.keys == 0 || f.blocker != "" && strings.Contains(got.LastError, "~"+strings.Replace(f.blocker, "/", "~", 1)+" or drm drop "+f.key()+" ")
		})
	}
}
