package sink

import (
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/timeouts"
	"github.com/drm-cluster/drm/internal/base/times"
)

// A planned stop delivers the buffer for as long as the sink accepts messages, and the node allows. Nobody reads the
// source meanwhile, so waiting for a dead sink would lose new messages and save none. A sink is dead if:
//
//   - it fails, and has accepted nothing for lagLimit. It first gets one attempt without a delay, because it may have
//     been repaired during a backoff of 30 s.
//   - its answer is overdue by sinkTestDuration. A sink that has needed 3 s for the last batch gets 8 s for this one.

// progress has the times of a Sink's attempts, in nanoseconds since 1970. Any goroutine may read them.
type progress struct {
	attemptAt  atomic.Int64 // when the current attempt began, or 0
	acceptedAt atomic.Int64 // when the last accepted attempt ended
	took       atomic.Int64 // the duration of that attempt
}

// recordEnd records the result of the current attempt.
func (p *progress) recordEnd(took time.Duration, err error) {
	if began := p.attemptAt.Swap(0); err == nil {
		p.took.Store(int64(took))
		p.acceptedAt.Store(began + int64(took))
	}
}

// Close delivers the queue and closes the sink. Items pushed afterwards are dropped and counted as "stopped". It returns
// the messages that are kept for the next run, or nil.
//
// completeUntil is the time up to which everything that the server sent has been pushed, or the zero time if that is
// unknown. The next run starts its gap at that time, or earlier if this Buffer has not delivered everything. Pass nil if
// the next run detects missing messages by itself.
func (b *Buffer) Close(completeUntil *time.Time) *Leftover {
	b.AwaitDelivery()
	b.mu.Lock()
	b.startDelivery()
	b.closed = true
	wakeWaiters(&b.batchReady)
	wakeWaiters(&b.arrived)
	if b.cancelSends != nil {
		defer b.cancelSends()
	}
	if b.delivering && b.sendErr != nil {
		b.cancelSends() // the last attempt failed, so do not keep the next holder waiting
	} else if b.delivering {
		defer limit.CallAfter(b.held, timeouts.SinkFlush.Duration(), b.cancelSends)()
	}
	b.mu.Unlock()
	b.deliveryWG.Wait()
	b.Sink.Close()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unqueued.Store(0)
	b.holding.Close()
	left := b.undelivered
	if completeUntil != nil {
		b.connCondition.Complete = completeUntil
		if left != nil {
			left.Complete, b.connCondition.Complete = *completeUntil, new(times.Earlier(*completeUntil, left.Since))
		}
		b.reportCondition()
	}
	if left == nil || len(left.Messages) == 0 {
		return nil
	}
	return left
}

// AwaitDelivery returns when a run that was stopped has nothing left to deliver, or no reason or time to wait for its
// sink. It polls, so that deliveries pay nothing for it.
func (b *Buffer) AwaitDelivery() {
	if !b.Hooks.FindStop().MayFlush() {
		return
	}
	var retriesUntil time.Time
	if b.Sink.retries.endBackoff() {
		retriesUntil = time.Now().Add(timeouts.SinkFlush.Duration())
	}
	for delay := time.Millisecond; ; delay = min(2*delay, 20*time.Millisecond) {
		stop := b.Hooks.FindStop()
		isRetrying := time.Now().Before(retriesUntil) && b.Sink.retries.endDelay.Load() == nil
		if !stop.MayFlush() || !b.continueFlush(stop.IsOptional || isRetrying) || times.Sleep(b.held, delay) != nil {
			return
		}
	}
}

// continueFlush ends any linger, and reports whether messages are left that are worth waiting for. No later message can
// show whether the last ones were rejected for being bad. They count as bad if the feed has had such messages before.
func (b *Buffer) continueFlush(evenIfDead bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.startDelivery()
	wakeWaiters(&b.batchReady)
	backlog := b.owner.DescribeBacklog()
	onlyBadWait := b.wantsMore && b.heldCount == 0 && backlog.HadBadMessage
	return b.delivering && b.holdsMessages(backlog) && !onlyBadWait && (evenIfDead || !b.isSinkDead())
}

// isSinkDead reports whether a stop should give up on the sink. The caller holds b.mu.
func (b *Buffer) isSinkDead() bool {
	p := &b.Sink.retries.progress
	if b.isSinkFailing() {
		return time.Since(time.Unix(0, p.acceptedAt.Load())) > lagLimit
	}
	began := p.attemptAt.Load()
	if b.lone != nil {
		began = b.lone.element.at.UnixNano()
	}
	return began != 0 && time.Since(time.Unix(0, began+p.took.Load())) > sinkTestDuration
}
