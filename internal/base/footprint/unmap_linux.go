package footprint

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// unmapProgram drops the executable's code and read-only data from this process's resident set. Pages that are needed
// again are faulted in from the page cache. Package initialisation touches nearly all 30 MB of the executable, in both
// the supervisor and the worker.
func unmapProgram() {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return
	}
	var begin, end uintptr // the current mapping, if it is a read-only part of the executable
	for line := range strings.Lines(string(maps)) {
		var from, to uintptr
		var perms string
		if _, err := fmt.Sscanf(line, "%x-%x %s", &from, &to, &perms); err == nil {
			begin, end = 0, 0
			if perms[1] == '-' && strings.HasSuffix(line, " "+program+"\n") {
				begin, end = from, to
			}
			continue
		}
		// A mapping with anonymous pages was modified before it became read-only, as by the relocations of a
		// position-independent executable. It can't be reloaded from the file.
		if rest, ok := strings.CutPrefix(line, "Anonymous:"); ok && end > 0 && strings.TrimSpace(rest) == "0 kB" {
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, begin, end-begin, unix.MADV_DONTNEED)
		}
	}
}
