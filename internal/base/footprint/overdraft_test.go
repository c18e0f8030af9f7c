package footprint

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// countAdmitted offers the overdraft 100 feeds with a message of the given size, and returns those that it admits.
func countAdmitted(b *Budget, size int64, acceptedAt time.Time, name func(feed uint64) (sink, server uint64)) (admitted int) {
	for feed := range uint64(100) {
		h := &Holding{Budget: b}
		if h.Sink, h.Server = name(feed); h.Overdraw(size, acceptedAt) == nil {
			admitted++
		}
	}
	return admitted
}

func TestOverdraftLeavesRoomForOtherSinks(t *testing.T) {
	oneSink := func(uint64) (sink, server uint64) { return 1, 1 }
	oneServer := func(feed uint64) (sink, server uint64) { return feed, 1 }
	manyServers := func(feed uint64) (sink, server uint64) { return feed, feed }
	for what, c := range map[string]struct {
		name         func(uint64) (uint64, uint64)
		size         int64
		want, proven int
	}{
		"one sink":               {oneSink, 10, 10, 10},
		"one server":             {oneServer, 10, 20, 10},
		"many servers":           {manyServers, 10, 30, 10},
		"larger than the memory": {manyServers, 9000, 3, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, before := NewBudget(400), time.Now()
			time.Sleep(time.Second)
			b.RecordUse(0, 500)
			time.Sleep(time.Second)
			if got := countAdmitted(b, c.size, before, c.name); got != c.want {
				t.Errorf("%s: want %d feeds whose sink worked before the shortage, got %d", what, c.want, got)
			}
			others := func(feed uint64) (sink, server uint64) { return c.name(feed + 100) }
			if got := countAdmitted(b, c.size, time.Now(), others); got != c.proven {
				t.Errorf("%s: want %d more whose sink has worked since, got %d", what, c.proven, got)
			}
			if want := 500 + c.size*int64(c.want+c.proven); b.Used() != want || b.FindFree() != 300 {
				t.Errorf("%s: want %d bytes in use, and the reserve untouched, got %d, and %d free", what, want, b.Used(), b.FindFree())
			}
		})
	}
}

// Messages turn out larger than their admission, as a response does that has many small items.
func TestOneSinkNeverClosesTheOverdraft(t *testing.T) {
	for what, c := range map[string]struct{ sinks, server uint64 }{"at its server": {1, 1}, "at another server": {10, 2}} {
		b := NewBudget(400)
		b.RecordUse(0, 500)
		holdings := make([]Holding, 10)
		for i := range holdings {
			holdings[i] = Holding{Budget: b, Sink: uint64(i) % c.sinks, Server: 1}
			holdings[i].Overdraw(1, time.Time{})
		}
		for i := range holdings {
			holdings[i].Set(100)
		}
		if (&Holding{Budget: b, Sink: 99, Server: c.server}).Overdraw(100, time.Time{}) != nil {
			t.Errorf("want room for a sink %s, got a refusal", what)
		}
	}
}

// Whatever the feeds do, the budget has the sum of their charges, and nothing once they are closed.
func TestHoldingsAddUp(t *testing.T) {
	b, random := NewBudget(1000), rand.New(rand.NewPCG(1, 2))
	holdings := make([]Holding, 20)
	for i := range holdings {
		holdings[i] = Holding{Budget: b, Sink: uint64(i / 2), Server: uint64(i / 6)}
	}
	for step := range 10_000 {
		switch h := &holdings[random.IntN(len(holdings))]; random.IntN(5) {
		case 0:
			h.Set(random.Int64N(300))
		case 1:
			h.Overdraw(1+random.Int64N(300), time.Time{})
		case 2:
			h.SetBlocked(random.IntN(2) == 0)
		case 3:
			h.Repay()
		default:
			h.Close()
		}
		var sum int64
		var node level
		for _, h := range holdings {
			if sum, node.taken = sum+h.Charge(), node.taken+h.taken; h.taken > 0 && h.isBlocked {
				node.blocked++
			}
		}
		if got := b.overdraft.levels[0]; b.Used() != sum || got != nil && (got.taken > node.taken || (got.taken > 0) != (node.taken > 0) || got.blocked != node.blocked) {
			t.Fatalf("step %d: want %d bytes and %+v, got %d and %+v", step, sum, &node, b.Used(), got)
		}
	}
	for i := range holdings {
		holdings[i].Close()
	}
	if b.Used() != 0 || b.users.Load() != 0 || len(b.overdraft.levels) != 0 {
		t.Errorf("want nothing in the end, got %d bytes, %d users and %d levels", b.Used(), b.users.Load(), len(b.overdraft.levels))
	}
}
