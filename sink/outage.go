package sink

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"time"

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
	stays      bool // the result of staysOnNode for reported
	isHidden   bool // the result of waitsForCPU at the last report
}

// openOutage returns b.outage, which it begins if there is none. The caller holds b.mu.
func (b *Buffer[T]) openOutage() *outage {
	if b.outage == nil {
		b.outage = &outage{timer: time.AfterFunc(outageCheckInterval, b.checkOutage)}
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
func (b *Buffer[T]) checkOutage() {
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
	becameDue := o.unanswered.HasLasted(stall.TrialAfter) && !o.reported.Unanswered.HasLasted(stall.TrialAfter)
	hasChanged := wasBlocked != (o.blockedErr != nil) || o.stays != b.staysOnNode() || o.isHidden != b.waitsForCPU()
	if !b.closed && (becameDue || hasChanged) {
		b.reportCondition()
	}
	if b.closed || b.findSinkError() == nil {
		b.outage = nil
		return
	}
	o.timer.Reset(outageCheckInterval)
}

// staysOnNode reports whether the sink gives no answer, and the feed refuses a trial. The caller holds b.mu, and
// b.outage is not nil.
func (b *Buffer[T]) staysOnNode() bool {
	backlog := b.describeBacklog()
	return b.outage.unanswered.HasLasted(stall.TrialAfter) && b.holdsMessages(backlog) && !b.mayDiscard(backlog)
}

// canReplay reports whether the source sends undelivered messages again to the next run.
func (b *Buffer[T]) canReplay() bool {
	a, ok := b.owner.(accountant[T])
	return ok && a.CanReplay()
}

// describeOutage returns the sink's error as the node needs it to decide on a trial or a retry, or nil if the sink may
// not be at fault. The caller holds b.mu.
func (b *Buffer[T]) describeOutage(err error) error {
	if err == nil || b.closed {
		return err
	}
	o := b.openOutage()
	if o.stays, o.isHidden = b.staysOnNode(), b.waitsForCPU(); o.isHidden {
		return nil
	}
	if o.stays {
		err = fmt.Errorf("%w; the feed stays on this node: a repair keeps its buffer, and drm drain gives it up", err)
	}
	o.reported = stall.Error{Err: err, Unanswered: o.unanswered}
	if b.spec != nil || !b.canReplay() {
		o.reported.Retry = b.Sink.retries.retryNow
	}
	return new(o.reported)
}

// warnOfBuffer adds to the error of a source that its retry, which needs a new run, would lose messages. The caller
// holds b.mu.
func (b *Buffer[T]) warnOfBuffer(sourceErr error) error {
	if sourceErr == nil || b.closed || b.spec == nil || b.heldCount == 0 && b.rejectionErr == nil {
		return sourceErr
	}
	return fmt.Errorf("%w; the sink is blocked too, and a retry or restart discards the buffered messages", sourceErr)
}
