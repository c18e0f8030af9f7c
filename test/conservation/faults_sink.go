//go:build linux

package conservation

import (
	"bytes"
	"strings"
)

// breakSinks starts a fault in every breakableSink, and returns the function that ends them all.
func (s *stage) breakSinks(inject func(breakableSink) func()) (fix func()) {
	var fixes []func()
	for _, k := range s.sinks {
		if breakable, ok := k.(breakableSink); ok {
			fixes = append(fixes, inject(breakable))
		}
	}
	return func() {
		for _, fix := range fixes {
			fix()
		}
	}
}

// breakSinksBy returns an outage's begin.
func breakSinksBy(inject func(breakableSink) func()) func(*stage) func() {
	return func(s *stage) func() { return s.breakSinks(inject) }
}

// slowSinksDown makes the sinks slower than the sources, so that backlogs grow in buffers and sockets.
func slowSinksDown(s *stage) (fix func()) {
	setSlow := func(slow bool) {
		for _, k := range s.sinks {
			k.(*httpSink).setSlow(slow)
		}
	}
	setSlow(true)
	return func() { setSlow(false) }
}

// awaitBlocked waits until each feed reports that its sink is blocked, except those that make dead letters instead.
func (s *stage) awaitBlocked() {
	s.awaitStatus("state sink_blocked", func(f *feed, got status) bool {
		return f.sink.answer == "" || got.State == "sink_blocked"
	})
}

func rejectAllMessages(s *stage) {
	fix := s.breakSinks(breakableSink.rejectAll)
	s.sendPaced(outageMessages)
	s.awaitStatus("state sink_blocked with the receiver's answer in last_error", func(f *feed, got status) bool {
		return f.sink.answer == "" || got.State == "sink_blocked" && strings.Contains(got.LastError, f.sink.answer)
	})
	s.sendDuring(fix)
}

func takeSinksDown(s *stage) { blockSinks(s, breakableSink.goDown) }

func hangSinks(s *stage) { blockSinks(s, breakableSink.hang) }

func blockSinks(s *stage, inject func(breakableSink) func()) {
	var fix func()
	s.sendDuring(func() { fix = s.breakSinks(inject) })
	s.sendPaced(outageMessages)
	s.awaitBlocked()
	s.sendDuring(fix)
}

// crashSinksOn makes the HTTP sinks answer 500 to the selected requests.
func (s *stage) crashSinksOn(selects func(body []byte) bool) {
	for _, k := range s.sinks {
		h := k.(*httpSink)
		h.mu.Lock()
		h.crashesOn = selects
		h.mu.Unlock()
	}
}

// failLargeBatches lets an outage fill the batches of a sink that can't take more than three events.
func failLargeBatches(s *stage) {
	s.crashSinksOn(func(body []byte) bool { return bytes.Count(body, []byte(`"drmseq"`)) > 3 })
	takeSinksDown(s)
}

func failOnBadMessages(s *stage) {
	s.crashSinksOn(hasBadMessage)
	sendBadMessages(s, []int{1, 0, 0, 1, 0, 0}, func(*feed) int { return 1 })
}

// giveUpEarly makes an attempt time out during the outage, and a sink with dead letters use them.
func giveUpEarly(f *feed) {
	setSinkTimeout("1s")(f)
	if !f.source.isWebhook() {
		f.sinkSpec["retry"].(object)["give_up"] = "1s"
	}
}

// dropEarly makes a sink drop the messages that it can't deliver during the outage.
func dropEarly(f *feed) {
	giveUpEarly(f)
	f.sinkSpec["on_error"] = "drop"
}

func setSinkTimeout(timeout string) func(*feed) {
	return func(f *feed) {
		if to := f.sinkSpec["type"]; to != "file" && to != "stdout" {
			f.sinkSpec["timeout"] = timeout
		}
	}
}

// shrinkBuffer makes the buffer too small for an outage. A source that can replay keeps the default policy, which
// blocks, and must lose nothing.
func shrinkBuffer(f *feed) {
	buffer := object{"max_messages": outageMessages / 5}
	if f.source.name == "ws_plain" {
		buffer["on_full"] = "drop_newest"
	}
	f.set(object{"buffer": buffer})
	setSinkTimeout("1s")(f)
}
