package schedule

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/limit"
	"github.com/drm-cluster/drm/internal/control"
)

// maxConcurrent is the number of slots for each purpose. It keeps etcd busy, and lets the store batch the reads.
const maxConcurrent = 32

// Group is what the jobs of one process share, so that thousands of them don't overload etcd: a lease, a watch, and
// bounds on their requests. A job waits for a slot before its timeout begins, so jobs that are due together finish at
// the rate that etcd allows.
type Group struct {
	store    control.Backend
	presence *presence
	watch    *recordWatch

	// Each step has its own slots, so that a job that holds a lock never waits behind those that have yet to ask for
	// one.
	waiting   limit.Slots // for the requests of a job without a lock
	locking   limit.Slots // for a turn, from the request of its lock until it is recorded
	recording limit.Slots // for the updates under a lock

	turns sync.Map // by *Job with a turn: a channel that is closed once the turn is recorded and its lock is released

	rechecks, lockPolls pollPace
	cordonsDenied       sync.Once // logs that the role doesn't cover cordons
}

// NewGroup returns a Group whose announcements outlast their process by at most ttl. It makes no request.
func NewGroup(store control.Backend, ttl time.Duration) *Group {
	return &Group{
		store: store, presence: newPresence(store, ttl), watch: newRecordWatch(store),
		waiting: limit.NewSlots(maxConcurrent), locking: limit.NewSlots(maxConcurrent), recording: limit.NewSlots(maxConcurrent),
		rechecks:  pollPace{shortest: recheckInterval, spacing: 100 * time.Millisecond},
		lockPolls: pollPace{shortest: lockPollInterval, spacing: 20 * time.Millisecond},
	}
}

// AwaitRuns waits until the runs that are in progress have ended, ctx ends, or abort is closed.
func (g *Group) AwaitRuns(ctx context.Context, abort <-chan struct{}) {
	for _, ended := range g.turns.Range {
		select {
		case <-ended.(chan struct{}):
		case <-ctx.Done():
		case <-abort:
		}
	}
}

// callInSlot waits for one of slots, and then calls request with the given timeout.
func callInSlot(ctx context.Context, slots limit.Slots, timeout time.Duration, request func(context.Context) error) error {
	release, err := slots.Acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return request(ctx)
}

// pollPace stretches the interval of a poll with the number of jobs that make it. With a spacing of 100 ms, 5,000 jobs
// poll every 500 s, and etcd gets ten polls a second.
type pollPace struct {
	shortest, spacing time.Duration
	jobs              atomic.Int64
}

// join counts a job until leave is called.
func (p *pollPace) join() (leave func()) {
	p.jobs.Add(1)
	return func() { p.jobs.Add(-1) }
}

func (p *pollPace) currentInterval() time.Duration {
	return max(p.shortest, time.Duration(p.jobs.Load())*p.spacing)
}
