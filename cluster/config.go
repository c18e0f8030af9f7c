package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// DefaultDrainTimeout is the default of Config.DrainTimeout.
const DefaultDrainTimeout = 20 * time.Second

// Config configures a node. Self.ID, Store, Runners and Clock are required.
type Config struct {
	// Self is the node's record. The loop fills in Term, Planners, Reads, Kinds, Intake, TTL and Leaving.
	Self    Node
	Store   Store
	Runners map[string]Runner // by kind
	Clock   func() Instant
	// SleepUntil returns when Clock shows the given time, also if the machine was suspended meanwhile, or when ctx ends.
	// It may return earlier. If it is nil, the watchdog reads the clock 20 times a second.
	SleepUntil func(context.Context, Instant)

	TTL             time.Duration // lease TTL to request; default 8 s
	ElectionTimeout time.Duration // the store's; default 1 s, as in etcd
	StopBudget      time.Duration // how long runners may take to stop; default 1 s
	// Slack is the safety margin between the end of a lost node's runners and the start of their successors; default
	// 0.3 s. It must cover the time that a virtual machine's clock may miss while the machine is paused, and needs a
	// TTL of at least TTLForSlack. If it is negative, this node's resources are taken over only after its leases have
	// expired.
	Slack        time.Duration
	DrainTimeout time.Duration // time limit for hand-offs when leaving, and for a feed's planned stop; default 20 s
	// StopGrace is how much longer than usual a runner may take over a planned stop, while Claim.Held lasts. Until then
	// the runner is not reported as stuck, and a leaving node keeps renewing its leases, also after DrainTimeout.
	StopGrace time.Duration

	// ClaimsPerLease is how many claims one lease carries; default 1,000. A lower value costs more renewals, but helps
	// a store that scans all keys of a lease for each put on it.
	ClaimsPerLease int

	// Abort, when closed, makes the node leave immediately, without further hand-offs.
	Abort <-chan struct{}
	// Begin, if not nil, is called on each run's goroutine before the runner. Wrapping the Runner would have the same
	// effect, but would add a frame to the stacks of thousands of idle runs.
	Begin func(Claim)
	// Judge checks whether the process of an earlier term with this node's id is alive. If it is nil, the result is
	// always Unknown.
	Judge func(ProcessIdentity) Liveness
	// Observe is called with every event, in order. Only Stuck events can come from outside the loop's goroutine.
	// Observe must not block, and may be called from two goroutines concurrently.
	Observe func(Event)
	// ReportLeases is called before a lease is first used and whenever the trust deadline moves, so that a supervisor
	// can kill this process if it hangs. It may be called from several goroutines and must not block.
	ReportLeases func(LeaseReport)
	// Exit terminates the process because a runner has outlived its trust deadline. It must not return.
	Exit func(error)
	// SurvivesSuspension is for programs that no supervisor restarts. If the process was stopped (SIGSTOP) or its
	// machine suspended past the trust deadline, it cancels its runners when it resumes and gives them the stop budget
	// from then. Without SurvivesSuspension such a process exits immediately.
	SurvivesSuspension bool
}

// Validate checks the configuration and fills in defaults.
func (c *Config) Validate() error {
	switch {
	case c.Store == nil || c.Clock == nil || len(c.Runners) == 0:
		return errors.New("configure node: Store, Clock and Runners are required")
	case c.Self.Weight < 0 || c.Self.Weight > MaxWeight:
		return fmt.Errorf("configure node: weight is %d; it must be from 1 to %d", c.Self.Weight, MaxWeight)
	case c.Self.Capacity != nil && *c.Self.Capacity < 0:
		return fmt.Errorf("configure node: capacity is %d; it must not be negative", *c.Self.Capacity)
	}
	if err := CheckID(c.Self.ID); err != nil {
		return fmt.Errorf("configure node: %w", err)
	}
	c.setDefaults()
	return nil
}

// setDefaults replaces unset fields with their defaults, and unset callbacks with harmless ones. The default Exit
// panics.
func (c *Config) setDefaults() {
	if c.Self.Weight == 0 {
		c.Self.Weight = StandardWeight
	}
	if c.ClaimsPerLease <= 0 {
		c.ClaimsPerLease = defaultClaimsPerLease
	}
	orDefault(&c.TTL, 8*time.Second)
	orDefault(&c.ElectionTimeout, defaultElectionTimeout)
	orDefault(&c.StopBudget, defaultStopBudget)
	orDefault(&c.Slack, defaultSlack)
	orDefault(&c.DrainTimeout, DefaultDrainTimeout)
	if c.Observe == nil {
		c.Observe = func(Event) {}
	}
	if c.ReportLeases == nil {
		c.ReportLeases = func(LeaseReport) {}
	}
	if c.Judge == nil {
		c.Judge = func(ProcessIdentity) Liveness { return Unknown }
	}
	if c.Exit == nil {
		c.Exit = func(err error) { panic(err) }
	}
}

func orDefault(d *time.Duration, standard time.Duration) {
	if *d == 0 {
		*d = standard
	}
}
