package node

import (
	"context"
)

// ConfigFromOptions converts a drm.Options. Package drm sets it, so that drmtest shares the conversion although it is
// not exported.
var ConfigFromOptions func(options any) (Config, error)

// Sandbox runs the user's functions of a node in drmtest, which has to kill the node without ending the process.
type Sandbox interface {
	// Call calls f with a context like ctx. If the node is killed, Call returns immediately and abandons f.
	Call(ctx context.Context, f func(context.Context) error) error
	// Checkpoint blocks if ctx belongs to an abandoned function.
	Checkpoint(ctx context.Context)
	// Killed reports whether the node was killed.
	Killed() bool
}

// noSandbox is the Sandbox of a real process.
type noSandbox struct{}

func (noSandbox) Call(ctx context.Context, f func(context.Context) error) error { return f(ctx) }
func (noSandbox) Checkpoint(context.Context)                                    {}
func (noSandbox) Killed() bool                                                  { return false }

// Sandbox returns the node's Sandbox. Outside drmtest, and for a nil node, it only calls the functions.
func (n *Node) Sandbox() Sandbox {
	if n == nil || n.cfg.Sandbox == nil {
		return noSandbox{}
	}
	return n.cfg.Sandbox
}

// HasHandlers reports whether Run has anything to run.
func (n *Node) HasHandlers() bool { return len(n.runners) > 0 }

// Abandon unregisters the metrics of a killed node immediately. Its Close may block on an abandoned function.
func (n *Node) Abandon() { _ = n.releaseAll() } // only closing etcd can fail
