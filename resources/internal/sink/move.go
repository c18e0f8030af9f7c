package sink

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// A feed makes an optional move only if that loses nothing, because it has caught up or its source can replay the
// buffer, or if it is losing messages anyway. The source isn't read while a stopped run delivers, so a feed must catch up
// while it still reads.
//
// The buffer of a busy feed is empty only after the feed has stopped reading. That is safe if the sink works, and the
// absence of an error doesn't prove it: a request may hang, or a batch may still linger. So the sink is tested first:
//
//	the node asks ─▶ Stay ─▶ the sink accepts what was queued ─▶ the node asks again ─▶ stop ─▶ flush ─▶ hand-off

// sinkTestDuration is how long a sink that works may take to show it.
const sinkTestDuration = 5 * time.Second

// The reasons for the verdict Stay. They must not contain "; ", at which drm rebalance ends them.
const (
	staysForRepair  = "a repair keeps its buffer, and drm drain gives it up"
	staysForBacklog = "it moves once it has caught up, whereas drm restart or drm drain would miss new messages " +
		"while the buffer is delivered, and discard what is left after --drain-timeout"
)

// sinkTest is the position that the sink must reach, and when the test began.
type sinkTest struct {
	queued uint64
	began  time.Time
}

// judgeMove returns whether the feed may make an optional move now, and begins a test of the sink if that depends on
// one. The node's loop calls it, and so it doesn't wait for b.mu, whose holder may be writing to the log.
func (b *Buffer) judgeMove() stall.MoveVerdict {
	if !b.mu.TryLock() {
		return stall.Stay
	}
	defer b.mu.Unlock()
	backlog, refusal := b.owner.DescribeBacklog(), staysForBacklog
	switch {
	case b.mayDiscard(backlog):
		return stall.Move
	case b.isSinkFailing() && b.holdsMessages(backlog):
		b.sinkTest, refusal = nil, staysForRepair
	case backlog.Unread, b.waiters > 0 && b.heldCount == 0:
	case !b.holdsMessages(backlog), b.testSink(backlog): // a message may arrive before the stop
		return stall.MoveWhenEmpty
	}
	if b.outage != nil { // checkOutage adds the reason to the sink's error
		b.outage.refusal, b.outage.refusedAt = refusal, time.Now()
	}
	return stall.Stay
}

// testSink begins or continues the test of the sink, and reports whether the feed has caught up: the sink has accepted
// what was queued when the test began, and at most one batch waits behind the one being sent. The caller holds b.mu.
func (b *Buffer) testSink(now stall.Backlog) bool {
	defer wakeWaiters(&b.batchReady) // ends a linger
	if b.sinkTest == nil || time.Since(b.sinkTest.began) > sinkTestDuration {
		b.sinkTest = &sinkTest{now.Queued, time.Now()}
	}
	return now.Settled >= b.sinkTest.queued && int(b.heldCount) <= 2*b.Sink.spec.Batch.Max && b.findSinkError() == nil
}

// mayDiscard reports whether the source can replay the buffer, or the feed is losing messages anyway. The caller holds
// b.mu.
func (b *Buffer) mayDiscard(backlog stall.Backlog) bool {
	isSilentFor := func(d time.Duration) bool {
		return b.outage != nil && b.outage.unanswered.HasBegun() && b.outage.unanswered.HasLasted(d)
	}
	switch sink := b.Sink.spec; {
	case backlog.Overflows, b.isCutOff() && !backlog.CanWait, sink.OnError == errorDrop && isSilentFor(time.Duration(sink.Retry.GiveUp)):
		return true
	case b.spec != nil:
		return backlog.Replayable
	case b.rejectionErr != nil: // the source was read beyond the rejected messages, which may have confirmed them
		return false
	}
	// A poll without a cursor makes no request while it waits. Either its server still lists the items, or the poll is
	// missing later ones.
	return backlog.Replayable || backlog.CanWait && isSilentFor(stall.TrialAfter)
}

// holdsMessages reports whether a stop without a flush may discard a message. The caller holds b.mu.
func (b *Buffer) holdsMessages(backlog stall.Backlog) bool {
	// The next run reports an undelivered gap again. But b.heldCount also lacks rejected messages, and those that wait
	// in the connection of a feed that has stopped reading.
	onlyGapsWait := b.spec != nil && b.sendErr != nil && b.rejectionErr == nil
	return b.heldCount > 0 || backlog.Settled < backlog.Queued && !onlyGapsWait
}
