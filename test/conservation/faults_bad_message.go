//go:build linux

package conservation

import (
	"encoding/json"
	"slices"
)

// badMessageFaults put bad messages where drm must work to save the good ones: into one batch with them, or into whole
// responses before them. Only pairs that get there are played, so every sample does.
var badMessageFaults = []*fault{
	{
		name: "sink_rejects_responses", lossless: true, rejects: true, omit: omitUnlessHoldingCursor,
		adjustSpec: func(f *feed) { f.set(object{"query": object{"limit": "2"}}) },
		play:       func(s *stage) { s.sendAtOnce(0, 1, 1, 1, 1, 1, 0, 0) },
	},
	{
		name: "sink_rejects_batches", lossless: true, rejects: true, omit: omitUnlessBatching,
		adjustSpec: collectBatches, play: func(s *stage) { s.sendAtOnce(mixedBatch...) },
	},
	{
		name: "sink_fails_after_bad_message", lossless: true, rejects: true, omit: omitUnlessBatching,
		adjustSpec: func(f *feed) { collectBatches(f); dropEarly(f); setSinkTimeout("1m")(f) },
		play:       failAfterBadMessage,
	},
}

// mixedBatch has the paddings of messages that fit into one batch.
var mixedBatch = []int{0, 1, 0, 0, 0, 0, 1, 1, 0, 0, 1, 0}

var omitUnlessBatching = omitUnlessSink("the other sinks answer each message", "http_batches")

func omitUnlessHoldingCursor(p pair) string {
	hasCursor := slices.Contains([]string{"poll_cursor", "poll_confirmed", "poll_paged"}, p.source.name)
	return omitIf(!hasCursor || p.sink.answer != httpAnswer, "only a poll's cursor waits for rejected messages")
}

// collectBatches makes messages that a source sends at once share a batch.
func collectBatches(f *feed) { f.sinkSpec["batch"] = object{"max": 20, "linger": "200ms"} }

// sendAtOnce makes each source produce a message with each padding, and waits for the last, which must be good.
func (s *stage) sendAtOnce(paddings ...int) {
	for _, f := range s.feeds {
		s.send(f, paddings...)
	}
	s.awaitFeeds("the last message at the sink", s.resolveDoubts, func(f *feed) bool { return f.newest == f.countSent() })
}

// failAfterBadMessage answers 500 to bad messages, and once to the good one behind the first of them when that comes
// alone. The bad message has used up retry.give_up by then.
func failAfterBadMessage(s *stage) {
	victims := map[string]int64{} // by source; guarded by the sink's mutex
	for _, f := range s.feeds {
		victims["drm/"+f.key()] = int64(f.countSent() + slices.Index(mixedBatch, 1) + 2)
	}
	s.crashSinksOn(func(body []byte) bool {
		var batch []cloudEvent
		if json.Unmarshal(body, &batch) == nil && len(batch) == 1 {
			if n, err := batch[0].Data.N.Int64(); err == nil && n == victims[batch[0].Source] {
				delete(victims, batch[0].Source)
				return true
			}
		}
		return hasBadMessage(body)
	})
	s.sendAtOnce(mixedBatch...)
}
