package webhook

import (
	"sync"
	"time"
)

// maxYield is how long after its own start a webhook waits for others to start.
const maxYield = 2 * time.Second

// startup is a run's state at the node's startGate.
type startup struct {
	counted       bool            // the gate counts this run as starting
	hasAdmitted   bool            // the run has admitted a delivery
	gateOpened    <-chan struct{} // not nil while the run waits for the gate
	yieldDeadline time.Time       // when the run stops waiting for the gate
}

// beginStartup makes other webhooks of the node yield to this run until finishStartup is called.
func (a *admission) beginStartup(now time.Time) {
	a.gate.enter()
	a.startup.counted, a.startup.yieldDeadline = true, now.Add(maxYield)
}

// finishStartup removes the run from the gate's count. It may be called more than once.
func (a *admission) finishStartup() {
	if a.startup.counted {
		a.startup.counted = false
		a.gate.exit()
	}
}

// checkStartup finishes the startup of a run that has nothing to send, or whose yield deadline has passed. Otherwise
// it returns when to check again. hasBacklog reports whether a read is about to return events.
func (a *admission) checkStartup(l *lane, hasBacklog func() bool, now time.Time) (wake time.Time) {
	if !a.startup.counted {
		return time.Time{}
	}
	busy := len(l.active) > 0 || a.shortage == needsConn || a.shortage == needsToken || hasBacklog()
	if busy && now.Before(a.startup.yieldDeadline) {
		return now.Add(firstWriteDelay)
	}
	a.finishStartup()
	return time.Time{}
}

// yieldToStarting makes a run that has admitted a delivery wait while any webhook of the node is starting, until the
// yield deadline. It reports whether the run has to wait.
func (a *admission) yieldToStarting(now time.Time) bool {
	a.stopYielding()
	if a.startup.hasAdmitted && now.Before(a.startup.yieldDeadline) {
		a.startup.gateOpened = a.gate.opened()
	}
	return a.isYielding()
}

// isYielding reports whether the run waits for starting webhooks. It must neither read nor admit events meanwhile.
func (a *admission) isYielding() bool { return a.startup.gateOpened != nil }

// gateOpened returns a channel that is closed when the run may stop yielding, or nil if it is not yielding. The caller
// must then call stopYielding.
func (a *admission) gateOpened() <-chan struct{} { return a.startup.gateOpened }

// stopYielding ends the wait for the gate.
func (a *admission) stopYielding() { a.startup.gateOpened = nil }

// startGate counts the webhooks of a node that are starting: they have neither sent their first request nor found that
// there is none to send. When a node takes over many webhooks, each reads and sends one event, and then waits until the
// others have done so. Otherwise the backlogs of the first webhooks would take the processor and etcd from the last.
//
// In test/bench -only resume -resources 900, the last webhook's first request follows its claim by 0.33 s with the gate
// and by 0.50 s without it (medians of nine runs on two shared cores).
type startGate struct {
	mu       sync.Mutex
	starting int
	open     chan struct{} // closed when starting falls to 0; nil while it is 0
}

// enter counts a starting webhook until exit is called.
func (g *startGate) enter() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.starting++
	if g.open == nil {
		g.open = make(chan struct{})
	}
}

// exit undoes one enter, and opens the gate after the last one.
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
