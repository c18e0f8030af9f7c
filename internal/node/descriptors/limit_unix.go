//go:build unix

package descriptors

import (
	"fmt"
	"math"
	"syscall"
)

func readLimit() (int, error) {
	var l syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l); err != nil {
		return 0, fmt.Errorf("read the limit of open files: %w", err)
	}
	return int(min(uint64(l.Cur), math.MaxInt32)), nil
}
