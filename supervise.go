package drm

import (
	"log/slog"
	"sync"

	"github.com/drm-cluster/drm/internal/node/logs"
)

// Supervise cuts the failover after a crash of the program from seconds to milliseconds. Call it first in main. It is
// optional.
//
// Supervise starts the program again as a child process, the worker, with the same arguments, environment, descriptors,
// terminal and process name. It returns only in the worker. The parent forwards signals, kills a worker that outlives
// its leases, tells the other nodes when the worker has ended, and exits with the worker's status. It doesn't restart
// the worker. Package initialisation runs in both processes, so put code that must run once after Supervise. A second
// call does nothing.
//
// If a goroutine that a handler has started crashes the worker, the parent names its resource in the log, the history
// and the resource's status. After three such crashes in a row the resource is held back, in processes with the same
// binary and Options.Version. For this, the worker calls debug.SetCrashOutput before main. A program that does so
// itself keeps its output, and its crashes name no resource.
//
// Ctrl-C reaches the worker once, unless the parent is handling another signal at that moment. A signal that a program
// sends to both processes, as pkill does, reaches the worker twice.
//
// Under go test, under a debugger and on systems other than Linux it only logs that there is no supervisor.
func Supervise() {
	superviseOnce.Do(func() {
		if reason := startSupervisor(); reason != "" {
			queue := logs.NewQueue(slog.Default().Handler())
			slog.New(queue).Info("drm: running without a supervisor: failover after a crash takes seconds instead of milliseconds", "reason", reason)
			queue.Flush()
		}
	})
}

var superviseOnce sync.Once

// openNodes has the open nodes of this process, so that they can be closed when the supervisor dies.
var openNodes struct {
	mu    sync.Mutex
	nodes map[*Node]bool
}

// register adds the node to openNodes.
func (n *Node) register() {
	openNodes.mu.Lock()
	defer openNodes.mu.Unlock()
	if openNodes.nodes == nil {
		openNodes.nodes = map[*Node]bool{}
	}
	openNodes.nodes[n] = true
}

// unregister removes the node from openNodes.
func (n *Node) unregister() {
	openNodes.mu.Lock()
	defer openNodes.mu.Unlock()
	delete(openNodes.nodes, n)
}

// closeOpenNodes closes all open nodes concurrently, which releases their resources and locks.
func closeOpenNodes() {
	openNodes.mu.Lock()
	nodes := make([]*Node, 0, len(openNodes.nodes))
	for n := range openNodes.nodes {
		nodes = append(nodes, n)
	}
	openNodes.mu.Unlock()
	var closing sync.WaitGroup
	for _, n := range nodes {
		closing.Go(func() { _ = n.Close() })
	}
	closing.Wait()
}
