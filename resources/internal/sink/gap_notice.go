package sink

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
)

// Gap marks a place in a feed where messages may be missing and will not be sent again. If the spec sets emit_gaps, the
// sink gets it before the next message, as the data of an event of type drm.<kind>.gap.
type Gap struct {
	From   time.Time `json:"from,omitzero"` // nothing that was sent before is missing; zero unless that is proven
	To     time.Time `json:"to"`            // nothing that was sent afterwards is missing
	Reason string    `json:"reason"`        // human-readable
}

// Length returns the duration of the gap, or 0 if its start is unknown.
func (g Gap) Length() time.Duration {
	if g.From.IsZero() {
		return 0
	}
	return max(0, g.To.Sub(g.From))
}

// GapBefore returns the gap between the previous run of the resource and this one, with To unset. It returns nil if no
// previous run is known.
//
// From is the cluster.Condition.Complete that the previous run has reported. So it is zero after a crash, when nobody
// knows how far behind the run was, or since when its connection was dead.
func GapBefore(c cluster.Claim) *Gap {
	gap := &Gap{From: c.Complete, Reason: "the resource was restarted"}
	if now := time.Now(); gap.From.After(now) {
		gap.From = now // the other node's clock is ahead, but its run has ended by now
	}
	switch c.Change {
	case "", cluster.ChangeNew:
		return nil
	case cluster.ChangeHandOff:
		gap.Reason = "the resource has moved here from another node"
	case cluster.ChangeTakeover:
		gap.Reason = "the node that held the resource is gone, or has stopped it"
	}
	return gap
}
