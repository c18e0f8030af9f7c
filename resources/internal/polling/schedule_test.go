package polling

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specs"
)

var noon = time.Date(2026, 5, 6, 12, 0, 0, 0, time.UTC)

const site = "https://api.example.com/"

func newTestSchedule(t *testing.T, id, fields string) *schedule {
	t.Helper()
	s := Defaults()
	if err := specs.Decode([]byte(`{"url": "`+site+`"`+fields+`}`), &s); err != nil {
		t.Fatal(err)
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	return newSchedule(&s, claim(id), noon)
}

// Ten thousand resources with a one-minute interval are spread evenly. Each keeps its offset within the minute,
// whichever node holds it and whenever the run started.
func TestPhaseIsSpreadAndStays(t *testing.T) {
	const n, interval = 10_000, time.Minute
	var at [60]int
	spec := newTestSchedule(t, "a", `, "jitter": 0`).spec
	for i := range n {
		id := fmt.Sprintf("poller-%d", i)
		first := newSchedule(spec, claim(id), noon).firstPollAt(noon, LastPoll{At: noon.Add(-time.Second)})
		if first.Before(noon) || first.After(noon.Add(interval)) {
			t.Fatalf("%s is first polled at %s", id, first)
		}
		at[int(first.Sub(noon)/time.Second)%60]++
		p := newSchedule(spec, claim(id), noon.Add(7*interval+31*time.Second))
		moved := p.firstPollAt(noon.Add(7*interval+31*time.Second), LastPoll{At: noon})
		if d := moved.Sub(first); d%interval != 0 {
			t.Fatalf("%s was polled at %s, and after it moved at %s", id, first, moved)
		}
		if next := p.afterSuccess(moved, moved.Add(time.Millisecond), 0); next.Sub(moved) != interval {
			t.Fatalf("%s is polled at %s and then at %s", id, moved, next)
		}
	}
	var chi float64
	for _, seen := range at {
		d := float64(seen) - n/60.0
		chi += d * d / (n / 60.0)
	}
	if chi > 100 { // 59 degrees of freedom: 1 in 1,500; the names are the same in each run
		t.Errorf("χ² is %.0f: %v", chi, at)
	}
}

// Polls start together at few times, which are evenly used and lie within each poll's jitter.
func TestJitterGroupsPolls(t *testing.T) {
	const n = 10_000
	for fields, want := range map[string]int{
		`"interval": "2s"`: 20, `"interval": "1s"`: 20, `"interval": "1s", "align": true`: 2, `"interval": "1s", "align": true, "jitter": 1`: 10,
	} {
		spec, starts := newTestSchedule(t, "a", ", "+fields).spec, map[time.Duration]int{}
		for i := range n {
			s := newSchedule(spec, claim(fmt.Sprint(i)), noon)
			at := s.afterSuccess(noon, noon, 0)
			if delay := at.Sub(s.nextTick(noon)); delay < 0 || delay >= s.maxJitter() {
				t.Fatalf("%s: a poll is delayed by %s, want less than %s", fields, delay, s.maxJitter())
			}
			starts[at.Sub(noon)%time.Duration(spec.Interval)]++
		}
		if most := slices.Max(slices.Collect(maps.Values(starts))); len(starts) != want || most > n/want*3/2 {
			t.Errorf("%s: up to %d polls start at each of %d times, want about %d at each of %d", fields, most, len(starts), n/want, want)
		}
	}
}

// Poll times that pass during a slow poll are skipped.
func TestMissedTimesAreSkipped(t *testing.T) {
	p := newTestSchedule(t, "a", `, "jitter": 0`)
	first := p.firstPollAt(noon, LastPoll{At: noon})
	if next := p.afterSuccess(first, first.Add(150*time.Second), 0); next != first.Add(3*time.Minute) {
		t.Errorf("%s after the one that began", next.Sub(first))
	}
}

// A resource that was never polled, or is known to be overdue after a failover, is polled soon. Others wait for their
// scheduled time.
func TestFirst(t *testing.T) {
	for name, test := range map[string]struct {
		fields      string
		last        time.Duration // before noon; -1: never
		least, most time.Duration // after noon
	}{
		"new":              {`, "interval": "24h"`, -1, 0, firstPollSpread},
		"new, aligned":     {`, "interval": "24h", "align": true`, -1, 0, firstPollSpread},
		"a day, overdue":   {`, "interval": "24h"`, 25 * time.Hour, 0, firstPollSpread},
		"a day, not yet":   {`, "interval": "24h", "align": true`, 11 * time.Hour, 12 * time.Hour, 15 * time.Hour},
		"a minute":         {``, 25 * time.Hour, 0, 66 * time.Second},
		"an hour, aligned": {`, "interval": "1h", "align": true, "jitter": 0`, time.Minute, time.Hour, time.Hour},
		"neither":          {`, "splay": false`, time.Second, 0, 0},
	} {
		last := noon.Add(-test.last)
		if test.last < 0 {
			last = time.Time{}
		}
		got := newTestSchedule(t, "a", test.fields).firstPollAt(noon, LastPoll{At: last}).Sub(noon)
		if got < test.least || got > test.most {
			t.Errorf("%s: after %s; want %s to %s", name, got, test.least, test.most)
		}
	}
	p := newTestSchedule(t, "a", `, "interval": "1h", "jitter": 0`)
	due := p.nextTick(noon)
	if at := p.firstPollAt(due.Add(time.Minute), LastPoll{At: due.Truncate(time.Second)}); at != due.Add(time.Hour) {
		t.Errorf("polled at its time, to the second, it is polled again %s later", at.Sub(due))
	}
	p = newTestSchedule(t, "a", "")
	p.past = &cluster.Condition{Attempts: 3, NextTry: noon.Add(10 * time.Minute)}
	if at := p.firstPollAt(noon, LastPoll{At: noon}); at != noon.Add(10*time.Minute) {
		t.Errorf("a pause that was taken over ends at %s", at)
	}
	p.past.NextTry = noon.Add(1000 * time.Hour)
	if p.firstPollAt(noon, LastPoll{At: noon}).After(noon.Add(2 * time.Minute)) {
		t.Error("a pause without end was taken over")
	}
	p.past = nil
	if at := p.firstPollAt(noon, LastPoll{At: noon, Until: noon.Add(time.Hour)}); at != noon.Add(time.Hour) {
		t.Errorf("a server that wants an hour of peace is polled at %s", at)
	}
	if p.firstPollAt(noon, LastPoll{At: noon, Until: noon.Add(1000 * time.Hour)}).After(noon.Add(2 * time.Minute)) {
		t.Error("a server is left alone without end")
	}
}

// Failures back off up to backoff.max or a longer interval. The first success ends the backoff without a burst.
func TestBackoff(t *testing.T) {
	p := newTestSchedule(t, "a", `, "interval": "10s"`)
	now := noon
	for i, longest := range []time.Duration{10, 20, 40, 80, 160, 320, 640, 900, 900, 900} {
		longest *= time.Second
		next := p.afterFailure(now, 0)
		if pause := next.Sub(now); pause < longest*3/4 || pause > longest {
			t.Errorf("failure %d is followed by a pause of %s; want up to %s", i+1, pause, longest)
		}
		now = next
	}
	for range 10 {
		next := p.afterSuccess(now, now, 0)
		if pause := next.Sub(now); pause <= 0 || pause > 11*time.Second {
			t.Errorf("a success is followed by a pause of %s", pause)
		}
		now = next
	}
	if pause := p.afterFailure(now, 0).Sub(now); pause > 10*time.Second {
		t.Errorf("the first failure after it by %s", pause)
	}
	p = newTestSchedule(t, "a", `, "interval": "100h", "splay": false`)
	for i, longest := range []time.Duration{15, 30, 60, 120, 240, 480, 960, 1920, 3840, 6000, 6000} {
		longest *= time.Minute
		next := p.afterFailure(now, 0)
		if pause := next.Sub(now); pause < longest*3/4 || pause > longest {
			t.Errorf("with an interval of 100h failure %d is followed by a pause of %s; want up to %s", i+1, pause, longest)
		}
		p.past = &cluster.Condition{NextTry: next}
		if taken := p.firstPollAt(now, LastPoll{At: now}); taken != next {
			t.Errorf("the next holder ends it at %s", taken)
		}
	}
	p = newTestSchedule(t, "a", `, "interval": "1h", "min_interval": "30m"`)
	if pause := p.afterFailure(now, 0).Sub(now); pause < 20*time.Minute || pause > 30*time.Minute {
		t.Errorf("an interval above backoff.max by %s", pause)
	}
	if pause := p.afterFailure(now, 2*time.Hour).Sub(now); pause < 2*time.Hour || pause > 150*time.Minute {
		t.Errorf("Retry-After of 2 h by %s", pause)
	}
}

// A requested delay is honored, and jitter does not extend it by a whole interval.
func TestRequestedDelayIsHonored(t *testing.T) {
	p := newTestSchedule(t, "a", "")
	for range 100 {
		began := p.addJitter(p.nextTick(noon))
		for _, asked := range []time.Duration{time.Second, time.Minute, 90 * time.Second, time.Hour} {
			at := p.afterSuccess(began, began.Add(time.Second), asked).Sub(began)
			if at < asked || at > asked+66*time.Second || asked == time.Minute && at > 66*time.Second {
				t.Fatalf("asked for %s, polled after %s", asked, at)
			}
		}
	}
}

// Validation errors explain the fix.
func TestCheck(t *testing.T) {
	for fields, wantText := range map[string]string{
		`"url": "` + site + `", "headers": {"if-none-match": "x"}`:                   "If-None-Match",
		`"url": "` + site + `", "body": "x"`:                                         "method",
		`"url": "` + site + `", "method": "POST", "body": "${x}"`:                    "placeholder",
		`"url": "` + site + `", "interval": "500ms"`:                                 "min_interval, which is 1s",
		`"url": "` + site + `", "jitter": 1.5`:                                       "from 0 to 1",
		`"url": "` + site + `", "backoff": {"multiplier": 0.5}`:                      "from 1 to 100",
		`"url": "` + site + `", "success_status": []`:                                "success_status",
		`"url": "` + site + `", "host_limit": {"concurrency": -1}`:                   "from 0 to 10000",
		`"url": "` + site + `", "signing": {}`:                                       "not a known field",
		`"url": "` + site + `", "network": {"proxy": "http://p:1", "ports": [0, 1]}`: "ports",
	} {
		s := Defaults()
		err := specs.Decode([]byte("{"+fields+"}"), &s)
		if err == nil {
			err = s.Check()
		}
		if err == nil || !strings.Contains(strings.ToLower(err.Error()), strings.ToLower(wantText)) {
			t.Errorf("%s: %v; want %s", fields, err, wantText)
		}
	}
}
