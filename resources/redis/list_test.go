//go:build e2e

package redis

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/clocked"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/metrics"
)

// runList runs a resource in mode list.
func runList(n *node, s *redistest.Server, list, more string, change ...func(context.Context, *cluster.Claim) context.Context) *testRun {
	n.t.Helper()
	spec := `{"url": "` + s.URL() + `", "mode": "list", "list": {"block": "100ms", ` + list + `}, ` + fastReconnect + more + `}`
	return n.hold("q", spec, change...)
}

// awaitList waits until a list has exactly the given elements.
func awaitList(s *redistest.Server, key string, want ...string) {
	s.WaitFor(fmt.Sprintf("have %s in %s", want, key), func() bool {
		got, err := redis.Strings(s.Do("LRANGE", key, 0, -1), nil)
		return err == nil && slices.Equal(got, want)
	})
}

// A list is consumed as a queue, in order and from either end. Elements are removed once the sink has accepted them.
func TestList(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	s.Do("RPUSH", "jobs", "1", `{"id":9007199254740993}`, "3", "", "5")
	h := runList(n, s, `"key": "jobs", "count": 2`, "")
	for _, want := range []string{"1", "map[id:9.007199254740992e+15]", "3", "", "5"} { // as the test decodes the event
		h.expectData(want)
	}
	s.Do("RPUSH", "jobs", "6") // the resource is blocked waiting for it
	h.expectData("6")
	awaitList(s, "{jobs}:drm:q")
	h.stop()
	s.Do("LPUSH", "more", "7", "8") // redis may not have dropped the first run's blocked pop on jobs yet
	h = runList(n, s, `"key": "more", "from": "right"`, "")
	h.expectData("7")
	h.expectData("8")
}

// When a run ends, undelivered elements return to their place. After a crash, the next holder delivers them first.
func TestListAfterAnEnd(t *testing.T) {
	t.Parallel()
	for _, from := range []string{"left", "right"} {
		s := redistest.Start(t)
		n := newNode(t, nil)
		v := blockStdout(n)
		all := []string{"1", "2", "3"}
		if s.Do("RPUSH", "jobs", "1", "2", "3"); from == "right" {
			slices.Reverse(all)
		}
		list := `"key": "jobs", "count": 2, "from": "` + from + `"`
		h := runList(n, s, list, "")
		receive(t, v.gates, "nothing is written")
		awaitList(s, "{jobs}:drm:q", all[:2]...)
		h.stop()
		awaitList(s, "jobs", "1", "2", "3")
		trust := &clocked.Context{Context: context.Background()}
		h = runList(n, s, list, "", func(ctx context.Context, c *cluster.Claim) context.Context {
			c.Held = trust
			return ctx
		})
		awaitList(s, "{jobs}:drm:q", all[:2]...)
		trust.Over.Store(true)
		h.stop()
		if left := fmt.Sprintf("%s", s.Do("LRANGE", "{jobs}:drm:q", 0, -1)); left != fmt.Sprint(all[:2]) {
			t.Errorf("a holder whose trust was over left %s of %s", left, all[:2])
		}
		v.release()
		h = runList(n, s, list, "")
		h.expectData(all[0]) // was being written when the first run ended, perhaps together with the second
		next := fmt.Sprint(h.nextEvent()["data"])
		if next == all[1] {
			next = fmt.Sprint(h.nextEvent()["data"])
		}
		if next != all[0] {
			t.Errorf("from the %s: got %s, want %s", from, next, all[0])
		}
		h.expectData(all[1])
		h.expectData(all[2])
		awaitList(s, "jobs")
	}
}

// While elements are being delivered, another client changes the processing list, as a stale holder would. No possibly
// undelivered element is removed.
func TestListIsChangedByAnother(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	v := blockStdout(n)
	s.Do("RPUSH", "jobs", "1", "2")
	h := runList(n, s, `"key": "jobs"`, "")
	receive(t, v.gates, "nothing is written")
	s.Do("LPOP", "{jobs}:drm:q")
	s.Do("RPUSH", "{jobs}:drm:q", "3")
	v.release()
	for _, want := range []string{"1", "2", "2", "3"} {
		h.expectData(want)
	}
	awaitList(s, "{jobs}:drm:q")
}

// An oversized element is moved to a separate list and reported as a gap.
func TestListOfLongElements(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	long := strings.Repeat("x", 20<<10)
	s.Do("RPUSH", "jobs", "1", long, strings.Repeat("y", 9000), "4")
	h := runList(n, s, `"key": "jobs", "processing": "mine"`, `, "max_payload": "10KiB", "buffer": {"max_bytes": "10KiB"}`)
	h.expectData("1")
	h.expectGap("moved to the list mine:too_long")
	h.expectData(strings.Repeat("y", 9000))
	h.expectData("4")
	awaitList(s, "mine:too_long", long)
	if got := n.count.Dropped()[metrics.DropTooBig]; got != 1 {
		t.Errorf("%d dropped as too big, want 1", got)
	}
}

// In a cluster, a list and its processing list are on the member that the hash tag selects.
func TestListOfACluster(t *testing.T) {
	t.Parallel()
	first, second := redistest.StartCluster(t)
	n := newNode(t, nil)
	tagged, _ := nameOnSecondNode(t, first, "user")
	plain := strings.Trim(strings.TrimSuffix(tagged, ".feed"), "{}")
	for _, key := range []string{tagged, plain} {
		second.Do("RPUSH", key, key)
		h := runList(n, first, `"key": "`+key+`"`, "")
		h.expectData(key)
		awaitList(second, key)
		h.stop()
	}
}

// exhaustMemory keeps the server above maxmemory, however much is removed.
func exhaustMemory(s *redistest.Server) { s.Do("CONFIG", "SET", "maxmemory", 1) }

func TestFullServerIsDrained(t *testing.T) {
	t.Parallel()
	for _, acl := range []string{"+eval", "-eval"} {
		for from, push := range map[string]string{"left": "RPUSH", "right": "LPUSH"} {
			t.Run(acl+" "+from, func(t *testing.T) {
				t.Parallel()
				s := redistest.Start(t)
				s.Do("RPUSH", "{jobs}:drm:q", "left over")
				s.Do(push, "jobs", "1", "2", "", "1", "3")
				s.Do("ACL", "SETUSER", "default", acl)
				exhaustMemory(s)
				h := runList(newNode(t, nil), s, `"key": "jobs", "count": 2, "from": "`+from+`"`, "")
				for _, want := range []string{"left over", "1", "2", "", "1", "3"} {
					h.expectData(want)
				}
				s.WaitFor("refuse BLMOVE", func() bool { return strings.Contains(string(s.Do("INFO", "commandstats").([]byte)), "blmove") })
				s.Do("CONFIG", "SET", "maxmemory", 0)
				s.Do(push, "jobs", "4")
				h.expectData("4")
				for len(h.conditions) > 0 {
					if c := <-h.conditions; c.Err != nil {
						t.Errorf("reported %v", c.Err)
					}
				}
			})
		}
	}
}

func TestFullServerKeepsUndeliveredElements(t *testing.T) {
	t.Parallel()
	for acl, list := range map[string]string{"+eval": "{jobs}:drm:q", "-eval": "jobs"} {
		s := redistest.Start(t)
		n := newNode(t, nil)
		v := blockStdout(n)
		s.Do("RPUSH", "jobs", "1", "3")
		s.Do("ACL", "SETUSER", "default", acl)
		exhaustMemory(s)
		h := runList(n, s, `"key": "jobs", "count": 1`, "")
		receive(t, v.gates, "nothing is written")
		s.Do("CONFIG", "SET", "maxmemory", 0)
		s.Do("LSET", list, 0, "2") // another client takes the element, and a new one is in its place
		exhaustMemory(s)
		v.release()
		for _, want := range []string{"1", "2", "3"} {
			h.expectData(want)
		}
	}
}

func TestFullServerRequeuesAndSetsAsideElements(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	n := newNode(t, nil)
	v := blockStdout(n)
	long := strings.Repeat("x", 2000)
	s.Do("RPUSH", "jobs", "1", long, "3")
	exhaustMemory(s)
	h := runList(n, s, `"key": "jobs"`, "")
	receive(t, v.gates, "nothing is written")
	h.stop()
	awaitList(s, "jobs", "1", long, "3")
	v.release()
	h = runList(newNode(t, nil), s, `"key": "jobs"`, `, "max_payload": "1KiB"`)
	h.expectData("1")
	h.expectGap("too_long")
	h.expectData("3")
	awaitList(s, "{jobs}:drm:q:too_long", long)
}

func TestFullServerStreamIsRead(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	exhaustMemory(w.Server)
	w.runStream(`, "start": "0"`).expectEntry("1-0", "a")
}

func TestFullServerNamesMissingPermissions(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("RPUSH", "jobs", "1")
	s.Do("ACL", "SETUSER", "default", "-eval", "-lrem")
	exhaustMemory(s)
	n := newNode(t, nil)
	runList(n, s, `"key": "jobs"`, "").awaitError(control.StateBackingOff, "allow the user EVAL and LREM")
	if len(n.linesOf("drm/redis/q")) > 0 {
		t.Error("an element was delivered that can't be removed")
	}
}
