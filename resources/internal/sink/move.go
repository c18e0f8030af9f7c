package sink

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// A feed makes an optional move only if that loses nothing, because its buffer is empty or its source can replay it, or
// if it is losing messages anyway.
//
// The buffer of a busy feed is empty only after the feed has stopped reading. That is safe if the sink works, and the
// absence of an error doesn't prove it: a request may hang, or a batch may still linger. So the sink is tested first:
//
//	the node asks ─▶ Stay ─▶ the sink shows its pace ─▶ the node asks again ─▶ stop ─▶ flush ─▶ hand-off

// sinkTestDuration is how long the test takes, unless the sink accepts everything sooner.
const sinkTestDuration = 5 * time.Second

// The reasons for the verdict Stay, other than a test that has just begun.
const (
	staysForRepair  = "a repair keeps its buffer, and drm drain gives it up"
	staysForBacklog = "a move would discard messages that wait for the sink, and drm drain gives them up"
)

// sinkTest is the state of a feed when the test of its sink began.
type sinkTest struct {
	stall.Backlog
	began   time.Time
	freedAt time.Time // the batch that the sink had then began no earlier
}

// judgeMove returns whether the feed may make an optional move now, and begins a test of the sink if that depends on
// one. The node's loop calls it, and so it doesn't wait for b.mu, whose holder may be writing to the log.
func (b *Buffer[T]) judgeMove() stall.Verdict {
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
	case backlog.Unread:
	case !b.holdsMessages(backlog), b.testSink(backlog): // a message may arrive before the stop
		return stall.MoveWhenEmpty
	case time.Since(b.sinkTest.began) < sinkTestDuration:
		return stall.Stay
	}
	if b.outage != nil { // checkOutage adds the reason to the sink's error
		b.outage.refusal, b.outage.refusedAt = refusal, time.Now()
	}
	return stall.Stay
}

// testSink begins or continues the test of the sink, and reports whether a flush would deliver the backlog. The caller
// holds b.mu.
func (b *Buffer[T]) testSink(now stall.Backlog) bool {
	defer wakeWaiters(&b.batchReady) // ends a linger
	t := b.sinkTest
	if t == nil || time.Since(t.began) > stall.MaxFlush {
		b.sinkTest = &sinkTest{Backlog: now, began: time.Now(), freedAt: b.freedAt}
		return false
	}
	waiting := now.Queued - now.Settled
	hasGrown := waiting > t.Queued-t.Settled+uint64(b.Sink.spec.Batch.Max)
	switch {
	case b.outage != nil && (waiting < t.Queued-t.Settled || b.outage.hasFailed && !hasGrown):
		// It is catching up, after a failure perhaps with more in its connection.
		return false
	case time.Since(t.began) < sinkTestDuration:
		return now.Settled >= t.Queued && !hasGrown
	}
	// A sink that has accepted 50 messages in 5 s may have 450 waiting. A quarter of the flush is left as a margin.
	perSecond := float64(now.Settled-t.Settled) / time.Since(t.freedAt).Seconds()
	return time.Since(b.freedAt) < sinkTestDuration && float64(waiting) <= perSecond*stall.MaxFlush.Seconds()*3/4
}

// mayDiscard reports whether the source can replay the buffer, or the feed is losing messages anyway. The caller holds
// b.mu.
func (b *Buffer[T]) mayDiscard(backlog stall.Backlog) bool {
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
func (b *Buffer[T]) holdsMessages(backlog stall.Backlog) bool {
	// The next run reports an undelivered gap again. But b.heldCount also lacks rejected messages, and those that wait
	// in the connection of a feed that has stopped reading.
	onlyGapsWait := b.spec != nil && b.sendErr != nil && b.rejectionErr == nil
	return b.heldCount > 0 || backlog.Settled < backlog.Queued && !onlyGapsWait
}

// flushForMove delivers the buffer of a run that has stopped for an optional move, with the usual retries, for as long
// as the node allows. It polls, so that deliveries pay nothing for it.
func (b *Buffer[T]) flushForMove() {
	end := stall.FindGuard(b.held).FindFlushEnd()
	for delay := time.Millisecond; end != nil && b.continueFlush(); delay = min(2*delay, 20*time.Millisecond) {
		select {
		case <-time.After(delay):
		case <-end:
			return
		case <-b.held.Done():
			return
		}
	}
}

// continueFlush ends any linger, and reports whether messages are left that are worth waiting for. No later message can
// show whether the last ones were rejected for being bad. They count as bad if the feed has had such messages before.
func (b *Buffer[T]) continueFlush() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.startDelivery()
	wakeWaiters(&b.batchReady)
	backlog := b.owner.DescribeBacklog()
	onlyBadWait := b.wantsMore && b.heldCount == 0 && backlog.HadBadMessage
	return !b.closed && b.holdsMessages(backlog) && !onlyBadWait
}
