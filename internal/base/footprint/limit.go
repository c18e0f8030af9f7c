package footprint

import (
	"math"
	"os"
	"runtime/debug"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// readSystemLimit returns nine tenths of the memory of the process's cgroup or of the machine, whichever is less. The
// rest is for the supervisor, the executable and the kernel.
var readSystemLimit = sync.OnceValue(func() int64 { return findLowestLimit(memlimit.FromCgroup, memlimit.FromSystem) / 10 * 9 })

// findLowestLimit returns the lowest limit of those sources that have one.
func findLowestLimit(sources ...memlimit.Provider) int64 {
	lowest := uint64(math.MaxInt64)
	for _, read := range sources {
		if limit, err := read(); err == nil {
			lowest = min(lowest, limit)
		}
	}
	return int64(lowest)
}

// readLimit returns the memory that the Go runtime of this process may use.
func readLimit() int64 { return min(debug.SetMemoryLimit(-1), readSystemLimit()) }

// FindResponseSpare returns footprint.Reservation.Spare for this process: an eighth of its memory.
func FindResponseSpare() int64 { return readLimit() / 8 }

// SetRuntimeLimit tells the garbage collector of the limit, unless the operator has set GOMEMLIMIT. Garbage could
// otherwise double the memory of full buffers. It is for drm's own worker: a program configures its runtime itself.
func SetRuntimeLimit() {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(readLimit())
	}
}
