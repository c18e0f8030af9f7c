package lease

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A follower with a slow disk or link falls behind the others. Its watch isn't silent, but it proves freshness ever
// later, until the node stops its resources. So a watch leaves a member that lacks what another one has had for a while.
//
// The watch stays if the probes are as slow, because etcd or this process is then overloaded. It also stays if its
// member has the revision, because the reader is then the slow one.

// minLagTimeout is the shortest time for which a watch may stay behind a probe.
const minLagTimeout = time.Second

// errBehind ends a watch whose member has fallen behind.
var errBehind = errors.New("the member has fallen behind the others")

// startLagCheck asks the watch's member for its revision, once for each overdue probe that another member has answered.
// It signals w.behind if the revision is still too low, or is as late as the watch. It doesn't block.
func (w *watchSession) startLagCheck(ctx context.Context) {
	oldest := w.pendingProbes[0]
	timeout := max(minLagTimeout, slowProbeFactor*max(oldest.took, w.probeTook))
	if oldest.memberID == w.memberID || oldest.at == w.lagCheckedFor || Boottime().Sub(oldest.at) < timeout {
		return
	}
	w.lagCheckedFor = oldest.at
	watches := w.member.watches
	w.running.Go(func() {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if header, _ := fetchLocalHeader(limited, watches); header.GetRevision() < oldest.rev { // an error has no header
			select {
			case w.behind <- oldest.rev:
			case <-ctx.Done():
			}
		}
	})
}

// handleLag returns errBehind, unless the watch has meanwhile reached the revision that its member lacked.
func (w *watchSession) handleLag(lacking int64) error {
	if w.rev >= lacking {
		return nil
	}
	return fmt.Errorf("watch at %s: %w", w.member.endpoint, errBehind)
}

// leaveLaggingMember selects the member that has responded last, which is usually that of the probe. If that is the
// same endpoint, it may be a load balancer or a name with several addresses, and gets a new connection.
func (f *follower) leaveLaggingMember() {
	if preferred := f.s.preferred.Load(); preferred != f.member {
		f.member = preferred
		return
	}
	f.member.watches.replaceConn()
}
