package pipeline

import (
	"sync"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/metrics"
)

// Gauge counts one connection under its current state in the metrics. It is safe for concurrent use.
type Gauge struct {
	meter *metrics.Meter
	kind  string

	mu             sync.Mutex
	state, counted string // as set, and as counted
	blocked        bool   // an open connection counts as sink_blocked
}

// NewGauge returns the Gauge of a connection that belongs to no Feed.
func NewGauge(meter *metrics.Meter, kind string) *Gauge { return &Gauge{meter: meter, kind: kind} }

// Set moves the connection to a state. The empty state removes it. On a nil Gauge it does nothing.
func (g *Gauge) Set(state string) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state = state
	g.updateMeter()
}

func (g *Gauge) setBlocked(blocked bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocked = blocked
	g.updateMeter()
}

// updateMeter counts the connection under its new state. The caller holds g.mu.
func (g *Gauge) updateMeter() {
	state := g.state
	if g.blocked && state == control.StateConnected {
		state = control.StateSinkBlocked
	}
	g.meter.Connection(g.kind, g.counted, state)
	g.counted = state
}
