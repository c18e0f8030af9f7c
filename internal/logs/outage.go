package logs

import (
	"log/slog"
	"sync"
	"time"
)

// OutageAfter is how long etcd must not have answered for a failure to count as an outage.
const OutageAfter = 2 * time.Second

// Outage logs one line when etcd becomes unreachable, and one when it is back. Its methods may be called concurrently.
type Outage struct {
	log *slog.Logger

	mu       sync.Mutex
	answered time.Time // when etcd last answered
	active   bool
}

// NewOutage returns an Outage that writes to log, which must not block.
func NewOutage(log *slog.Logger) *Outage { return &Outage{log: log, answered: time.Now()} }

// RecordFailure begins an outage, unless etcd has recently answered another request.
func (o *Outage) RecordFailure(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.active && time.Since(o.answered) >= OutageAfter {
		o.active = true
		o.log.Warn("etcd is unreachable; resources and locks stop when their leases run out, and the node keeps trying", "err", err.Error())
	}
}

// RecordAnswer ends an outage.
func (o *Outage) RecordAnswer() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.active {
		o.log.Info("etcd is back")
	}
	o.active, o.answered = false, time.Now()
}

// Active reports whether an outage was logged and has not ended.
func (o *Outage) Active() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.active
}

// Silent reports whether etcd has not answered for OutageAfter, whether or not a failure was recorded yet.
func (o *Outage) Silent() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Since(o.answered) >= OutageAfter
}
