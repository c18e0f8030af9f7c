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
//	the node asks ─▶ Stay ─▶ the sink accepts all that was queued ─▶ the node asks again ─▶ stop ─▶ flush ─▶ hand-off

// sinkTestDuration is how long the sink has for the test before a move, and how long its result is valid.
const sinkTestDuration = 5 * time.Second

// backlogOwner is an Owner whose Buffer decides about optional moves.
type backlogOwner interface {
	// DescribeBacklog is called with the Buffer locked.
	DescribeBacklog() stall.Backlog
}

// sinkTest is passed when the messages up to position are settled before the deadline.
type sinkTest struct {
	position uint64
	covers   uint64 // the largest backlog for which the result counts: what was tested, and one more batch
	deadline time.Time
}

// guardMoves makes the run's node ask judgeMove before each optional move.
func (b *Buffer[T]) guardMoves() {
	if _, ok := b.owner.(backlogOwner); ok {
		if guard := stall.FindGuard(b.held); guard != nil {
			guard.SetJudge(b.judgeMove)
		}
	}
}

// describeBacklog returns the owner's backlog, or the zero value. The caller holds b.mu.
func (b *Buffer[T]) describeBacklog() stall.Backlog {
	if o, ok := b.owner.(backlogOwner); ok {
		return o.DescribeBacklog()
	}
	return stall.Backlog{}
}

// judgeMove returns whether the feed may make an optional move now, and begins a test of the sink if that depends on
// one. The node's loop calls it, and so it doesn't wait for b.mu, whose holder may be writing to the log.
func (b *Buffer[T]) judgeMove() stall.Verdict {
	if !b.mu.TryLock() {
		return stall.Stay
	}
	defer b.mu.Unlock()
	backlog := b.describeBacklog()
	switch waiting := backlog.Queued - backlog.Settled; {
	case b.mayDiscard(backlog):
		return stall.Move
	case backlog.Unread:
	case !b.holdsMessages(backlog):
		return stall.MoveWhenEmpty // a message may arrive before the stop
	case b.findSinkError() != nil && !b.waitsForCPU():
		b.sinkTest = nil
	case b.sinkTest == nil || time.Now().After(b.sinkTest.deadline) || waiting > b.sinkTest.covers:
		b.sinkTest = &sinkTest{backlog.Queued, waiting + uint64(b.Sink.spec.Batch.Max), time.Now().Add(sinkTestDuration)}
		wakeWaiters(&b.batchReady)
	case backlog.Settled >= b.sinkTest.position:
		return stall.MoveWhenEmpty
	default:
		wakeWaiters(&b.batchReady)
	}
	return stall.Stay
}

// mayDiscard reports whether the source can replay the buffer, or the feed is losing messages anyway. The caller holds
// b.mu.
func (b *Buffer[T]) mayDiscard(backlog stall.Backlog) bool {
	isSilentFor := func(d time.Duration) bool {
		return b.outage != nil && b.outage.unanswered.HasBegun() && b.outage.unanswered.HasLasted(d)
	}
	switch sink := b.Sink.spec; {
	case backlog.Overflows, sink.OnError == errorDrop && isSilentFor(time.Duration(sink.Retry.GiveUp)):
		return true
	case b.spec != nil:
		return backlog.Replayable
	case b.rejectionErr != nil: // the source was read beyond the rejected messages, which may have confirmed them
		return false
	}
	// A poll without a cursor makes no request while it waits. Either its server still lists the items, or the poll is
	// missing later ones.
	return backlog.Replayable || b.canReplay() && isSilentFor(stall.TrialAfter)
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
	backlog := b.describeBacklog()
	onlyBadWait := b.wantsMore && b.heldCount == 0 && backlog.HadBadMessage
	return !b.closed && b.holdsMessages(backlog) && !onlyBadWait
}
