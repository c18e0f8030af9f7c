// Package rates observes each resource that a node holds: its rates, the time of its last message, and, while a client
// tails it, the messages themselves. The data is in memory and is discarded when the resource's run ends. It promises
// nothing: programs get it from [github.com/drm-cluster/drm.Node.Handler].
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
	"github.com/drm-cluster/drm/internal/base/times"
)

// Counter selects one of a resource's counters.
type Counter int

// The counters of a resource.
const (
	Messages   Counter = iota // messages received
	Deliveries                // messages or events that a sink or receiver accepted
	Errors                    // failed attempts to connect, poll or deliver
	numCounters
)

// sampleInterval is the time between samples of the counters. Rates are averaged over the last one to two intervals.
const sampleInterval = 5 * time.Second

// Rates has the counters of a node's resources. Count, Record and SetStreamBacklog do nothing on a nil Rates. All
// methods may be called concurrently.
type Rates struct {
	Node string
	// Backlog returns the number of unread events by resource key. It may be nil.
	Backlog func() map[string]int
	// MessageKinds are the kinds whose resources call Record.
	MessageKinds []string

	taps      atomic.Pointer[[]*Tap] // copy-on-write; replaced under mu
	counts    sync.Map               // cluster.Key to *counters, created on first use
	streams   sync.Map               // cluster.Key to the backlog of its stream, unless that is 0
	mu        sync.Mutex
	sampledAt [2]time.Time // the times of the last two samples, older first
}

// counters has the totals of one resource's current run.
type counters struct {
	total   [numCounters]atomic.Int64
	samples [2][numCounters]int64 // total at the times in Rates.sampledAt; guarded by Rates.mu

	recorded    atomic.Int64 // calls of Record
	lastMessage atomic.Int64 // in Unix milliseconds; 0 if there was none
}

// New returns the Rates of a node. Call Run to keep the averaging window moving.
func New(node string, backlog func() map[string]int) *Rates {
	now := time.Now()
	r := &Rates{Node: node, Backlog: backlog, sampledAt: [2]time.Time{now, now}}
	r.taps.Store(new([]*Tap))
	return r
}

// Count adds n to one of a resource's counters.
func (r *Rates) Count(key cluster.Key, counter Counter, n int) {
	if r == nil || n == 0 {
		return
	}
	r.countersOf(key).total[counter].Add(int64(n))
}

// SetStreamBacklog records how many messages of an external stream a resource has not read yet. A run ends with 0.
func (r *Rates) SetStreamBacklog(key cluster.Key, n int) {
	switch {
	case r == nil:
	case n == 0:
		r.streams.Delete(key)
	default:
		r.streams.Store(key, n)
	}
}

// SumStreamBacklogs returns the sum of the backlogs that were set with SetStreamBacklog.
func (r *Rates) SumStreamBacklogs() (sum int) {
	for _, n := range r.streams.Range {
		sum += n.(int)
	}
	return sum
}

// countersOf returns a resource's counters, creating them if necessary.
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
	for counter := range totals {
		totals[counter] = c.(*counters).total[counter].Load()
	}
	return totals, c.(*counters).lastMessage.Load()
}

// Observe deletes a resource's counters when its run stops.
func (r *Rates) Observe(e cluster.Event) {
	if e.Type == cluster.Stopped {
		r.counts.Delete(e.Key)
	}
}

// Run samples the counters every sampleInterval until ctx ends.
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

// takeSample records the current totals, and discards the older of the previous two samples.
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

// Rate is the activity per second of one resource, or of all resources of a node.
type Rate struct {
	Resource   string  `json:"resource,omitempty"`
	Messages   float64 `json:"messages"`
	Deliveries float64 `json:"deliveries"`
	Errors     float64 `json:"errors"`
	Backlog    int     `json:"backlog"` // the number of unread events
	// LastMessage is when a feed last received a message, or a webhook delivered an event; zero if its run has had
	// none.
	LastMessage time.Time `json:"last_message,omitzero"`
}

// Report is a node's report of its resources' rates.
type Report struct {
	Node      string    `json:"node"`
	At        time.Time `json:"at"`
	Over      int64     `json:"over_ms"` // the averaging window
	Total     Rate      `json:"total"`
	Resources []Rate    `json:"resources"` // resources with activity, a backlog or a last message, sorted by CompareActivity
	// MessageKinds are the kinds for which a missing LastMessage means that there was no message.
	MessageKinds []string `json:"message_kinds,omitempty"`
}

// snapshot returns a report without resources, and the unrounded rates by resource key.
func (r *Rates) snapshot() (Report, map[string]Rate) {
	now := time.Now()
	r.mu.Lock()
	window := now.Sub(r.sampledAt[0])
	all := map[string]Rate{}
	r.counts.Range(func(key, c any) bool {
		count, name := c.(*counters), key.(cluster.Key).String()
		rate := func(w Counter) float64 { return float64(count.total[w].Load()-count.samples[0][w]) / window.Seconds() }
		var last time.Time
		if millis := count.lastMessage.Load(); millis != 0 {
			last = time.UnixMilli(millis).UTC()
		}
		all[name] = Rate{Resource: name, Messages: rate(Messages), Deliveries: rate(Deliveries), Errors: rate(Errors), LastMessage: last}
		return true
	})
	r.mu.Unlock()
	setBacklog := func(name string, n int) {
		rate := all[name]
		rate.Resource, rate.Backlog = name, n
		all[name] = rate
	}
	if r.Backlog != nil {
		for name, n := range r.Backlog() {
			setBacklog(name, n)
		}
	}
	for key, n := range r.streams.Range {
		setBacklog(key.(cluster.Key).String(), n.(int))
	}
	return Report{Node: r.Node, At: now, Over: window.Milliseconds(), Resources: []Rate{}, MessageKinds: r.MessageKinds}, all
}

// Snapshot returns the total of all resources, and the rates of at most limit of them.
func (r *Rates) Snapshot(limit int) Report {
	report, all := r.snapshot()
	for _, rate := range all {
		report.Total.Add(rate)
		if rate != (Rate{Resource: rate.Resource}) {
			report.Resources = append(report.Resources, rate.rounded())
		}
	}
	report.Total = report.Total.rounded()
	slices.SortFunc(report.Resources, CompareActivity)
	report.Resources = report.Resources[:min(len(report.Resources), limit)]
	return report
}

// Of returns the report for one resource. An idle or unknown resource has zero rates.
func (r *Rates) Of(key cluster.Key) Report {
	report, all := r.snapshot()
	report.Total = all[key.String()].rounded()
	report.Total.Resource = ""
	rate := report.Total
	rate.Resource = key.String()
	report.Resources = []Rate{rate}
	return report
}

// CompareActivity is a comparison function that sorts by errors, then backlog, then throughput, each descending.
func CompareActivity(a, b Rate) int {
	return cmp.Or(cmp.Compare(b.Errors, a.Errors), cmp.Compare(b.Backlog, a.Backlog),
		cmp.Compare(b.Messages+b.Deliveries, a.Messages+a.Deliveries), cmp.Compare(a.Resource, b.Resource))
}

// Add adds the rates and the backlog of o to r, and keeps the later LastMessage.
func (r *Rate) Add(o Rate) {
	r.Messages += o.Messages
	r.Deliveries += o.Deliveries
	r.Errors += o.Errors
	r.Backlog += o.Backlog
	r.LastMessage = times.Later(r.LastMessage, o.LastMessage)
}

// rounded returns r with its rates rounded to two decimals.
func (r Rate) rounded() Rate {
	for _, f := range []*float64{&r.Messages, &r.Deliveries, &r.Errors} {
		*f = math.Round(*f*100) / 100
	}
	return r
}
