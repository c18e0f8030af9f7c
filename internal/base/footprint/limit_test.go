package footprint

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/drm-cluster/drm/internal/testing/wait"
)

func TestLowestLimitCounts(t *testing.T) {
	none := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	if got := findLowestLimit(memlimit.Limit(math.MaxUint64), none, memlimit.Limit(512), memlimit.Limit(1024)); got != 512 {
		t.Errorf("want 512, got %d", got)
	}
}

const mib = 1 << 20

// newTestAccount returns an account that only its test updates, for a system whose limit is at system.
func newTestAccount(t *testing.T, system *int64, runtimeLimit int64) *account {
	before := debug.SetMemoryLimit(runtimeLimit)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	a := newAccount(func() int64 { return *system })
	a.readLimit()
	return a
}

func TestMemoryIsWhatTheSocketsLeaveOfTheLowerLimit(t *testing.T) {
	for name, c := range map[string]struct{ runtime, others, used, sockets, wantMemory, wantRuntime int64 }{
		"no GOMEMLIMIT":             {9000, 50, 0, 0, 400, 400},
		"a lower one":               {300, 50, 0, 0, 300, 300},
		"sockets":                   {9000, 50, 0, 100, 300, 300},
		"those, and GOMEMLIMIT":     {300, 50, 0, 100, 200, 200},
		"more sockets than can fit": {9000, 50, 0, 900, 200, 200},
		"those, and much data":      {9000, 100, 80, 900, 200, 300},
		"more data than can fit":    {9000, 300, 0, 900, 200, 400},
	} {
		a := newTestAccount(t, new(int64(400*mib)), c.runtime*mib)
		a.update(func() {
			a.runtimeLimit, a.others, a.buffered, a.sockets = c.runtime*mib, c.others*mib, c.used*mib, c.sockets*mib
		})
		if memory, runtime := a.memory.Load()/mib, debug.SetMemoryLimit(-1)/mib; memory != min(c.runtime, 400) || runtime != c.wantRuntime {
			t.Errorf("%s: want only garbage to make way while the sinks work, got %d MiB, and %d for the runtime", name, memory, runtime)
		}
		a.update(func() { a.blocked = a.sockets })
		if memory, runtime := a.memory.Load()/mib, debug.SetMemoryLimit(-1)/mib; memory != c.wantMemory || runtime != c.wantRuntime {
			t.Errorf("%s: want %d MiB, and %d for the runtime, got %d and %d", name, c.wantMemory, c.wantRuntime, memory, runtime)
		}
	}
}

// With 150 MiB of live data, the collector would like 300 of the 400, and needs 187.
func TestCollectorMakesWayForUnreadData(t *testing.T) {
	for _, c := range []struct{ unread, grown, want int64 }{{0, 0, 300}, {150, 0, 250}, {0, 120, 280}, {900, 0, 187}} {
		a := newTestAccount(t, new(int64(400*mib)), math.MaxInt64)
		a.unread.Store(c.unread * mib)
		a.update(func() { a.runtimeLimit, a.others, a.sockets, a.grown = math.MaxInt64, 150*mib, 900*mib, c.grown*mib })
		if got := debug.SetMemoryLimit(-1) / mib; got != c.want {
			t.Errorf("beside %d MiB unread and %d of growth: want %d for the runtime, got %d", c.unread, c.grown, c.want, got)
		}
	}
}

func TestWorkingSinksKeepTheirRoomWhenTheMemoryShrinks(t *testing.T) {
	a := newTestAccount(t, new(int64(800*mib)), 800*mib)
	a.buffers.RecordUse(0, 400*mib)
	a.update(func() { a.blocked = 400 * mib })
	if got := a.buffers.FindFree() / mib; got != 40 || a.buffers.Covers(11*mib) {
		t.Errorf("want the 40 MiB that were free, as a reserve, got %d and a size of %d", got, a.buffers.Size()/mib)
	}
}

// Of 800 MiB, the budget has 340, and its reserve 100.
func TestFirstMessagesLeaveRoomForTheConnections(t *testing.T) {
	for name, c := range map[string]struct{ sockets, windows, want int64 }{
		"no connections": {0, 0, 340}, "sockets": {200, 0, 230}, "HTTP/2": {0, 100, 240}, "more than can fit": {900, 900, 100},
	} {
		a := newTestAccount(t, new(int64(800*mib)), 800*mib)
		a.update(func() { a.sockets, a.windows = c.sockets*mib, c.windows*mib })
		a.buffers.users.Store(100)
		if h := (Holding{Budget: &a.buffers}); !h.FitsFirst((c.want-1)*mib) || h.FitsFirst((c.want+1)*mib) || !a.buffers.Covers(339*mib) {
			t.Errorf("%s: want %d MiB for first messages, and the whole budget for queues, got a margin of %d", name, c.want, a.buffers.margin.Load()/mib)
		}
	}
}

// A thousand healthy feeds with large messages and a distant sink need the whole budget.
func TestWorkingSinkMayUseTheMargin(t *testing.T) {
	a := newTestAccount(t, new(int64(800*mib)), 800*mib)
	a.update(func() { a.sockets = 900 * mib })
	a.buffers.users.Store(100)
	first, second, other := &Holding{Budget: &a.buffers}, &Holding{Budget: &a.buffers}, &Holding{Budget: &a.buffers, Sink: 1}
	for _, step := range []struct {
		name   string
		change func()
		want   bool
	}{
		{"untried", func() { first.FitsFirst(300 * mib) }, false},
		{"it has accepted another feed's message", first.RecordAccepted, true},
		{"it has blocked that feed", func() { first.SetBlocked(true) }, false},
	} {
		step.change()
		if got := second.FitsFirst(300 * mib); got != step.want || second.FitsFirst(341*mib) || other.FitsFirst(300*mib) {
			t.Errorf("%s: want %t for the margin, and nothing beyond the budget or for another sink, got %t", step.name, step.want, got)
		}
	}
}

// A sink is down. Its five fast feeds stop reading before the hundred quiet ones have had much to queue.
func TestFastFeedsLeaveRoomForQuietOnes(t *testing.T) {
	a := newTestAccount(t, new(int64(800*mib)), 800*mib)
	grow := func(h *Holding) bool {
		charge := h.Charge() + mib/16
		if !h.Fits(charge, func() SinkState { return Blocked }) {
			return false
		}
		h.Set(charge)
		return true
	}
	fast := make([]Holding, 5)
	for i := range 16 * 800 { // they offer 800 MiB
		fast[i%5].Budget = &a.buffers
		grow(&fast[i%5])
	}
	quiet := make([]Holding, 100)
	for range 16 {
		for i := range quiet {
			if quiet[i].Budget = &a.buffers; !grow(&quiet[i]) {
				t.Fatalf("want 1 MiB for each quiet feed, got %d KiB", quiet[i].Charge()>>10)
			}
		}
	}
}

// Twice the buffers must fit, because this program has not told its collector of the limit.
func TestBuffersFollowARaisedLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		system := int64(10 * mib)
		a := newTestAccount(t, &system, math.MaxInt64)
		a.readSystem = func() int64 { system *= 10; return system }
		a.buffers.RecordUse(0, 1)
		a.followSystem()
		for _, want := range []int64{35, 350} {
			if got := a.buffers.total() / mib; got != want || debug.SetMemoryLimit(-1) != math.MaxInt64 {
				t.Errorf("want %d MiB for buffers and a program's limit untouched, got %d and %d", want, got, debug.SetMemoryLimit(-1))
			}
			time.Sleep(systemInterval)
			synctest.Wait()
		}
	})
}

func TestEachCollectionMeasuresTheLiveData(t *testing.T) {
	b := ProcessBudget()
	for range 2 {
		process.update(func() { process.others = math.MaxInt64 / 2 })
		wait.Until(t, "the budget has a loan", func() bool { runtime.GC(); return b.loan.Load() > 0 })
	}
}

func TestWorkerSetsTheRuntimeLimit(t *testing.T) {
	for value, c := range map[string]struct{ before, want int64 }{
		"off": {math.MaxInt64, math.MaxInt64}, "": {math.MaxInt64, readSystemLimit()}, "100MiB": {100 * mib, 100 * mib},
	} {
		t.Setenv("GOMEMLIMIT", value)
		before := debug.SetMemoryLimit(c.before)
		SetRuntimeLimit()
		process.update(func() { process.runtimeLimit = 0 })
		if got := debug.SetMemoryLimit(before); got != c.want {
			t.Errorf("GOMEMLIMIT=%s: want %d, got %d", value, c.want, got)
		}
	}
}
