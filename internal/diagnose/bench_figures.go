package diagnose

import (
	"context"
	"time"

	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/measure"
)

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
