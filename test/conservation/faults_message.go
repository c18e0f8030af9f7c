//go:build linux

package conservation

import "slices"

// burstMessages is the size of an ordinary burst, which default buffers must hold.
const burstMessages = 3000

// sendBurst sends a burst from every source. A Redis channel, which drm can't slow down, gets a second one while the
// sinks are down, because a fast sink would hide a buffer that is too small.
func sendBurst(s *stage) {
	for _, f := range s.feeds {
		s.send(f, make([]int, burstMessages)...)
	}
	s.sendUntilDelivered("after the burst")
	s.awaitFeeds("the last message at the sink", s.resolveDoubts, func(f *feed) bool { return f.newest == f.countSent() })
	fix := s.breakSinks(breakableSink.goDown)
	counts, want := s.readMetrics(), map[*feed]int{}
	for _, f := range s.feeds {
		if f.source.name == "redis_channel" {
			want[f] = counts.countReceived(f) + burstMessages
			s.send(f, make([]int, burstMessages)...)
		}
	}
	s.awaitFeeds("the burst read", func() { counts = s.readMetrics() }, func(f *feed) bool { return counts.countReceived(f) >= want[f] })
	fix()
}

var usualMix = []int{0, 1, 1, 0, 1, 0}

// sendBadMessages sends a bad message, good ones, then a mix at once, and good ones again. A 1 in mix is a bad one.
func sendBadMessages(s *stage, mix []int, choosePadding func(*feed) int) {
	for _, isBad := range [][]int{{1}, mix} {
		for _, f := range s.feeds {
			paddings := slices.Clone(isBad)
			for i := range paddings {
				paddings[i] *= choosePadding(f)
			}
			s.send(f, paddings...)
		}
		s.sendPaced(5)
		s.sendUntilDelivered("after bad ones")
	}
}

func sendRejectedMessages(s *stage) {
	sendBadMessages(s, usualMix, func(f *feed) int { return f.sink.rejectedSize })
}

// makeRoomForLargeMessages keeps the messages that are too large for an event from filling the buffer.
func makeRoomForLargeMessages(f *feed) {
	if f.source.buffered {
		f.set(object{"buffer": object{"max_bytes": "16MiB"}})
	}
	if f.source.name == "ws_batches" {
		f.set(object{"max_message_size": "8MiB"})
	}
}

// addFragileFilter adds a filter that accepts good messages, and fails on bad ones, whose padding is not a number.
func addFragileFilter(f *feed) { f.addFilter("int(data.pad ?? 0) == 0") }

func sendUnfilterableMessages(s *stage) { sendBadMessages(s, usualMix, func(*feed) int { return 1 }) }

// shareIDs counts the ids for each part, which changes every three messages.
func shareIDs(f *feed) { f.set(object{"id": "int(data.n) - (data.part == 'b' ? 3 : 0)"}) }
