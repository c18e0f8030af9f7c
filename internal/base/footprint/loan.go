package footprint

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// A quarter of the memory is safe beside any number of connections, but a node with a few feeds would drop messages
// while most of its memory is free. So after each garbage collection, the budget borrows what the rest of the process
// leaves below a ceiling. With a limit of 460 MiB and 20 MiB of other data, buffers get 313 MiB instead of 115.
const (
	// ceilingPercent is the part of the limit that live data may take, with the reserve. The rest is for garbage.
	ceilingPercent = 85
	// unawareCeilingPercent applies if the garbage collector doesn't know the limit, so that garbage doubles the heap.
	unawareCeilingPercent = 55
)

var startLending = sync.OnceFunc(scheduleLending)

// scheduleLending updates the loan of the process's budget after each garbage collection.
func scheduleLending() {
	runtime.AddCleanup(new(*byte), func(struct{}) {
		samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		metrics.Read(samples)
		limit, percent := readLimit(), int64(ceilingPercent)
		if debug.SetMemoryLimit(-1) > limit/9*10 {
			percent = unawareCeilingPercent
		}
		processBudget.updateLoan(limit/100*percent, int64(samples[0].Value.Uint64()+samples[1].Value.Uint64()))
		scheduleLending()
	}, struct{}{})
}

// updateLoan lets b grow until the process, which has live bytes now, reaches ceiling. A loan that is in use stays,
// because the buffers of working sinks would otherwise lose their reserve.
func (b *Budget) updateLoan(ceiling, live int64) {
	size, used := b.Size(), b.Used()
	others := max(live-used, 0)
	b.loan.Store(max(ceiling-others-size-size/2, min(b.loan.Load(), used-size), 0))
}
