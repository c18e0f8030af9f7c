package node

import (
	"cmp"
	"fmt"
	"sort"
	"time"

	"github.com/drm-cluster/drm/cluster"
)

const (
	// defaultStopTimeout is also the minimum: the stop timeout is part of the safety margin of a lease.
	defaultStopTimeout  = time.Second
	maxStopTimeout      = time.Hour
	defaultDrainTimeout = 20 * time.Second
)

// resolveTiming validates the durations of c, fills in their defaults and fits them to StopTimeout.
func (c *Config) resolveTiming() error {
	if c.StopTimeout < 0 || c.StopTimeout > maxStopTimeout {
		return fmt.Errorf("Options.StopTimeout is %v; it must be from 0 to %v", c.StopTimeout, maxStopTimeout)
	}
	c.StopTimeout = max(c.StopTimeout, defaultStopTimeout)
	c.TTL = fitTTL(cmp.Or(c.TTL, DefaultTTL), c.StopTimeout)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, defaultDrainTimeout+c.StopTimeout-defaultStopTimeout)
	// TTLForSlack assumes the default stop timeout. Under the same TTL, a longer one leaves at least as much slack.
	if need := cluster.TTLForSlack(c.TakeoverSlack); need > max(c.TTL, 0) {
		return fmt.Errorf("Options.TakeoverSlack of %v needs an Options.TTL of %v or more", c.TakeoverSlack, need)
	}
	return nil
}

// fitTTL raises ttl by whole seconds until a node with the given stop timeout tolerates as long an etcd outage as it
// would under ttl with the default stop timeout. Each extra second of stop costs about two.
func fitTTL(ttl, stop time.Duration) time.Duration {
	const election = time.Second // etcd's default; package cluster raises the TTL further for a longer one
	want := cluster.TrustWindow(ttl, election, defaultStopTimeout)
	ttl = max(ttl, 0) + 2*(stop-defaultStopTimeout).Truncate(time.Second)
	return ttl + time.Second*time.Duration(sort.Search(int(maxStopTimeout.Seconds()), func(extra int) bool {
		return cluster.TrustWindow(ttl+time.Duration(extra)*time.Second, election, stop) >= want
	}))
}
