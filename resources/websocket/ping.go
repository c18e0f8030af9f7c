package websocket

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// The bounds of an interval that the server asks for, as those of the spec.
const (
	minInterval = 100 * time.Millisecond
	maxInterval = 24 * time.Hour
)

// untilPing is an interval, shortened at random: many connections opened together don't ping together for ever.
func (s *session) untilPing() time.Duration {
	interval := s.interval()
	return resources.Jitter(interval-interval/10, interval)
}

// interval is the time between two pings.
func (s *session) interval() time.Duration {
	return cmp.Or(time.Duration(s.every.Load()), time.Duration(s.spec.Ping.Interval))
}

// setInterval takes the interval from a message that has one: a duration such as "41s", or a number of milliseconds.
func (s *session) setInterval(values terms) {
	if s.spec.Ping.From.Empty() {
		return
	}
	said, err := s.spec.Ping.From.Eval(values)
	if err != nil || said == nil {
		return // it is about messages of one sort
	}
	var d cluster.Duration
	text := fmt.Sprint(said)
	if ms, err := strconv.ParseFloat(text, 64); err == nil {
		d = cluster.Duration(ms * float64(time.Millisecond))
	} else if err := d.UnmarshalText([]byte(text)); err != nil {
		s.doubt(fmt.Errorf("ping.interval_from: %w", err))
		return
	}
	s.every.Store(int64(min(max(time.Duration(d), minInterval), maxInterval)))
}

// lifetime is max_lifetime, shortened at random: many connections opened together are not to be made anew together.
func (s *session) lifetime() time.Duration {
	life := time.Duration(s.spec.MaxLifetime)
	return resources.Jitter(life-life/10, life)
}

// ping asks the other side for a sign of life.
func (s *session) ping() time.Duration {
	if s.spec.Ping.Type == pingMessage {
		s.pingMessage()
	} else {
		_ = s.write(websocket.PingMessage, nil) // WriteControl makes ten times the garbage, of which idle connections make little else
	}
	if s.broken.Load() != nil {
		return 0
	}
	return s.untilPing()
}

// pingMessage sends the text that is a ping. It counts as a message, and waits for none: it is asked for in time.
func (s *session) pingMessage() {
	text, err := s.spec.fill(s.spec.Ping.Message, terms{Resume: s.memory.values()}, s.callers.urlAnswer())
	if err != nil {
		s.fail(end(paceBackoff, "ping: %w", err))
		return
	}
	if s.pace != nil {
		s.pace.Reserve()
	}
	_ = s.write(websocket.TextMessage, []byte(text)) // it notes why it fails
}

// renew ends the connection before the other side does; the next one follows at once.
func (s *session) renew() time.Duration {
	s.disconnect(end(paceNow, "renewed: it was open for max_lifetime"))
	return 0
}

// disconnect ends the connection from an alarm, with a close frame.
func (s *session) disconnect(why *ended) {
	s.cause.CompareAndSwap(nil, why) // before the server can answer our goodbye, which is not its own wish to close
	s.hangUp(s.spec.CloseOnHandover)
	s.fail(why)
}
