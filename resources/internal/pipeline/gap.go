package pipeline

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/sink"
)

// QuietWait is how long after its subscription a connection without a message ends its gap. A server needs some time to
// act on a subscription, and only a message shows that it has.
const QuietWait = 2 * time.Second

// QueueGap queues a gap for the sink.
func (f *Feed) QueueGap(g sink.Gap) {
	f.queued.Add(1)
	f.buffer.Note(g)
}

// EndGap ends a gap at the current time, and queues it for the sink.
func (f *Feed) EndGap(g sink.Gap) {
	g.To = time.Now()
	f.QueueGap(g)
}

// FindGapBefore returns the gap between the previous run and this one, or nil; see sink.GapBefore. For a new
// resource, it asks etcd whether the resource was pruned and put back.
func (f *Feed) FindGapBefore(c cluster.Claim) *sink.Gap {
	if f.inherited != nil { // c.Complete allows for the loss of the last run's buffer
		c.Complete = f.inherited.Complete
	}
	g := sink.GapBefore(c)
	if g != nil {
		f.Tokens.Secrets.Exempt(g.Reason)
	}
	if c.Change != cluster.ChangeNew {
		return g
	}
	switch origin, err := control.ReadOrigin(f.ctx, f.env.Batcher.Store(), f.key); {
	case err != nil:
		return &sink.Gap{Reason: "the resource may have been removed and put again; etcd could not be asked"}
	case origin.Pruned != 0:
		return NewRemovalGap()
	}
	return nil
}

// NewRemovalGap returns the gap before the first run of a resource that was removed and put again, as its stored state
// may show. The start is unknown, because the removed resource may not have been connected.
func NewRemovalGap() *sink.Gap {
	return &sink.Gap{Reason: "the resource was removed and put again"}
}

// NewCredentials is the reason of the gap after an edit of the credentials. The position is kept, but a message must
// confirm the resume within QuietWait: another account's server may stay silent until it has reached the position.
const NewCredentials = "the credentials were edited; if they are another account's, remove the resource and put it again"

// OtherAccount is the reason of the gap for a position that a control.Stamp has disowned.
const OtherAccount = "the resource was removed and put again with another URL or other credentials, so its position was discarded"
