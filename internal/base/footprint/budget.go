package footprint

import "sync/atomic"

// Budget is the memory that buffers share. Within it, only their specs limit them. Beyond it, a buffer may grow only to
// its share of what is left of a reserve, which is as large as the budget:
//
//	its sink is      share
//	Blocked          an equal one, so that the buffers above the average are full first
//	Working          an eighth
//	Untried          the same, but only from the first half of the reserve
//
// Shares shrink as the reserve fills, so they never exceed it, and no buffer has to take memory from another. With a
// budget of 100 MiB that 200 blocked buffers have just filled, they may have 0.5 MiB each, and a working one 12.5 MiB.
//
// The process's budget also borrows the memory that nothing else uses; see loan.go.
//
// A Budget is safe for concurrent use.
type Budget struct {
	size, used atomic.Int64 // in bytes
	loan       atomic.Int64 // in bytes, beyond size
	users      atomic.Int64 // buffers that are not empty
}

// SinkState is what a buffer knows about its sink.
type SinkState int

// The states of a sink.
const (
	Blocked SinkState = iota // it fails, or has accepted nothing for seconds
	Working
	Untried // it has neither failed nor accepted anything in this run
)

const (
	// budgetDivisor is the ratio of the process's limit to its budget. With the reserve, that leaves half of the limit to
	// connections and garbage.
	budgetDivisor = 4
	// workingDivisor is the ratio of the free reserve to the share of a buffer whose sink works.
	workingDivisor = 8
)

var processBudget Budget

// FindProcessBudget returns the Budget of all buffers of this process, after sizing it for the current limit.
func FindProcessBudget() *Budget {
	processBudget.size.Store(readLimit() / budgetDivisor)
	startLending()
	return &processBudget
}

// NewBudget returns a Budget of the given number of bytes.
func NewBudget(size int64) *Budget {
	b := new(Budget)
	b.size.Store(size)
	return b
}

// Size returns the budget in bytes, without the reserve and the loan.
func (b *Budget) Size() int64 { return b.size.Load() }

// Used returns the bytes that all buffers use.
func (b *Budget) Used() int64 { return b.used.Load() }

// Covers reports whether any buffer may grow by the given number of bytes.
func (b *Budget) Covers(growth int64) bool { return b.Used()+growth <= b.Size()+b.loan.Load() }

// FindFree returns the bytes that are left of the budget and the reserve together.
func (b *Budget) FindFree() int64 { return b.Size() + b.loan.Load() + b.findReserve() - b.Used() }

// findReserve returns the size of the reserve, of which the loan takes up to half.
func (b *Budget) findReserve() int64 { return max(b.Size()-b.loan.Load(), b.Size()/2) }

// FindShare returns the bytes to which a buffer may grow beyond the budget.
func (b *Budget) FindShare(sink SinkState) int64 {
	free := b.FindFree()
	equal := free / max(b.users.Load(), 1)
	switch sink {
	case Working:
		return max(equal, free/workingDivisor)
	case Untried:
		return max(equal, (free-b.findReserve()/2)/workingDivisor)
	default:
		return equal
	}
}

// RecordUse records that the use of one buffer has changed.
func (b *Budget) RecordUse(before, after int64) {
	b.used.Add(after - before)
	switch {
	case before == 0 && after > 0:
		b.users.Add(1)
	case before > 0 && after == 0:
		b.users.Add(-1)
	}
}
