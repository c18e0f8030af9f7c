//go:build e2e

package redis

import (
	"fmt"
	"slices"
	"testing"

	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/wait"
	"github.com/drm-cluster/drm/metrics"
)

// awaitFailures waits until expressions have failed on count messages.
func (n *node) awaitFailures(count int) {
	n.t.Helper()
	wait.UntilState(n.t, fmt.Sprint(count, " failures"), func() (bool, string) {
		got := n.count.Dropped()[metrics.DropExpression]
		return got == count, fmt.Sprint(got)
	})
}

// nextMessage returns the data of the next event that is no gap.
func (h *testRun) nextMessage() string {
	h.t.Helper()
	for {
		if e := h.nextEvent(); e["type"] != "drm.redis.gap" {
			return fmt.Sprint(e["data"])
		}
	}
}

func TestTypoTakesNothingFromAList(t *testing.T) {
	t.Parallel()
	s, n := redistest.Start(t), newNode(t, nil)
	all := []string{"1", "0", "2", "0", "3"}
	s.Do("RPUSH", "jobs", "1", "0", "2", "0", "3")
	h := runList(n, s, `"key": "jobs", "count": 1`, `, "filter": "data > 0", "transform": "data.x"`)
	n.awaitFailures(3)
	h.stop()
	awaitList(s, "jobs", all...)
	h = runList(n, s, `"key": "jobs"`, `, "filter": "data > 0"`)
	for _, want := range []string{"1", "2", "3"} {
		if got := h.nextMessage(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	awaitList(s, "{jobs}:drm:q")
	awaitList(s, "{jobs}:drm:q:lost")
}

// Elements that have failed, in part or at the sink, are moved to another list. Excluded and delivered ones are not.
func TestListSetsLostElementsAside(t *testing.T) {
	t.Parallel()
	for _, isFull := range []bool{false, true} {
		s, n, r := redistest.Start(t), newNode(t, nil), newPickyReceiver(t)
		s.Do("RPUSH", "jobs", `[1]`, `[]`, `[2]`, `["a"]`, `["b",3]`, `["c"]`, `["BAD"]`, `["d"]`)
		if isFull {
			exhaustMemory(s)
		}
		runList(n, s, `"key": "jobs"`, `, "items": "data", "transform": "lower(data)"`+r.field)
		awaitList(s, "{jobs}:drm:q:lost", `[1]`, `[2]`, `["b",3]`, `["BAD"]`)
		awaitList(s, "{jobs}:drm:q")
		awaitList(s, "jobs")
	}
}

// Excluded elements don't use up the room in which a failed one waits for the next that works.
func TestListReadsOnAfterABadElement(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("RPUSH", slices.Concat([]any{"jobs", "bad"}, slices.Repeat([]any{"0"}, 2*maxQueued), []any{"1"})...)
	h := runList(newNode(t, nil), s, `"key": "jobs", "count": 1000`, `, "filter": "data > 0"`)
	h.expectGap("evaluate filter")
	h.expectData("1")
	awaitList(s, "{jobs}:drm:q:lost", "bad")
	awaitList(s, "{jobs}:drm:q")
}

func TestFullServerKeepsAFailedElement(t *testing.T) {
	t.Parallel()
	s := redistest.Start(t)
	s.Do("RPUSH", "jobs", "1")
	s.Do("ACL", "SETUSER", "default", "-eval")
	exhaustMemory(s)
	runList(newNode(t, nil), s, `"key": "jobs"`, `, "transform": "data.x"`).awaitError(control.StateBackingOff, "allow the user EVAL")
	awaitList(s, "jobs", "1")
}

func TestTypoDoesNotMoveAStreamsCursor(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.extraFields = `, "transform": "int(data.w)"`
	h := w.runStream("").awaitConnected()
	w.add("1-0", "a")
	h.expectGap("evaluate transform")
	w.add("2-0", "b")
	h.expectGap("evaluate transform") // the first is through the sink
	h.stop()
	w.extraFields = ""
	h = w.runStream("")
	w.add("3-0", "c")
	h.expectEntry("1-0", "a")
	h.expectEntry("2-0", "b")
}
