package sink

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"time"

	"github.com/drm-cluster/drm/internal/base/stall"
)

// A feed whose sink gives no answer is tried on another node, which loses its buffer. If the sink is down for all
// nodes, that buffer would have survived. Nodes that have the same failure are not tried, but a node without such a feed
// can't know. So a feed moves only if it has little to lose, or is losing anyway. A buffer counts even if the source
// can replay it, because that may fail.
const (
	// maxRiskedLocally is how many buffered messages a move may lose if the error points to this machine.
	maxRiskedLocally = 1000
	// Other errors are more often the sink's. A move then waits for restartAllowance, and may lose maxRisked messages.
	maxRisked, restartAllowance = 10, 2 * time.Minute
	// outageCheckInterval is how often a Buffer with a sink error looks for a blocked write, and weighs a move.
	outageCheckInterval = time.Second
)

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
	local      bool        // the last error points to this machine
	blockedErr error       // of localTarget.checkWrite
	timer      *time.Timer // calls checkOutage
	reported   stall.Error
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
	o.local, o.blockedErr = pointsToThisMachine(err), nil
	if err != nil {
		switch t := s.target.(type) {
		case remoteTarget:
			destination = t.findSilentServer(err)
		case localTarget:
			destination, o.local = s.spec.Type, true
		case receiveTarget, receiveBatchTarget:
			if o.local || errors.As(err, new(net.Error)) {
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

// pointsToThisMachine reports whether err concerns this machine's resolver, CAs, routes, files or descriptors. A name
// that does not exist is left out, because the name of a container vanishes while it restarts.
func pointsToThisMachine(err error) bool {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return !lookup.IsNotFound
	}
	return errors.As(err, new(x509.UnknownAuthorityError)) || errors.As(err, new(*fs.PathError)) ||
		errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENETUNREACH)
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
	if !b.closed && (becameDue || wasBlocked != (o.blockedErr != nil) || o.reported.Pinned != b.isPinned()) {
		b.reportCondition()
	}
	if b.closed || b.findSinkError() == nil {
		b.outage = nil
		return
	}
	o.timer.Reset(outageCheckInterval)
}

// isPinned reports whether the feed has too much to lose for a trial. The caller holds b.mu, and b.outage is not nil.
func (b *Buffer[T]) isPinned() bool {
	o, sink := b.outage, b.Sink.spec
	unread := b.spec == nil || b.full // the source is not being read, which no server tolerates for long
	switch {
	case !o.unanswered.HasBegun(), b.spec == nil && b.canReplay(), b.spec != nil && b.heldCount == 0:
		return false
	case b.full && b.spec.OnFull != FullBlock, sink.OnError == errorDrop && o.unanswered.HasLasted(time.Duration(sink.Retry.GiveUp)):
		return false
	case o.local:
		return !unread && b.heldCount > maxRiskedLocally
	}
	return !o.unanswered.HasLasted(restartAllowance) || !unread && b.heldCount > maxRisked
}

// canReplay reports whether the source sends undelivered messages again to the next run.
func (b *Buffer[T]) canReplay() bool {
	a, ok := b.owner.(accountant[T])
	return ok && a.CanReplay()
}

// describeOutage returns the sink's error as the node needs it to decide on a trial or a retry. The caller holds b.mu.
func (b *Buffer[T]) describeOutage(err error) error {
	if err == nil || b.closed {
		return err
	}
	o := b.openOutage()
	o.reported = stall.Error{Err: err, Unanswered: o.unanswered, Pinned: b.isPinned()}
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
