package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/benchmark"
	"github.com/drm-cluster/drm/lease"
)

const (
	// benchTimeout limits a run. scratchTTL limits how long its keys remain if the process is killed.
	benchTimeout = 5 * time.Minute
	scratchTTL   = benchTimeout + time.Minute
	// cleanupTimeout limits the removal of the benchmark's keys, which also happens after an interrupt.
	cleanupTimeout = 20 * time.Second
)

// Bench holds the parameters of drm bench, which measures claim throughput, failover time and latency on an etcd.
type Bench struct {
	Nodes, Resources int
	TTL              time.Duration
	// Progress is called with a description of each step as it begins.
	Progress func(step string)
}

// CheckError is returned by Run if etcd is unreachable or unusable.
type CheckError struct{ error }

func (e CheckError) Unwrap() error { return e.error }

// ConfigError is returned by Run if its configuration is invalid.
type ConfigError struct{ error }

// Run runs the benchmark under cfg.Prefix, which must contain no keys, and removes its keys afterwards.
func (b Bench) Run(ctx context.Context, cfg lease.Config) (*BenchResult, error) {
	store, err := lease.Open(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer store.Close()
	warnings, err := store.Check(ctx)
	if err != nil {
		return nil, CheckError{err}
	}
	for endpoint, err := range store.EndpointErrors() {
		if errors.Is(err, lease.ErrClustersDiffer) { // etcd's own client, below, would use it
			return nil, CheckError{fmt.Errorf("check %s: %w", endpoint, err)}
		}
	}
	client, err := benchmark.Client(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer client.Close()
	scratch := &benchmark.Scratch{Client: client, Prefix: cfg.Prefix, TTL: scratchTTL, PerLease: store.ClaimsPerLease(ctx)}
	if keys, err := scratch.Keys(ctx); err != nil || keys > 0 {
		return nil, ConfigError{cmp.Or(err, fmt.Errorf("prefix %s already has %d keys; set --scratch to an empty prefix", cfg.Prefix, keys))}
	}
	ctx, cancel := context.WithTimeout(ctx, benchTimeout)
	defer cancel()
	r, err := b.runSteps(ctx, cfg, store, scratch)
	switch {
	case err == nil:
		r.Warnings = warnings
	case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		err = fmt.Errorf("not done within %v; lower --resources: %w", benchTimeout, err)
	}
	return r, err
}

// runSteps runs each measurement in turn. It always stops the nodes and removes the benchmark's keys before it returns.
func (b Bench) runSteps(ctx context.Context, cfg lease.Config, store *lease.Store, scratch *benchmark.Scratch) (r *BenchResult, err error) {
	nodes := benchmark.NewCluster(cfg, b.TTL)
	defer func() {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		cleanupErr := errors.Join(nodes.Close(cleanupCtx), scratch.Clean(cleanupCtx))
		switch {
		case cleanupErr != nil:
			err = errors.Join(err, fmt.Errorf("remove keys: %w; the remaining keys under %s expire within %v", cleanupErr, cfg.Prefix, scratchTTL))
		case errors.Is(context.Cause(ctx), context.Canceled):
			err = errors.New("interrupted; nothing is left in etcd")
		}
	}()
	r = &BenchResult{Nodes: b.Nodes, Resources: b.Resources}
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"latency of reads, puts and renewals", func(ctx context.Context) error { return r.measureLatency(ctx, store, scratch) }},
		{"put throughput", func(ctx context.Context) error { return r.measurePuts(ctx, scratch) }},
		{"claims", func(ctx context.Context) error { return r.measureClaims(ctx, nodes, scratch) }},
		{"failover after a crash", func(ctx context.Context) error { return r.measureFailover(ctx, nodes) }},
	} {
		b.Progress(step.name)
		if err := step.do(ctx); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// BenchResult is the result of "drm bench".
type BenchResult struct {
	Nodes           int        `json:"nodes"`
	Resources       int        `json:"resources"`
	PutsPerSecond   float64    `json:"puts_per_second"` // with the plain etcd client
	ClaimsPerSecond float64    `json:"claims_per_second"`
	BidsLost        int        `json:"bids_lost"`
	HeldTwice       int        `json:"held_twice"`
	TermsLost       int        `json:"terms_lost"`
	TakenOver       int        `json:"taken_over"`
	TakeoverMS      float64    `json:"takeover_ms"` // from the time that other nodes saw the crash
	ReadMS          Spread     `json:"read_ms"`
	PutMS           Spread     `json:"put_ms"`
	RenewalMS       Spread     `json:"renewal_ms"`
	BusyRenewalMS   Spread     `json:"renewal_while_busy_ms"`
	LeastTTL        seconds    `json:"least_ttl_s"`
	ElectionTimeout seconds    `json:"election_timeout_at_most_s"`
	TTL             ttlVerdict `json:"ttl"`
	Warnings        []string   `json:"warnings,omitempty"`
}

// seconds is a duration that is encoded in JSON as a number of seconds.
type seconds float64

// Spread is a benchmark.Spread in milliseconds.
type Spread struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

func toMillis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func toSpread(s benchmark.Spread) Spread {
	return Spread{toMillis(s.P50), toMillis(s.P99), toMillis(s.Max)}
}

const (
	// samples is the number of requests for each latency figure. With fewer, p99 would be the maximum.
	samples = 300
	// concurrentPuts is the number of puts that the plain etcd client keeps in flight.
	concurrentPuts = 64
	// maxPuts caps the number of puts. It is enough to measure etcd's throughput.
	maxPuts = 20_000
)

// measureLatency measures sequential reads, puts and renewals while the benchmark causes no other load. It also derives
// the election timeout from etcd's minimum TTL.
func (r *BenchResult) measureLatency(ctx context.Context, store *lease.Store, scratch *benchmark.Scratch) error {
	reads, err := scratch.Reads(ctx, samples)
	if err != nil {
		return err
	}
	_, puts, err := scratch.Puts(ctx, "single", samples, 1)
	if err != nil {
		return err
	}
	renewals, err := benchmark.Renewals(ctx, store, samples)
	if err != nil {
		return err
	}
	least, err := scratch.LeastTTL(ctx)
	if err != nil {
		return err
	}
	r.ReadMS, r.PutMS, r.RenewalMS = toSpread(reads), toSpread(puts), toSpread(renewals)
	r.LeastTTL, r.ElectionTimeout = seconds(least.Seconds()), seconds((least * 2 / 3).Seconds())
	return nil
}

// measurePuts measures the put throughput of the plain etcd client, as a baseline.
func (r *BenchResult) measurePuts(ctx context.Context, scratch *benchmark.Scratch) error {
	n := min(r.Resources, maxPuts)
	took, _, err := scratch.Puts(ctx, "puts", n, concurrentPuts)
	r.PutsPerSecond = float64(n) / took.Seconds()
	return err
}

// measureClaims creates the resources, starts the nodes, and measures how fast they claim all resources.
func (r *BenchResult) measureClaims(ctx context.Context, nodes *benchmark.Cluster, scratch *benchmark.Scratch) error {
	if err := scratch.Resources(ctx, r.Resources); err != nil {
		return err
	}
	took, err := nodes.Filled(ctx, r.Resources, benchNodes(r.Nodes)...)
	r.ClaimsPerSecond = float64(r.Resources) / took.Seconds()
	return err
}

// measureFailover crashes the fullest node and measures the takeover. It then records the nodes' counters and evaluates
// the TTL.
func (r *BenchResult) measureFailover(ctx context.Context, nodes *benchmark.Cluster) error {
	held, took, err := nodes.Crash(ctx, nodes.Fullest())
	if err != nil {
		return err
	}
	r.TakenOver, r.TakeoverMS = held, toMillis(took)
	r.BidsLost, r.HeldTwice, r.TermsLost = nodes.Lost(), nodes.Overlaps(), nodes.TermsLost()
	busy := nodes.Renewed.Spread()
	r.BusyRenewalMS = toSpread(busy)
	slowest := max(busy.Max, time.Duration(r.RenewalMS.Max*float64(time.Millisecond)))
	granted, margin := nodes.Term()
	r.TTL = evaluateTTL(granted, margin, slowest, time.Duration(float64(r.LeastTTL)*float64(time.Second)))
	return nil
}

// ttlVerdict reports whether a TTL is long enough for the measured etcd, and recommends one.
type ttlVerdict struct {
	Granted     seconds `json:"granted_s"`
	Window      seconds `json:"trust_window_s"`
	Slowest     seconds `json:"slowest_renewal_s"`
	Suits       bool    `json:"suits"`
	Recommended seconds `json:"recommended_s,omitempty"`
	Message     string  `json:"says"`
}

const (
	// assumedElectionTimeout and stopBudget are the values that a node assumes by default.
	assumedElectionTimeout = time.Second
	stopBudget             = time.Second
	// safetyFactor is how many times the renewal interval plus the slowest renewal must fit into the trust window. A
	// measurement of a few seconds does not include the worst case.
	safetyFactor = 2
)

// evaluateTTL checks a granted TTL, with its safety margin, against the slowest measured renewal. minTTL is the
// shortest TTL that etcd grants.
func evaluateTTL(granted, margin, slowest, minTTL time.Duration) ttlVerdict {
	window := granted*99/100 - margin - stopBudget
	need := safetyFactor * (slowest + cluster.RenewEvery(granted))
	election := assumedElectionTimeout
	if minTTL > 2*time.Second { // etcd's minimum TTL is 3/2 of its election timeout
		election = minTTL * 2 / 3
	}
	recommended := shortestTTL(need, election)
	v := ttlVerdict{
		Granted: seconds(granted.Seconds()), Window: roundSeconds(window), Slowest: roundSeconds(slowest), Recommended: seconds(recommended.Seconds()),
	}
	detail := fmt.Sprintf("the slowest renewal took %v, and nodes keep running for %v without one", roundDuration(slowest), roundDuration(window))
	switch {
	case window < need:
		v.Message = fmt.Sprintf("TTL %v does not suit this etcd: %s.\nUse --ttl %v, or find out why etcd is slow.", granted, detail, recommended)
	default:
		v.Suits = true
		v.Message = fmt.Sprintf("TTL %v suits this etcd: %s.", granted, detail)
		if election > assumedElectionTimeout {
			v.Message += fmt.Sprintf("\netcd's election timeout is about %v, so nodes raise a shorter TTL to %v.", election.Truncate(time.Second), shortestTTL(0, election))
		}
		if recommended < granted {
			v.Message += fmt.Sprintf("\nThe shortest suitable value is --ttl %v. Failover from a lost machine takes up to the TTL.", recommended)
		}
	}
	return v
}

// shortestTTL returns the shortest TTL, in whole seconds, whose trust window is at least need.
func shortestTTL(need, election time.Duration) time.Duration {
	window := func(ttl time.Duration) time.Duration { return cluster.TrustWindow(ttl, election, stopBudget) }
	ttl := time.Second
	// Skip TTLs that nodes would raise. They have the same window as the next TTL.
	for (window(ttl) < need || window(ttl) == window(ttl+time.Second)) && ttl < time.Hour {
		ttl += time.Second
	}
	return ttl
}

func roundSeconds(d time.Duration) seconds { return seconds(math.Round(d.Seconds()*1e4) / 1e4) }

func roundDuration(d time.Duration) time.Duration {
	if d > time.Second {
		return d.Round(10 * time.Millisecond)
	}
	return d.Round(100 * time.Microsecond)
}
