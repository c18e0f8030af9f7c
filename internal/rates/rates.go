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
	kinds
)

// markEvery is how often it is noted how much there was. Rates are of the last one or two of these.
const markEvery = 5 * time.Second

// Rates counts. A nil one counts nothing. All methods may be called concurrently.
type Rates struct {
	Node string
	// Backlog returns how many events resources have yet to come to, by key; nil: it isn't known.
	Backlog func() map[string]int
	// MessageKinds are the kinds whose resources call Record.
	MessageKinds []string

	taps   atomic.Pointer[[]*Tap] // replaced under mu, never changed
	counts sync.Map               // of *count by cluster.Key: those that have done something
	mu     sync.Mutex
	marked [2]time.Time // when marks were made, the older first
}

// count is what one resource has done since it came here.
type count struct {
	total  [kinds]atomic.Int64
	marked [2][kinds]int64 // at the times of Rates.marked; guarded by its mu

	recorded    atomic.Int64 // calls of Record
	lastMessage atomic.Int64 // in Unix milliseconds; 0: none
}

// New returns rates of a node.
func New(node string, backlog func() map[string]int) *Rates {
	now := time.Now()
	r := &Rates{Node: node, Backlog: backlog, marked: [2]time.Time{now, now}}
	r.taps.Store(new([]*Tap))
	return r
}

// Count adds n to what a resource has done.
func (r *Rates) Count(key cluster.Key, what What, n int) {
	if r == nil || n == 0 {
		return
	}
	r.countOf(key).total[what].Add(int64(n))
}

func (r *Rates) countOf(key cluster.Key) *count {
	c, known := r.counts.Load(key)
	if !known {
		c, _ = r.counts.LoadOrStore(key, &count{})
	}
	return c.(*count)
}

// Totals returns the counts of a resource's current run, and the time of its last message in Unix milliseconds or 0.
func (r *Rates) Totals(key cluster.Key) (totals [kinds]int64, lastMessage int64) {
	c, known := r.counts.Load(key)
	if !known {
		return totals, 0
	}
	for what := range totals {
		totals[what] = c.(*count).total[what].Load()
	}
	return totals, c.(*count).lastMessage.Load()
}

// Observe forgets resources that are not held any more.
func (r *Rates) Observe(e cluster.Event) {
	if e.Type == cluster.Stopped {
		r.counts.Delete(e.Key)
	}
}

// Run makes marks until ctx ends.
func (r *Rates) Run(ctx context.Context) error {
	tick := time.NewTicker(markEvery)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			r.mark(now)
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *Rates) mark(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.marked[0], r.marked[1] = r.marked[1], now
	r.counts.Range(func(_, c any) bool {
		count := c.(*count)
		count.marked[0] = count.marked[1]
		for i := range count.total {
			count.marked[1][i] = count.total[i].Load()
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

// look returns what each resource does, by name, but for the rounding. Told has no resources yet.
func (r *Rates) look() (Told, map[string]Rate) {
	now := time.Now()
	r.mu.Lock()
	over := now.Sub(r.marked[0])
	all := map[string]Rate{}
	r.counts.Range(func(key, c any) bool {
		count, name := c.(*count), key.(cluster.Key).String()
		rate := func(w What) float64 { return float64(count.total[w].Load()-count.marked[0][w]) / over.Seconds() }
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
	return Told{Node: r.Node, At: now, Over: over.Milliseconds(), Resources: []Rate{}, MessageKinds: r.MessageKinds}, all
}

// Tell returns the total of all resources, and the rates of at most limit of them.
func (r *Rates) Tell(limit int) Told {
	told, all := r.look()
	for _, rate := range all {
		told.Total.Add(rate)
		if rate != (Rate{Resource: rate.Resource}) {
			told.Resources = append(told.Resources, rate.rounded())
		}
	}
	told.Total = told.Total.rounded()
	slices.SortFunc(told.Resources, Busier)
	told.Resources = told.Resources[:min(len(told.Resources), limit)]
	return told
}

// Of tells of one resource, which may do nothing.
func (r *Rates) Of(key cluster.Key) Told {
	told, all := r.look()
	told.Total = all[key.String()].rounded()
	told.Total.Resource = ""
	of := told.Total
	of.Resource = key.String()
	told.Resources = []Rate{of}
	return told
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
