package sink

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
	"github.com/drm-cluster/drm/internal/control"
)

// lagLimit is how long a message may wait for the sink, in addition to batch.linger, before the condition shows it.
const lagLimit = 2 * time.Second

var errLagging = fmt.Errorf("the sink is %w: messages wait for more than %s; check the receiver and the load of this node, or raise sink.batch.max", limit.ErrSlow, lagLimit)

// MaxWait returns how long a message can wait for the sink while the condition shows no error.
func (b *Buffer) MaxWait() time.Duration {
	return lagLimit + time.Duration(b.Sink.spec.Batch.Linger)
}

// inheritError keeps the error of the previous run, if it had one, in the condition: a move cures nothing by itself. An
// error of the source stays until the next attempt to connect ends. One of the sink stays until the next attempt to
// send, or for stall.SilenceProof if there is nothing to send.
func (b *Buffer) inheritError(past *cluster.Condition) {
	switch {
	case past == nil:
	case past.Attempts > 0 || !control.IsOpen(past.State):
		b.connCondition.Err, b.connCondition.Attempts = past.Err, past.Attempts
	case past.State == control.StateSinkBlocked:
		b.pastErr = errors.New("no message has been sent since the sink failed: " + past.Err.Error()) // without its stall.Error
		limit.AfterFunc(b.held, stall.SilenceProof, func() {
			b.mu.Lock()
			defer b.mu.Unlock()
			if b.pastErr != nil && !b.closed {
				b.pastErr = nil
				b.reportCondition()
			}
		})
	}
}

// Show sets the condition of the connection. Errors of the sink are reported only while the source works: the state is
// connected or that of a successful poll, or the source waits in [Buffer.Flush].
func (b *Buffer) Show(c cluster.Condition) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.connCondition = c
	b.reportCondition()
}

// ShowTrying reports that a connection attempt is in progress. reason explains an attempt that is taking long. If
// reason is nil, the previous error stays visible until the attempt ends.
func (b *Buffer) ShowTrying(state string, reason error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.connCondition.State, b.connCondition.NextTry = state, time.Time{}
	if reason != nil {
		b.connCondition.Err = reason
	}
	b.reportCondition()
}

// recordAttempt records the result of a send attempt and updates the condition.
func (b *Buffer) recordAttempt(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil || b.sendErr != nil || b.pastErr != nil {
		b.sendErr, b.pastErr = err, nil
		b.openOutage().recordResult(b.Sink, err)
		b.reportCondition()
	}
}

// setRejectionError sets b.rejectionErr and reports the condition. The caller holds b.mu.
func (b *Buffer) setRejectionError(err error) {
	if err != nil || b.rejectionErr != nil {
		b.rejectionErr = err
		b.reportCondition()
	}
}

// setFlag sets b.full or b.lagging, and reports the condition if the flag changed. The caller holds b.mu.
func (b *Buffer) setFlag(flag *bool, to bool) {
	if *flag != to {
		*flag = to
		b.reportCondition()
	}
}

// findSinkError returns why the sink does not take messages as fast as they come, or nil. The caller holds b.mu.
func (b *Buffer) findSinkError() error {
	switch err := cmp.Or(b.sendErr, b.rejectionErr); {
	case err != nil:
		return b.addShortage(err)
	case b.outage != nil && b.outage.blockedErr != nil && b.lagging:
		return b.outage.blockedErr
	case b.full && b.overBudget:
		return b.explainShortage()
	case b.full:
		return ErrFull
	case b.lagging:
		return errLagging
	}
	return nil
}

// isSinkFailing reports whether the sink has an error other than being slow. The caller holds b.mu.
func (b *Buffer) isSinkFailing() bool {
	return b.sendErr != nil || b.rejectionErr != nil || b.outage != nil && b.outage.blockedErr != nil
}

// isSinkBlocked reports whether the sink fails or lags. The caller holds b.mu.
func (b *Buffer) isSinkBlocked() bool { return b.isSinkFailing() || b.lagging }

// waitsForCPU reports whether the only sign of trouble is that messages pile up, on a node that lacks CPU time. The node
// says that once, and the feed doesn't blame its sink. The caller holds b.mu.
func (b *Buffer) waitsForCPU() bool {
	err := b.findSinkError()
	return (errors.Is(err, errLagging) || errors.Is(err, ErrFull)) && limit.FindCPU(b.held).IsShort()
}

// reportCondition combines the connection's condition with errors of the sink and the buffer, and passes the result to
// the owner. The caller holds b.mu.
func (b *Buffer) reportCondition() {
	c, sinkErr := b.connCondition, b.describeOutage(b.findSinkError())
	b.holding.SetBlocked(b.isSinkBlocked())
	b.updateCharge() // see deliveryCost
	// A source that waits in Flush or for memory works, although it may report that only afterwards.
	waitsForMemory := b.full && b.heldCount == 0 && b.mayWait()
	if b.flushed != nil || waitsForMemory || slices.Contains([]string{control.StateConnected, "ready", "partial", "behind"}, c.State) {
		if sinkErr != nil {
			c.State, c.Err = control.StateSinkBlocked, sinkErr
		}
	} else if sinkErr != nil {
		c.Err = b.warnOfBuffer(c.Err)
	}
	if c.Err == nil {
		c.Err = b.pastErr
	}
	b.owner.Report(c)
}
