package footprint

import (
	"io/fs"
	"math"
	"path"
	"path/filepath"
	"strconv"
	"strings"
)

// readMemoryHigh returns the lowest memory.high of the process's cgroup and of its visible ancestors, or math.MaxUint64
// if there is none. That is systemd's MemoryHigh=, above which the kernel slows the process down until it can't renew
// its leases. Only cgroups v2 have it. root is the root of the file system.
func readMemoryHigh(root fs.FS) uint64 {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/")) // a file that can't be read sets no limit
		return string(text)
	}
	_, group, _ := strings.Cut("\n"+read("/proc/self/cgroup"), "\n0::")
	group, _, _ = strings.Cut(group, "\n")
	lowest := uint64(math.MaxUint64)
	for mount := range strings.Lines(read("/proc/self/mountinfo")) {
		// A container may have mounted only a part of the tree. The fourth field is that part, and the fifth its place.
		fields := strings.Fields(mount)
		if !strings.Contains(mount, " - cgroup2 ") || len(fields) < 5 || strings.HasPrefix(group, "/..") {
			continue
		}
		below, err := filepath.Rel(fields[3], group)
		if err != nil || !filepath.IsLocal(below) {
			continue
		}
		for dir, previous := below, ""; dir != previous; dir, previous = path.Dir(dir), dir {
			text := strings.TrimSpace(read(path.Join(fields[4], dir, "memory.high")))
			if high, err := strconv.ParseUint(text, 10, 64); err == nil { // "max" is no limit
				lowest = min(lowest, high)
			}
		}
	}
	return lowest
}
