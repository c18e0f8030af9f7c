package drmtest_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/drmtest"
	"github.com/drm-cluster/drm/internal/node"
	"github.com/drm-cluster/drm/internal/node/schedule"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// crontabs has machines whose cron calls drm exec --once-in every minute, and records from outside what runs.
type crontabs struct {
	t        *testing.T
	cluster  *drmtest.Cluster
	random   *rand.Rand
	period   time.Duration
	machines [3]*drmtest.Node
	calls    sync.WaitGroup

	due      []time.Time
	calm     map[time.Time]bool // the times at which etcd was up and a machine could reach it
	reported map[time.Time]string

	mu  sync.Mutex
	ran map[time.Time]int
}

// Through partitions and restarts of etcd, with callers that wait for minutes, every time of a crontab runs once or is
// reported as not run. A time at which a caller reaches etcd always runs.
func TestEveryCrontabTimeIsAccountedFor(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(long.Count(3, 9)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			drmtest.Run(t, func(t *testing.T, cluster *drmtest.Cluster) {
				c := &crontabs{
					t: t, cluster: cluster, random: rand.New(rand.NewPCG(seed, 2)), period: []time.Duration{10, 50, 60}[seed%3] * time.Second,
					calm: map[time.Time]bool{}, reported: map[time.Time]string{}, ran: map[time.Time]int{},
				}
				for i := range c.machines {
					c.machines[i] = cluster.StartWith(drm.Options{Log: slog.New(slog.DiscardHandler)}, nil)
				}
				for range 10 {
					c.disturb()
					c.callAtNextMinute(true)
					c.calls.Wait()
					c.readReport()
				}
				c.judge(seen)
			})
		})
	}
	if seen["missed"] == 0 || seen["late"] == 0 {
		t.Errorf("the faults are too mild: %v; want times that were missed, and times that ran late", seen)
	}
}

// callAtNextMinute starts a call on each machine, up to two seconds after the next full minute, and returns 30 s later.
func (c *crontabs) callAtNextMinute(calm bool) {
	due := time.Now().UTC().Truncate(time.Minute).Add(time.Minute)
	c.due, c.calm[due] = append(c.due, due), calm
	for i, machine := range c.machines {
		skew, jitter := time.Duration(i)*7*time.Second, time.Duration(c.random.Int64N(int64(2*time.Second)))
		job := (*node.Node)(machine.Node).NewJob("x")
		job.Lock, job.Now = machine.Lock, func() time.Time { return time.Now().Add(-skew) }
		job.Func = func(context.Context, time.Time) (*int, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.ran[due]++
			return nil, nil
		}
		c.calls.Go(func() {
			time.Sleep(due.Sub(job.Now()) + jitter)
			once := schedule.Once{Period: c.period, Began: job.Now(), Wait: time.Hour, Warn: func(text string) { c.t.Error(text) }}
			_ = job.RunOnce(c.t.Context(), once) // the judge compares the runs with the report
		})
	}
	time.Sleep(time.Until(due) + 30*time.Second)
}

// disturb stops etcd or cuts machines off, for up to four times of the crontab. The machines return in any order.
func (c *crontabs) disturb() {
	cut := c.random.Perm(len(c.machines))[:c.random.IntN(len(c.machines)+1)]
	for _, i := range cut {
		c.machines[i].Cut()
	}
	if len(cut) == 0 {
		c.cluster.StopStore()
	}
	for range c.random.IntN(5) {
		c.callAtNextMinute(len(cut) > 0 && len(cut) < len(c.machines))
	}
	c.cluster.StartStore()
	for _, i := range cut {
		c.machines[i].Connect()
		time.Sleep(time.Duration(c.random.IntN(3)) * 4 * time.Second)
	}
}

// readReport adds the entries of the schedule's history to c.reported.
func (c *crontabs) readReport() {
	all, err := c.machines[0].Schedules(c.t.Context())
	if err != nil || len(all[0].Problems) > 0 {
		c.t.Fatalf("after a calm minute, the schedules are %+v, want no problem; error: %v", all, err)
	}
	entries := map[time.Time]int{}
	for _, run := range slices.Backward(all[0].Runs) {
		for due := cmp.Or(run.First, run.Due).UTC().Truncate(time.Minute); !due.After(run.Due); due = due.Add(time.Minute) {
			c.reported[due] = run.Result
			if entries[due]++; entries[due] > 1 {
				c.t.Errorf("the time %s has several entries, want one: %+v", due.Format("15:04"), all[0].Runs)
			}
		}
	}
}

// judge compares the reports with what has happened, and counts the outcomes in seen.
func (c *crontabs) judge(seen map[string]int) {
	for _, due := range c.due {
		switch runs, reported := c.ran[due], c.reported[due]; {
		case runs == 1 && reported == "succeeded" && c.calm[due]:
			seen["on time"]++
		case runs == 1 && reported == "succeeded":
			seen["late"]++
		case runs == 0 && reported == "missed" && !c.calm[due]:
			seen["missed"]++
		default:
			c.t.Errorf("the time %s has %d runs, and is reported as %q; etcd was reachable: %t", due.Format("15:04"), runs, reported, c.calm[due])
		}
	}
}
