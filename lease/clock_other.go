//go:build !linux && !darwin && !windows

package lease

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
)

var started = time.Now()

// Boottime returns the time since the process started. On these systems the clock stops during suspend, so a machine
// that may sleep should not hold resources.
func Boottime() cluster.Instant { return cluster.Instant(time.Since(started)) }
