package drm

import (
	"fmt"
	"os"
)

// exitFenced is the code with which a process ends that may not go on, as that of drm run.
const exitFenced = 70

// exit ends the process because a handler or a lock's function is still running when its lease can no longer be
// trusted.
func (n *Node) exit(err error) {
	if n.host.Exit != nil {
		n.host.Exit(err)
		return
	}
	n.log.Error("ending the process: a function doesn't return, and another process may hold its resource or lock by now", "err", err)
	n.logQueue.FlushBeforeFencing()
	if n.host.Memory != nil {
		panic(fmt.Sprintf("drm: node %s: %v", n.o.ID, err))
	}
	os.Exit(exitFenced)
}
