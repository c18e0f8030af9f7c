//go:build linux

package conservation

import (
	"context"
	"sync"
	"time"
)

const (
	// pace is the interval between the messages of a source.
	pace = 50 * time.Millisecond
	// outageMessages are the messages that a source sends during an outage. They take 2.5 s, so a gap that begins at the
	// wrong end of the outage doesn't cover them within transitTime.
	outageMessages = 50

	// During a transition, such as a hand-off, sources send faster, so that some messages are in flight. Their
	// number is limited, because the transition may take long.
	transitionPace     = 5 * time.Millisecond
	transitionMessages = 200
)

// send makes the feed's source produce a message with each padding at once. One goroutine at a time may call it.
func (s *stage) send(f *feed, paddings ...int) {
	if err := f.journal.add(paddings, f.publish); err != nil {
		s.t.Errorf("send to %s: %v", f.id, err)
	}
}

// sendPaced makes each source produce count good messages, one in each pace.
func (s *stage) sendPaced(count int) { s.sendAtPace(s.t.Context(), count, pace) }

func (s *stage) sendAtPace(ctx context.Context, count int, interval time.Duration) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for range count {
		for _, f := range s.feeds {
			s.send(f, 0)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// sendDuring makes the sources produce messages just before transition, and while it runs. transition must not use the
// sources' Redis.
func (s *stage) sendDuring(transition func()) {
	s.sendAtPace(s.t.Context(), 5, transitionPace)
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	sender.Go(func() { s.sendAtPace(ctx, transitionMessages, transitionPace) })
	transition()
}

// sendUntilDelivered makes each source produce messages until one of them has reached the sink. One message is not
// enough, because a source that can't replay loses it if drm is not connected. Meanwhile, an operator
// resolves the events that are in doubt.
func (s *stage) sendUntilDelivered(when string) bool {
	before := map[*feed]int{}
	for _, f := range s.feeds {
		before[f] = f.countSent()
		s.send(f, 0)
	}
	return s.awaitFeeds("a new message at the sink "+when, s.resolveDoubts, func(f *feed) bool {
		if f.newest <= before[f] {
			s.send(f, 0)
		}
		return f.newest > before[f]
	})
}
