package lease

import (
	"golang.org/x/sys/unix"

	"github.com/drm-cluster/drm/cluster"
)

// Boottime returns the time on CLOCK_MONOTONIC, which on macOS keeps running while the machine sleeps.
func Boottime() cluster.Instant {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &t); err != nil {
		panic("read CLOCK_MONOTONIC: " + err.Error()) // macOS has had it since 10.12
	}
	return cluster.Instant(t.Nano())
}
