// Package steppedclock offsets the wall clock of the program that imports it: see ../../machine.go. The offset is a
// native-endian count of seconds in the file that CAMPAIGN_CLOCK names, and may change at any time.
package steppedclock

/*
#include <time.h>

long long *offset;

int stepped_clock_gettime(clockid_t id, struct timespec *now) {
	int result = clock_gettime(id, now);
	if (id == CLOCK_REALTIME) {
		now->tv_sec += __atomic_load_n(offset, __ATOMIC_RELAXED);
	}
	return result;
}
*/
import "C"

import (
	"os"
	"syscall"
	"unsafe"
)

// clockGettime is the address at which Go's runtime calls the kernel's clock_gettime, with the C calling convention.
//
//go:linkname clockGettime runtime.vdsoClockgettimeSym
var clockGettime uintptr

func init() {
	path := os.Getenv("CAMPAIGN_CLOCK")
	if path == "" {
		return
	}
	file, err := os.Open(path)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	mapped, err := syscall.Mmap(int(file.Fd()), 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	C.offset = (*C.longlong)(unsafe.Pointer(&mapped[0]))
	clockGettime = uintptr(C.stepped_clock_gettime)
}
