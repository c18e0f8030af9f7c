package cluster

import (
	"testing"
	"time"
)

// The store reports whole seconds, so the monitor refines the silence with earlier polls of the same leases. That
// doesn't apply to a lease that the earlier poll didn't include.
func TestSilenceIsRefinedByEarlierPolls(t *testing.T) {
	const second = Instant(time.Second)
	now := 5 * second
	l := &Loop{cfg: Config{Clock: func() Instant { return now }}}
	p := &peer{TTL: Duration(8 * time.Second), Silence: Duration(time.Hour)}
	for _, test := range []struct {
		leases []LeaseID
		want   Instant
	}{
		{[]LeaseID{1}, second / 2},
		{[]LeaseID{1, 2}, now - 2*second},
	} {
		l.monitor = peerMonitor{late: true, leases: []LeaseID{1}, silentSince: second / 2, polledAt: now - second/4}
		// the last value is that of the last lease
		silence := []time.Duration{4 * time.Second, 2 * time.Second}[2-len(test.leases):]
		l.onPeerSilence(p, test.leases, now, Silence{Leases: silence}, nil)
		if l.monitor.silentSince != test.want {
			t.Errorf("leases %v were last renewed at %v, want %v", test.leases, time.Duration(l.monitor.silentSince), time.Duration(test.want))
		}
	}
}
