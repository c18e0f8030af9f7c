package sink

import (
	"math"
	"slices"
	"time"
)

// When a message has failed alone for retry.give_up, the rest of its batch has had no retries yet. Waiting that long
// for each further bad message would fill the buffer, and one attempt can't tell a bad message from a short outage. So
// a message that fails alone now moves to the end of the batch, and what is left is given up together, once the sink
// has accepted nothing for retry.give_up:
//
//	1 given up, 2 accepted, 3 fails, 4–6 accepted, 7 fails, 8 accepted, 3 and 7 fail … delay … 3 and 7 given up
//
// Many failures in a row mean an outage or a long run of bad messages. They move back, which keeps the order, and each
// retry carries the first of them and one probe from further on. If the sink has accepted any part of the batch, every
// message gets a last attempt of its own.

// usualRun is how many messages in a row may fail without a delay, until a longer run has turned out to be bad.
const usualRun = 8

// search is the state of a transfer while it looks for the good messages behind a bad one. A round is the attempts
// between two delays or successes.
type search struct {
	offset     int  // how many messages this round has moved to the end of transfer.unsent
	allowance  int  // how many messages this round tries in a row, before its probe
	longestRun int  // the highest offset at which the sink has accepted a message
	probes     int  // sent so far
	probing    bool // the first of transfer.unsent is the probe
	lastRound  bool // retry.give_up has ended
}

// beginRound starts a round at the current message, because the sink has accepted one before it.
func (s *search) beginRound() {
	longest := max(s.longestRun, s.offset)
	*s = search{allowance: usualRun + longest, longestRun: longest, probes: s.probes}
}

// beginSearch gives the unsent messages their own retry.give_up.
func (t *transfer) beginSearch() {
	t.search, t.unsent = &search{}, slices.Clip(t.unsent) // rotateTo must not append to the caller's slice
	if t.hasWorked {
		t.search.beginRound()
	}
	t.backoff.Reset()
	t.renewDeadline()
}

// continueSearch handles a failed attempt with the first n messages, and returns the delay before the next one.
func (t *transfer) continueSearch(n int, err error) time.Duration {
	s, left := t.search, time.Until(t.giveUpAt)
	overtimeLeft := left + time.Duration(t.sink.spec.Retry.GiveUp) // bounds a round whose attempts time out
	if next := s.offset + n; t.suspected && !s.probing && next < len(t.unsent) {
		if next >= s.allowance || overtimeLeft <= 0 {
			next, s.probing = t.chooseProbe(next), true
		}
		t.rotateTo(next)
		return 0
	}
	t.rotateTo(0)
	s.probing = false
	delay := max(t.backoff.Next(0), retryAfter(err))
	if t.suspected {
		s.allowance, delay = 0, delay+t.backoff.Next(0) // the probe takes the place of a retry
	} else if t.hasWorked { // the last round waits for a sink that is away
		left = overtimeLeft
	}
	switch {
	case left > 0:
		return min(delay, left)
	case t.hasWorked && !s.lastRound && overtimeLeft > 0 && len(t.unsent) > 2: // of two, each round tries both
		s.allowance, s.lastRound = len(t.unsent), true
	default:
		t.abandonFirst(len(t.unsent), t.explainGiveUp(err))
	}
	return 0
}

// chooseProbe returns the offset of the next probe, which is at least from. The first probe is the last message,
// because bad ones often come in a row. Steps of the golden ratio spread any number of further probes evenly.
func (t *transfer) chooseProbe(from int) int {
	_, fraction := math.Modf(float64(t.search.probes) * math.Phi)
	t.search.probes++
	choices := (len(t.unsent) - from + t.least - 1) / t.least
	return from + (choices-1-int(fraction*float64(choices)))*t.least
}

// rotateTo rotates t.unsent, so that it begins offset messages after the first one of the round.
func (t *transfer) rotateTo(offset int) {
	n := (offset - t.search.offset + len(t.unsent)) % len(t.unsent)
	t.unsent = append(t.unsent[n:], t.unsent[:n]...)
	t.search.offset, t.failedAlone = offset, false
}

// countAscending returns how many leading messages are in order. Those behind them have failed already.
func countAscending(messages []Message) int {
	n := 1
	for n < len(messages) && messages[n].Seq >= messages[n-1].Seq {
		n++
	}
	return n
}
