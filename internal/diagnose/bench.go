package diagnose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
)

const (
	// benchWithin bounds a run, and scratchTTL how long its keys stay when it is killed.
	benchWithin = 5 * time.Minute
	scratchTTL  = benchWithin + time.Minute
	// tidyWithin bounds the removal of what is left, also after an interrupt.
	tidyWithin = 20 * time.Second
)

// Bench is drm bench: what an etcd is good for.
type Bench struct {
	Nodes, Resources int
	TTL              time.Duration
	// Progress is called with a description of each step as it begins.
	Progress func(step string)
}

// CheckError is the error of Run if etcd can't be reached, or can't be used.
type CheckError struct{ error }

func (e CheckError) Unwrap() error { return e.error }

// ConfigError is the error of Run if its settings can't work.
type ConfigError struct{ error }

// Run measures below cfg.Prefix, where no keys may be, and removes what it has put.
func (b Bench) Run(ctx context.Context, cfg lease.Config) (*Figures, error) {
	store, err := lease.Open(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer store.Close()
	warnings, err := store.Check(ctx)
	if err != nil {
		return nil, CheckError{err}
	}
	client, err := measure.Client(cfg)
	if err != nil {
		return nil, ConfigError{err}
	}
	defer client.Close()
	scratch := &measure.Scratch{Client: client, Prefix: cfg.Prefix, TTL: scratchTTL, PerLease: store.ClaimsPerLease(ctx)}
	if keys, err := scratch.Keys(ctx); err != nil || keys > 0 {
		return nil, ConfigError{cmp.Or(err, fmt.Errorf("below %s are %d keys already; give a --scratch where none are", cfg.Prefix, keys))}
	}
	ctx, cancel := context.WithTimeout(ctx, benchWithin)
	defer cancel()
	r, err := b.measure(ctx, cfg, store, scratch)
	switch {
	case err == nil:
		r.Warnings = warnings
	case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
		err = fmt.Errorf("not done within %v; give fewer --resources: %w", benchWithin, err)
	}
	return r, err
}

// measure measures, and removes what it put into etcd, whatever happened.
func (b Bench) measure(ctx context.Context, cfg lease.Config, store *lease.Store, scratch *measure.Scratch) (r *Figures, err error) {
	nodes := measure.NewCluster(cfg, b.TTL)
	defer func() {
		tidy, cancel := context.WithTimeout(context.WithoutCancel(ctx), tidyWithin)
		defer cancel()
		left := errors.Join(nodes.Close(tidy), scratch.Clean(tidy))
		switch {
		case left != nil:
			err = errors.Join(err, fmt.Errorf("remove keys: %w; what is left below %s goes by itself within %v", left, cfg.Prefix, scratchTTL))
		case errors.Is(context.Cause(ctx), context.Canceled):
			err = errors.New("interrupted; nothing is left in etcd")
		}
	}()
	r = &Figures{Nodes: b.Nodes, Resources: b.Resources}
	for _, step := range []struct {
		says string
		do   func(context.Context) error
	}{
		{"reads, puts and renewals, one at a time", func(ctx context.Context) error { return r.oneAtATime(ctx, store, scratch) }},
		{"puts, as many as resources", func(ctx context.Context) error { return r.puts(ctx, scratch) }},
		{"claims", func(ctx context.Context) error { return r.claims(ctx, nodes, scratch) }},
		{"a crash", func(ctx context.Context) error { return r.crash(ctx, nodes) }},
	} {
		b.Progress(step.says)
		if err := step.do(ctx); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// Figures are what "drm bench" has found.
type Figures struct {
	Nodes           int       `json:"nodes"`
	Resources       int       `json:"resources"`
	PutsPerSecond   float64   `json:"puts_per_second"` // by etcd's own client
	ClaimsPerSecond float64   `json:"claims_per_second"`
	BidsLost        int       `json:"bids_lost"`
	HeldTwice       int       `json:"held_twice"`
	TermsLost       int       `json:"terms_lost"`
	TakenOver       int       `json:"taken_over"`
	TakeoverMS      float64   `json:"takeover_ms"` // from when others saw that the node is gone
	ReadMS          Spread    `json:"read_ms"`
	PutMS           Spread    `json:"put_ms"`
	RenewalMS       Spread    `json:"renewal_ms"`
	BusyRenewalMS   Spread    `json:"renewal_while_busy_ms"`
	LeastTTL        inSeconds `json:"least_ttl_s"`
	ElectionTimeout inSeconds `json:"election_timeout_at_most_s"`
	TTL             verdict   `json:"ttl"`
	Warnings        []string  `json:"warnings,omitempty"`
}

// inSeconds is a duration that is a number in JSON.
type inSeconds float64

// Spread is a measure.Spread in milliseconds.
type Spread struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func spreadOf(s measure.Spread) Spread { return Spread{ms(s.P50), ms(s.P99), ms(s.Max)} }

const (
	// samples is how often what is timed one at a time is done: with fewer, p99 would be the maximum.
	samples = 300
	// inFlight is how many puts etcd's own client has under way.
	inFlight = 64
	// mostPuts is enough to know how many a second etcd takes.
	mostPuts = 20_000
)

// oneAtATime measures while etcd has nothing else to do for us.
func (r *Figures) oneAtATime(ctx context.Context, store *lease.Store, scratch *measure.Scratch) error {
	reads, err := scratch.Reads(ctx, samples)
	if err != nil {
		return err
	}
	_, puts, err := scratch.Puts(ctx, "single", samples, 1)
	if err != nil {
		return err
	}
	renewals, err := measure.Renewals(ctx, store, samples)
	if err != nil {
		return err
	}
	least, err := scratch.LeastTTL(ctx)
	if err != nil {
		return err
	}
	r.ReadMS, r.PutMS, r.RenewalMS = spreadOf(reads), spreadOf(puts), spreadOf(renewals)
	r.LeastTTL, r.ElectionTimeout = inSeconds(least.Seconds()), inSeconds((least * 2 / 3).Seconds())
	return nil
}

func (r *Figures) puts(ctx context.Context, scratch *measure.Scratch) error {
	n := min(r.Resources, mostPuts)
	took, _, err := scratch.Puts(ctx, "puts", n, inFlight)
	r.PutsPerSecond = float64(n) / took.Seconds()
	return err
}

func (r *Figures) claims(ctx context.Context, nodes *measure.Cluster, scratch *measure.Scratch) error {
	if err := scratch.Resources(ctx, r.Resources); err != nil {
		return err
	}
	took, err := nodes.Filled(ctx, r.Resources, benchNodes(r.Nodes)...)
	r.ClaimsPerSecond = float64(r.Resources) / took.Seconds()
	return err
}

// crash ends a node and sums up what was seen of all.
func (r *Figures) crash(ctx context.Context, nodes *measure.Cluster) error {
	held, took, err := nodes.Crash(ctx, nodes.Fullest())
	if err != nil {
		return err
	}
	r.TakenOver, r.TakeoverMS = held, ms(took)
	r.BidsLost, r.HeldTwice, r.TermsLost = nodes.Lost(), nodes.Overlaps(), nodes.TermsLost()
	busy := nodes.Renewed.Spread()
	r.BusyRenewalMS = spreadOf(busy)
	slowest := max(busy.Max, time.Duration(r.RenewalMS.Max*float64(time.Millisecond)))
	granted, margin := nodes.Term()
	r.TTL = judgeTTL(granted, margin, slowest, time.Duration(float64(r.LeastTTL)*float64(time.Second)))
	return nil
}

// verdict is whether a TTL suits an etcd.
type verdict struct {
	Granted     inSeconds `json:"granted_s"`
	Window      inSeconds `json:"trust_window_s"`
	Slowest     inSeconds `json:"slowest_renewal_s"`
	Suits       bool      `json:"suits"`
	Recommended inSeconds `json:"recommended_s,omitempty"`
	Says        string    `json:"says"`
}

const (
	// assumedElection and stopBudget are what a node counts on.
	assumedElection = time.Second
	stopBudget      = time.Second
	// reserve is how many times the slowest renewal seen, and the wait for its turn, must fit into the window: a
	// measurement of some seconds has not seen the worst.
	reserve = 2
)

// judgeTTL tells whether a TTL, as granted with its margin, suits an etcd whose renewals took so long at worst and
// which grants no TTL below the least.
func judgeTTL(granted, margin, slowest, least time.Duration) verdict {
	window := granted*99/100 - margin - stopBudget
	need := reserve * (slowest + cluster.RenewEvery(granted))
	election := assumedElection
	if least > 2*time.Second { // etcd grants no less than 3/2 of its election timeout
		election = least * 2 / 3
	}
	fits := shortestTTL(need, election)
	v := verdict{
		Granted: inSeconds(granted.Seconds()), Window: round(window), Slowest: round(slowest), Recommended: inSeconds(fits.Seconds()),
	}
	was := fmt.Sprintf("the slowest renewal took %v of the %v for which nodes go on without one", pretty(slowest), pretty(window))
	switch {
	case window < need:
		v.Says = fmt.Sprintf("TTL %v does not suit this etcd: %s.\nUse --ttl %v, or find out why it is slow.", granted, was, fits)
	default:
		v.Suits = true
		v.Says = fmt.Sprintf("TTL %v suits this etcd: %s.", granted, was)
		if election > assumedElection {
			v.Says += fmt.Sprintf("\netcd's election timeout is about %v, so nodes raise a shorter TTL to %v.", election.Truncate(time.Second), shortestTTL(0, election))
		}
		if fits < granted {
			v.Says += fmt.Sprintf("\nThe shortest that would: --ttl %v. A lost machine's resources wait for that long.", fits)
		}
	}
	return v
}

// shortestTTL returns the shortest TTL whose window leaves so much time.
func shortestTTL(need, election time.Duration) time.Duration {
	window := func(ttl time.Duration) time.Duration { return cluster.TrustWindow(ttl, election, stopBudget) }
	ttl := time.Second
	// A TTL that nodes would raise has the window of the next one.
	for (window(ttl) < need || window(ttl) == window(ttl+time.Second)) && ttl < time.Hour {
		ttl += time.Second
	}
	return ttl
}

func round(d time.Duration) inSeconds { return inSeconds(math.Round(d.Seconds()*1e4) / 1e4) }

func pretty(d time.Duration) time.Duration {
	if d > time.Second {
		return d.Round(10 * time.Millisecond)
	}
	return d.Round(100 * time.Microsecond)
}
