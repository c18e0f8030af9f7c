package sink

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/base/stall"
)

// outageCheckInterval is how often a Buffer with a sink error looks for a blocked write.
const outageCheckInterval = time.Second

// remoteTarget is a target on another machine.
type remoteTarget interface {
	// findSilentServer returns the address of the server if it gave no answer to an attempt that failed with err, and ""
	// otherwise.
	findSilentServer(err error) string
}

// localTarget is a target on this machine. Its writes have no timeout.
type localTarget interface {
	// checkWrite returns an error if a write is blocked. It may be called concurrently with send.
	checkWrite() error
}

// outage is the state of a Buffer while it has a sink error. It is guarded by Buffer.mu.
type outage struct {
	unanswered stall.Streak
	blockedErr error       // of localTarget.checkWrite
	timer      *time.Timer // calls checkOutage
	reported   stall.Error
	stays      string // the result of explainStay for reported
	isHidden   bool   // the result of waitsForCPU at the last report

	disconnectedAt time.Time // since when the source has had no connection, or zero
	refusal        string    // why the last optional move was refused, or ""
	refusedAt      time.Time
}

// openOutage returns b.outage, which it begins if there is none. The caller holds b.mu.
func (b *Buffer) openOutage() *outage {
	if b.outage == nil {
		b.outage = &outage{timer: limit.AfterFunc(b.held, outageCheckInterval, b.checkOutage)}
	}
	return b.outage
}

// recordResult adds the result of an attempt of s to the streak of unanswered ones, or ends the streak.
func (o *outage) recordResult(s Sink, err error) {
	destination := ""
	o.blockedErr = nil
	if err != nil {
		switch t := s.target.(type) {
		case remoteTarget:
			destination = t.findSilentServer(err)
		case localTarget:
			destination = s.spec.Type
		case receiveTarget, receiveBatchTarget:
			if isUnanswered(err) {
				destination = s.spec.Type
			}
		}
	}
	if destination == "" {
		o.unanswered = stall.Streak{}
		return
	}
	o.unanswered.Add(destination, err, time.Now())
}

// isUnanswered reports whether the error of a program's callback concerns the network, or this machine's CAs, files or
// descriptors. A syscall.Errno is a net.Error.
func isUnanswered(err error) bool {
	return errors.As(err, new(net.Error)) || errors.As(err, new(x509.UnknownAuthorityError)) ||
		errors.As(err, new(*fs.PathError))
}

// checkOutage reports the condition if it has changed without an attempt, and ends the outage with the sink's error.
func (b *Buffer) checkOutage() {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.outage
	wasBlocked := o.blockedErr != nil
	if t, ok := b.Sink.target.(localTarget); ok {
		if err := t.checkWrite(); err != nil || wasBlocked {
			o.recordResult(b.Sink, err)
			o.blockedErr = err
		}
	}
	if !b.owner.DescribeBacklog().Disconnected {
		o.disconnectedAt = time.Time{}
	} else if o.disconnectedAt.IsZero() {
		o.disconnectedAt = time.Now()
	}
	if b.isSourceWaiting() {
		b.owner.Stalled()
	}
	becameDue := o.unanswered.HasLasted(stall.TrialAfter) && !o.reported.Unanswered.HasLasted(stall.TrialAfter)
	hasChanged := wasBlocked != (o.blockedErr != nil) || o.stays != b.explainStay() || o.isHidden != b.waitsForCPU()
	if !b.closed && (becameDue || hasChanged) {
		b.reportCondition()
	}
	if b.closed || b.findSinkError() == nil {
		b.outage = nil
		return
	}
	o.timer.Reset(outageCheckInterval)
}

// isCutOff reports whether the source waits for a failing sink, and has had no connection for longer than a reconnect
// takes. A source that doesn't wait connects again by itself. The caller holds b.mu.
func (b *Buffer) isCutOff() bool {
	o, waitsForSink := b.outage, b.isSourceWaiting() && b.isSinkFailing()
	return waitsForSink && o != nil && !o.disconnectedAt.IsZero() && time.Since(o.disconnectedAt) >= stall.TrialAfter
}

// explainStay returns why the feed has just refused a move, or would refuse the trial that is due. Otherwise it returns
// "". The caller holds b.mu, and b.outage is not nil.
func (b *Buffer) explainStay() string {
	switch backlog := b.owner.DescribeBacklog(); {
	case b.mayDiscard(backlog):
	case time.Since(b.outage.refusedAt) < 2*sinkTestDuration: // the node keeps asking
		return b.outage.refusal
	case b.outage.unanswered.HasLasted(stall.TrialAfter) && b.holdsMessages(backlog):
		return staysForRepair
	}
	return ""
}

// describeOutage returns the sink's error as the node needs it to decide on a trial or a retry, or nil if the sink may
// not be at fault. The caller holds b.mu.
func (b *Buffer) describeOutage(err error) error {
	if err == nil || b.closed {
		return err
	}
	o := b.openOutage()
	if o.stays, o.isHidden = b.explainStay(), b.waitsForCPU(); o.stays != "" {
		err = fmt.Errorf("%w; %s%s", err, stall.StayPrefix, o.stays)
	} else if o.isHidden {
		return nil
	}
	o.reported = stall.Error{Err: err, Unanswered: o.unanswered}
	if !b.owner.DescribeBacklog().CanWait {
		o.reported.Retry = b.Sink.retryNow
	}
	return new(o.reported)
}

// warnOfBuffer adds to the error of a source which of its remedies would lose messages. The caller holds b.mu.
func (b *Buffer) warnOfBuffer(sourceErr error) error {
	if sourceErr == nil || b.closed || b.spec == nil || b.heldCount == 0 && b.rejectionErr == nil {
		return sourceErr
	}
	return fmt.Errorf("%w; the sink is blocked too, so a drain, or an edit of more than the sink, discards the buffered messages", sourceErr)
}
