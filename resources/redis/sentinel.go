package redis

import (
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// failoverLag is how long a server may have been a master before drm can learn of it. A lagging sentinel names the old
// master until the others demote that, about ten seconds after the failover. Cluster members gossip at least every 7.5
// seconds by default.
const failoverLag = 15 * time.Second

// limitToConfirmed returns t, or the earlier time at which the sentinels last confirmed the master of conn, less lag.
// A replaced master still answers pings, so those do not prove that nothing was missed.
func limitToConfirmed(t time.Time, conn *redisconn.Conn, lag time.Duration) time.Time {
	if confirmedAt := conn.ConfirmedAt(); !confirmedAt.IsZero() {
		return times.Earlier(t, confirmedAt.Add(-lag))
	}
	return t
}

// backdateLoss makes the gap after the lost connection l cover what may have been published to a new master before.
// The caller holds h.mu.
func (h *hub) backdateLoss(l *hubConn) {
	h.pingedAt = times.Later(l.openedAt, limitToConfirmed(h.pingedAt, l.conn, failoverLag))
}
