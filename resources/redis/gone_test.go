package redis

import (
	"fmt"
	"testing"

	"github.com/drm-cluster/drm/test/long"
)

// A stream that is deleted and begun anew while the sink is busy has lost what was added before.
func TestStreamBegunAnew(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	v := shut(w.node)
	w.add("1-0", "a")
	h := w.tail(`, "start": "0"`)
	close(receive(t, v.gates, "nothing is written"))
	h.entry("1-0", "a")
	w.waited()
	w.add("2-0", "b")
	receive(t, v.gates, "nothing is written")
	w.add("3-0", "lost")
	w.add("4-0", "lost")
	w.Do("DEL", "s")
	w.add("9-0", "c")
	v.release()
	h.entry("2-0", "b")
	h.gap("deleted and begun anew; it was read up to 2-0")
	h.entry("9-0", "c")
}

// An entry that is trimmed in the transaction that added it is never there for a reading that waits: that is told right
// after.
func TestTrimmedAsItCame(t *testing.T) {
	long.Only(t)
	t.Parallel()
	w := newWorld(t)
	w.add("1-0", "a")
	h := w.tail(`, "start": "0", "block": "5s"`) // so that the reading still waits then
	h.entry("1-0", "a")
	w.waited()
	w.Do("EVAL", `redis.call("XADD", "s", "2-0", "v", "lost"); redis.call("XADD", "s", "MAXLEN", "1", "3-0", "v", "c")`, 0)
	h.entry("3-0", "c")
	h.gap("1 entries before 3-0 were gone before they were read")
	w.add("4-0", "d")
	h.entry("4-0", "d")
}

// A stream that keeps its last entry alone has no gap for the next holder, who knows how many were read.
func TestStreamOfOneMoves(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.add("1-0", "a")
	h := w.tail(`, "start": "0"`)
	h.entry("1-0", "a")
	w.settled("1-0")
	h.end()
	w.Do("XADD", "s", "MAXLEN", "1", "2-0", "v", "b")
	w.tail("").entry("2-0", "b")
}

// A gap that the sink has not taken is told by the next holder.
func TestGapIsHandedOn(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	v := shut(w.node)
	w.add("1-0", "a")
	h := w.tail(`, "start": "0"`)
	close(receive(t, v.gates, "nothing is written"))
	h.entry("1-0", "a")
	w.settled("1-0")
	h.end()
	w.add("2-0", "lost")
	w.add("3-0", "b")
	w.Do("XTRIM", "s", "MAXLEN", "1")
	h = w.tail("")
	receive(t, v.gates, "nothing is written")
	h.end() // nobody knows whether what is being written will arrive
	v.release()
	w.tail("")
	for range 2 {
		h.gap("may have been trimmed before they were read; the first that is left is 3-0")
		h.entry("3-0", "b")
	}
}

// A replica is promoted that had not got the last entries, which the sink has, and a new one comes before the resource
// is there again: what the sink has from before is not sent again.
func TestPromotedReplicaRepeatsNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	for i := range 5 {
		w.add(fmt.Sprintf("%d-0", i+1), "old")
	}
	h := w.tail(`, "start": "0"`)
	for i := range 5 {
		h.entry(fmt.Sprintf("%d-0", i+1), "old")
	}
	w.settled("5-0")
	h.end()
	w.Do("DEL", "s")
	for i := range 2 {
		w.add(fmt.Sprintf("%d-0", i+1), "old")
	}
	w.add("9-0", "new")
	h = w.tail("")
	h.gap("lost entries, as in a failover; it was read up to 5-0")
	h.entry("9-0", "new")
	w.add("10-0", "newer")
	h.entry("10-0", "newer")
}
