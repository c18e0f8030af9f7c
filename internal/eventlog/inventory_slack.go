package eventlog

import (
	"math"
	"sync/atomic"
	"time"
)

// Slack is how far stored cursors may be behind the events that their webhooks have skipped, without an effect on
// backpressure or retention.
type Slack struct {
	Age           time.Duration // of a skipped event
	Backlog       int64         // the events of one topic
	Events, Bytes int64         // of all topics together
}

// SlackSource passes the Slack from a node's trim.Gate to its webhooks. It is a field of the Log that both are
// given, and is safe for concurrent use.
type SlackSource struct{ find atomic.Pointer[func() Slack] }

// Provide makes Find call find.
func (s *SlackSource) Provide(find func() Slack) { s.find.Store(&find) }

// Find returns the present Slack, and may wait for a read from etcd. Without a provider, only the age is limited.
func (s *SlackSource) Find() Slack {
	if find := s.find.Load(); find != nil {
		return (*find)()
	}
	return Slack{Age: time.Hour, Backlog: math.MaxInt64, Events: math.MaxInt64, Bytes: math.MaxInt64}
}
