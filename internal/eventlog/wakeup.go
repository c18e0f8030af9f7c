package eventlog

import "time"

// wakeInterval is the least time between two wake-ups of a node's Subscriptions. A lone event is not delayed, but those
// of a busy node are handed out together, so that their webhooks share writes to etcd.
const wakeInterval = 20 * time.Millisecond

// wakeups holds the Subscriptions that have new events and were not woken yet. Its fields are guarded by the Log's
// mutex.
type wakeups struct {
	due         map[*Subscription]struct{}
	nextAt      time.Time // no Subscription is woken before
	isScheduled bool      // a timer will call wakeSubscriptions
}

// wakeSubscriptions wakes the Subscriptions that are due: immediately, or wakeInterval after it last did. The caller
// holds l.mu.
func (l *Log) wakeSubscriptions() {
	w := &l.wakeups
	if len(w.due) == 0 || w.isScheduled {
		return
	}
	if delay := time.Until(w.nextAt); delay > 0 {
		w.isScheduled = true
		time.AfterFunc(delay, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			w.isScheduled = false
			l.wakeSubscriptions()
		})
		return
	}
	for sub := range w.due {
		sub.notify()
	}
	w.due, w.nextAt = map[*Subscription]struct{}{}, time.Now().Add(wakeInterval)
}
