package lease

import (
	"golang.org/x/sys/windows"

	"github.com/drm-cluster/drm/cluster"
)

// Boottime returns the time since the machine booted, including sleep. It advances in steps of up to 16 ms, which is
// small compared with the safety margin of a lease.
func Boottime() cluster.Instant { return cluster.Instant(windows.DurationSinceBoot()) }
