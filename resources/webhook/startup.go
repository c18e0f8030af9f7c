package webhook

import (
	"sync"
	"time"
)

// When a node takes over many webhooks, each reads and sends one event, and then waits until the others have done so.
// Otherwise the backlogs of the first webhooks would take the processor and etcd from the last.

// maxYield is how long after its own start a webhook waits for others.
const maxYield = 2 * time.Second

// startGate counts the webhooks of a node that are starting: they have neither sent their first request nor found that
// there is none to send.
type startGate struct {
	mu       sync.Mutex
	starting int
	open     chan struct{} // closed when starting falls to 0; nil while it is 0
}

// enter counts a starting webhook until leave is called.
func (g *startGate) enter() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.starting++
	if g.open == nil {
		g.open = make(chan struct{})
	}
}

func (g *startGate) exit() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.starting--
	if g.starting == 0 {
		close(g.open)
		g.open = nil
	}
}

// opened returns a channel that is closed when no webhook is starting any more, or nil if none is.
func (g *startGate) opened() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open
}

// finishStart takes the run out of the gate's count.
func (h *heldHook) finishStart() {
	if h.starting {
		h.starting = false
		h.gate.exit()
	}
}

// checkStart finishes the start of a run that has nothing to send now, and otherwise returns when to check again.
func (h *heldHook) checkStart(now time.Time) (wake time.Time) {
	topics, ok := h.source.(*topicSource)
	busy := len(h.lane.active) > 0 || h.lane.cramped || ok && h.fetching && !topics.feed.IsDrained()
	if busy && now.Before(h.yieldUntil) {
		return now.Add(firstWriteDelay)
	}
	h.finishStart()
	return time.Time{}
}

// yieldToStarting reports whether the run has to wait for h.gateOpens or h.yieldUntil before it reads or sends more.
func (h *heldHook) yieldToStarting(now time.Time) bool {
	h.gateOpens = nil
	if h.started && now.Before(h.yieldUntil) {
		h.gateOpens = h.gate.opened()
	}
	return h.gateOpens != nil
}
