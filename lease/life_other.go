//go:build !linux

package lease

import "github.com/drm-cluster/drm/cluster"

// Self returns an empty identity. Outside Linux there is no proof of death, so a restarted node waits for its old
// leases to expire.
func Self() (cluster.ProcessIdentity, error) { return cluster.ProcessIdentity{}, nil }

// Judge always returns cluster.Unknown outside Linux.
func Judge(id cluster.ProcessIdentity) cluster.Liveness {
	return checkLiveness(cluster.ProcessIdentity{}, id, func(int) process { return process{exists: true} })
}
