package schedule

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/control/cron"
)

// obstacleKind is something that keeps a process from beginning a run. Of several kinds, the first is reported: an
// outage also leaves the keys of other processes in the lock's queue.
type obstacleKind int

const (
	cannotRun obstacleKind = iota
	storeFailed
	notStarted
	leftToOthers
	lockTaken
	obstacleKinds
)

type obstacle struct {
	seen   time.Time
	reason string
}

// obstacles has the last obstacle of each kind. Its methods may be called concurrently.
type obstacles [obstacleKinds]atomic.Pointer[obstacle]

func (o *obstacles) note(kind obstacleKind, seen time.Time, reason string) {
	o[kind].Store(&obstacle{seen, reason})
}

// explain returns why the process has not run the time due.
func (o *obstacles) explain(due time.Time) string {
	for kind := range o {
		if last := o[kind].Load(); last != nil && !last.seen.Before(due) {
			return last.reason
		}
	}
	return "etcd or the process did not respond before the next time"
}

// recordMissed records that the times of set up to until have no run, and why. It returns those that are not due to a
// pause.
func (j *Job) recordMissed(s *control.ScheduleRecord, set cron.Set, until time.Time) (missed cron.Span) {
	if !s.Paused {
		missed = set.FindSpan(s.Covered(), until)
	}
	if ended := s.FindNewestRun().Ended; set.IsDue(s.Covered(), ended) { // the newest time of that run could have followed it
		busyUntil := set.FindNewest(s.Covered(), ended).Add(-time.Second)
		s.Miss(set, times.Earlier(busyUntil, until), "no process was free to run it before the next time")
	}
	s.Miss(set, until, j.obstacles.explain(set.Next(s.Covered())))
	return missed
}

func (j *Job) logMissed(message string, missed cron.Span) {
	count := slog.Int("missed", missed.Count)
	if missed.Count == cron.MaxCounted {
		count = slog.String("missed", fmt.Sprint(missed.Count, "+"))
	}
	if missed.Count > 0 {
		j.Log.Warn(message, count, "first", missed.First, "last", missed.Last)
	}
}
