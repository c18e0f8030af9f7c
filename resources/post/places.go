package post

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/drm-cluster/drm/resources"
)

const (
	// maxTogether is how many places one caller gets at once.
	maxTogether = 16
	// stint is how long a caller may go on using its places while others wait who have had theirs.
	stint = 250 * time.Millisecond
	// A caller that asks for its first places goes before busy ones that have waited for less than firstLead. One that
	// was idle has idleLead, which is short because it is what a busy caller's events may be delayed by.
	firstLead = time.Second
	idleLead  = 50 * time.Millisecond
)

// crowd shares what may be under way to one host among those who call it. Who waits longest comes next, and gets all
// that it asks for at once: what is begun together can be written down together.
type crowd struct {
	mu    sync.Mutex
	used  int
	fresh []*wait
	spent []*wait // of callers who have had their turn
}

// wait is for places; come receives once when they are there.
type wait struct {
	n     int
	come  chan struct{}
	lead  time.Duration // over callers that have had their turn; 0 for those
	since time.Time
}

// ask asks for places.
func (c *crowd) ask(w *wait) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.since = time.Now()
	if w.lead == 0 {
		c.spent = append(c.spent, w)
	} else {
		c.fresh = append(c.fresh, w)
	}
	c.admit()
}

// withdraw ends a wait, and gives back what came meanwhile.
func (c *crowd) withdraw(w *wait) {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-w.come:
		c.used -= w.n
	default:
		is := func(other *wait) bool { return other == w }
		c.fresh, c.spent = slices.DeleteFunc(c.fresh, is), slices.DeleteFunc(c.spent, is)
	}
	c.admit()
}

// leave gives places back.
func (c *crowd) leave(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used -= n
	c.admit()
}

// admit gives places to those who come next.
func (c *crowd) admit() {
	for from := c.next(); len(*from) > 0; from = c.next() {
		w := (*from)[0]
		if c.used+w.n > maxConns {
			return
		}
		c.used += w.n
		(*from)[0] = nil
		*from = (*from)[1:]
		w.come <- struct{}{}
	}
}

// next returns the queue whose first comes next.
func (c *crowd) next() *[]*wait {
	if len(c.fresh) == 0 || len(c.spent) > 0 && c.fresh[0].since.Sub(c.spent[0].since) > c.fresh[0].lead {
		return &c.spent
	}
	return &c.fresh
}

// enter returns once there is a place.
func (c *crowd) enter(ctx context.Context) error {
	w := &wait{n: 1, come: make(chan struct{}, 1), lead: firstLead}
	c.ask(w)
	select {
	case <-w.come:
		return nil
	case <-ctx.Done():
		c.withdraw(w)
		return resources.Cause(ctx)
	}
}

// pressed tells whether a caller that has had its places since then is to let others have them.
func (c *crowd) pressed(since time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.fresh) > 0 || len(c.spent) > 0 && time.Since(since) > stint
}

// Places are what one caller has of the connections to its target, for requests that it prepares only when they can be
// made. They belong to one goroutine.
type Places struct {
	crowd  *crowd
	n      int
	since  time.Time // when the last ones came
	shared time.Time // when others were let go first
	wait   *wait     // nil: none is asked for
	come   chan struct{}
}

// Places returns places of which there are none yet. Close them when no request is under way any more.
func (p *Poster) Places() *Places {
	return &Places{crowd: p.limiter(), come: make(chan struct{}, 1)}
}

// Count is how many there are.
func (p *Places) Count() int { return p.n }

// Ask asks for more, unless that was done, and tells whether some are there at once. Else Come receives when they are.
func (p *Places) Ask(n int) bool {
	if p.wait != nil {
		return false
	}
	p.wait = &wait{n: min(n, maxTogether), come: p.come}
	switch {
	case p.since.IsZero():
		p.wait.lead = firstLead
	case p.n == 0 && time.Since(p.shared) >= stint:
		p.wait.lead = idleLead
	}
	p.crowd.ask(p.wait)
	select {
	case <-p.come:
		p.Came()
		return true
	default:
		return false
	}
}

// Come receives when there are more. Then Came is to be called.
func (p *Places) Come() <-chan struct{} { return p.come }

// Came counts what has come.
func (p *Places) Came() {
	p.n += p.wait.n
	p.wait, p.since = nil, time.Now()
}

// Keep gives back all but so many.
func (p *Places) Keep(n int) {
	if p.n <= n {
		return
	}
	p.crowd.leave(p.n - n)
	p.n = n
}

// Share does as Keep if others wait, and it is their turn. Call it when a request has ended.
func (p *Places) Share(n int) {
	if p.n > n && p.crowd.pressed(p.since) {
		p.withdraw() // so that all are asked for together next time
		p.Keep(n)
		p.shared = time.Now()
	}
}

// Close gives all back, and asks for no more.
func (p *Places) Close() {
	p.withdraw()
	p.Keep(0)
}

func (p *Places) withdraw() {
	if p.wait != nil {
		p.crowd.withdraw(p.wait)
	}
	p.wait = nil
}
