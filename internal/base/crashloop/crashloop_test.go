package crashloop_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/base/crashloop"
)

// replay applies a script to a new Counter, and returns it with the time at the end. "+a" is a join of node a, "!a" a
// crash, "-a" a graceful shutdown and "?a" another end. Any other word is a duration that passes.
func replay(t *testing.T, script string) (*crashloop.Counter, time.Time) {
	t.Helper()
	c, now := &crashloop.Counter{}, time.Unix(1, 0)
	record := map[byte]func(string, time.Time){'+': c.RecordJoin, '!': c.RecordCrash, '-': c.RecordShutdown, '?': c.RecordEnd}
	for word := range strings.FieldsSeq(script) {
		if f := record[word[0]]; f != nil {
			f(word[1:], now)
			continue
		}
		d, err := time.ParseDuration(word)
		if err != nil {
			t.Fatal(err)
		}
		now = now.Add(d)
	}
	return c, now
}

func TestCounter(t *testing.T) {
	type counts = map[string]int
	const loop = "!a +a 8s !a +a 8s !a "
	for _, c := range []struct {
		name, script string
		node         string
		wait         time.Duration
		crashes      counts
	}{
		{"two crashes", "!a +a !a +a", "a", 0, counts{"a": 2}},
		{"three crashes", loop + "+a 10s", "a", 50 * time.Second, counts{"a": 3}},
		{"the wait begins at the join", loop + "5m +a", "a", time.Minute, counts{"a": 3}},
		{"the wait ends", loop + "+a 1m", "a", 0, counts{"a": 3}},
		{"more early crashes", loop + "+a 8s !a +a 8s !a +a", "a", time.Minute, counts{"a": 5}},
		{"a crash after the wait", loop + "+a 65s !a +a 1s !a +a", "a", 130 * time.Second, counts{"a": 5}},
		{"the longest wait", "!a +a 9m !a +a 9m !a +a", "a", 10 * time.Minute, counts{"a": 3}},
		{"rare crashes", "!a +a 10m !a +a 10m !a +a", "a", 0, counts{"a": 2}},
		{"old crashes", loop + "20m", "a", 0, counts{}},
		{"a new term of the same process", loop + "+a 20s ?a +a", "a", 40 * time.Second, counts{"a": 3}},
		{"a graceful restart", loop + "+a -a +a", "a", 0, counts{"a": 3}},
		{"one crash after a graceful restart", loop + "+a -a +a !a +a", "a", 0, counts{"a": 4}},
		{"new names", "!a +b !b +c !c +d", "d", time.Minute, counts{"c": 3}},
		{"a node has one successor", "!a +b !b +c !c +d +e", "e", 0, counts{"c": 3}},
		{"two loops under new names", "!a !k +b +l !b !l +c +m !c !m +d +n", "n", time.Minute, counts{"c": 3, "m": 3}},
		{"each successor joins before the crash is seen", "+b !a +c !b +d !c +e !d +f !e +g", "g", time.Minute, counts{"d": 2, "e": 3}},
		{"unrelated losses", "!a +x !b +y !c +z", "z", 0, counts{"a": 1, "b": 1, "c": 1}},
		{"nodes that are lost together", "!a !b !c +x +y +z", "x", 0, counts{"a": 1, "b": 1, "c": 1}},
		{"another node restarts", loop + "-b +b", "b", 0, counts{"a": 3}},
		{"another node rejoins", loop + "?b +b", "b", 0, counts{"a": 3}},
		{"a new node is no successor after all", loop + "+x +a", "x", 0, counts{"a": 3}},
		{"a node returns after a new one", loop + "+x 30s +a", "a", time.Minute, counts{"a": 3}},
	} {
		counter, now := replay(t, c.script)
		if got := counter.FindWait(c.node, now); got != c.wait {
			t.Errorf("%s: want a wait of %v for %s, got %v", c.name, c.wait, c.node, got)
		}
		if got := counter.CountCrashes(now); !maps.Equal(got, c.crashes) {
			t.Errorf("%s: want the crashes %v, got %v", c.name, c.crashes, got)
		}
	}
}
