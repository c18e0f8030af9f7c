package footprint

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// unmapProgram takes the pages of the program's code and constants from this process. Whatever it needs of them comes
// back from the system's cache when it is next touched. The packages that drm is linked with initialise themselves in
// both processes of a node, and so each had nearly all of its 30 MB mapped.
func unmapProgram() {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return
	}
	var begin, end uintptr // of the part that the lines are about; nothing of what can be written to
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
		// A part that was changed before it was protected, as a position-independent program's constants are when it is
		// loaded, could not come back from the file.
		if rest, ok := strings.CutPrefix(line, "Anonymous:"); ok && end > 0 && strings.TrimSpace(rest) == "0 kB" {
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, begin, end-begin, unix.MADV_DONTNEED)
		}
	}
}
