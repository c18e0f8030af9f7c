package pipeline

import (
	"time"

	"github.com/drm-cluster/drm/resources/internal/pacing"
)

// AlignWrite returns the delay before a place that has changed now is stored, if at most one write is allowed in each
// interval. The delay is at most interval, and ends at a multiple of a quarter of it, so that the feeds of a node share
// their requests to etcd: with 1 s, changes at 7.03 s and 7.21 s are both written at 8 s.
func AlignWrite(interval time.Duration) time.Duration {
	now := time.Now()
	return now.Add(interval).Truncate(interval / 4).Sub(now)
}

// AlignPing returns the delay before the next ping: interval less a jitter of up to 10%, so that connections don't ping
// in lockstep. It ends at a multiple of a fortieth of interval, because waking the process costs more than a ping.
func AlignPing(interval time.Duration) time.Duration {
	now, step := time.Now(), interval/40
	return now.Add(pacing.Jitter(interval-interval/10+step, interval)).Truncate(step).Sub(now)
}
