package drm

import (
	"log/slog"
	"sync"

	"github.com/drm-cluster/drm/internal/logs"
)

// Supervise makes a crash of the program cost the others milliseconds instead of the TTL. Call it first in main;
// without it all is as safe, and slower.
//
// It starts the program again, with the same arguments, environment, descriptors, terminal and process name: that
// process, the worker, returns from Supervise and is the program. This one never returns: it watches the worker, passes
// signals on to it, ends it if it is stuck past the end of its leases, gives them back when it is gone, and exits as it
// did. It restarts nothing. Package initialisation runs in both processes; whatever must not happen twice belongs behind
// Supervise. A second call does nothing.
//
// Ctrl-C reaches the worker once. A signal that a program sends to both processes, as pkill does, reaches it twice.
//
// Under go test, under a debugger and on systems other than Linux it does nothing, and says so.
func Supervise() {
	superviseOnce.Do(func() {
		if why := superviseThis(); why != "" {
			queue := logs.NewQueue(slog.Default().Handler())
			slog.New(queue).Info("drm: without a supervisor: a crash will cost the others the TTL", "reason", why)
			queue.Flush()
		}
	})
}

var superviseOnce sync.Once

// open are the nodes of this process.
var open struct {
	mu    sync.Mutex
	nodes map[*Node]bool
}

func (n *Node) opened() {
	open.mu.Lock()
	defer open.mu.Unlock()
	if open.nodes == nil {
		open.nodes = map[*Node]bool{}
	}
	open.nodes[n] = true
}

func (n *Node) forgotten() {
	open.mu.Lock()
	defer open.mu.Unlock()
	delete(open.nodes, n)
}

// closeAll lets go of everything, at once.
func closeAll() {
	open.mu.Lock()
	nodes := make([]*Node, 0, len(open.nodes))
	for n := range open.nodes {
		nodes = append(nodes, n)
	}
	open.mu.Unlock()
	var closing sync.WaitGroup
	for _, n := range nodes {
		closing.Go(func() { _ = n.Close() })
	}
	closing.Wait()
}
