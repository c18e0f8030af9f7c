//go:build !linux

package lease

import (
	"context"

	"github.com/drm-cluster/drm/cluster"
)

// SleepUntil returns immediately, because only Linux has a timer that counts the time spent suspended.
func SleepUntil(context.Context, cluster.Instant) {}
