package node

import (
	"cmp"
	"fmt"
	"log/slog"
	"sort"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/lease"
)

// DefaultTTL is the TTL of a node that sets none.
const DefaultTTL = 8 * time.Second

// Config configures a node. Fields without a comment are those of drm.Options.
type Config struct {
	// Self is the registration that the node publishes in etcd. Without an ID, the node uses the host name.
	Self cluster.Node

	// Etcd has the connection settings for etcd.
	Etcd lease.Config
	// WaitForEtcd, if set, moves the check of etcd from Open to the background: see Node.AwaitEtcd.
	WaitForEtcd WaitPolicy
	// SkipCheck omits the check of etcd, which waits for every member. With WaitForEtcd it does so only if a read
	// succeeds.
	SkipCheck bool
	// WarnOfServer, if not nil, receives each warning of lease.Store.CheckServer before AwaitEtcd returns. It needs
	// WaitForEtcd.
	WarnOfServer func(warning string)
	// Memory is an in-memory store that a test uses instead of Etcd, and Clock is that store's clock.
	Memory control.Backend
	Clock  func() cluster.Instant
	// Sandbox is set by drmtest.
	Sandbox Sandbox

	TTL, TakeoverSlack, DrainTimeout, StopTimeout, FinishTimeout time.Duration
	// StopGrace is passed on as cluster.Config.StopGrace.
	StopGrace time.Duration
	// FencedHint is added to the log line before exit code 70.
	FencedHint string
	// OutageErrors is passed on as logs.Events.OutageErrors.
	OutageErrors []error

	Log         *slog.Logger
	Registerer  prometheus.Registerer
	Hosts       []string
	Environment string
	Access      server.AccessOptions
	// Dev marks a node of drm dev, whose page has a button that kills a worker.
	Dev bool
	// DescribeFlags returns Condition.Flags and Condition.Warnings. It is nil in a Go program, which has no flags, and
	// whose own server may protect the port in ways that the node can't see.
	DescribeFlags func() (shared map[string]string, portWarnings []string)

	// NewLeaseReporter returns a callback that reports lease deadlines to the supervisor, a separate one each time. It
	// is nil if there is no supervisor.
	NewLeaseReporter func(*slog.Logger) func(cluster.LeaseReport)
	// Observe receives every cluster event, and must not block.
	Observe func(cluster.Event)
}

const (
	// defaultStopTimeout is also the minimum: the stop timeout is part of the safety margin of a lease.
	defaultStopTimeout = time.Second
	maxStopTimeout     = time.Hour
)

// resolveTiming validates the durations of c, fills in their defaults and fits them to StopTimeout.
func (c *Config) resolveTiming() error {
	if c.StopTimeout < 0 || c.StopTimeout > maxStopTimeout {
		return fmt.Errorf("Options.StopTimeout is %v; it must be from 0 to %v", c.StopTimeout, maxStopTimeout)
	}
	c.StopTimeout = max(c.StopTimeout, defaultStopTimeout)
	c.TTL = fitTTL(cmp.Or(c.TTL, DefaultTTL), c.StopTimeout)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, cluster.DefaultDrainTimeout+c.StopTimeout-defaultStopTimeout)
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
