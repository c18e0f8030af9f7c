package redis

import (
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/resources/internal/redisconn"
)

// recordPong records the reply to the ping c. refusal is that reply if it is an error, such as MISCONF or BUSY, which
// proves as much as a PONG: the connection works, and all earlier messages have arrived.
//
// A server that is loading or has lost its master may itself miss messages. Its subscriptions show that and open a gap,
// but stay subscribed. The caller holds h.mu.
func (h *hub) recordPong(l *hubConn, c command, refusal error) {
	if c.answered != nil {
		close(c.answered)
	}
	if !redisconn.IsBehind(refusal) {
		h.pingedAt = c.at
		h.endGaps(l)
		return
	}
	l.isBehind = true
	for t := range h.live {
		for _, s := range h.topics[t] {
			condition := cluster.Condition{State: control.StateConnected, Err: refusal}
			if s.markDown(condition, h.pingedAt); s.master != "" {
				s.feed.out.Show(condition) // markDown leaves the report on a master to a refusal, and none follows
			}
		}
	}
}

// endGaps ends the gaps that recordPong has opened, if any, because a message or another reply has arrived. The caller
// holds h.mu.
func (h *hub) endGaps(l *hubConn) {
	if !l.isBehind {
		return
	}
	l.isBehind = false
	for t := range h.live {
		for _, s := range h.topics[t] {
			s.markLive(time.Now())
		}
	}
}
