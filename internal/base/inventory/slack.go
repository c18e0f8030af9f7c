package inventory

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

// Shared passes the Slack from a node's trim.Gate to its webhooks. events.Log, which both are given, embeds it. It has
// no exported fields or methods, because those would become part of that released type.
type Shared struct{ findSlack atomic.Pointer[func() Slack] }

// Owner is a type that embeds Shared.
type Owner interface{ findShared() *Shared }

func (s *Shared) findShared() *Shared { return s }

// ProvideSlack makes FindSlack call find.
func ProvideSlack(o Owner, find func() Slack) { o.findShared().findSlack.Store(&find) }

// FindSlack returns the present Slack, and may wait for a read from etcd. Without a provider, only the age is limited.
func FindSlack(o Owner) Slack {
	if find := o.findShared().findSlack.Load(); find != nil {
		return (*find)()
	}
	return Slack{Age: time.Hour, Backlog: math.MaxInt64, Events: math.MaxInt64, Bytes: math.MaxInt64}
}
