package lease

import (
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

func TestJudge(t *testing.T) {
	self := cluster.ProcessIdentity{Machine: "m", Boot: "b", PIDNS: "1", PID: 10, Started: 100}
	running := process{exists: true, known: true, startTime: 100}
	for name, c := range map[string]struct {
		change func(*cluster.ProcessIdentity)
		found  process
		want   cluster.Liveness
	}{
		"that very process":            {func(*cluster.ProcessIdentity) {}, running, cluster.Alive},
		"pid absent":                   {func(*cluster.ProcessIdentity) {}, process{}, cluster.Dead},
		"pid used again":               {func(*cluster.ProcessIdentity) {}, process{exists: true, known: true, startTime: 200}, cluster.Dead},
		"pid hidden":                   {func(*cluster.ProcessIdentity) {}, process{exists: true}, cluster.Unknown},
		"zombie without threads":       {func(*cluster.ProcessIdentity) {}, process{exists: true, known: true, zombie: true, exited: true, startTime: 100}, cluster.Dead},
		"zombie with threads":          {func(*cluster.ProcessIdentity) {}, process{exists: true, known: true, zombie: true, startTime: 100}, cluster.Unknown},
		"other boot, perhaps a clone":  {func(id *cluster.ProcessIdentity) { id.Boot = "c" }, running, cluster.Unknown},
		"other boot, other machine":    {func(id *cluster.ProcessIdentity) { id.Boot, id.Machine = "c", "n" }, process{}, cluster.Unknown},
		"other boot, unknown machine":  {func(id *cluster.ProcessIdentity) { id.Boot, id.Machine = "c", "" }, process{}, cluster.Unknown},
		"other pid namespace":          {func(id *cluster.ProcessIdentity) { id.PIDNS = "2" }, process{}, cluster.Unknown},
		"nothing published":            {func(id *cluster.ProcessIdentity) { *id = cluster.ProcessIdentity{} }, process{}, cluster.Unknown},
		"no pid, though the same boot": {func(id *cluster.ProcessIdentity) { id.PID = 0 }, process{}, cluster.Unknown},
	} {
		other := self
		c.change(&other)
		if got := checkLiveness(self, other, func(int) process { return c.found }); got != c.want {
			t.Errorf("%s: %v; want %v", name, got, c.want)
		}
	}
}

func TestParseStatCountsFromTheLastBracket(t *testing.T) {
	for threads, ended := range map[string]bool{"1": true, "2": false} {
		stat := "42 (a) S 1) Z 1 42 42 0 -1 0 0 0 0 0 0 0 0 0 20 0 " + threads + " 0 12345 0 0"
		want := process{exists: true, known: true, startTime: 12345, zombie: true, exited: ended}
		if p, err := parseStat(stat); p != want || err != nil {
			t.Errorf("%s threads: %+v, %v; want %+v", threads, p, err, want)
		}
	}
	for _, bad := range []string{"", "42 a S 1", "42 (a) S 1"} {
		if _, err := parseStat(bad); err == nil {
			t.Errorf("%q was read", bad)
		}
	}
}
