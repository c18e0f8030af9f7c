// Package rates observes each resource that a node holds: its rates, the time of its last message, and, while somebody
// tails it, the messages themselves. All of it is in memory and ends with the resource's run.
package rates

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
)

// What is counted.
type What int

// What a resource does.
const (
	Messages   What = iota // came in
	Deliveries             // were taken by a sink or a receiver
	Errors                 // attempts in vain: to connect, to ask or to deliver
	numCounters
)

// sampleInterval is how often it is noted how much there was. Rates are of the last one or two of these.
const sampleInterval = 5 * time.Second

// Rates counts. A nil one counts nothing. All methods may be called concurrently.
type Rates struct {
	Node string
	// Backlog returns how many events resources have yet to come to, by key; nil: it isn't known.
	Backlog func() map[string]int
	// MessageKinds are the kinds whose resources call Record.
	MessageKinds []string

	taps      atomic.Pointer[[]*Tap] // replaced under mu, never changed
	counts    sync.Map               // of *count by cluster.Key: those that have done something
	mu        sync.Mutex
	sampledAt [2]time.Time // when marks were made, the older first
}

// counters is what one resource has done since it came here.
type counters struct {
	total   [numCounters]atomic.Int64
	samples [2][numCounters]int64 // at the times of Rates.marked; guarded by its mu

	recorded    atomic.Int64 // calls of Record
	lastMessage atomic.Int64 // in Unix milliseconds; 0: none
}

// New returns rates of a node.
func New(node string, backlog func() map[string]int) *Rates {
	now := time.Now()
	r := &Rates{Node: node, Backlog: backlog, sampledAt: [2]time.Time{now, now}}
	r.taps.Store(new([]*Tap))
	return r
}

// Count adds n to what a resource has done.
func (r *Rates) Count(key cluster.Key, what What, n int) {
	if r == nil || n == 0 {
		return
	}
	r.countersOf(key).total[what].Add(int64(n))
}

func (r *Rates) countersOf(key cluster.Key) *counters {
	c, known := r.counts.Load(key)
	if !known {
		c, _ = r.counts.LoadOrStore(key, &counters{})
	}
	return c.(*counters)
}

// Totals returns the counts of a resource's current run, and the time of its last message in Unix milliseconds or 0.
func (r *Rates) Totals(key cluster.Key) (totals [numCounters]int64, lastMessage int64) {
	c, known := r.counts.Load(key)
	if !known {
		return totals, 0
	}
	for what := range totals {
		totals[what] = c.(*counters).total[what].Load()
	}
	return totals, c.(*counters).lastMessage.Load()
}

// Observe forgets resources that are not held any more.
func (r *Rates) Observe(e cluster.Event) {
	if e.Type == cluster.Stopped {
		r.counts.Delete(e.Key)
	}
}

// Run makes marks until ctx ends.
func (r *Rates) Run(ctx context.Context) error {
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			r.takeSample(now)
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *Rates) takeSample(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sampledAt[0], r.sampledAt[1] = r.sampledAt[1], now
	r.counts.Range(func(_, c any) bool {
		count := c.(*counters)
		count.samples[0] = count.samples[1]
		for i := range count.total {
			count.samples[1][i] = count.total[i].Load()
		}
		return true
	})
}

// Rate is what a resource, or all of a node, does in a second.
type Rate struct {
	Resource   string  `json:"resource,omitempty"`
	Messages   float64 `json:"messages"`
	Deliveries float64 `json:"deliveries"`
	Errors     float64 `json:"errors"`
	Backlog    int     `json:"backlog"` // events that it has yet to come to
	// LastMessage is when a feed last received a message, or a webhook delivered an event; zero if its run has had none.
	LastMessage time.Time `json:"last_message,omitzero"`
}

// Told is what a node tells of its resources.
type Told struct {
	Node      string    `json:"node"`
	At        time.Time `json:"at"`
	Over      int64     `json:"over_ms"` // the time that the rates are of
	Total     Rate      `json:"total"`
	Resources []Rate    `json:"resources"` // those that do something or have had a message, the busiest first
	// MessageKinds are the kinds for which a missing LastMessage means that there was no message.
	MessageKinds []string `json:"message_kinds,omitempty"`
}

// snapshot returns what each resource does, by name, but for the rounding. Told has no resources yet.
func (r *Rates) snapshot() (Told, map[string]Rate) {
	now := time.Now()
	r.mu.Lock()
	window := now.Sub(r.sampledAt[0])
	all := map[string]Rate{}
	r.counts.Range(func(key, c any) bool {
		count, name := c.(*counters), key.(cluster.Key).String()
		rate := func(w What) float64 { return float64(count.total[w].Load()-count.samples[0][w]) / window.Seconds() }
		var last time.Time
		if millis := count.lastMessage.Load(); millis != 0 {
			last = time.UnixMilli(millis).UTC()
		}
		all[name] = Rate{Resource: name, Messages: rate(Messages), Deliveries: rate(Deliveries), Errors: rate(Errors), LastMessage: last}
		return true
	})
	r.mu.Unlock()
	if r.Backlog != nil {
		for name, n := range r.Backlog() {
			rate := all[name]
			rate.Resource, rate.Backlog = name, n
			all[name] = rate
		}
	}
	return Told{Node: r.Node, At: now, Over: window.Milliseconds(), Resources: []Rate{}, MessageKinds: r.MessageKinds}, all
}

// Tell returns the total of all resources, and the rates of at most limit of them.
func (r *Rates) Tell(limit int) Told {
	report, all := r.snapshot()
	for _, rate := range all {
		report.Total.Add(rate)
		if rate != (Rate{Resource: rate.Resource}) {
			report.Resources = append(report.Resources, rate.rounded())
		}
	}
	report.Total = report.Total.rounded()
	slices.SortFunc(report.Resources, Busier)
	report.Resources = report.Resources[:min(len(report.Resources), limit)]
	return report
}

// Of tells of one resource, which may do nothing.
func (r *Rates) Of(key cluster.Key) Told {
	report, all := r.snapshot()
	report.Total = all[key.String()].rounded()
	report.Total.Resource = ""
	rate := report.Total
	rate.Resource = key.String()
	report.Resources = []Rate{rate}
	return report
}

// Busier orders rates: errors first, then what waits, then what does most.
func Busier(a, b Rate) int {
	return cmp.Or(cmp.Compare(b.Errors, a.Errors), cmp.Compare(b.Backlog, a.Backlog),
		cmp.Compare(b.Messages+b.Deliveries, a.Messages+a.Deliveries), cmp.Compare(a.Resource, b.Resource))
}

// Add adds what another does.
func (r *Rate) Add(o Rate) {
	r.Messages += o.Messages
	r.Deliveries += o.Deliveries
	r.Errors += o.Errors
	r.Backlog += o.Backlog
	r.LastMessage = times.Later(r.LastMessage, o.LastMessage)
}

func (r Rate) rounded() Rate {
	for _, f := range []*float64{&r.Messages, &r.Deliveries, &r.Errors} {
		*f = math.Round(*f*100) / 100
	}
	return r
}
