//go:build linux

package conservation

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// decidedReasons are the reasons in drm_messages_dropped_total for which drm decides to lose a message.
var decidedReasons = []string{"buffer_full", "expression", "refused", "too_big"}

// play plays the stage's fault, and reports the verdict of each feed as a subtest.
func (s *stage) play() {
	if s.warmUp() {
		s.fault.play(s)
		s.sendUntilDelivered("after the fault")
	}
	// A gap, a status or a notice may follow the last message, so the account is final only when it balances.
	var verdicts []verdict
	var problems []string
	await(func() bool {
		verdicts, problems = s.judgeFeeds()
		return len(problems) == 0 && !slices.ContainsFunc(verdicts, func(v verdict) bool { return len(v.problems) > 0 })
	})
	for _, problem := range problems {
		s.t.Error(problem)
	}
	for i, f := range s.feeds {
		s.t.Run(f.id, func(t *testing.T) { s.reportVerdict(t, f, verdicts[i]) })
	}
}

// warmUp waits until each feed has delivered all messages and stored its position, and reports whether all have. The
// account begins afterwards, because nothing promises the messages from before a new resource's first connection.
func (s *stage) warmUp() bool {
	ok := s.sendUntilDelivered("before the fault")
	s.sendPaced(narrowWindow) // fills the window of a poll, and shows the order of positions
	ok = ok && s.awaitFeeds("all messages delivered, and the position stored", s.resolveDoubts, s.isSettled)
	for _, f := range s.feeds {
		f.record.warmUp = f.countSent()
	}
	return ok
}

// isSettled reports whether the next holder of a feed would continue after the last message.
func (s *stage) isSettled(f *feed) bool {
	sent := f.journal.read().messages
	if f.newest < len(sent) || f.listAtSource != nil && len(f.listAtSource()) > 0 {
		return false
	}
	if f.listPosition == nil {
		return true
	}
	var stored []byte
	for _, kv := range s.readKeys("state/" + f.key() + "/").Kvs {
		stored = append(stored, kv.Value...)
	}
	return !slices.ContainsFunc(f.listPosition(sent[len(sent)-1]), func(text string) bool { return !bytes.Contains(stored, []byte(text)) })
}

// judgeFeeds brings the records up to date. It returns the verdict of each feed, and the problems of the metrics.
func (s *stage) judgeFeeds() (verdicts []verdict, problems []string) {
	s.resolveDoubts()
	// The sources are read first, so that a message on its way from a source to a sink is seen at one of them.
	for _, f := range s.feeds {
		f.record.sent = f.journal.listMessages()[f.record.warmUp:]
		if f.listAtSource != nil {
			f.record.atSource = f.listAtSource()
		}
		if f.source.isWebhook() {
			s.readFates(f)
		}
	}
	s.readSinks()
	s.recordEvents(s.deadLetters, (*feed).recordDeadLetter)
	s.recordEvents(s.notices, (*feed).recordNotice)
	s.readStatuses()
	decided := map[string]int{}
	for _, f := range s.feeds {
		v := judgeFeed(f.record)
		verdicts = append(verdicts, v)
		decided[f.source.kind] += v.decided
	}
	counts := s.readMetrics()
	for kind, n := range decided {
		if err := judgeDropCount(n, counts.countDropped(kind, decidedReasons...)); err != nil {
			problems = append(problems, fmt.Sprintf("kind %s: %v", kind, err))
		}
	}
	return verdicts, problems
}

// reportVerdict fails t if the feed has problems, and then logs the evidence.
func (s *stage) reportVerdict(t *testing.T, f *feed, v verdict) {
	t.Log(v)
	for _, problem := range slices.Concat(f.problems, v.problems) {
		t.Error(problem)
	}
	if !t.Failed() {
		return
	}
	const clock, most = "15:04:05.000", 5
	if missing := slices.Concat(v.numbers[vanished], v.numbers[outsideGapTimes]); len(missing) > 0 {
		format := func(number int) string { return f.record.sent[number-f.record.warmUp-1].earliest.UTC().Format(clock) }
		t.Logf("the messages that no gap covers were produced from %s to %s", format(missing[0]), format(missing[len(missing)-1]))
	}
	seq := newSequence(f.record.arrivals)
	for _, a := range seq.gaps[:min(most, len(seq.gaps))] {
		next := slices.IndexFunc(seq.numbers, func(n int) bool { return seq.places[n].compare(a.position) > 0 })
		t.Logf("gap before %v, from %s to %s: %s", seq.numbers[max(next, 0):next+1],
			a.gap.From.Format(time.DateOnly+" "+clock), a.gap.To.Format(clock), a.gap.Reason)
	}
	for _, n := range s.fleet.Nodes() {
		lines := slices.DeleteFunc(strings.Split(n.Log(), "\n"), func(l string) bool { return !strings.Contains(l, "resource="+f.id+" ") })
		t.Logf("the feed's last lines in the log of node %s:\n%s", n.ID, strings.Join(lines[max(0, len(lines)-most):], "\n"))
	}
}
