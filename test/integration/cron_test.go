//go:build linux && e2e

package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
)

func TestCronRunsNoTimeTwiceUnderKills(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "cron")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", binary, "./testdata/cron").CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	runs, output, err := os.Pipe()
	w.must(err)
	defer runs.Close()
	defer output.Close()
	processes := map[int]*exec.Cmd{}
	start := func() {
		cmd := exec.CommandContext(t.Context(), binary, w.Client.Endpoints()...)
		cmd.Stdout, cmd.Stderr = output, t.Output()
		w.must(cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() })
		processes[cmd.Process.Pid] = cmd
	}
	start()
	start()
	for kills, last := 0, int64(0); kills < 4; {
		pid, due, hangs := 0, int64(0), false
		w.must(runs.SetReadDeadline(time.Now().Add(waitTimeout)))
		_, err := fmt.Fscanln(runs, &pid, &due, &hangs)
		w.must(err)
		if due <= last {
			t.Fatalf("%d ran after %d", due, last)
		}
		last = due
		if !hangs {
			continue
		}
		w.must(processes[pid].Process.Kill())
		_ = processes[pid].Wait()
		kills++
		// End the lease as a supervisor would, so that the next turn comes while the killed run's time is still the
		// newest.
		holder, err := w.Client.Get(w.ctx, "/drm/turns/tick/", clientv3.WithFirstCreate()...)
		w.must(err)
		_, err = w.Client.Revoke(w.ctx, clientv3.LeaseID(holder.Kvs[0].Lease))
		w.must(err)
		start()
	}
}

func TestSchedulesAreListed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, etcdtest.Start(t).Endpoints())
	node, err := drm.Open(w.ctx, drm.Options{ID: "web", Endpoints: w.Client.Endpoints(), TTL: time.Hour})
	w.must(err)
	defer node.Close()
	expect := func(args, pattern string) {
		t.Helper()
		if out, code := w.runDrm(strings.Fields(args)...); code != 0 || !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("drm %s: code %d, want %s in\n%s", args, code, pattern, out)
		}
	}
	for want, result := range map[string]error{"succeeded": nil, "failed: disk full": errors.New("disk full"), "interrupted": context.Canceled} {
		w.must(w.Put(w.ctx, "schedules/report", `{"due":"2020-01-01T00:00:00Z"}`))
		ctx, cancel := context.WithTimeout(w.ctx, waitTimeout)
		w.must(node.Cron(ctx, "report", "@yearly", func(context.Context, time.Time) error {
			expect("get locks", `(?s)LOCK.*report +web.*SCHEDULE.*web +running`)
			cancel()
			return result
		}))
		expect("get lock/report", `report +@yearly .* \d+-01-01T00:00:00Z +web +`+want)
	}
	w.must(w.Put(w.ctx, "schedules/crashed", `{"due":"2020-01-01T00:00:00Z","epoch":"1","result":"running"}`))
	expect("get lock/crashed -o json", `"result": "interrupted"`)
	w.must(w.Put(w.ctx, "schedules/early", `{"due":"2999-01-01T00:00:00Z"}`))
	expect("get", `early .*ahead.* delete the key /drm/schedules/early`)
}
