package node

import (
	"fmt"
	"os"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/node/logs"
)

// newLeaseReporter returns a callback that reports lease deadlines to the supervisor, or nil if there is no supervisor.
func (n *Node) newLeaseReporter() func(cluster.LeaseReport) {
	if n.cfg.NewLeaseReporter == nil {
		return nil
	}
	return n.cfg.NewLeaseReporter(n.log)
}

// ExitFenced is the exit code of a process whose handlers didn't stop before its lease ran out.
const ExitFenced = 70

// exitFenced terminates the process because a handler or a lock's function is still running when its lease can no
// longer be trusted.
func (n *Node) exitFenced(err error) {
	if n.Sandbox().Killed() {
		return
	}
	if n.shortage.ExplainDelay() {
		err = fmt.Errorf("%w; %s", err, logs.LacksCPU)
	}
	if n.cfg.FencedHint != "" {
		err = fmt.Errorf("%w; %s", err, n.cfg.FencedHint)
	}
	n.log.Error("fenced; ending the process: a function doesn't return, and another process may hold its resource or lock by now", "err", err)
	n.logQueue.FlushBeforeFencing()
	if n.cfg.Memory != nil {
		panic(fmt.Sprintf("drm: node %s: %v", n.ID(), err))
	}
	os.Exit(ExitFenced)
}
