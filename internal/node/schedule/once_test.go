package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const markerKey = "schedules-once/x"

// onceRig makes the calls of a job with a period of one hour, one at a time. It starts at midnight.
type onceRig struct {
	*slowStore
	t      *testing.T
	client *control.Client

	lostAnswers int      // how many requests get no response, from the next write of the marker on, which commits
	denied      []string // the paths that the role doesn't cover
	readOnly    string   // a path whose writes get no response
}

// testCall describes a caller.
type testCall struct {
	skew, waited time.Duration
	run          func() error // may be nil
	beforeLock   func() error // an error is that of Lock
}

func playOnce(t *testing.T, f func(*onceRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &onceRig{slowStore: newSlowStore(0), t: t}
		r.client = control.New(control.Config{Store: control.NewStore(r, r.memory.Now)})
		f(r)
	})
}

func (r *onceRig) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	switch op := ops[0]; {
	case slices.ContainsFunc(op.Read, func(path string) bool { return slices.Contains(r.denied, path) }):
		return cluster.Answer{}, cluster.ErrRefused
	case op.Path == markerKey && r.lostAnswers > 0:
		_, _ = r.slowStore.Commit(ctx, ops)
		fallthrough
	case r.lostAnswers > 0 && len(r.memory.List(markerKey)) > 0:
		r.lostAnswers--
		fallthrough
	case op.Path != "" && op.Path == r.readOnly:
		return cluster.Answer{}, errors.New("no answer")
	}
	return r.slowStore.Commit(ctx, ops)
}

func (r *onceRig) Renew(ctx context.Context, ids []cluster.LeaseID, urgency cluster.Urgency, ack func(cluster.Ack)) error {
	return r.memory.Client("a").Renew(ctx, ids, urgency, ack)
}

func (r *onceRig) Revoke(ctx context.Context, id cluster.LeaseID) error {
	return r.memory.Client("a").Revoke(ctx, id)
}

// expect makes a call after pause. want is "runs", "skips" or "fails", followed by " and warns" for a wrong clock.
func (r *onceRig) expect(pause time.Duration, c testCall, want string) {
	r.t.Helper()
	time.Sleep(pause)
	got, warning := "", ""
	job := Job{
		Name: "x", Node: "a", Control: r.client, Group: NewGroup(r, time.Hour), Log: slog.New(slog.DiscardHandler),
		Now: func() time.Time { return time.Now().Add(c.skew) },
		Func: func(context.Context, time.Time) (_ *int, err error) {
			if got = "runs"; c.run != nil {
				err = c.run()
			}
			return nil, err
		},
		Lock: func(ctx context.Context, name string, f func(context.Context, int64) error) error {
			if c.beforeLock != nil {
				if err := c.beforeLock(); err != nil {
					return err
				}
			}
			ctx, lose := context.WithTimeout(ctx, time.Hour)
			defer lose()
			epoch := r.memory.Put(lockKey, "{}")
			defer r.memory.Delete(lockKey)
			ctx, unmark := r.client.MarkLocked(ctx, name, &control.HeldLock{Held: ctx, Epoch: epoch})
			defer unmark()
			return f(ctx, epoch)
		},
	}
	err := job.RunOnce(r.t.Context(), Once{Period: time.Hour, Began: job.Now().Add(-c.waited), Warn: func(string) { warning = " and warns" }})
	if errors.Is(err, ErrNotChosen) {
		got += "skips"
	} else if err != nil {
		got += "fails"
	}
	if got += warning; got != want {
		r.t.Errorf("at %s the call %s, want that it %s; error: %v", time.Now().UTC().Format(time.Stamp), got, want, err)
	}
}

// expectReport compares the problems and the history of the job with want.
func (r *onceRig) expectReport(want string) control.Schedule {
	r.t.Helper()
	s, err := r.client.Schedule(r.t.Context(), "x")
	got := []string{fmt.Sprint(s.Problems)}
	for _, run := range s.Runs {
		got = append(got, fmt.Sprintf("%s %s", run.Due.Format("15:04"), run.Result))
	}
	if strings.Join(got, ", ") != want {
		r.t.Errorf("the report is %q, want %q; error: %v", got, want, err)
	}
	return s
}

// renewLeases does what a restart of etcd does.
func (r *onceRig) renewLeases() {
	marker, _ := r.memory.Get(markerKey)
	if err := r.Renew(r.t.Context(), []cluster.LeaseID{marker.Lease}, cluster.HighUrgency, func(cluster.Ack) {}); err != nil {
		r.t.Fatal(err)
	}
}

func TestOnceMeasuresThePeriodBetweenCalls(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.expect(2*time.Second, testCall{}, "runs")
		r.expect(59*time.Minute, testCall{}, "skips")
		r.renewLeases()
		r.expect(59*time.Second, testCall{}, "runs") // cron is a second quicker than an hour ago
		r.expect(2*time.Hour, testCall{waited: 2 * time.Hour}, "skips")
		r.expect(0, testCall{skew: -2 * time.Hour}, "skips") // its cron starts the call of 01:00 only now
		r.expect(0, testCall{}, "runs")
		for _, hours := range []time.Duration{1, 1, 3} {
			r.expect(0, testCall{waited: hours * time.Hour}, "skips")
		}
		r.expectReport("[], 03:00 succeeded, 02:00 missed, 01:00 succeeded, 00:00 succeeded")
	})
}

func TestOnceRepeatsARunOnRequest(t *testing.T) {
	for name, request := range map[string]func(*onceRig) error{
		"etcdctl del": func(r *onceRig) error { r.memory.Delete(markerKey); return nil },
		"drm trigger": func(r *onceRig) error { return r.client.TriggerSchedule(r.t.Context(), "x") },
		"drm trigger in a pause": func(r *onceRig) error {
			_, err := r.client.PauseSchedule(r.t.Context(), "x", true)
			return cmp.Or(err, r.client.TriggerSchedule(r.t.Context(), "x"))
		},
	} {
		playOnce(t, func(r *onceRig) {
			r.expect(0, testCall{run: func() error { return errors.New("disk full") }}, "runs")
			r.expect(40*time.Minute, testCall{}, "skips")
			requestErr := request(r)
			r.expect(0, testCall{waited: 40 * time.Minute}, "skips")
			r.expect(0, testCall{}, "runs")
			r.expect(0, testCall{}, "skips")
			if _, err := r.client.PauseSchedule(r.t.Context(), "x", false); cmp.Or(requestErr, err) != nil {
				r.t.Errorf("%s: %v", name, cmp.Or(requestErr, err))
			}
			r.expect(20*time.Minute, testCall{}, "runs")
			r.expectReport("[], 01:00 succeeded, 00:00 succeeded, 00:00 failed")
		})
	}
}

func TestOnceOutlivesAWrongClock(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.expect(0, testCall{skew: 6 * time.Hour}, "runs")
		r.expect(0, testCall{}, "skips and warns")
		r.expectReport("[record], 06:00 succeeded")
		r.expect(2*time.Hour, testCall{}, "runs and warns")
		r.expect(0, testCall{skew: 6 * time.Hour}, "skips and warns")
		if s := r.expectReport("[record], 02:00 succeeded, 06:00 succeeded"); s.LastSuccess.After(time.Now()) {
			r.t.Errorf("the last success is at %v, want the time of the last run", s.LastSuccess)
		}
		r.expect(2*time.Hour, testCall{}, "runs")
		r.expect(2*time.Hour, testCall{}, "runs")
		r.expectReport("[], 06:00 succeeded, 04:00 succeeded, 02:00 succeeded, 06:00 succeeded")
		r.memory.Put(markerKey, `{"due":"2999-01-01T00:00:00Z"}`) // a copy of the keys has no leases
		r.expect(2*time.Hour, testCall{}, "runs and warns")
	})
}

// The values are those that release 0.4 writes.
func TestOnceReadsTheKeysOfOlderVersions(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		const job, run = `"expression":"once in 1h0m0s",`, `"due":"2000-01-01T00:00:00Z","node":"old",`
		r.memory.Put(markerKey, `{`+job+run+`"result":"claimed"}`)
		r.expect(0, testCall{}, "skips")
		r.memory.Put(recordKey, `{`+job+`"since":"2000-01-01T00:00:00Z","runs":[{`+run+`"epoch":"1","result":"failed"}]}`)
		r.memory.Delete(markerKey)
		r.expect(70*time.Minute, testCall{waited: 70 * time.Minute}, "skips")
		r.expect(0, testCall{waited: 20 * time.Minute}, "skips")
		r.expect(0, testCall{}, "runs")
		r.expectReport("[], 01:10 succeeded, 00:00 failed")
	})
}

func TestOnceWithLostAnswers(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.lostAnswers = 1
		r.expect(0, testCall{}, "runs")
		r.expect(0, testCall{}, "skips")
		r.lostAnswers = 1000
		r.expect(2*time.Hour, testCall{}, "fails")
		r.lostAnswers = 0
		r.expect(0, testCall{}, "runs") // a caller that never learns that it was chosen doesn't use up the period
	})
}

// The chosen caller loses etcd before it has recorded anything but its marker, and that expires.
func TestOnceChecksAgainUnderTheLock(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.readOnly = recordKey
		r.expect(0, testCall{beforeLock: func() error {
			r.readOnly = ""
			r.expect(2*time.Hour, testCall{waited: 2 * time.Hour}, "runs")
			return nil
		}}, "skips")
	})
}

func TestOnceReportsACallThatDoesNotGetTheLock(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.expect(0, testCall{beforeLock: func() error {
			r.expect(2*time.Hour, testCall{waited: 2 * time.Hour}, "skips")
			r.expectReport("[overdue], 00:00 waiting")
			r.expect(0, testCall{beforeLock: func() error { return cluster.ErrLocked }}, "fails")
			return cluster.ErrLocked
		}}, "fails")
		if s := r.expectReport("[missed], 02:00 skipped"); s.Runs[0].Times != 2 || s.Runs[0].First.Hour() != 0 {
			r.t.Errorf("the entry is %+v, want two times from 00:00", s.Runs[0])
		}
	})
}

func TestOnceRecordsItsResultAfterAShortOutage(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.expect(0, testCall{run: func() error { r.lostAnswers = 100; return nil }}, "runs")
		r.lostAnswers = 0
		r.expectReport("[], 00:00 succeeded")
	})
}

// Recording a run takes four requests, which exceed the first timeout here.
func TestOnceRunsOnASlowStore(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.cost = 2 * time.Second
		r.expect(0, testCall{}, "runs")
		r.expectReport("[], 00:00 succeeded")
	})
}

func TestOnceUnderARoleForLocksAndMarkers(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.denied = []string{recordKey, "cordons/a"}
		r.expect(0, testCall{}, "runs")
		r.expect(0, testCall{}, "skips")
		r.expect(2*time.Hour, testCall{waited: 2 * time.Hour}, "fails")
		r.expect(0, testCall{}, "runs")
	})
}

func TestOnceOnACordonedNode(t *testing.T) {
	playOnce(t, func(r *onceRig) {
		r.memory.Put("cordons/a", "new disk")
		time.AfterFunc(10*time.Second, func() { r.memory.Put(markerKey, `{"due":"2000-01-01T00:00:10Z","node":"b"}`) })
		r.expect(0, testCall{}, "skips")
		r.expect(2*time.Hour, testCall{}, "runs")
	})
}
