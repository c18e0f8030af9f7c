package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cmd/drm/internal/diagnose"
)

func TestDoctorOfSchedules(t *testing.T) {
	t.Parallel()
	d := newTestCLI(t)
	putSchedule := func(name, more string) { // its next time is years away
		d.put("schedules/"+name, fmt.Sprintf(`{"expression":"@every 1000000h","since":%q%s}`, time.Now().UTC().Format(time.RFC3339), more))
	}
	putSchedule("resting", `,"paused":true`)
	putSchedule("backup", "")
	d.put("schedules-processes/backup/1", `{"node":"a","expression":"@every 1000000h"}`)
	code, of := callDoctor(t, d.env)
	expectFinding(t, of("schedules"), diagnose.OK, "2 schedules without a problem; paused: resting")
	expectFinding(t, of("nodes"), diagnose.OK, "none is needed")
	if code != 0 {
		t.Errorf("code %d with only schedules, want 0", code)
	}

	putSchedule("backup", `,"runs":[{"due":"2020-01-01T00:00:00Z","result":"failed","error":"exit code 3"}]`)
	code, of = callDoctor(t, d.env)
	expectFinding(t, of("schedules"), diagnose.Warning, "schedule backup: the run of 2020-01-01T00:00:00Z failed: exit code 3")
	if remedy := of("schedules").Remedy; code != 1 || !strings.Contains(remedy, "drm trigger schedule/backup") {
		t.Errorf("code %d and the remedy %q, want 1 and drm trigger", code, remedy)
	}

	for i := range 12 {
		putSchedule(fmt.Sprint("orphan-", i), "")
	}
	d.put("resources/job/a", "{}")
	out := d.expectRun("", 2, "troubled: 3 more schedules", "doctor", "-o", "json")
	if named := strings.Count(out, "no process has the schedule"); named != 9 || !strings.Contains(out, "no resource runs") {
		t.Errorf("%d schedules without a process are named, want 9, and that no resource runs:\n%s", named, out)
	}
}
