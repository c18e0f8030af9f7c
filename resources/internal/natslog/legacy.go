package natslog

import (
	"github.com/drm-cluster/drm/events"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// restoreFallbackID gives e, the event of m, its fallbackID if id, from a stored reference, is that. Release 0.1
// delivered a CloudEvent without headers under that ID, and so did releases up to 0.7 beside a node of 0.1.
func (s *Stream) restoreFallbackID(e *events.Event, m *message, id string) {
	if id == s.fallbackID(m) {
		eventlog.AssignID(e, id)
	}
}
