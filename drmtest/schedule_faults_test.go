package drmtest_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// alternating has two expressions without a common time. Minute m belongs to alternating[m%2].
var alternating = [2]string{"0-58/2 * * * *", "1-59/2 * * * *"}

// scheduleExperiment disturbs the processes of a schedule, and records from outside what is due and what runs.
type scheduleExperiment struct {
	t         *testing.T
	cluster   *drmtest.Cluster
	random    *rand.Rand
	operator  *drmtest.Node
	processes [2]*cronProcess
	edits     []time.Time // edit i has put alternating[i%2] in force

	mu       sync.Mutex
	ran      map[time.Time]string // by due time: the result that the function has returned, or "running"
	reported map[time.Time]string // by due time: the latest result that a report has shown
}

// Through kills, deploys, edits, pauses and outages, every due time runs once or is reported as not run.
func TestEveryDueTimeIsAccountedFor(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(long.Count(2, 6)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, c *drmtest.Cluster) {
				s := &scheduleExperiment{
					t: t, cluster: c, random: rand.New(rand.NewPCG(seed, 1)), operator: c.Start("operator", nil),
					edits: []time.Time{time.Now()}, ran: map[time.Time]string{}, reported: map[time.Time]string{},
				}
				s.start(0)
				s.start(1)
				for range 40 {
					s.disturb()
					s.wait(3 * time.Minute)
				}
				s.judge(seen)
			})
		})
	}
	for _, result := range []string{"succeeded", "failed", "interrupted", "missed", "paused"} {
		if seen[result] == 0 {
			t.Errorf("no time was %s, so the faults are too mild: %v", result, seen)
		}
	}
}

// start starts process i with the current expression.
func (s *scheduleExperiment) start(i int) {
	edit := len(s.edits) - 1
	edited := s.edits[edit]
	o := drm.Options{FinishTimeout: time.Duration(s.random.IntN(2)) * time.Minute, Log: slog.New(slog.DiscardHandler)}
	s.processes[i] = startCron(s.t, s.cluster, o, alternating[edit%2], func(ctx context.Context, due time.Time) error {
		if earlier := s.recordRun(due, "running"); earlier != "" || due.Before(edited) || due.After(time.Now()) {
			s.t.Errorf("%v runs at %v, after an edit at %v; its earlier result: %q", due, time.Now(), edited, earlier)
		}
		if err := work(ctx, []time.Duration{0, 50, 100, 20, 300, 70, 1}[due.Minute()%7]*time.Second); err != nil {
			return err
		}
		if due.Minute()%5 == 0 {
			s.recordRun(due, "failed")
			return errors.New("it fails")
		}
		s.recordRun(due, "succeeded")
		return nil
	})
}

func (s *scheduleExperiment) recordRun(due time.Time, result string) (earlier string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	earlier, s.ran[due.UTC()] = s.ran[due.UTC()], result
	return earlier
}

// disturb causes one fault, and ends it.
func (s *scheduleExperiment) disturb() {
	i := s.random.IntN(2)
	switch s.random.IntN(7) {
	case 0:
		s.processes[i].Kill()
		s.start(i)
	case 1:
		s.processes[i].shutDown()
		s.start(i)
	case 2: // a rolling edit, which may follow downtime
		s.processes[i].shutDown()
		if s.random.IntN(2) == 0 {
			s.processes[1-i].Kill()
			s.wait(5 * time.Minute)
		}
		s.edits = append(s.edits, time.Now())
		s.start(i)
		s.wait(3 * time.Minute)
		s.processes[1-i].shutDown()
		s.start(1 - i)
	case 3:
		s.processes[0].Kill()
		s.processes[1].shutDown()
		s.wait(10 * time.Minute)
		s.start(0)
		s.start(1)
	case 4:
		s.must(s.operator.PauseSchedule(s.t.Context(), "x"))
		s.wait(6 * time.Minute)
		s.must(s.operator.ResumeSchedule(s.t.Context(), "x"))
	case 5:
		s.processes[i].Cut()
		s.wait(3 * time.Minute)
		s.processes[i].Connect()
	case 6:
		s.cluster.StopStore()
		time.Sleep(time.Duration(s.random.Int64N(int64(5 * time.Minute))))
		s.cluster.StartStore()
		time.Sleep(15 * time.Second)
	}
}

func (s *scheduleExperiment) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// wait lets up to limit pass, and reads the report. Every other wait ends at a full minute, so that the next fault
// races with the start of a run.
func (s *scheduleExperiment) wait(limit time.Duration) {
	time.Sleep(time.Duration(s.random.Int64N(int64(limit))))
	s.readReport()
	if s.random.IntN(2) == 0 {
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
	}
}

// readReport adds the entries of the schedule's history to s.reported.
func (s *scheduleExperiment) readReport() {
	all, err := s.operator.Schedules(s.t.Context())
	s.must(err)
	for _, run := range slices.Backward(all[0].Runs) {
		for due := cmp.Or(run.First, run.Due); !due.After(run.Due); due = due.Add(time.Minute) {
			s.reported[due.UTC()] = run.Result
		}
	}
}

// judge compares the reports with what has happened, and counts the results in seen.
func (s *scheduleExperiment) judge(seen map[string]int) {
	end := time.Now()
	time.Sleep(12 * time.Minute) // two of the longest runs
	s.readReport()
	s.mu.Lock()
	defer s.mu.Unlock()
	for due := s.edits[0].UTC().Add(time.Minute); due.Before(end); due = due.Add(time.Minute) {
		edit, _ := slices.BinarySearchFunc(s.edits, due, time.Time.Compare)
		ran, reported := s.ran[due], s.reported[due]
		seen[reported]++
		switch {
		case ran == "" && due.Minute()%2 != (edit-1)%2: // it is no time of the expression in force
		case ran == "" && (reported == "missed" || reported == "paused" || reported == "interrupted"):
		case ran != "" && (reported == "interrupted" || reported == ran && ran != "running"):
		default:
			s.t.Errorf("the time %s has the result %q, and is reported as %q", due.Format("15:04"), ran, reported)
		}
	}
}
