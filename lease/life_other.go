//go:build !linux

package lease

import "github.com/drm-cluster/drm/cluster"

// Self returns nothing: off Linux no proof of death is known, so a restarted node waits for its old leases to expire.
func Self() (cluster.Life, error) { return cluster.Life{}, nil }

// Judge says that it can't be told.
func Judge(l cluster.Life) cluster.Verdict {
	return judgeLife(cluster.Life{}, l, func(int) process { return process{exists: true} })
}
