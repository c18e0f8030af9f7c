package footprint

import "sync/atomic"

// Budget is the memory that buffers share. It is safe for concurrent use. Within it, only their specs limit them. Beyond
// it, a buffer may grow only to its share of what is left of a reserve, which is as large as the budget:
//
//	its sink is      share
//	Blocked          an equal one, so that the buffers above the average are full first
//	Working          an eighth
//	Untried          the same, but only from the first half of the reserve
//
// Shares shrink as the reserve fills, so they never exceed it, and no buffer has to take memory from another. With a
// budget of 100 MiB that 200 blocked buffers have just filled, they may have 0.5 MiB each, and a working one 12.5 MiB.
type Budget struct {
	measureReserve func() int64 // in bytes; it follows the process's memory
	loan, used     atomic.Int64 // in bytes; the loan adds to the budget, but not to the reserve
	users          atomic.Int64 // buffers that are not empty
	margin         atomic.Int64 // what the budget would lose if all connections filled, in bytes
	overdraft      overdraft
}

// SinkState is what a buffer knows about its sink.
type SinkState int

// The states of a sink.
const (
	Blocked SinkState = iota // it fails, or has accepted nothing for seconds
	Working
	Untried // it has neither failed nor accepted anything in this run
)

// workingDivisor is the ratio of the free reserve to the share of a buffer whose sink works.
const workingDivisor = 8

// NewBudget returns a Budget of the given number of bytes.
func NewBudget(size int64) *Budget { return &Budget{measureReserve: func() int64 { return size }} }

// Size returns the budget in bytes, without the reserve.
func (b *Budget) Size() int64 { return b.measureReserve() + b.loan.Load() }

// total returns the budget with its reserve.
func (b *Budget) total() int64 { return b.Size() + b.measureReserve() }

// lendUpTo changes b's total, which was before, to about the given one. What is in use stays, because the buffers of
// working sinks would otherwise lose their reserve.
func (b *Budget) lendUpTo(total, before int64) {
	reserve := b.measureReserve()
	b.loan.Store(max(total, min(before, b.used.Load()+reserve), 2*reserve) - 2*reserve)
}

// Used returns the bytes that all buffers use, with the overdraft.
func (b *Budget) Used() int64 { return b.used.Load() + b.overdraft.used.Load() }

// Covers reports whether any buffer may grow by the given number of bytes.
func (b *Budget) Covers(growth int64) bool { return b.used.Load()+growth <= b.Size() }

// FindFree returns the bytes that are left of the budget and the reserve together.
func (b *Budget) FindFree() int64 { return b.total() - b.used.Load() }

// FindShare returns the bytes to which a buffer may grow beyond the budget.
func (b *Budget) FindShare(sink SinkState) int64 {
	free := b.FindFree()
	equal := free / max(b.users.Load(), 1)
	switch sink {
	case Working:
		return max(equal, free/workingDivisor)
	case Untried:
		return max(equal, (free-b.measureReserve()/2)/workingDivisor)
	default:
		return equal
	}
}

// RecordUse records that the use of one buffer has changed.
func (b *Budget) RecordUse(before, after int64) {
	b.overdraft.watchUse(b.used.Add(after-before), after-before, b.measureReserve())
	switch {
	case before == 0 && after > 0:
		b.users.Add(1)
	case before > 0 && after == 0:
		b.users.Add(-1)
	}
}
