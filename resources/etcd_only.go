package resources

import (
	"context"
	"fmt"

	"github.com/drm-cluster/drm/cluster"
)

// etcdOnlyRunner stands in for a kind that reads the event log, which the store of drmtest doesn't offer. It validates
// specs as the kind does, and fails each run with the reason.
type etcdOnlyRunner struct{ cluster.Runner }

// Run implements cluster.Runner.
func (etcdOnlyRunner) Run(_ context.Context, c cluster.Claim) error {
	return cluster.Permanent(fmt.Errorf("the kind %s needs etcd; in drmtest, read the published events with Cluster.Events", c.Key.Kind))
}
