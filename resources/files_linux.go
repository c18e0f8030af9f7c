package resources

import (
	"os"
	"slices"
	"syscall"
)

// safeOpenFlags has a file opened without waiting for whoever writes to a pipe, and without following a link at its end.
const safeOpenFlags = syscall.O_NONBLOCK | syscall.O_NOFOLLOW

// pseudoMagic are the marks of file systems that show the system itself (statfs(2)), wherever they are mounted: proc,
// sysfs, debugfs, tracefs, securityfs, cgroup and cgroup2.
var pseudoMagic = []int64{0x9fa0, 0x62656572, 0x64626720, 0x74726163, 0x73636673, 0x27e0eb, 0x63677270}

// isOnPseudoFS tells whether a file lies on such a file system. One that can't be asked about is taken for it.
func isOnPseudoFS(f *os.File) bool {
	var fs syscall.Statfs_t
	return syscall.Fstatfs(int(f.Fd()), &fs) != nil || slices.Contains(pseudoMagic, int64(fs.Type))
}
