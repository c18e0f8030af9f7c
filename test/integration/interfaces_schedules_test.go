//go:build linux && e2e

package integration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// scheduleSummary has the parts of a schedule's report that all interfaces return.
type scheduleSummary struct {
	Name, Expression, Phase, Reason string
	Problems                        []string
	Next                            time.Time
	Processes                       []struct{ Node string }
	Runs                            []struct {
		Due, Started        time.Time
		Node, Result, Error string
	}
}

// expectScheduleReports waits until the report of the only schedule matches pattern, and checks that all interfaces
// agree.
func (c *interfaces) expectScheduleReports(pattern string) {
	c.t.Helper()
	var want string
	c.eventually("the library reports "+pattern, func() (bool, string) {
		all, err := c.nodes[1].Schedules(c.ctx)
		c.must(err)
		var summaries []scheduleSummary
		text, err := json.Marshal(all)
		c.must(cmp.Or(err, json.Unmarshal(text, &summaries)))
		for i, s := range all {
			for _, node := range s.Nodes {
				summaries[i].Processes = append(summaries[i].Processes, struct{ Node string }{node})
			}
		}
		want = fmt.Sprint(summaries)
		return regexp.MustCompile(pattern).MatchString(want), want
	})
	var get []scheduleSummary
	var described, one scheduleSummary
	var list struct{ Items []scheduleSummary }
	var locks struct{ Schedules []scheduleSummary }
	c.runJSON(&get, "get", "schedules")
	c.runJSON(&described, "describe", "schedule/report")
	c.call(0, "GET", "/v1/schedules", "", &list)
	c.call(1, "GET", "/v1/schedules/report", "", &one)
	c.call(1, "GET", "/v1/locks", "", &locks)
	for from, got := range map[string][]scheduleSummary{
		"drm get": get, "drm describe": {described}, "/v1/schedules": list.Items, "/v1/schedules/report": {one}, "/v1/locks": locks.Schedules,
	} {
		if fmt.Sprint(got) != want {
			c.t.Errorf("%s reports\n%v, and the library\n%s", from, got, want)
		}
	}
}

func TestInterfacesOperateSchedulesAlike(t *testing.T) {
	c := newInterfaces(t)
	ctx, stop := context.WithCancel(c.ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	results := make(chan error, 1)
	running.Go(func() {
		_ = c.nodes[0].Cron(ctx, "report", "@every 240000h", func(context.Context, time.Time) error { return <-results }) // it ends with ctx
	})
	expectCommand := func(args string, wantCode int, pattern string) {
		t.Helper()
		if out, code := c.runDrm(strings.Fields(args)...); code != wantCode || !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("drm %s: code %d, want %d and %s in\n%s", args, code, wantCode, pattern, out)
		}
	}
	expectStatus := func(method, path string, want int) {
		t.Helper()
		if got := c.call(1, method, "/v1/schedules/"+path, "", nil); got != want {
			t.Errorf("%s %s: status %d, want %d", method, path, got, want)
		}
	}
	c.expectScheduleReports(`scheduled .* 2052-.* \[{a}\] \[\]`)
	results <- errors.New("disk full")
	expectCommand("trigger schedule/report", 0, "is triggered")
	c.expectScheduleReports(`troubled .*\[failed\].* a failed disk full`)
	expectCommand("get --state troubled", 0, `report .*troubled .*failed: disk full`)
	expectCommand("describe schedule/report", 0, `(?s)Processes: +a\n.*triggered +a .*failed: disk full`)
	expectStatus("POST", "report/pause", http.StatusOK)
	expectCommand("pause schedule/report", 0, "was already paused")
	c.expectScheduleReports(`paused .* 0001-`)
	expectCommand("resume schedule/report", 0, "is resumed")
	results <- nil
	expectStatus("POST", "report/trigger", http.StatusOK)
	c.expectScheduleReports(`scheduled .* a succeeded .* a failed`)

	expectCommand("pause schedule/reprot", 1, "did you mean report")
	expectCommand("trigger job/report", 2, "expected schedule/NAME")
	expectStatus("POST", "other/resume", http.StatusNotFound)
	expectCommand("remove schedule/report", 1, "processes on a")
	expectStatus("DELETE", "report", http.StatusConflict)
	stop()
	c.expectScheduleReports(`troubled .*\[no_process\]`)
	expectStatus("POST", "report/trigger", http.StatusConflict)
	expectStatus("DELETE", "report", http.StatusNoContent)
	expectCommand("get schedule/report", 1, "no schedule")
}
