//go:build !linux

package lease

import "github.com/drm-cluster/drm/cluster"

// Self returns an empty identity. Outside Linux there is no proof of death, so a restarted node waits for its old
// leases to expire.
func Self() (cluster.Life, error) { return cluster.Life{}, nil }

// Judge always returns cluster.Unknown outside Linux.
func Judge(l cluster.Life) cluster.Verdict {
	return checkLiveness(cluster.Life{}, l, func(int) process { return process{exists: true} })
}
