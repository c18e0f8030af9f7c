//go:build linux

package integration

import (
	"testing"
	"time"
)

// The supervisor ends a killed worker's term, so that failover doesn't wait for the TTL, and exits. This is the only
// test of this package that needs no build tag.
func TestKilledWorker(t *testing.T) {
	t.Parallel()
	w := newPopulatedWorld(t, 3, 100, noExpiry)
	victim := w.node(0)
	lost := w.heldBy(victim.ID)
	at := time.Now()
	victim.Worker.Kill()
	w.awaitReconnect(lost, 100, at)
	w.expectNodeExit(victim, exitKilled)
	for _, c := range w.rec.Record().Conns {
		if !c.Open() && c.Closed.Before(at) {
			t.Errorf("%+v was closed before anything was killed", c)
		}
	}
}
