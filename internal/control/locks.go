package control

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/lease"
)

// HeldLock is a lock whose function is running in this process.
type HeldLock struct {
	Held  context.Context // ends when the lock is lost, but not with the caller's context
	Epoch int64
}

type heldLockKey struct {
	client *Client
	name   string
}

// MarkLocked returns a context in which EnclosingLock finds lock until unmark is called.
func (c *Client) MarkLocked(ctx context.Context, name string, lock *HeldLock) (marked context.Context, unmark func()) {
	mark := new(atomic.Pointer[HeldLock])
	mark.Store(lock)
	return context.WithValue(ctx, heldLockKey{c, name}, mark), func() { mark.Store(nil) }
}

// EnclosingLock returns the lock name if ctx derives from the context of its running function, or else nil.
func (c *Client) EnclosingLock(ctx context.Context, name string) *HeldLock {
	if mark, ok := ctx.Value(heldLockKey{c, name}).(*atomic.Pointer[HeldLock]); ok {
		return mark.Load()
	}
	return nil
}

// Lock is a lock that is held.
type Lock struct {
	Name    string      `json:"name"`
	Holder  Contender   `json:"holder"`
	Waiters []Contender `json:"waiters"` // in the order in which they get the lock
}

// Contender is the holder of a lock, or a waiter.
type Contender struct {
	Node  string    `json:"node"`
	Epoch int64     `json:"epoch,string"`
	Asked time.Time `json:"asked,omitzero"` // when it queued; older versions don't record that
}

// Locks returns all locks that are held, in the order of their names.
func (c *Client) Locks(ctx context.Context) ([]Lock, error) {
	queues := map[string][]Contender{}
	err := c.listRange(ctx, lease.Range{Below: cluster.LocksRoot, Few: true}, func(r cluster.Record) {
		var value cluster.LockValue
		_ = json.Unmarshal(r.Value, &value) // a key with any value has its place in the queue
		if name, _, ok := strings.Cut(strings.TrimPrefix(r.Path, cluster.LocksRoot), "/"); ok {
			queues[name] = append(queues[name], Contender{Node: value.Node, Epoch: r.Created, Asked: value.Asked})
		}
	})
	if err != nil {
		return nil, fmt.Errorf("read locks: %w", err)
	}
	locks := []Lock{}
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		queue := queues[name]
		slices.SortFunc(queue, func(a, b Contender) int { return cmp.Compare(a.Epoch, b.Epoch) })
		locks = append(locks, Lock{Name: name, Holder: queue[0], Waiters: queue[1:]})
	}
	return locks, nil
}

const (
	// onceRoot is the prefix of the markers of drm exec --once-in. Each holds a Schedule. The prefix sorts after the
	// range that nodes watch, where they would report a marker as malformed.
	onceRoot = "schedules-once/"
	// onceTimeout bounds MarkOnce. It outlasts an election in etcd.
	onceTimeout = 10 * time.Second
)

// MarkOnce creates the marker for name, and reports whether this call was the first. The marker is on a lease that is
// never renewed, so only etcd's clock decides when the period is over.
func MarkOnce(ctx context.Context, store cluster.Store, name, node string, period time.Duration) (first bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, onceTimeout)
	defer cancel()
	op := cluster.Op{If: []cluster.Guard{{Path: onceRoot + name}}, Path: onceRoot + name, Lease: cluster.LeaseID(rand.Int64() | 1)}
	op.Value, err = json.Marshal(Schedule{
		Expression: "once in " + period.String(), Due: time.Now().UTC().Truncate(time.Second), Node: node, Result: RunClaimed,
	})
	if err == nil {
		_, err = store.Grant(ctx, op.Lease, period)
	}
	for err == nil {
		var answer cluster.Answer
		answer, err = store.Commit(ctx, []cluster.Op{op})
		switch {
		case errors.Is(err, cluster.ErrRefused), errors.Is(err, cluster.ErrLeaseNotFound):
		case err != nil: // the outcome is unknown; a retry recognises its own marker by the lease
			err = times.Sleep(ctx, 250*time.Millisecond)
		case answer.Results[0].Done || answer.Results[0].Read[0].Lease == op.Lease:
			return true, nil
		default:
			_ = store.Revoke(ctx, op.Lease) // otherwise it expires
			return false, nil
		}
	}
	return false, fmt.Errorf("create %s: %w", op.Path, err)
}

// schedulesRoot is the prefix of the records schedules/<name>. It sorts after the range that nodes watch.
const schedulesRoot = "schedules/"

// RunResult is the state of a scheduled run.
type RunResult string

// The states of a scheduled run.
const (
	RunRunning     RunResult = "running"
	RunSucceeded   RunResult = "succeeded"
	RunFailed      RunResult = "failed"
	RunInterrupted RunResult = "interrupted" // cancelled, or the lock was lost before the result was recorded
	RunSkipped     RunResult = "skipped"     // it would have begun too late
	RunClaimed     RunResult = "claimed"     // by MarkOnce, which records no result
)

// Schedule is the stored record of a schedule and its last run.
type Schedule struct {
	Expression string `json:"expression"`
	// Due is the scheduled time of the last run, or the time of the first start. Only later times may run. It is zero
	// if the record is missing or unreadable.
	Due    time.Time `json:"due,omitzero"`
	Node   string    `json:"node,omitempty"`
	Epoch  int64     `json:"epoch,string,omitempty"` // of the run's lock
	Result RunResult `json:"result,omitempty"`       // empty before the first run
	Error  string    `json:"error,omitempty"`
	Ended  time.Time `json:"ended,omitzero"`

	rev int64 // 0 if the record is missing
}

// decodeSchedule decodes a schedule's record. A missing or unreadable record yields a zero Due.
func decodeSchedule(r cluster.Record) (s Schedule) {
	if json.Unmarshal(r.Value, &s) != nil {
		s = Schedule{}
	}
	if !r.Deleted {
		s.rev = r.Rev
	}
	return s
}

// Warning describes a record that is unreadable or far ahead of now, and is otherwise empty. prefix is the cluster's.
func (s Schedule) Warning(prefix, name string, now time.Time) string {
	key := prefix + schedulesRoot + name
	switch {
	case s.rev != 0 && s.Due.IsZero():
		return "the record " + key + " is unreadable; the schedule starts again without a run"
	case s.Due.Sub(now) > time.Minute:
		return fmt.Sprintf("the record is ahead of this clock, so nothing runs until after %s; check the clocks, then delete the key %s",
			s.Due.Format(time.RFC3339), key)
	}
	return ""
}

// ErrScheduleConflict means that a ScheduleWriter has lost its lock, or that another client has changed its record.
var ErrScheduleConflict = errors.New("the schedule's lock or record has changed")

// ScheduleWriter updates the record of a schedule for one holder of the lock with the same name.
type ScheduleWriter struct {
	store        Store
	epoch        int64
	lock, record cluster.Guard
}

// OpenSchedule returns the record of a schedule, and a writer that is fenced by the lock with the given epoch.
func (c *Client) OpenSchedule(ctx context.Context, name string, epoch int64) (Schedule, *ScheduleWriter, error) {
	w := &ScheduleWriter{store: c.cfg.Store, epoch: epoch}
	err := c.listRange(ctx, lease.Range{Below: cluster.LocksRoot + name + "/", Few: true}, func(r cluster.Record) {
		if r.Created == epoch {
			w.lock = cluster.Guard{Path: r.Path, Rev: r.Rev}
		}
	})
	if err != nil || w.lock.Path == "" {
		return Schedule{}, nil, fmt.Errorf("read lock %s: %w", name, cmp.Or(err, ErrScheduleConflict))
	}
	records, err := c.readPaths(ctx, schedulesRoot+name)
	if err != nil {
		return Schedule{}, nil, fmt.Errorf("read schedule %s: %w", name, err)
	}
	s := decodeSchedule(records[0])
	w.record = cluster.Guard{Path: schedulesRoot + name, Rev: s.rev}
	return s, w, nil
}

// Write replaces the record by compare-and-swap. After an unknown outcome, call it again with the same s.
func (w *ScheduleWriter) Write(ctx context.Context, s Schedule) error {
	value, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("encode %s: %w", w.record.Path, err)
	}
	answer, err := w.store.Commit(ctx, []cluster.Op{{If: []cluster.Guard{w.record, w.lock}, Path: w.record.Path, Value: value}})
	if err != nil {
		return fmt.Errorf("write %s: %w", w.record.Path, err)
	}
	switch result := answer.Results[0]; {
	case result.Done:
		w.record.Rev = answer.Rev
	case bytes.Equal(result.Read[0].Value, value) && !result.Read[1].Deleted: // an earlier request has written it
		w.record.Rev = result.Read[0].Rev
	case !result.Read[1].Deleted && result.Read[1].Created == w.epoch && result.Read[1].Rev != w.lock.Rev:
		w.lock.Rev = result.Read[1].Rev // the lock's key has moved to a new lease
		return w.Write(ctx, s)
	default:
		return ErrScheduleConflict
	}
	return nil
}

// LockReport describes a name that has a held lock, a schedule, or both. In JSON it extends Lock.
type LockReport struct {
	Name     string      `json:"name"`
	Holder   *Contender  `json:"holder,omitempty"`
	Waiters  []Contender `json:"waiters"`
	Schedule *Schedule   `json:"schedule,omitempty"`
	Warning  string      `json:"warning,omitempty"`
}

// LockReports returns all held locks and all schedules, sorted by name. prefix is the cluster's, for warnings.
func (c *Client) LockReports(ctx context.Context, prefix string) ([]LockReport, error) {
	byName := map[string]LockReport{}
	for _, root := range []string{onceRoot, schedulesRoot} {
		err := c.listRange(ctx, lease.Range{Below: root, Few: true}, func(r cluster.Record) {
			name, s := strings.TrimPrefix(r.Path, root), decodeSchedule(r)
			report := LockReport{Name: name, Waiters: []Contender{}, Schedule: &s}
			if root == schedulesRoot {
				report.Warning = s.Warning(prefix, name, time.Now())
			}
			byName[name] = report
		})
		if err != nil && !errors.Is(err, cluster.ErrRefused) { // a role may cover locks only
			return nil, fmt.Errorf("read schedules: %w", err)
		}
	}
	locks, err := c.Locks(ctx)
	if err != nil {
		return nil, err
	}
	for _, l := range locks {
		r := byName[l.Name]
		r.Name, r.Holder, r.Waiters = l.Name, &l.Holder, l.Waiters
		byName[l.Name] = r
	}
	reports := []LockReport{}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r := byName[name]
		if s := r.Schedule; s != nil && s.Result == RunRunning && (r.Holder == nil || r.Holder.Epoch != s.Epoch) {
			again, err := c.readPaths(ctx, schedulesRoot+name) // the run may have ended between the two listings
			if err != nil {
				return nil, fmt.Errorf("read schedule %s: %w", name, err)
			}
			if again[0].Rev == s.rev {
				s.Result = RunInterrupted
			}
		}
		reports = append(reports, r)
	}
	return reports, nil
}
