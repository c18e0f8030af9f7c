package specs

import (
	"os"
	"slices"
	"syscall"
)

// safeOpenFlags make open fail on a final symbolic link, and not block on a FIFO.
const safeOpenFlags = syscall.O_NONBLOCK | syscall.O_NOFOLLOW

// pseudoMagic lists the statfs(2) magic numbers of the file systems that expose the system, wherever they are mounted:
// proc, sysfs, debugfs, tracefs, securityfs, cgroup and cgroup2.
var pseudoMagic = []int64{0x9fa0, 0x62656572, 0x64626720, 0x74726163, 0x73636673, 0x27e0eb, 0x63677270}

// isOnPseudoFS reports whether f is on one of the file systems in pseudoMagic. It returns true if fstatfs fails.
func isOnPseudoFS(f *os.File) bool {
	var fs syscall.Statfs_t
	return syscall.Fstatfs(int(f.Fd()), &fs) != nil || slices.Contains(pseudoMagic, int64(fs.Type))
}
