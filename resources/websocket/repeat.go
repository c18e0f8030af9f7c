package websocket

import (
	"fmt"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/times"
	"github.com/drm-cluster/drm/resources"
)

// repeats are subscriptions that control sends again, after pauses like those between connections. Else a server that
// refuses one would be asked as fast as it answers, and might ban us.
type repeats struct {
	pauses resources.Pauses
	last   time.Time // when they were sent
	due    time.Time // when they are to be sent again; zero: they are not
	calm   time.Time // when they count as accepted if the server doesn't object until then; zero: they do already
}

// next is when there is something to do about them; zero: never.
func (r *repeats) next() time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.due.IsZero():
		return r.calm
	}
	return r.due
}

// repeatLater schedules the subscriptions to be sent again, and shows why.
func (s *session) repeatLater(field string, said []byte) {
	if s.repeats == nil {
		s.repeats = &repeats{pauses: s.spec.Reconnect.Pauses(0), last: s.since}
	}
	r := s.repeats
	if !r.due.IsZero() {
		return // this is another answer to the same
	}
	now := time.Now()
	r.due = now.Add(r.pauses.Next(now.Sub(r.last)))
	why := fmt.Errorf("%s: the subscriptions are to be sent again%s", field, resources.Said(said))
	s.buffer.Show(cluster.Condition{State: resources.StateConnected, Err: why, Attempts: r.pauses.Failures, NextTry: r.due})
}

// repeat sends the subscriptions when it is time, and clears the status when the server has accepted them.
func (s *session) repeat() error {
	r := s.repeats
	switch {
	case r.next().IsZero() || time.Now().Before(r.next()):
		return nil
	case r.due.IsZero():
		r.calm = time.Time{}
		s.buffer.Show(cluster.Condition{State: resources.StateConnected})
		return nil
	}
	now := time.Now()
	r.due, r.last = time.Time{}, now
	r.calm = times.Later(now.Add(r.pauses.Ceiling()), now.Add(5*time.Second))
	return s.subscribe()
}
