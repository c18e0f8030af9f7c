//go:build e2e

package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/state"
	"github.com/drm-cluster/drm/internal/testing/etcdtest"
	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/redistest"
	"github.com/drm-cluster/drm/internal/testing/statetest"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/metrics"
)

// A stream starts at the spec's position, and resumes at the cursor after moves and reconnects. Each entry arrives
// once, under its Redis ID. Entries from before the first holder are never read; entries added between two holders are.
func TestStreamIsReadOn(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t, "--appendonly", "yes", "--appendfsync", "always")
	w.add("1-1", "old")
	h := w.runStream("").awaitConnected()
	h.stop()
	w.add("1-2", "a")
	w.add("2-0", "b")
	h = w.runStream("")
	h.expectEntry("1-2", "a")
	h.expectEntry("2-0", "b")
	w.awaitCursor("2-0")
	w.Do("CLIENT", "KILL", "TYPE", "normal")
	w.add("2-1", "c")
	h.expectEntry("2-1", "c")
	w.awaitCursor("2-1")
	w.Kill()
	w.Restart()
	w.add("2-2", "d")
	h.expectEntry("2-2", "d")
	w.awaitCursor("2-2")
	h.stop()
	w.add("2-3", "e")
	h = w.runStream("")
	h.expectEntry("2-3", "e")
	w.awaitCursor("2-3")
	h.stop()
	if left := len(w.node.linesOf("drm/redis/tail")); left != 0 {
		t.Errorf("%d more events", left)
	}
}

// A stopping holder writes its cursor once more, even right after a write. A holder that has lost its claim does not,
// so its last entries are sent again under the same IDs.
func TestStreamAfterAnEnd(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0", "block": "5m"`)
	h.expectEntry("1-0", "a")
	w.add("2-0", "b")
	h.expectEntry("2-0", "b")
	w.add("3-0", "c")
	h.expectEntry("3-0", "c") // proves that the sink has finished the previous entry
	h.stop()
	dead, kill := context.WithCancelCause(context.Background())
	h = w.runStream(`, "block": "5m"`, func(ctx context.Context, c *cluster.Claim) context.Context {
		c.Held = dead
		return ctx
	}).awaitConnected()
	w.add("4-0", "d")
	e := h.nextEvent()
	if e["id"] == "3-0" { // delivered, but the holder did not know yet
		e = h.nextEvent()
	}
	if e["id"] != "4-0" {
		t.Errorf("got %v, want entry 4-0", e)
	}
	w.add("5-0", "e")
	h.expectEntry("5-0", "e")
	kill(cluster.ErrTrustEnded)
	h.stop()
	h = w.runStream("")
	w.add("6-0", "f")
	for e := h.nextEvent(); e["id"] != "6-0"; e = h.nextEvent() {
		if e["id"] != "4-0" && e["id"] != "5-0" {
			t.Errorf("after a crash %v is sent again", e)
		}
	}
}

// Reading from the start delivers hundreds of entries in order and once each, with binary fields and a filter.
func TestStreamFromItsBeginning(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	const n = 450
	for i := range n {
		w.add(fmt.Sprintf("%d-0", i+1), fmt.Sprint(i))
	}
	w.Do("XADD", "s", "5000-0", "v", "\xff", "w", "")
	h := w.runStream(`, "start": "0"`)
	for i := range n {
		h.expectEntry(fmt.Sprintf("%d-0", i+1), fmt.Sprint(i))
	}
	if e := h.nextEvent(); fmt.Sprint(e["data"]) != "map[v_base64:/w== w:]" {
		t.Errorf("got %v", e)
	}
}

// Entries trimmed before they were read, a deleted stream and a stream restored to an earlier state are reported as
// gaps. Reading continues with the existing entries.
func TestStreamGaps(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	now := time.Now().UnixMilli()
	id := func(ms int64) string { return fmt.Sprintf("%d-0", now+ms-10_000) }
	w.add(id(0), "a")
	h := w.runStream(`, "start": "0"`)
	h.expectEntry(id(0), "a")
	w.awaitCursor(id(0))
	h.stop()
	w.add(id(1), "lost")
	w.add(id(2), "b")
	w.Do("XTRIM", "s", "MAXLEN", "1")
	h = w.runStream("")
	from, to := h.expectGap("may have been trimmed before they were read; the oldest remaining entry is " + id(2))
	if from.UnixMilli() != now-10_000 || to.UnixMilli() != now+3-10_000 { // the end of the millisecond
		t.Errorf("the gap goes from %s to %s", from, to)
	}
	h.expectEntry(id(2), "b")
	h.awaitConnected()
	w.Do("DEL", "s")
	h.expectGap("the stream was deleted")
	w.add("7-0", "c") // a new stream, whose IDs start over
	h.expectEntry("7-0", "c")
	w.add("8-0", "d")
	h.expectEntry("8-0", "d")
	w.awaitCursor("8-0")
	h.stop()
	w.Do("DEL", "s") // simulate restoring an older state
	w.add("7-0", "c")
	h = w.runStream("")
	h.expectGap("the stream went back to 7-0")
	w.add("7-1", "e")
	h.expectEntry("7-1", "e")
	w.awaitCursor("7-1")
	h.stop()
	w.add("7-2", "lost")
	w.Do("XTRIM", "s", "MAXLEN", "0")
	h = w.runStream("")
	h.expectGap("all entries after 7-1 were trimmed")
	w.add("7-3", "f")
	h.expectEntry("7-3", "f")
	if gaps := w.node.count.Sum("drm_gaps_total"); gaps != 4 {
		t.Errorf("%v gaps counted, want 4", gaps)
	}
}

// A stream that retains only its last entry has no gaps for a reader that keeps up.
func TestStreamOfOne(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	h := w.runStream("").awaitConnected()
	for i := range 50 {
		w.Do("XADD", "s", "MAXLEN", "1", fmt.Sprintf("%d-0", i+1), "v", fmt.Sprint(i))
		h.expectEntry(fmt.Sprintf("%d-0", i+1), fmt.Sprint(i))
	}
}

// An oversized entry is dropped, counted and reported as a gap. Entries that together exceed the reply limit arrive in
// several batches.
func TestStreamOfLongEntries(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.extraFields = `, "max_payload": "10KiB", "buffer": {"max_bytes": "40KiB"}`
	long := func(n int) string { return strings.Repeat("x", n<<10) }
	for i, size := range []int{1, 20, 9, 9, 9, 9, 9, 2} {
		w.add(fmt.Sprintf("%d-0", i+1), long(size))
	}
	w.Do("XADD", "s", "9-0", "a", long(6), "b", long(6)) // too long in total
	w.add("10-0", "end")
	h := w.runStream(`, "start": "0"`)
	for i, size := range []int{1, 0, 9, 9, 9, 9, 9, 2, 0} {
		if size > 0 {
			h.expectEntry(fmt.Sprintf("%d-0", i+1), long(size))
		} else {
			h.expectGap("longer than 10240 bytes (max_payload)")
		}
	}
	h.expectEntry("10-0", "end")
	if got := w.node.count.Dropped()[metrics.DropTooBig]; got != 2 {
		t.Errorf("%d dropped as too big, want 2", got)
	}
}

// A key of another type is reported, and is read as soon as it becomes a stream.
func TestStreamOfAnotherType(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.Do("SET", "s", "text")
	h := w.runStream("")
	h.awaitError(control.StateBackingOff, "WRONGTYPE")
	// atomically, or a read could come in between
	w.Do("EVAL", `redis.call("DEL", "s"); redis.call("XADD", "s", "1-0", "v", "a")`, 0)
	h.awaitConnected()
	w.add("2-0", "b")
	h.expectEntry("2-0", "b") // earlier entries are not known to be new
}

// A fenced holder stops and writes nothing.
func TestStreamIsFenced(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	first := w.runStream("").awaitConnected()
	second := w.runStream("").awaitConnected()
	w.add("1-0", "a")
	if err := receive(t, first.result, "the first holder goes on"); !errors.Is(err, state.ErrFenced) {
		t.Errorf("the first holder ended with %v", err)
	} else {
		first.result <- err
	}
	second.stop()
}

// If a stream is deleted and recreated while the sink is busy, the entries added before are reported as lost.
func TestRecreatedStreamReportsAGap(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	v := blockStdout(w.node)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0"`)
	close(receive(t, v.gates, "nothing is written"))
	h.expectEntry("1-0", "a")
	w.awaitBlockedRead()
	w.add("2-0", "b")
	receive(t, v.gates, "nothing is written")
	w.add("3-0", "lost")
	w.add("4-0", "lost")
	w.Do("DEL", "s")
	w.add("9-0", "c")
	v.release()
	h.expectEntry("2-0", "b")
	h.expectGap("deleted and recreated; it was read up to 2-0")
	h.expectEntry("9-0", "c")
}

func TestEditedStreamKeyReportsAGap(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0"`)
	h.expectEntry("1-0", "a")
	h.stop()
	h = w.node.hold("tail", `{"url": "`+w.URL()+`", "mode": "stream", "stream": {"key": "other"}}`, w.newClaim("tail"))
	h.expectGap("stream.key was edited")
}

// The start of the new stream is stored although the sink doesn't take the gap, or the next run would start later. The
// runs after it repeat the gap until the sink has it.
func TestEditedStreamKeyLosesNothingWhileTheSinkFails(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	h := w.node.hold("tail", `{"url": "`+w.URL()+`", "mode": "stream", "stream": {"key": "other"}}`, w.newClaim("tail"))
	h.awaitConnected().stop()
	w.extraFields = `, "sink": {"type": "redis", "url": "` + w.URL() + `", "stream": "text"}`
	w.Do("SET", "text", "not a stream")
	h = w.runStream("")
	h.awaitState(control.StateSinkBlocked)
	w.add("2-0", "b")
	h.stop()
	h = w.runStream("")
	h.awaitState(control.StateSinkBlocked)
	h.stop()
	w.extraFields = ""
	h = w.runStream("")
	h.expectGap("stream.key was edited")
	h.expectEntry("2-0", "b")
	w.awaitCursor("2-0")
	h.stop()
	w.add("3-0", "c")
	w.runStream("").expectEntry("3-0", "c")
}

// A blocked read never sees an entry that is trimmed in the transaction that added it. The loss is reported immediately
// afterwards.
func TestEntryTrimmedOnArrival(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0", "block": "5s"`) // long enough that the read is still blocked
	h.expectEntry("1-0", "a")
	w.awaitBlockedRead()
	w.Do("EVAL", `redis.call("XADD", "s", "2-0", "v", "lost"); redis.call("XADD", "s", "MAXLEN", "1", "3-0", "v", "c")`, 0)
	h.expectEntry("3-0", "c")
	h.expectGap("1 entries before 3-0 were removed before they were read")
	w.add("4-0", "d")
	h.expectEntry("4-0", "d")
}

// A stream that retains only its last entry shows no gap to the next holder, which knows how many entries were read.
func TestStreamOfOneMoves(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0"`)
	h.expectEntry("1-0", "a")
	w.awaitCursor("1-0")
	h.stop()
	w.Do("XADD", "s", "MAXLEN", "1", "2-0", "v", "b")
	w.runStream("").expectEntry("2-0", "b")
}

// A gap that the sink has not accepted is reported by the next holder.
func TestGapIsHandedOn(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	v := blockStdout(w.node)
	w.add("1-0", "a")
	h := w.runStream(`, "start": "0"`)
	close(receive(t, v.gates, "nothing is written"))
	h.expectEntry("1-0", "a")
	w.awaitCursor("1-0")
	h.stop()
	w.add("2-0", "lost")
	w.add("3-0", "b")
	w.Do("XTRIM", "s", "MAXLEN", "1")
	h = w.runStream("")
	receive(t, v.gates, "nothing is written")
	h.stop() // the write in progress may or may not arrive
	v.release()
	w.runStream("")
	for range 2 {
		h.expectGap("may have been trimmed before they were read; the oldest remaining entry is 3-0")
		h.expectEntry("3-0", "b")
	}
}

// A replica that lacks the last delivered entries is promoted, and a new entry arrives before the resource reconnects.
// Entries delivered earlier are not sent again.
func TestPromotedReplicaRepeatsNothing(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	for i := range 5 {
		w.add(fmt.Sprintf("%d-0", i+1), "old")
	}
	h := w.runStream(`, "start": "0"`)
	for i := range 5 {
		h.expectEntry(fmt.Sprintf("%d-0", i+1), "old")
	}
	w.awaitCursor("5-0")
	h.stop()
	w.Do("DEL", "s")
	for i := range 2 {
		w.add(fmt.Sprintf("%d-0", i+1), "old")
	}
	w.add("9-0", "new")
	h = w.runStream("")
	h.expectGap("lost entries, as in a failover; it was read up to 5-0")
	h.expectEntry("9-0", "new")
	w.add("10-0", "newer")
	h.expectEntry("10-0", "newer")
}

// max_payload limits only payloads. Names and IDs may be longer.
func TestNamesAreNoPayload(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	name := "orders.europe.created.version2.all"
	h := w.node.hold("x", `{"url": "`+w.URL()+`", "channels": ["`+name+`"], "max_payload": "4B"}`).awaitConnected()
	w.Do("PUBLISH", name, "12345")
	w.Do("PUBLISH", name, "1234")
	h.expectGap("longer than 4 bytes (max_payload)")
	h.expectData("1234")
	w.extraFields = `, "max_payload": "4B"`
	for i := range 3 {
		w.add(fmt.Sprintf("1526919030474-%d", i+1), "a")
	}
	tail := w.runStream(`, "start": "0"`)
	for i := range 3 {
		tail.expectEntry(fmt.Sprintf("1526919030474-%d", i+1), "a")
	}
	w.awaitCursor("1526919030474-3")
	if left := len(w.node.linesOf("drm/redis/tail")); left != 0 {
		t.Errorf("%d more events", left)
	}
}

// Long entries are requested only as fast as they fit.
func TestLongEntriesAreSentOnce(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	const n, size = 100, 50 << 10
	for i := range n {
		w.add(fmt.Sprintf("%d-0", i+1), strings.Repeat("x", size))
	}
	sent := func() (bytes int) {
		info, err := redis.String(w.Do("INFO", "stats"), nil)
		_, rest, _ := strings.Cut(info, "total_net_output_bytes:")
		if _, scanErr := fmt.Sscan(rest, &bytes); err != nil || scanErr != nil {
			t.Fatal(err, scanErr)
		}
		return bytes
	}
	before := sent()
	w.extraFields = `, "max_payload": "100KiB", "buffer": {"max_bytes": "500KiB"}`
	h := w.runStream(`, "start": "0"`)
	for range n {
		h.nextEvent()
	}
	if got := sent() - before; got > 2*n*size {
		t.Errorf("the server sent %d KiB for entries of %d", got>>10, n*size>>10)
	}
}

// A stream starts after the entry in start, and is read in batches of at most count.
func TestStreamStartAndCount(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	const n = 20
	for i := range n {
		w.add(fmt.Sprintf("%d-0", i+1), fmt.Sprint(i+1))
	}
	h := w.runStream(`, "start": "5-0", "count": 1`)
	for i := 6; i <= n; i++ {
		h.expectEntry(fmt.Sprintf("%d-0", i), fmt.Sprint(i))
	}
	info, err := redis.String(w.Do("INFO", "commandstats"), nil)
	_, rest, _ := strings.Cut(info, "cmdstat_xread:calls=")
	var calls int
	if _, scanErr := fmt.Sscan(strings.Split(rest, ",")[0], &calls); err != nil || scanErr != nil || calls < n-5 {
		t.Errorf("%d entries came of %d readings (%v, %v)", n-5, calls, err, scanErr)
	}
}

// With batch.linger, entries that arrive one by one reach the sink in one batch.
func TestStreamLingers(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	var writes atomic.Int64
	w.node.runner = w.node.newRunner(w.node.runner.env.Batcher, func(b []byte) {
		writes.Add(1)
		w.node.write(b)
	})
	w.extraFields = `, "sink": {"type": "stdout", "batch": {"linger": "2s"}}`
	h := w.runStream(`, "start": "0"`)
	w.awaitBlockedRead()
	w.add("1-0", "first")
	h.expectEntry("1-0", "first")
	for i := range 20 {
		w.add(fmt.Sprintf("2-%d", i), "x")
	}
	for i := range 20 {
		h.expectEntry(fmt.Sprintf("2-%d", i), "x")
	}
	if n := writes.Load(); n > 5 {
		t.Errorf("%d writes", n)
	}
}

// All values of a repeated field are delivered.
func TestRepeatedFields(t *testing.T) {
	t.Parallel()
	w := newStreamFixture(t)
	w.Do("XADD", "s", "1-0", "item", "a", "qty", "1", "item", "b", "item", "c")
	if e := w.runStream(`, "start": "0"`).nextEvent(); fmt.Sprint(e["data"]) != "map[item:[a b c] qty:1]" {
		t.Errorf("got %v", e)
	}
}

// streamFixture is a Redis server, an etcd and a node with a state.Batcher.
type streamFixture struct {
	*redistest.Server
	t           *testing.T
	store       *lease.Store
	node        *node
	extraFields string // added to each spec
}

func newStreamFixture(t *testing.T, args ...string) *streamFixture {
	t.Helper()
	s := redistest.Start(t, args...)
	store, batcher := statetest.Open(t, lease.Config{Endpoints: etcdtest.Start(t).Endpoints(), FreshEvery: 50 * time.Millisecond, RequestTimeout: 30 * time.Second})
	return &streamFixture{Server: s, t: t, store: store, node: newNode(t, batcher)}
}

// newClaim writes a claim with a new epoch to etcd, and returns an option that runs a resource under it.
func (w *streamFixture) newClaim(id string) func(context.Context, *cluster.Claim) context.Context {
	w.t.Helper()
	epoch := statetest.Put(w.t, w.store, cluster.ClaimPath(cluster.Key{Kind: Kind, ID: id}), `{"node":"n1"}`)
	return func(ctx context.Context, c *cluster.Claim) context.Context {
		c.Epoch, c.Change = epoch, cluster.ChangeHandOff
		return ctx
	}
}

// runStream runs a resource in mode stream.
func (w *streamFixture) runStream(fields string, change ...func(context.Context, *cluster.Claim) context.Context) *testRun {
	w.t.Helper()
	if !strings.Contains(fields, "block") {
		fields += `, "block": "100ms"`
	}
	spec := `{"url": "` + w.URL() + `", "mode": "stream", "stream": {"key": "s"` + fields + `}, ` + fastReconnect + w.extraFields + `}`
	return w.node.hold("tail", spec, append(change, w.newClaim("tail"))...)
}

func (w *streamFixture) add(id, value string) string {
	w.t.Helper()
	added, err := redis.String(w.Do("XADD", "s", id, "v", value), nil)
	if err != nil {
		w.t.Fatal(err)
	}
	return added
}

// awaitCursor waits until the stored cursor is at id.
func (w *streamFixture) awaitCursor(id string) {
	w.t.Helper()
	w.WaitFor("write the cursor", func() bool {
		records, err := state.Load(w.t.Context(), w.store, cluster.Key{Kind: Kind, ID: "tail"})
		if err != nil {
			w.t.Fatal(err)
		}
		return len(records) == 1 && strings.HasPrefix(string(records[0].Value), `{"key":"s","id":"`+id+`",`)
	})
}

// awaitBlockedRead waits until the resource is blocked in XREAD or BLMOVE.
func (w *streamFixture) awaitBlockedRead() {
	w.t.Helper()
	w.WaitFor("have a reading wait", func() bool {
		info, err := redis.String(w.Do("INFO", "clients"), nil)
		return err == nil && strings.Contains(info, "blocked_clients:1\r")
	})
}
