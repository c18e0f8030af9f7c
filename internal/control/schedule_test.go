package control

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cluster/clustertest"
	"github.com/drm-cluster/drm/internal/control/cron"
	"github.com/drm-cluster/drm/lease"
)

// playSchedules calls f with a client on an empty store, at midnight on 1 January 2000.
func playSchedules(t *testing.T, f func(*testing.T, *Client, *clustertest.Memory)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		memory := clustertest.NewMemory(1)
		f(t, New(Config{Store: listingStore{memory: memory}}), memory)
	})
}

// listingStore has the two methods that schedules need.
type listingStore struct {
	Store
	memory *clustertest.Memory
}

func (s listingStore) Commit(ctx context.Context, ops []cluster.Op) (cluster.Answer, error) {
	return s.memory.Client("a").Commit(ctx, ops)
}

func (s listingStore) List(_ context.Context, r lease.Range, each func(cluster.Batch) error) error {
	return each(cluster.Batch{Records: s.memory.List(r.Below)})
}

func TestScheduleProblems(t *testing.T) {
	const (
		hourly  = `{"expression":"@hourly","since":"1999-12-31T00:00:00Z",`
		ok      = `{"due":"2000-01-01T00:00:00Z","result":"succeeded"}`
		running = `{"due":"2000-01-01T00:00:00Z","result":"running","epoch":"EPOCH"}`
		failed  = `{"due":"1999-12-31T23:00:00Z","result":"failed"}`
		skipped = `{"due":"2000-01-01T00:00:00Z","result":"skipped"}`
		process = `{"node":"a","expression":"@hourly"}`
	)
	for name, c := range map[string]struct {
		record, process string
		minutes         time.Duration
		want            string
	}{
		"waiting":                  {hourly + `"runs":[` + ok + `,` + failed + `]}`, process, 60, "scheduled []"},
		"running":                  {hourly + `"runs":[` + running + `]}`, process, 59, "running []"},
		"running after a failure":  {hourly + `"runs":[` + running + `,` + failed + `]}`, process, 0, "troubled [failed]"},
		"skipped after a failure":  {hourly + `"runs":[` + skipped + `,` + failed + `]}`, process, 0, "troubled [failed missed]"},
		"running without the lock": {hourly + `"runs":[` + strings.Replace(running, "EPOCH", "999", 1) + `]}`, process, 0, "troubled [failed]"},
		"outlasting":               {hourly + `"runs":[` + running + `]}`, process, 61, "troubled [overrun]"},
		"overdue":                  {hourly + `"runs":[` + ok + `]}`, process, 62, "troubled [overdue]"},
		"trigger overdue":          {hourly + `"triggered_at":"2000-01-01T00:00:00Z","runs":[` + ok + `]}`, process, 2, "troubled [overdue]"},
		"no process":               {hourly + `"runs":[` + ok + `]}`, "", 0, "troubled [no_process]"},
		"paused":                   {hourly + `"paused":true,"runs":[` + failed + `]}`, "", 600, "paused []"},
		"of 0.3":                   {`{"expression":"@hourly","due":"2000-01-01T00:00:00Z","result":"succeeded"}`, process, 0, "scheduled []"},
		"of 0.3, overdue":          {`{"expression":"@hourly","due":"1999-12-31T00:00:00Z","result":"failed"}`, process, 0, "troubled [failed overdue]"},
		"once-in":                  {`{"expression":"once in 1h0m0s","since":"1999-01-01T00:00:00Z","runs":[` + ok + `]}`, "", 600, "scheduled []"},
		"once-in, hanging": {
			`{"expression":"once in 1h0m0s","since":"1999-01-01T00:00:00Z","runs":[{"first":"2000-01-01T01:00:00Z","result":"skipped"},` + running + `]}`,
			"", 61, "troubled [overrun]",
		},
		"unknown time zone": {`{"expression":"CRON_TZ=Mars/Olympus @daily","due":"2000-01-01T00:00:00Z"}`, `{"expression":"CRON_TZ=Mars/Olympus @daily"}`, 0, "unknown []"},
		"unreadable":        {`garbage`, process, 0, "troubled [record]"},
		"ahead":             {`{"expression":"@hourly","since":"2001-01-01T00:00:00Z"}`, process, 0, "troubled [record]"},
	} {
		playSchedules(t, func(t *testing.T, client *Client, memory *clustertest.Memory) {
			epoch := memory.Put("turns/x/key", "{}")
			memory.Put("schedules/x", strings.Replace(c.record, "EPOCH", fmt.Sprint(epoch), 1))
			memory.Put("schedules/x2", "another schedule")
			if c.process != "" {
				memory.Put(ProcessPath("x", 1), c.process)
			}
			time.Sleep(c.minutes * time.Minute)
			s, err := client.Schedule(t.Context(), "x")
			if got := fmt.Sprint(s.Phase, " ", s.Problems); got != c.want || err != nil {
				t.Errorf("%s: got %s (%s), want %s; error: %v", name, got, s.Reason, c.want, err)
			}
			if explained := s.Phase == Troubled || s.Phase == Unknown; explained != (s.Reason != "") {
				t.Errorf("%s: the phase is %s, and the reason %q", name, s.Phase, s.Reason)
			}
		})
	}
}

func TestHistoryKeepsTheLastRunBehindSkippedTimes(t *testing.T) {
	var s ScheduleRecord
	for epoch := range int64(30) {
		s.BeginRun(Run{Epoch: epoch})
		s.EndRun(Run{Epoch: epoch, Result: []RunResult{RunFailed, RunSucceeded}[epoch%2]})
	}
	for i := range 100 {
		s.Skip(cron.Span{Count: 1}, Run{Result: []RunResult{RunSkipped, RunPaused}[i%2]})
	}
	if last := s.findEntry(Run.HasBegun); len(s.Runs) != 20 || last == nil || last.Epoch != 29 || s.Failures != 15 {
		t.Errorf("%d entries, %d failures, and the last run is %+v; want 20, 15 and epoch 29", len(s.Runs), s.Failures, last)
	}
}

func TestHistoryKeepsTheLastFailure(t *testing.T) {
	var s ScheduleRecord
	for epoch := range int64(50) {
		s.BeginRun(Run{Epoch: epoch})
		s.EndRun(Run{Epoch: epoch, Result: map[bool]RunResult{true: RunFailed, false: RunSucceeded}[epoch < 5]})
	}
	if n := len(s.Runs); n != 20 || s.Runs[n-1].Epoch != 4 || s.Runs[n-2].Epoch != 31 {
		t.Errorf("the history is %+v; want the last 19 runs, and the failure with epoch 4", s.Runs)
	}
}

// The record of release 0.3 has only the last run. An update keeps that run, as the first entry of the history.
func TestUpdateKeepsTheRunOfAnOldRecord(t *testing.T) {
	playSchedules(t, func(t *testing.T, client *Client, memory *clustertest.Memory) {
		const run = `"due":"1999-12-31T23:00:00Z","node":"a","epoch":"7","result":"failed","error":"full","ended":"1999-12-31T23:01:00Z"`
		memory.Put("schedules/x", `{"expression":"@hourly",`+run+`}`)
		_, err := client.UpdateSchedule(t.Context(), "x", 0, func(s *ScheduleRecord, _ []Process) error {
			s.Paused = true
			return nil
		})
		const want = `{"expression":"@hourly","since":"1999-12-31T23:00:00Z","runs":[{` + run + `}],"paused":true,"failures":1}`
		if stored, _ := memory.Get("schedules/x"); err != nil || string(stored.Value) != want {
			t.Errorf("the record has become %s (%v), want %s", stored.Value, err, want)
		}
	})
}
