//go:build linux && e2e

package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/long"
)

// scheduleEdit is an interval of @every, in seconds, and when the first process with it was started.
type scheduleEdit struct {
	seconds int64
	started time.Time
}

// Processes of drm exec are killed, shut down and restarted with other expressions, always during a run. Every due time
// runs once or is recorded as not run, and the record agrees with the commands' own log.
func TestExecCronAccountsForEveryDueTime(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newExecWorld(t)
	end := filepath.Join(w.Dir, "end") // each run waits for a line from this pipe
	w.must(syscall.Mkfifo(end, 0o600))
	var edits []scheduleEdit
	machines := map[string]*execScript{}
	start := func(node string, seconds int64, flags string) {
		if len(edits) == 0 || edits[len(edits)-1].seconds != seconds {
			edits = append(edits, scheduleEdit{seconds, time.Now()})
		}
		machines[node] = w.startExec(fmt.Sprintf(`--node %s --cron '@every %ds' %s -- sh -c 'echo began $DRM_SCHEDULED %[1]s >>log
			read _ <end; echo ended $DRM_SCHEDULED %[1]s >>log'`, node, seconds, flags))
		w.eventually(node+" has the schedule", func() (bool, string) {
			out, _ := w.runDrm("get", "schedules")
			return strings.Contains(out, fmt.Sprintf("@every %ds", seconds)) && strings.Contains(out, node), out
		})
	}
	start("node-0", 1, "")
	start("node-1", 1, "--finish-timeout 1h")
	const steps = 9
	for step := range steps {
		node := w.awaitRun(step + 1)
		machine := machines[node]
		switch step % 3 {
		case 0:
			w.must(machine.Process.Kill())
		case 1:
			machine.sendSignal(syscall.SIGTERM)
			machine.awaitStderr("shutting down")
			if strings.Contains(machine.readStderr(), "once the scheduled run has ended") {
				w.must(os.WriteFile(end, []byte("\n"), 0o600))
			}
		case 2:
			w.must(os.WriteFile(end, []byte("\n"), 0o600))
			continue
		}
		machine.drainOutput()
		delete(machines, node)
		start(fmt.Sprint("node-", step+2), int64(1+step/2%3), []string{"", "--finish-timeout 1h"}[step%2])
	}
	w.awaitRun(steps + 1)
	w.judgeSchedule(edits)
	for _, machine := range machines {
		w.must(machine.Process.Kill())
		machine.drainOutput()
	}
}

// readRunLog returns the lines that the commands have logged, each split into event, due time and node.
func (w execWorld) readRunLog(event string) (lines [][]string) {
	text, _ := os.ReadFile(filepath.Join(w.Dir, "log")) // it is missing before the first run
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == event {
			lines = append(lines, fields)
		}
	}
	return lines
}

// awaitRun waits until run number n has begun, and returns its node.
func (w execWorld) awaitRun(n int) (node string) {
	w.t.Helper()
	w.eventually(fmt.Sprint("run ", n, " has begun"), func() (bool, string) {
		began := w.readRunLog("began")
		return len(began) >= n, fmt.Sprint(began)
	})
	return w.readRunLog("began")[n-1][2]
}

// readScheduleHistory returns the latest result of each second that an entry has covered in any version of the record.
// It also returns when each new expression was first seen, and the time up to which the record is complete.
func (w execWorld) readScheduleHistory() (results map[int64]control.RunResult, seen []time.Time, covered time.Time) {
	w.t.Helper()
	key := w.Prefix + "schedules/job"
	last, err := w.Client.Get(w.ctx, key)
	w.must(err)
	results = map[int64]control.RunResult{}
	for changes := range w.Client.Watch(w.ctx, key, clientv3.WithRev(1)) {
		for _, change := range changes.Events {
			var record control.ScheduleRecord
			w.must(json.Unmarshal(change.Kv.Value, &record))
			for _, run := range slices.Backward(record.Runs) {
				for second := cmp.Or(run.First, run.Due).Unix(); second <= run.Due.Unix(); second++ {
					results[second] = run.Result
				}
			}
			if seen = append(seen, record.Since); change.Kv.ModRevision == last.Kvs[0].ModRevision {
				return results, seen, record.Covered()
			}
		}
	}
	w.t.Fatal("the watch has ended before the record's last version")
	return nil, nil, covered
}

// judgeSchedule compares the history of the record with the commands' log.
func (w execWorld) judgeSchedule(edits []scheduleEdit) {
	w.t.Helper()
	results, seen, covered := w.readScheduleHistory()
	truth := map[int64]string{}
	for _, event := range []string{"began", "ended"} {
		for _, line := range w.readRunLog(event) {
			due, err := time.Parse(time.RFC3339, line[1])
			if w.must(err); truth[due.Unix()] == event {
				w.t.Errorf("the run of %v %s twice", due, event)
			}
			truth[due.Unix()] = event
		}
	}
	allowed := map[string][]control.RunResult{
		"": {control.RunMissed}, "began": {control.RunInterrupted, control.RunRunning}, "ended": {control.RunSucceeded},
	}
	counts := map[control.RunResult]int{}
	for second := seen[0].Unix() + 1; second <= covered.Unix(); second++ {
		i, _ := slices.BinarySearchFunc(edits, second, func(e scheduleEdit, second int64) int { return cmp.Compare(e.started.Unix(), second) })
		// An edit counts from when its process has reached etcd, so a time just after the start may belong to neither.
		isDue := second%edits[i-1].seconds == 0 && !slices.ContainsFunc(seen, func(since time.Time) bool {
			return second <= since.Unix() && (i == len(edits) || since.Before(edits[i].started))
		})
		if (isDue || truth[second] != "") && !slices.Contains(allowed[truth[second]], results[second]) {
			w.t.Errorf("the time %v is recorded as %q, and the commands' log says %q", time.Unix(second, 0), results[second], truth[second])
		}
		counts[results[second]]++
	}
	if counts[control.RunInterrupted] < 3 || counts[control.RunSucceeded] < 3 || len(edits) < 4 {
		w.t.Errorf("the faults were too mild: %d edits, and the results %v", len(edits), counts)
	}
}
