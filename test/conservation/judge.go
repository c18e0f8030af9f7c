//go:build linux

package conservation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// transitTime is the margin before a gap's from that the manual asks receivers to backfill too. There is none after to,
// because the sources and the nodes have the same clock.
const transitTime = time.Second

// message is one numbered message of a source.
type message struct {
	number int
	// The source produced the message at some time between these two. They differ if the source is another process,
	// and for bad messages.
	earliest, latest time.Time
	padding          int  // bytes; only a bad message has any
	forgotten        bool // the source can no longer replay the message
}

// isBad reports whether the message was made for a sink to reject, or for an expression to fail on.
func (m message) isBad() bool { return m.padding > 0 }

// gap is the data of a gap event. From is zero if the event has none.
type gap struct {
	From, To time.Time
	Reason   string
}

// includesTimeOf reports whether the times that g states include the time at which m was produced.
func (g gap) includesTimeOf(m message) bool {
	return !m.earliest.After(g.To) && (g.From.IsZero() || !m.latest.Before(g.From.Add(-transitTime)))
}

// rules say what a fault allows.
type rules struct {
	lossless  bool // every good message must be delivered, whatever the source
	overflows bool // only a full buffer can lose a message, so every loss is drm's decision
	drops     bool // the spec tells drm to give up on messages, whatever the source

	resends    bool // an attempt to deliver may have an unknown outcome, so a sink may get the same event again
	stops      bool // a run that stops may close the connection on which it shares writes, with the same effect
	rejects    bool // a message that the sink has not accepted, or its gap, may arrive after a later message
	reconnects bool // a run may connect a second time, and read messages again
}

// status is a resource as the HTTP API reports it.
type status struct {
	ID, Phase, State, Holder, Epoch string
	LastError                       string `json:"last_error"`
}

// record is everything that is known about one feed.
type record struct {
	rules
	replays bool // the source can replay messages, or keeps them until they are taken
	expires bool // the source replays only recent messages
	warmUp  int  // the number of messages before the fault; the first of them may precede the first connection
	sent    []message
	// protected is the number of the last message that drm has buffered while only joins, trials, planned stops or
	// a sink's outage happened. Later ones may fall between the connections of two runs.
	protected int

	delivered, deadLetters, atSource map[int]bool // by number
	arrivals                         []arrival    // at the sink and as dead letters; none for a webhook

	status      status
	noticedLost int // the sum of "lost" in the feed's failing notices

	webhook *webhookRecord // nil unless the feed is a webhook
}

// outcome is the way in which a message ended.
type outcome int

const (
	delivered outcome = iota
	deadLetter
	atSource
	inGap
	// The remaining outcomes violate the accounting.
	vanished
	outsideGapTimes
	needlesslyLost
	leftWaiting
	outcomes // the number of outcomes
)

// violations has the failure message for each outcome that violates the accounting.
var violations = [outcomes]string{
	vanished:        "want them delivered, dead letters, or a gap in their place; got no trace of them",
	outsideGapTimes: "want the times of the gap in their place to include them; got other times",
	needlesslyLost:  "want them delivered, because nothing forced their loss; got only a gap or a report of the loss",
	leftWaiting:     "want them delivered or, if bad, dead letters or in a gap; got them still at the source",
}

// verdict is the judgement of one feed.
type verdict struct {
	numbers  [outcomes][]int
	decided  int      // messages that drm decided to drop
	problems []string // empty if the feed has passed
}

// judgeFeed accounts for each message of a record, and checks that a loss that drm decided is visible.
func judgeFeed(r record) verdict {
	var v verdict
	seq := newSequence(r.arrivals)
	for _, m := range r.sent {
		o := r.findOutcome(m, seq)
		v.numbers[o] = append(v.numbers[o], m.number)
		if o != delivered && o != deadLetter && (m.isBad() || (r.overflows || r.drops) && o != atSource) {
			v.decided++
		}
	}
	for o, violation := range violations {
		if violation != "" && len(v.numbers[o]) > 0 {
			v.problems = append(v.problems, fmt.Sprintf("messages %s: %s", formatRanges(v.numbers[o]), violation))
		}
	}
	v.problems = append(v.problems, seq.findProblems(r)...)
	if r.webhook != nil {
		v.problems = append(v.problems, r.webhook.findProblems()...)
	}
	if v.decided > 0 && !r.status.showsLoss() {
		v.problems = append(v.problems, fmt.Sprintf(`drm dropped %d: want phase troubled and "lost" in last_error; got %s and %q`,
			v.decided, r.status.Phase, r.status.LastError))
	}
	if v.decided > 0 && r.noticedLost == 0 {
		v.problems = append(v.problems, fmt.Sprintf(`drm dropped %d: want a failing notice with "lost" above 0; got none`, v.decided))
	}
	return v
}

// findOutcome returns how m ended. A gap always excuses a bad message. It excuses a good one only if the fault allows
// losses, and the source could not have sent the message again.
func (r record) findOutcome(m message, seq sequence) outcome {
	covered := func() bool {
		return slices.ContainsFunc(seq.listGapsAt(m.number), func(g gap) bool { return g.includesTimeOf(m) })
	}
	switch {
	case r.delivered[m.number]:
		return delivered
	case r.deadLetters[m.number]:
		return deadLetter
	case r.webhook != nil:
		return r.webhook.findOutcome(m)
	case (m.isBad() || r.drops || r.mayLose(m)) && covered():
		return inGap
	case r.atSource[m.number] && (r.lossless || m.isBad()):
		return leftWaiting
	case r.atSource[m.number]:
		return atSource
	case covered():
		return needlesslyLost
	case len(seq.listGapsAt(m.number)) > 0:
		return outsideGapTimes
	}
	return vanished
}

// mayLose reports whether the fault can force the loss of the good message m.
func (r record) mayLose(m message) bool {
	return !r.lossless && m.number > r.protected && (!r.replays || r.expires || m.forgotten)
}

func (s status) showsLoss() bool {
	return s.Phase == "troubled" && strings.Contains(s.LastError, "lost")
}

// judgeDropCount compares the messages that drm decided to drop with those that its metric counted. Both are sums over
// the feeds of one kind, because the metric names no resource. The metric may count a message repeatedly.
func judgeDropCount(decided, counted int) error {
	switch {
	case counted < decided:
		return fmt.Errorf("want at least %d in drm_messages_dropped_total; got %d", decided, counted)
	case counted > 0 && decided == 0:
		return fmt.Errorf("want 0 in drm_messages_dropped_total, because drm had no reason to drop a message; got %d", counted)
	}
	return nil
}

// String returns the number of messages with each acceptable outcome.
func (v verdict) String() string {
	return fmt.Sprintf("%d delivered, %d dead letters, %d at the source, %d in gaps",
		len(v.numbers[delivered]), len(v.numbers[deadLetter]), len(v.numbers[atSource]), len(v.numbers[inGap]))
}

// violators collects the numbers of the messages that break a rule, by failure message.
type violators map[string][]int

func (v violators) add(violation string, number int) { v[violation] = append(v[violation], number) }

func (v violators) listProblems() (problems []string) {
	for _, violation := range slices.Sorted(maps.Keys(v)) {
		slices.Sort(v[violation])
		problems = append(problems, fmt.Sprintf("messages %s: %s", formatRanges(slices.Compact(v[violation])), violation))
	}
	return problems
}

// formatRanges writes ascending numbers like "1-3, 7", and abbreviates a long list.
func formatRanges(numbers []int) string {
	const most = 8
	var ranges []string
	for first := 0; first < len(numbers); {
		if len(ranges) == most {
			return fmt.Sprintf("%s and %d more", strings.Join(ranges, ", "), len(numbers)-first)
		}
		last := first
		for last+1 < len(numbers) && numbers[last+1] == numbers[last]+1 {
			last++
		}
		text := fmt.Sprint(numbers[first])
		if last > first {
			text += fmt.Sprint("-", numbers[last])
		}
		ranges, first = append(ranges, text), last+1
	}
	return strings.Join(ranges, ", ")
}
